//! Cancellations that meet a time-out, a restart, or a run that goes on.

use raft_kv_sdk::object::workflow::{Winner, Workflow, race};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::Value;

#[object(workflows = 2)]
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
        let charge = wf.keyspace("payments").send("k", "charge");
        matches!(race(charge, wf.sleep(seconds(30))).await, Winner::First(Ok(_)))
    }

    #[workflow]
    async fn stubborn(wf: Workflow, round: u32) {
        for _ in 0..200 {
            _ = wf.sleep(days(1)).await;
        }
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
    jobs.on_keyspace("payments", |_| Ok(Vec::new()));
    assert_eq!(cancel(&mut jobs, "charge")?["result"], true);
    Ok(())
}

#[test]
fn a_loop_that_ignores_a_cancellation_ends_and_says_so() -> Result {
    let run = cancel(&mut begun(), "stubborn")?;
    assert_eq!([&run["status"], &run["error"]["name"]], ["cancelled", "cleanup_interrupted"]);
    Ok(())
}

#[test]
fn a_method_cannot_touch_the_timer_of_a_run() {
    let refusal = begun().at("j").snooze("raftkv:run:charge".into()).unwrap_err();
    assert_eq!(refusal.kind(), Invalid);
}
