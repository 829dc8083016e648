//! A checkout as a workflow: its steps, compensation, cancellation and rows.

mod cancels;
mod children;
mod cleanup;
mod held;
mod long;
mod programs;
mod questions;
mod races;
mod resumes;
mod signals;
mod upgrades;

use std::collections::HashMap;

use raft_kv_sdk::http::Response;
use raft_kv_sdk::object::workflow::{Status, Winner, Workflow, all, race};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::{Value, json};

#[object(with(Order), workflows = 2)]
pub struct Stock {
    #[object(default = 2)]
    left: i64,
}

#[methods]
impl Stock {
    #[message]
    pub fn add(&mut self, count: i64) -> Result<i64> {
        self.left += count;
        ensure!(self.left >= 0, Conflict, "sold out");
        Ok(self.left)
    }

    pub fn flood(&mut self, cx: &Cx) {
        (0..10_000).for_each(|_| cx.keyspace("counts").send("k", "x"));
    }
}

#[object(added)]
pub struct Order {}

#[methods(added)]
impl Order {
    pub fn place(&mut self, cx: &Cx, items: Vec<String>, path: String) {
        cx.start("buy/1").checkout(items, path);
    }

    pub fn count_after(&mut self, cx: &Cx, delay: u64) {
        cx.start("buy/1").count(delay);
    }

    pub fn ship(&mut self, cx: &Cx) -> bool {
        cx.signal("buy/1", "shipped", "parcel".to_owned())
    }

    pub fn stop(&mut self, cx: &Cx) -> bool {
        cx.cancel("buy/1")
    }

    pub fn remove(&mut self, cx: &Cx) {
        cx.delete();
    }

    pub fn status(&self, cx: &QueryCx) -> Result<(Status, Option<String>)> {
        let run = cx.run("buy/1").ok_or(NotFound)?;
        Ok((run.status(), run.result()?))
    }

    #[workflow]
    async fn checkout(wf: Workflow, items: Vec<String>, path: String) -> Result<String> {
        info!(wf, "{} begins", wf.name());
        let reserved = all(items.iter().map(|item| wf.to::<Stock>(item).add(-1))).await;
        let shipped = async {
            reserved.iter().cloned().collect::<Result<Vec<_>, _>>()?;
            let unordered: Unordered = (0..9).map(|n| (n, wf.random().next_u64())).collect();
            let now = <Utc as raft_kv_sdk::object::Now>::now();
            wf.http("payments").post(&path, &(wf.uuid(), now, unordered)).await?;
            match race(wf.signal("shipped"), wf.sleep(days(3))).await {
                Winner::First(parcel) => Ok(parcel?),
                Winner::Second(_) => {
                    wf.ignore_cancel();
                    Err(Error::new(Precondition, "late"))
                }
            }
        }
        .await;
        for (item, reserved) in items.iter().zip(&reserved) {
            if shipped.is_err() && reserved.is_ok() {
                wf.shield(async || wf.to::<Stock>(item).add(1).await).await?;
            }
        }
        shipped
    }

    #[workflow]
    async fn count(wf: Workflow, delay: u64) -> Result<u64> {
        if delay > 0 {
            wf.sleep(seconds(delay)).await?;
        }
        Ok(wf.keyspace("counts").call("k", "next", &()).await.unwrap_or(0))
    }
}

/// Its JSON has another order in each replay.
type Unordered = HashMap<u8, u64>;
type Shop = TestObjects<Stock>;

fn order(shop: &mut Shop) -> OrderInTest<'_> {
    shop.of::<Order>().at("7")
}

/// A shop with an order for tea and jam. The path of its payment is the status that it gets.
fn placed(path: &str) -> Shop {
    let mut shop = Shop::new();
    shop.on_http("payments", |request| Response::new(request.path[1..].parse().unwrap()));
    order(&mut shop).place(vec!["tea".into(), "jam".into()], path.into()).unwrap();
    shop
}

fn run(shop: &mut Shop) -> Value {
    shop.of::<Order>().run("7", "buy/1").unwrap()
}

fn steps(shop: &mut Shop) -> String {
    let run = run(shop);
    let steps = run["steps"].as_array().unwrap().iter();
    Vec::from_iter(steps.map(|step| step["status"].as_str().unwrap())).join(" ")
}

/// The run's status and error, and the stock, once all is delivered.
fn ending(shop: &mut Shop) -> Value {
    shop.deliver().unwrap();
    let (run, left) = (run(shop), ["tea", "jam"].map(|item| shop.at(item).add(0).unwrap()));
    json!([run["status"], run["error"]["name"], left])
}

fn has_rows_of_runs(shop: &mut Shop) -> bool {
    shop.stored().keys().any(|key| key.windows(5).any(|part| part == b"buy/1"))
}

#[test]
fn a_run_takes_each_step_once_and_is_kept_for_a_week() -> Result {
    let mut shop = placed("/200");
    assert_eq!(shop.outbox().len(), 2);
    shop.run_for(days(1))?;
    assert_eq!(steps(&mut shop), "done done done waiting waiting");
    assert_eq!(shop.of::<Order>().show("7")?["tables"]["$workflows"]["rows"][0]["key"], "buy/1");
    assert_eq!([order(&mut shop).ship()?, order(&mut shop).ship()?], [true, false]);
    assert_eq!(ending(&mut shop), json!(["done", null, [1, 1]]));
    assert_eq!(shop.logs().len(), 1);
    shop.run_for(days(7) - seconds(1))?;
    assert_eq!(order(&mut shop).status()?, (Status::Done, Some("parcel".into())));
    assert_eq!(order(&mut shop).count_after(1).unwrap_err().name(), "run_exists");
    shop.run_for(seconds(1))?;
    assert_eq!(order(&mut shop).ship().unwrap_err().name(), "unknown_run");
    assert!(!has_rows_of_runs(&mut shop));
    Ok(())
}

#[test]
fn an_early_answer_needs_no_commit_for_its_turn() -> Result {
    let mut shop = Shop::new();
    shop.on_keyspace("counts", |_| Ok(b"5".into()));
    order(&mut shop).count_after(0)?;
    let before = shop.log_index();
    shop.deliver()?;
    assert_eq!((shop.log_index() - before, &run(&mut shop)["result"]), (1, &json!(5)));
    Ok(())
}

#[test]
fn each_kind_of_failure_reaches_the_compensation() -> Result {
    for (path, error) in
        [("/402", "http_error"), ("/302", "outcome_unknown"), ("/200", "precondition")]
    {
        let mut shop = placed(path);
        shop.run_for(days(3))?;
        assert_eq!(ending(&mut shop), json!(["failed", error, [2, 2]]));
    }
    let mut shop = placed("/200");
    shop.at("tea").add(-2)?;
    assert_eq!(ending(&mut shop), json!(["failed", "conflict", [0, 2]]));
    Ok(())
}

#[test]
fn a_cancellation_rejects_the_waits_or_else_the_next_call() -> Result {
    for (is_sleeping, expected) in [
        (false, "done done cancelled done done"),
        (true, "done done done cancelled cancelled done done"),
    ] {
        let mut shop = placed("/200");
        if is_sleeping {
            shop.deliver()?;
        }
        assert!(order(&mut shop).stop()?);
        shop.of::<Order>().cancel("7", "buy/1", false)?;
        assert_eq!(shop.of::<Order>().runs()?[0]["cancelling"], true);
        assert_eq!(ending(&mut shop), json!(["cancelled", "cancelled", [2, 2]]));
        assert_eq!(steps(&mut shop), expected);
    }
    Ok(())
}

#[test]
fn a_cancellation_does_not_cut_a_compensation_short() -> Result {
    let mut shop = placed("/200");
    shop.at("tea").add(-2)?;
    order(&mut shop).stop()?;
    assert_eq!(ending(&mut shop), json!(["failed", "conflict", [0, 2]]));

    let mut shop = placed("/200");
    shop.deliver()?;
    let due_ms = run(&mut shop)["steps"][4]["due_ms"].as_u64().unwrap();
    shop.set_time_ms(due_ms);
    shop.wake()?;
    // The kit takes the run's turn after a command.
    shop.at("tea").add(0)?;
    assert!(order(&mut shop).stop()?);
    assert_eq!(ending(&mut shop), json!(["failed", "precondition", [2, 2]]));
    Ok(())
}

#[test]
fn force_ends_a_run_without_its_code_and_no_message_can_cancel() -> Result {
    let mut shop = placed("/200");
    assert!(shop.receive(Some("other"), "k", br#"$cancel.Order {"name":"buy/1"}"#).is_err());
    assert!(shop.query(br#"$run.Order {"key":"7","name":"buy/1"}"#).is_err());
    assert_eq!(shop.of::<Order>().cancel("7", "x", true).unwrap_err().name(), "unknown_run");
    shop.of::<Order>().cancel("7", "buy/1", true)?;
    assert_eq!(ending(&mut shop), json!(["cancelled", "cleanup_interrupted", [1, 1]]));
    assert_eq!(steps(&mut shop), "done done");
    Ok(())
}

#[test]
fn a_deleted_run_leaves_nothing_to_its_successor() -> Result {
    let mut shop = placed("/200");
    order(&mut shop).remove()?;
    order(&mut shop).count_after(60)?;
    shop.deliver()?;
    assert_eq!(steps(&mut shop), "waiting");
    order(&mut shop).remove()?;
    assert!(!has_rows_of_runs(&mut shop));
    Ok(())
}

#[test]
fn a_step_passes_a_full_outbox() -> Result {
    let mut shop = Shop::new();
    shop.at("tea").flood()?;
    order(&mut shop).count_after(0)?;
    shop.on_keyspace("counts", |_| Ok(b"5".into()));
    shop.deliver()?;
    assert_eq!(run(&mut shop)["result"], 5);
    Ok(())
}

#[test]
fn runs_are_listed_across_pages_and_workflows_are_described() -> Result {
    let (mut shop, keys) = (Shop::new(), Vec::from_iter((100..350).map(|key| key.to_string())));
    keys.iter().rev().try_for_each(|key| shop.of::<Order>().at(key).count_after(1))?;
    assert!(shop.of::<Order>().runs()?.iter().map(|run| &run["key"]).eq(&keys));
    assert!(shop.of::<Stock>().runs()?.is_empty());
    let interface = shop.interface()?;
    assert_eq!(interface["types"][0]["workflows"][1]["arguments"][0]["name"], "delay");
    assert_eq!((&interface["endpoints"], interface.get("workflows")), (&json!(["payments"]), None));
    Ok(())
}
