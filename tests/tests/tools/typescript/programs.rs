//! Drawn workflows have the same outcome with the cache of instances, without it, and through failovers.
//!
//! `RAFTKV_TEST_SEED` makes the choices, and `RAFTKV_TEST_PROGRAMS` is the number of programs.

mod draw;
mod gate;
mod player;

use std::{collections::BTreeMap, env};

use raft_kv_tests::{chaos::assert_no_replica_failed, generator, sized};

use super::Project;
use crate::stdout_of;
use draw::Case;
use player::{Outcome, Player};

const NO_CACHE: &str = "[plugins]\nworkflow-cache-bytes = 0";

/// The rules that hold for every program.
fn check(key: &str, outcome: &Outcome) -> Result<(), String> {
    let inputs = || outcome.inputs.iter().map(|(input, _)| input);
    let lines = || outcome.lines.values().flatten();
    for (sent, taken) in [("value ", "took "), ("heard ", "heard ")] {
        let sent = Vec::from_iter(inputs().filter_map(|input| input.strip_prefix(sent)));
        let taken = Vec::from_iter(lines().filter_map(|line| line.strip_prefix(taken)));
        if sent != taken {
            return Err(format!("the signals {sent:?} were accepted, and {taken:?} taken"));
        }
    }
    let request = format!("answer /{key}/");
    let requests = inputs().filter_map(|input| input.strip_prefix(&request));
    let calls = lines().filter_map(|line| line.strip_prefix("noted "));
    let effects = Vec::from_iter(requests.chain(calls));
    let count = |name: &str| effects.iter().filter(|&&effect| effect == name).count();
    if let Some(effect) = effects.iter().find(|effect| count(effect) > 1) {
        return Err(format!("{effect} took effect twice"));
    }
    let mut entered = lines().filter_map(|line| line.strip_prefix("entered "));
    if let Some(id) = entered.find(|id| count(&format!("release-{id}")) == 0) {
        return Err(format!("the finally {id} has not released"));
    }
    lines().find(|line| line.starts_with("ignored")).cloned().map_or(Ok(()), Err)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs other tools: make test-tools"]
async fn a_drawn_program_has_one_outcome_with_the_cache_without_it_and_through_failovers() {
    let count = env::var("RAFTKV_TEST_PROGRAMS").map_or(sized(12, 300), |it| it.parse().unwrap());
    let mut rng = generator();
    let project = Project::new("programs");
    project.write(include_str!("programs/interpreter.ts"));
    stdout_of(&mut project.tool("build"));
    let module = project.folder.join("target/programs.wasm");
    let mut cached = Player::start(&module, 1, "").await;
    let mut uncached = Player::start(&module, 1, NO_CACHE).await;
    let mut failing = Player::start(&module, 3, "").await;
    let mut ends = BTreeMap::<String, u32>::new();
    for number in 0..count {
        let (key, case) = (format!("p{number}"), Case::draw(&mut rng));
        println!("{key}: {} {:?}", serde_json::json!(case.program), case.script);
        let expected = cached.play(&key, &case).await;
        check(&key, &expected).unwrap_or_else(|broken| panic!("{broken}: {expected:#?}"));
        assert_eq!(uncached.play(&key, &case).await, expected, "without the cache");
        assert_eq!(failing.play(&key, &case).await, expected, "through failovers");
        *ends.entry(expected.end.split('"').nth(1).unwrap().to_owned()).or_default() += 1;
    }
    failing.cluster.assert_replicas_identical().await;
    assert_no_replica_failed(&failing.cluster);
    println!("in all: {ends:?}, {} failovers", failing.failovers);
}
