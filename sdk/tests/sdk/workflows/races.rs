//! A request that loses a race where the macro cannot see it.

use raft_kv_sdk::http::{Request, Response};
use raft_kv_sdk::object::workflow::{Winner, Workflow, race};
use raft_kv_sdk::{prelude::*, testing::TestObjects};

#[object(workflows = 2)]
pub struct Bill {}

async fn is_in_time(wf: Workflow, work: impl Future) -> bool {
    matches!(race(work, wf.sleep(seconds(3))).await, Winner::First(_))
}

#[methods]
impl Bill {
    pub fn begin(&mut self, cx: &Cx, method: String) {
        cx.start("run").ask(method);
    }

    #[workflow]
    async fn ask(wf: Workflow, method: String) -> bool {
        is_in_time(wf, wf.http("api").send(Request::new(method, "/"))).await
    }
}

#[test]
fn a_run_does_not_time_out_on_a_request_that_can_still_take_effect() -> Result {
    for (method, has_effect) in [("POST", true), ("GET", false)] {
        let mut bills = TestObjects::<Bill>::new();
        bills.at("b").begin(method.into())?;
        let held = bills.run_for(seconds(4)).err().map(|error| error.to_string());
        assert_eq!(held.is_some_and(|cause| cause.contains("has lost a race")), has_effect);
        bills.on_http("api", |_| Response::new(200));
        bills.deliver()?;
        assert_eq!(bills.of::<Bill>().run("b", "run")?["result"], has_effect);
    }
    Ok(())
}
