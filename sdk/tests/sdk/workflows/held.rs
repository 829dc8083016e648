//! Bugs and cancellations.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use raft_kv_sdk::http::Response;
use raft_kv_sdk::object::workflow::{Workflow, race};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::{Value, json};

fn drawn() -> u32 {
    static DRAWN: AtomicU32 = AtomicU32::new(0);
    DRAWN.fetch_add(1, Relaxed)
}

#[object(workflows = 2)]
pub struct Order {
    is_broken: bool,
    booked: u32,
}

#[methods]
impl Order {
    pub fn place(&mut self, cx: &Cx, how: String) {
        match &*how {
            "book" => cx.start("run").booking(),
            "draw" => cx.start("run").drawing(),
            "race" => cx.start("run").racing(),
            "parse" => cx.start("run").parsing(),
            _ => cx.start("run").ship(),
        }
    }

    pub fn set_broken(&mut self, is_broken: bool) {
        self.is_broken = is_broken;
    }

    pub fn nudge(&mut self, cx: &Cx) -> bool {
        cx.signal("run", "nudge", ())
    }

    pub fn problem(&self, cx: &QueryCx) -> Option<String> {
        Some(cx.run("run")?.error()?.0.to_owned())
    }

    #[message]
    fn book(&mut self) -> Result<u32> {
        ensure!(!self.is_broken, Internal, "no price");
        self.booked += 1;
        Ok(self.booked)
    }

    #[workflow]
    async fn booking(wf: Workflow) -> Result<u32> {
        let booked = wf.to::<Self>(wf.key()).book().await?;
        wf.signal::<()>("nudge").await?;
        Ok(booked)
    }

    #[workflow]
    async fn drawing(wf: Workflow) -> Result {
        wf.http("api").post("/draw", &drawn()).await?;
        Ok(())
    }

    #[workflow]
    async fn parsing(wf: Workflow) -> Result<u32> {
        wf.http("api").get("/text").await?.json()
    }

    #[workflow]
    async fn racing(wf: Workflow) -> Result {
        let post = |path| wf.http("api").post(path, &());
        race(post("/slow"), post("/fast")).await;
        wf.keyspace("bills").send("k", "bill").await?;
        post("/ship").await?;
        Ok(())
    }

    #[workflow]
    async fn ship(wf: Workflow) -> Result {
        let post = |path| wf.http("api").post(path, &());
        _ = post("/coupon").await;
        let shipped = async {
            post("/reserve").await?;
            post("/ship").await
        };
        if let Err(error) = shipped.await {
            post("/release").await?;
            post("/apologize").await?;
            return Err(error.into());
        }
        wf.shield(async || {
            post("/bill").await?;
            wf.sleep(hours(1)).await?;
            post("/thank").await
        })
        .await?;
        Ok(wf.sleep(days(1)).await?)
    }
}

/// The API answers each path with its status in the list, or with 200. Also gives the paths that it has accepted.
fn placed(how: &str, statuses: Value) -> (TestObjects<Order>, Arc<Mutex<(Value, String)>>) {
    let (mut orders, api) =
        (TestObjects::<Order>::new(), Arc::new(Mutex::new((statuses, String::new()))));
    let shared = Arc::clone(&api);
    orders.on_http("api", move |request| {
        let (statuses, accepted) = &mut *shared.lock().unwrap();
        let status = statuses[&request.path].as_u64().unwrap_or(200) as u16;
        accepted.extend((status == 200).then_some(&*request.path));
        Response::new(status)
    });
    orders.at("o").place(how.into()).unwrap();
    (orders, api)
}

fn run(orders: &mut TestObjects<Order>) -> Value {
    orders.of::<Order>().run("o", "run").unwrap()
}

fn is_indexed(orders: &mut TestObjects<Order>) -> bool {
    orders.stored().keys().any(|key| key[0] == 0x0d)
}

#[test]
fn a_fault_of_a_called_method_holds_the_run_and_its_step_is_sent_again() -> Result {
    let (mut orders, _) = placed("book", json!({}));
    orders.at("o").set_broken(true)?;
    let error = orders.deliver().unwrap_err();
    let cause = r#"step 1, a call of "book", failed at "o": internal: no price"#;
    assert!(error.message().contains(cause), "{error}");
    assert!(orders.at("o").nudge()?);
    orders.run_for(days(1))?;
    assert_eq!(orders.at("o").problem()?.as_deref(), Some("held"));
    assert!(is_indexed(&mut orders));
    orders.at("o").set_broken(false)?;
    orders.run_for(minutes(10))?;
    assert_eq!(run(&mut orders)["result"], 1);
    assert!(orders.at("o").problem()?.is_none() && !is_indexed(&mut orders));
    Ok(())
}

#[test]
fn a_held_run_can_be_cancelled_with_or_without_its_code() -> Result {
    for force in [false, true] {
        let (mut orders, _) = placed("book", json!({}));
        orders.at("o").set_broken(true)?;
        orders.deliver().unwrap_err();
        orders.of::<Order>().cancel("o", "run", force)?;
        assert_eq!(run(&mut orders)["status"], "cancelled");
        assert!(!is_indexed(&mut orders));
    }
    Ok(())
}

#[test]
fn an_internal_error_and_code_that_does_not_replay_hold_the_run() {
    for (how, cause) in [("parse", "body cannot be read"), ("draw", "the code is the same")] {
        let (mut orders, _) = placed(how, json!({}));
        let error = orders.deliver().unwrap_err();
        assert!(error.name() == "held" && error.message().contains(cause), "{error}");
        assert_eq!(run(&mut orders)["status"], "running");
    }
}

#[test]
fn a_cancellation_stops_a_retried_request_whatever_has_failed_before() -> Result {
    for (status, ending) in [(429, "cancelled"), (503, "outcome_unknown")] {
        let (mut orders, api) = placed("ship", json!({ "/coupon": 404, "/ship": status }));
        orders.deliver()?;
        orders.of::<Order>().cancel("o", "run", false)?;
        api.lock().unwrap().0 = json!({});
        orders.deliver()?;
        assert_eq!(run(&mut orders)["error"]["name"], ending);
        assert_eq!(api.lock().unwrap().1, "/reserve/release/apologize");
        assert!(!orders.stored().keys().any(|key| key[0] == 0x0e));
    }
    Ok(())
}

#[test]
fn a_cancellation_waits_for_a_compensation_and_for_a_shield() -> Result {
    for (statuses, expected, error) in [
        (json!({ "/ship": 400, "/release": 429 }), "/release/apologize", "http_error"),
        (json!({ "/bill": 429 }), "/ship/bill/thank", "cancelled"),
    ] {
        let (mut orders, api) = placed("ship", statuses);
        orders.deliver()?;
        orders.of::<Order>().cancel("o", "run", false)?;
        api.lock().unwrap().0 = json!({});
        orders.run_for(hours(2))?;
        assert_eq!(api.lock().unwrap().1, format!("/coupon/reserve{expected}"));
        assert_eq!(run(&mut orders)["error"]["name"], error);
    }
    Ok(())
}

#[test]
fn a_cancellation_is_not_spent_on_the_loser_of_a_race() -> Result {
    let (mut orders, api) = placed("race", json!({ "/slow": 429 }));
    orders.deliver()?;
    orders.of::<Order>().cancel("o", "run", false)?;
    orders.deliver()?;
    orders.on_keyspace("bills", |_| Ok(Vec::new()));
    orders.deliver()?;
    assert_eq!(run(&mut orders)["status"], "cancelled");
    assert_eq!(api.lock().unwrap().1, "/fast");
    Ok(())
}
