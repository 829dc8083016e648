//! Runs that start and await other runs.

use raft_kv_sdk::object::workflow::{Workflow, all};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::{Value, json};

#[object(with(Parcel), workflows = 2)]
pub struct Batch {}

#[methods]
impl Batch {
    pub fn send(&mut self, cx: &Cx, weights: Vec<usize>) {
        cx.start("all").dispatch(weights);
    }

    #[workflow]
    async fn dispatch(wf: Workflow, weights: Vec<usize>) -> Vec<String> {
        let parcels = weights.iter().enumerate();
        let results =
            all(parcels.map(|(key, weight)| wf.child::<Parcel>(key, "go").deliver(*weight)));
        let name = |error| Error::from(error).name().to_owned();
        results.await.into_iter().map(|result| result.unwrap_or_else(name)).collect()
    }
}

#[object(added)]
pub struct Parcel {}

#[methods(added)]
impl Parcel {
    pub fn begin(&mut self, cx: &Cx) {
        cx.start("go").deliver(1);
    }

    pub fn remove(&mut self, cx: &Cx) {
        cx.delete();
    }

    #[workflow]
    async fn deliver(wf: Workflow, weight: usize) -> Result<String> {
        ensure!(weight > 0, Invalid, "it is empty");
        wf.sleep(days(1)).await?;
        Ok("x".repeat(weight))
    }
}

fn sent(batches: &mut TestObjects<Batch>, weights: &[usize]) {
    batches.at("b").send(weights.into()).unwrap();
    batches.deliver().unwrap();
}

fn result(batches: &mut TestObjects<Batch>) -> Value {
    batches.of::<Batch>().run("b", "all").unwrap()["result"].take()
}

#[test]
fn a_parent_awaits_three_hundred_children() -> Result {
    let mut batches = TestObjects::new();
    sent(&mut batches, &[2; 300]);
    assert_eq!(batches.of::<Batch>().run("b", "all")?["steps"][0]["child"], true);
    batches.run_for(days(1))?;
    assert_eq!(result(&mut batches), json!(vec!["xx"; 300]));
    Ok(())
}

#[test]
fn every_end_of_a_child_reaches_its_parent() -> Result {
    let mut batches = TestObjects::<Batch>::new();
    batches.of::<Parcel>().at("0").begin()?;
    sent(&mut batches, &[1, 0, 1, 1, 1, 256 * 1024 - 2]);
    batches.of::<Parcel>().cancel("2", "go", false)?;
    batches.of::<Parcel>().cancel("3", "go", true)?;
    batches.of::<Parcel>().at("4").remove()?;
    batches.run_for(days(1))?;
    let (stopped, unknown) = ("child_cancelled", "outcome_unknown");
    assert_eq!(
        result(&mut batches),
        json!(["run_exists", "invalid", stopped, stopped, unknown, unknown])
    );
    Ok(())
}

#[test]
fn a_cancellation_reaches_the_own_children_and_no_other_run_of_their_name() -> Result {
    let mut batches = TestObjects::<Batch>::new();
    batches.of::<Parcel>().at("0").begin()?;
    batches.at("b").send(vec![1; 300])?;
    batches.of::<Batch>().cancel("b", "all", false)?;
    batches.deliver()?;
    assert_eq!(batches.of::<Parcel>().run("0", "go")?["cancelling"], false);
    let runs = batches.of::<Parcel>().runs()?;
    assert_eq!(runs.iter().filter(|run| run["status"] == "cancelled").count(), 299);
    assert_eq!(result(&mut batches)[299], "cancelled");
    Ok(())
}
