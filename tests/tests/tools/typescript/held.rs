//! What an operator sees of runs that cannot go on, and does about them.

use std::{
    fs,
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, SystemTime},
};

use raft_kv_sdk::http::Response;
use raft_kv_tests::{Metrics, MockEndpoint, Node, NodeOptions, cli, wait_for, workspace};
use serde_json::{Value, json};

use super::Project;
use crate::{objects::client, stdout_of};

const WITHIN: Duration = Duration::from_secs(120);
const RUNS: usize = 30;
const FAILPOINTS: &str = "RAFTKV_FAILPOINTS";

/// The failpoints that keep these tasks of a node from starting.
fn without(tasks: &[&str]) -> String {
    String::from_iter(tasks.iter().map(|task| format!("task-{task}=sleep(3600000);")))
}

struct Club(Node);

impl Club {
    fn restart_without(&mut self, tasks: &[&str]) {
        self.0.stop();
        self.0.remove_env(FAILPOINTS);
        self.0.add_env(FAILPOINTS, without(tasks));
        self.0.restart();
    }

    fn ran(&self, words: &str) -> cli::Ran {
        cli::run(&self.0.endpoint(), format!("--timeout 5m --keyspace club {words}").split(' '))
    }

    fn run(&self, words: &str) -> String {
        client(&self.0.endpoint(), &format!("--timeout 5m --keyspace club {words}"))
    }

    fn json(&self, words: &str) -> Vec<Value> {
        let text = self.run(&format!("--output json {words}"));
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn post(&self, path: &str) -> (u16, Value) {
        let path = format!("/ks/club/{path}");
        let answer = self.0.http().request_with_headers("POST", &path, &[], b"").unwrap();
        (answer.status, answer.json())
    }

    fn call_all(&self, prefix: &str, method: &str) {
        for number in 0..RUNS {
            wait_for(method, WITHIN, || {
                let (status, answer) = self.post(&format!("objects/{prefix}{number}/{method}"));
                assert!(matches!(status, 200 | 503), "{answer}");
                (status == 200).then_some(())
            });
        }
    }

    fn wait_for_runs(&self, selection: &str, count: usize) -> Vec<Value> {
        wait_for(format!("{count} runs: {selection}"), WITHIN, || {
            Some(self.json(&format!("workflow list {selection}")))
                .filter(|runs| runs.len() == count)
        })
    }

    fn wait_for_gauge(&self, count: usize) {
        let gauge =
            || Metrics::of(&self.0).sum("raftkv_workflow_held_runs", &["keyspace=\"club\""]);
        wait_for(format!("a gauge of {count}"), WITHIN, || (gauge() == count as f64).then_some(()));
    }
}

fn project() -> Project {
    let project = Project::new("club");
    project.write(include_str!("held/club.ts"));
    fs::remove_dir_all(project.folder.join("tests")).unwrap();
    project
}

/// No timer fires on this node, so only a retry can move a held run.
#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_bug_holds_runs_until_a_rollback_or_a_retry() {
    let project = project();
    let mut club = Club(NodeOptions::new().shards(1).env(FAILPOINTS, without(&["wakes"])).start());
    let deploy = |club: &Club, words: &str| {
        project.tool(&format!("deploy --endpoints {} {words}", club.0.endpoint()))
    };
    stdout_of(&mut deploy(&club, "--no-canary"));
    club.call_all("a", "join");
    club.call_all("b", "join");

    project.edit("src/index.ts", "{ basic:", "{ starter:");
    project.edit("package.json", "\"0.1.0\"", "\"0.2.0\"");
    let mut canary = deploy(&club, "--canary-time 2m");
    let canary = canary.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    wait_for("the canary", WITHIN, || club.0.status()["shards"].to_string().find("\"0.2.0\""));
    club.call_all("a", "wake");
    let ended = canary.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(!ended.status.success() && said.contains("canary"), "{said}");
    club.wait_for_runs("a --status done", RUNS);

    club.run("plugin activate club 0.2.0");
    club.call_all("b", "wake");
    club.wait_for_runs("--status held", RUNS);
    club.wait_for_gauge(RUNS);
    let (shown, waited) =
        (club.ran("workflow show b1 run"), club.ran("workflow wait b1 run --within 3s"));
    let (warning, failure) = waited.stderr.split_once("error: the run has not ended").unwrap();
    let (listed, status) = (club.run("workflow list b1"), club.run("status"));
    for said in [&listed, &status, &shown.stderr, warning, failure] {
        assert!(["held", "TypeError", "index.ts:6"].iter().all(|it| said.contains(it)), "{said}");
    }
    assert!(status.contains("club has 30 held runs") && waited.code == 3, "{status}");
    // The cancellation rejects the signal, so the next turn does not reach the bug.
    club.run("workflow cancel b4 run");
    club.wait_for_runs("b4 --status cancelled", 1);

    // Without turns, only force ends a run.
    club.restart_without(&["wakes", "runs", "messages"]);
    let cancelled = club.run("workflow cancel b0 run");
    assert!(cancelled.starts_with("cancelling") && cancelled.contains("held"), "{cancelled}");
    assert_eq!(club.run("workflow cancel b0 run --force"), "cancelled\n");
    assert_eq!(club.run("workflow cancel a0 run"), "the run has ended as done\n");

    club.restart_without(&["wakes", "runs"]);
    club.run("plugin rollback club");
    assert!(club.run("workflow retry b3 run").starts_with("retried"));
    club.wait_for_runs("b --status done", 1);
    assert_eq!(club.post("objects/b3/workflows/run/retry"), (200, json!({ "retried": false })));
    assert_eq!(club.ran("workflow retry b3 none").code, 1);
    assert_eq!(club.run("workflow retry --all --type Book"), "0 held runs retried\n");
    assert_eq!(club.run("workflow retry --all --prefix b1"), "11 held runs retried\n");
    assert_eq!(club.post("workflows/retry?prefix=b2").1, json!({ "retried": 11, "cursor": null }));
    club.wait_for_runs("b --status done", 23);

    club.restart_without(&["wakes"]);
    club.wait_for_runs("b --status done", RUNS - 2);
    club.wait_for_gauge(0);
    assert_eq!(club.json("object call main Book.total"), [500 * (2 * RUNS - 2)]);
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn failed_runs_fail_a_canary_and_are_resumed_after_its_rollback() {
    let (project, club) = (project(), Club(NodeOptions::new().shards(1).start()));
    let deploy =
        |words: &str| project.tool(&format!("deploy --endpoints {} {words}", club.0.endpoint()));
    stdout_of(&mut deploy("--no-canary"));
    club.call_all("a", "join");
    club.call_all("b", "join");

    project.edit(
        "src/index.ts",
        "import type { Cx, Workflow }",
        "import { Conflict, type Cx, type Workflow }",
    );
    project.edit(
        "src/index.ts",
        "return PLANS",
        "if (plan) throw new Conflict('no plan');\n  return PLANS",
    );
    project.edit("package.json", "\"0.1.0\"", "\"0.2.0\"");
    let mut canary = deploy("--canary-time 10s");
    let canary = canary.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    wait_for("the canary", WITHIN, || club.0.status()["shards"].to_string().find("\"0.2.0\""));
    club.call_all("a", "wake");
    let ended = canary.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(!ended.status.success() && said.contains("workflow runs failed"), "{said}");
    let log = club.run("plugin logs --failures --object a0");
    assert!(log.contains("run run] the run failed: conflict: no plan"), "{log}");
    assert!(club.run("workflow retry a0 run").starts_with("retried"));
    assert_eq!(club.json("workflow wait a0 run --within 2m")[0]["result"], 500);

    club.run("plugin activate club 0.2.0");
    club.call_all("b", "wake");
    wait_for("the count", WITHIN, || club.run("status").find("club: 30 of 30 runs have failed"));
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_long_run_shows_its_turn_its_pages_and_the_attempts_of_a_step() {
    let is_up = Arc::new(AtomicBool::new(false));
    let answers = Arc::clone(&is_up);
    let api = MockEndpoint::start(move |_| {
        Some(Response::new(if answers.load(Relaxed) { 200 } else { 503 }))
    });
    let node = NodeOptions::new().shards(1).arg("--endpoints-file").arg(api.file("api", ""));
    let mut club = Club(node.env(FAILPOINTS, without(&["messages"])).start());
    stdout_of(&mut project().tool(&format!("deploy --endpoints {}", club.0.endpoint())));
    club.run("keyspace grant club --endpoint api");
    club.run("object call bob join");
    assert_eq!(club.json("workflow show bob run")[0]["steps"][0]["kind"], "signal");
    club.run("object call ada order");
    let turn = club.json("outbox list --sender ada --path run").remove(0);
    assert_eq!(
        json!([turn["kind"], turn["destination"], turn["key"]]),
        json!(["turn", "pay", "run"])
    );
    assert!(club.json("outbox list --to club").is_empty());

    club.restart_without(&[]);
    let show = |words: &str| club.json(&format!("workflow show ada run{words}")).remove(0);
    let run = wait_for("two attempts", WITHIN, || {
        Some(show("")).filter(|run| run["steps"][199]["attempts"].as_u64() >= Some(2))
    });
    assert_eq!(json!([run["first_step"], run["step_count"], run["error"]]), json!([51, 251, null]));
    assert!(run["steps"][199]["last_error"].to_string().contains("503"), "{}", run["steps"][199]);
    let said = club.ran("workflow show ada run").stderr;
    assert!(
        said.contains("step 251 waits") && said.contains("--from") && !said.contains("held"),
        "{said}"
    );
    for (from, count) in [(0, 200), (250, 1), (999, 0)] {
        assert_eq!(show(&format!(" --from {from}"))["steps"].as_array().unwrap().len(), count);
    }
    assert!(show(" --from 250")["steps"][0]["last_error"].is_string());

    is_up.store(true, Relaxed);
    club.run("outbox retry --all");
    let step = &club.json("workflow wait ada run --within 2m")[0]["steps"][199];
    assert!(step["attempts"].as_u64() >= Some(3) && step["last_error"].is_string(), "{step}");
}

fn replaced(module: &[u8], from: &str, to: &str) -> Vec<u8> {
    let mut module = module.to_vec();
    while let Some(place) = module.windows(from.len()).position(|part| part == from.as_bytes()) {
        module[place..][..to.len()].copy_from_slice(to.as_bytes());
    }
    module
}

/// The module is that of `tests/fixtures/orders.rs`, built by commit 667976ef.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn an_older_modules_dead_letters_and_failing_timers_are_held_runs() {
    let folder = tempfile::tempdir().unwrap();
    let archive = workspace().join("tests/fixtures/level-4.tar.xz");
    stdout_of(Command::new("tar").arg("-xf").arg(archive).arg("./seats.wasm").current_dir(&folder));
    let [good, bad] = ["seats.wasm", "bad.wasm"].map(|name| folder.path().join(name));
    let other_step = replaced(&fs::read(&good).unwrap(), "began\0", "begun\0");
    fs::write(&bad, replaced(&other_step, "version=0.1.0", "version=0.2.0")).unwrap();
    let mut club = Club(NodeOptions::new().shards(1).start());
    for module in [good, bad] {
        client(&club.0.endpoint(), &format!("--timeout 5m plugin upload {}", module.display()));
    }
    client(&club.0.endpoint(), "keyspace create club --plugin seats --version 0.1.0");
    club.run("object call sleeps Order.place");
    wait_for("the sleep", WITHIN, || club.run("workflow show sleeps checkout").find("due_ms"));
    assert_eq!(club.json("workflow show sleeps checkout --from 1")[0]["steps"][0]["kind"], "sleep");

    club.restart_without(&["messages"]);
    for key in ["calls", "ends"] {
        club.run(&format!("object call {key} Order.place"));
    }
    club.run("plugin activate seats 0.2.0 --allow-breaking");
    club.restart_without(&[]);
    club.run("object call well Order.place");
    club.wait_for_runs("--status held", 2);
    club.wait_for_gauge(2);
    club.run("workflow cancel ends checkout --force");
    club.wait_for_gauge(1);
    let run = club.json("workflow show calls checkout").remove(0);
    assert!(run["error"]["name"] == "held" && run["error"].to_string().contains("step 1"), "{run}");
    assert!(club.run("workflow list calls").contains("held"));
    assert!(club.ran("workflow wait calls checkout --within 10ms").stderr.contains("is held"));

    club.run("workflow cancel well checkout --force");
    let admin = club.0.client().await.admin();
    let later = SystemTime::now() + Duration::from_hours(2);
    for shard in admin.cluster().await.unwrap().shards.iter().filter(|it| it.keyspace == "club") {
        admin.set_time(&shard.shard_id, Some(later)).await.unwrap();
    }
    assert_eq!(club.wait_for_runs("--status held", 2)[1]["key"], "sleeps");

    club.restart_without(&["wakes"]);
    club.run("plugin rollback seats");
    let next_attempt = || club.json("timer list sleeps")[0]["next_attempt_unix_ms"].clone();
    let before = next_attempt();
    assert_eq!(club.run("workflow retry --all"), "2 held runs retried\n");
    assert_ne!(next_attempt(), before);
    assert!(club.run("workflow show calls checkout").contains("due_ms"));
    club.restart_without(&[]);
    assert_eq!(
        club.json("workflow wait sleeps checkout --within 2m")[0]["result"],
        "began and woke"
    );
    club.wait_for_runs("--status held", 0);
}
