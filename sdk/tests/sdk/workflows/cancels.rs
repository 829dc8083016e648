//! Cancellations that meet a time-out, a restart, or a run that goes on.

use raft_kv_sdk::http::Response;
use raft_kv_sdk::object::workflow::{Winner, Workflow, race};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::Value;

#[object]
pub struct Job {}

#[methods]
impl Job {
    pub fn begin(&mut self, cx: &Cx) {
        cx.start("charge").charge();
        cx.start("stubborn").stubborn(0);
    }

    pub fn snooze(&mut self, cx: &Cx, timer: String) {
        cx.timer(timer).cancel();
    }

    #[workflow]
    async fn charge(wf: Workflow) -> bool {
        let charge = wf.http("payments").post("/", &());
        matches!(race(charge, wf.sleep(seconds(30))).await, Winner::First(Ok(_)))
    }

    #[workflow]
    async fn stubborn(wf: Workflow, round: u8) {
        _ = wf.sleep(days(1)).await;
        _ = wf.sleep(days(1)).await;
        wf.restart(round + 1).await
    }
}

fn begun() -> TestObjects<Job> {
    let mut jobs = TestObjects::<Job>::new();
    jobs.at("j").begin().unwrap();
    jobs
}

fn cancel(jobs: &mut TestObjects<Job>, name: &str) -> Result<Value> {
    jobs.of::<Job>().cancel("j", name, false)?;
    jobs.deliver()?;
    jobs.of::<Job>().run("j", name)
}

#[test]
fn a_cancellation_does_not_win_a_race_against_a_call_under_way() -> Result {
    let mut jobs = begun();
    jobs.on_http("payments", |_| Response::new(200));
    assert_eq!(cancel(&mut jobs, "charge")?["result"], true);
    Ok(())
}

#[test]
fn each_cancellation_is_delivered_once_also_across_a_restart() -> Result {
    let mut jobs = begun();
    assert_eq!(cancel(&mut jobs, "stubborn")?["steps"][1]["status"], "waiting");
    let run = cancel(&mut jobs, "stubborn")?;
    assert!(run["arguments"]["round"] == 1 && run["steps"][0]["status"] == "waiting", "{run}");
    Ok(())
}

#[test]
fn a_method_cannot_touch_the_timer_of_a_run() {
    let refusal = begun().at("j").snooze("raftkv:run:charge".into()).unwrap_err();
    assert_eq!(refusal.kind(), Invalid);
}
