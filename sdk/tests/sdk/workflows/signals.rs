//! Signals, restarts, and the bounds of a run.

use raft_kv_sdk::object::workflow::{Winner, Workflow, race};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::{Value, json};

#[object(workflows = 2)]
pub struct Poll {}

#[methods]
impl Poll {
    pub fn open(&mut self, cx: &Cx, votes: usize) {
        cx.start("poll").collect(votes, Vec::new());
    }

    pub fn vote(&mut self, cx: &Cx, value: Value) {
        cx.signal("poll", "vote", value);
    }

    pub fn misuse(&mut self, cx: &Cx, how: String) {
        cx.start(how).misused();
    }

    /// It begins with a signal that loses a race, and a pause.
    #[workflow]
    async fn collect(wf: Workflow, votes: usize, mut seen: Vec<u8>) -> Result<Vec<u8>> {
        if seen.is_empty()
            && let Winner::Second(_) = race(wf.signal::<u8>("vote"), wf.sleep(hours(1))).await
        {
            wf.sleep(hours(1)).await?;
        }
        seen.push(wf.signal("vote").await?);
        if seen.len() < votes { wf.restart((votes, seen)).await } else { Ok(seen) }
    }

    #[workflow]
    async fn misused(wf: Workflow) {
        match &*wf.name() {
            "stall" => std::future::pending().await,
            "spin" => wf.restart(()).await,
            "arguments" => wf.restart(1).await,
            _ => loop {
                let is_late = wf.now().timestamp() % 3600 >= 300;
                (0..25_000).filter(|_| is_late).for_each(|_| _ = wf.signal::<()>("never"));
                _ = wf.sleep(seconds(1)).await;
            },
        }
    }
}

fn pausing(votes: usize) -> Result<TestObjects<Poll>> {
    let mut polls = TestObjects::<Poll>::new();
    polls.at("p").open(votes)?;
    polls.run_for(hours(1)).map(|()| polls)
}

#[test]
fn early_signals_are_kept_in_order_past_a_lost_race_and_restarts() -> Result {
    let mut polls = pausing(250)?;
    (0..150).try_for_each(|vote| polls.at("p").vote(vote.into()))?;
    polls.run_for(hours(1))?;
    (150..250).try_for_each(|vote| polls.at("p").vote(vote.into()))?;
    assert_eq!(polls.of::<Poll>().run("p", "poll")?["result"], json!(Vec::from_iter(0..250)));
    Ok(())
}

#[test]
fn a_signal_of_another_type_is_a_refusal() -> Result {
    let mut polls = pausing(1)?;
    assert_eq!(polls.at("p").vote("x".repeat(300_000).into()).unwrap_err().kind(), Invalid);
    polls.at("p").vote("yes".into())?;
    polls.run_for(hours(1))?;
    assert_eq!(polls.of::<Poll>().run("p", "poll")?["error"]["name"], "invalid_signal");
    Ok(())
}

#[test]
fn mistakes_in_a_workflow_are_named() -> Result {
    let mut polls = TestObjects::<Poll>::new();
    assert!(polls.at("p").misuse(String::new()).unwrap_err().message().contains("1 to 256"));
    for (how, expected) in
        [("spin", "keeps restarting"), ("arguments", "takes ()"), ("stall", "no step of `wf`")]
    {
        polls.at("p").misuse(how.into())?;
        let error = &polls.of::<Poll>().run("p", how)?["error"];
        assert!(error["name"] == "held" && error.to_string().contains(expected), "{error}");
    }
    Ok(())
}

#[test]
fn a_long_run_goes_on_until_its_journal_is_full() -> Result {
    let mut polls = TestObjects::<Poll>::new();
    polls.at("p").misuse("loop".into())?;
    polls.run_for(seconds(300))?;
    assert!(polls.run_for(seconds(1)).unwrap_err().message().contains("`wf.restart`"));
    assert_eq!(polls.logs().iter().filter(|(_, line)| line.contains("half full")).count(), 1);
    assert_eq!(polls.of::<Poll>().run("p", "loop")?["status"], "running");
    assert_eq!(polls.of::<Poll>().run("p", "loop")?["error"]["name"], "held");
    assert_eq!(polls.of::<Poll>().runs()?[0]["error"]["name"], "held");
    Ok(())
}
