//! Workflow runs are listed, awaited and cancelled.

use std::time::Duration;

use raft_kv_tests::{Node, wait_for};
use serde_json::{Value, json};

use super::{PATIENCE, boards, run, send};

fn address(run: &Value) -> [String; 2] {
    ["key", "name"].map(|member| run[member].as_str().unwrap().to_owned())
}

/// The runs of all pages.
fn listed(node: &Node, parameters: &str) -> Vec<[String; 2]> {
    let (mut all, mut cursor) = (Vec::new(), Some(String::new()));
    while let Some(at) = cursor {
        let (status, page) = send(node, &format!("GET /workflows?{parameters}&cursor={at}"), "");
        assert_eq!(status, 200, "{page}");
        all.extend(page["runs"].as_array().unwrap().iter().map(address));
        cursor = page["cursor"].as_str().map(str::to_owned);
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
async fn runs_are_listed_in_order_awaited_and_cancelled() {
    let node = boards().start();
    let jobs = node.client().await.objects().of_type("Job");
    let call = async |key: &str, method, name: &str| {
        jobs.call(key, method, &json!({"name": name}).to_string()).await.unwrap();
    };
    let mut all = vec![["a/b".to_owned(), "..".to_owned()]];
    for at in 0..12 {
        let (name, spread, together) = (format!("r{at}"), format!("k{at}"), format!("{{t}}{at}"));
        all.extend(["a".to_owned(), spread, together].map(|key| [key, name.clone()]));
    }
    for [key, name] in &all {
        call(key, "begin", name).await;
    }
    all.sort();
    for parameters in ["limit=3", "limit=10&type=Job&status=running", "limit=100"] {
        assert_eq!(listed(&node, parameters), all, "{parameters}");
    }
    assert_eq!(listed(&node, "prefix=a"), all[..13]);
    let first = run(&node, "--output json workflow list --limit 20", 0).json();
    assert_eq!(Vec::from_iter(first.iter().map(address)), all[..20]);
    for bad in ["status=asleep", "cursor=x", "limit=0", "type=None", "prefix=%FF"] {
        assert_eq!(send(&node, &format!("GET /workflows?{bad}"), "").0, 400, "{bad}");
    }
    for (bad, status) in [("r0?wait=1h", 400), ("r0?type=Board", 400), ("none?wait=1m", 404)] {
        assert_eq!(send(&node, &format!("GET /objects/a/workflows/{bad}"), "").0, status, "{bad}");
    }

    let finish = async {
        let early = jobs.await_run("a", "r0", Duration::from_millis(50)).await.unwrap();
        assert_eq!(early.status, "running");
        call("a", "finish", "r0").await;
    };
    let (ended, ()) = tokio::join!(jobs.await_run("a", "r0", PATIENCE), finish);
    let ended: Value = serde_json::from_str(&ended.unwrap().json).unwrap();
    let shown = json!([ended["type"], ended["result"], ended["steps"][0]["kind"]]);
    assert_eq!(shown, json!(["Job", 7, "signal"]));
    assert_eq!(run(&node, "--output json workflow wait a r0", 0).json(), [ended]);

    let dots = "/objects/a%2Fb/workflows/-?name=..";
    assert_eq!(send(&node, &format!("DELETE {dots}&force=true"), ""), (200, Value::Null));
    assert_eq!(send(&node, &format!("GET {dots}&wait=1m"), "").1["status"], "cancelled");
    run(&node, "workflow wait a r1 --within 10ms", 3);
    run(&node, "workflow cancel a r1", 0);
    run(&node, "workflow wait a r1", 4);
    run(&node, "workflow show a none", 1);
    assert_eq!(listed(&node, "status=cancelled"), [["a", "r1"], ["a/b", ".."]]);
    assert_eq!(run(&node, "workflow list --status done", 0).text().lines().count(), 2);

    call("a", "begin", "held").await;
    run(&node, "workflow cancel a held", 0);
    wait_for("the hold", PATIENCE, || {
        (listed(&node, "status=held") == [["a", "held"]]).then_some(())
    });
    run(&node, "workflow cancel a held --force", 0);
    call("b", "nap", "tired").await;
    let warns = |words| run(&node, words, 0).stderr.contains("a fault");
    wait_for("the warning", PATIENCE, || warns("workflow show b tired").then_some(()));
    assert_eq!(listed(&node, "status=held"), [["b", "tired"]]);
    assert!(!warns("workflow show a r2"));
}

#[test]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
fn a_turn_that_is_too_much_for_its_callback_is_no_failure() {
    let node = boards().start();
    run(&node, "object call a Job.toil name=hard", 0);
    assert_eq!(
        run(&node, "--output json workflow wait a hard --within 1m", 0).json()[0]["status"],
        "done"
    );
    assert_eq!(run(&node, "plugin logs --failures", 0).text(), "");
}

#[test]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
fn a_start_takes_the_first_turn_along() {
    let node = boards().env("RAFTKV_FAILPOINTS", "task-messages=sleep(3600000)").start();
    run(&node, "object call a Job.toil name=soon", 0);
    let shown = run(&node, "--output json workflow show a soon", 0).json().remove(0);
    assert_eq!(shown["steps"][0]["method"], "Job.rounds", "{shown}");
}

#[test]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
fn a_first_turn_that_traps_does_not_fail_its_start() {
    let node = boards().start();
    run(&node, "object call a Job.strain name=hard", 0);
    let ended = run(&node, "--output json workflow wait a hard --within 1m", 0).json().remove(0);
    assert_eq!(ended["result"], 19_999_999);
    assert_eq!(run(&node, "plugin logs --failures", 0).text(), "");
    run(&node, "object call a Job.strain name=held", 0);
    wait_for("the hold", PATIENCE, || {
        (listed(&node, "status=held") == [["a", "held"]]).then_some(())
    });
}
