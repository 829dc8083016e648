//! Failing timers of the SDK yield to healthy ones, and an operator can list, retry and drop them.

use std::time::Duration;

use futures::{StreamExt, stream};
use raft_kv_client::RaftKVClient;
use raft_kv_tests::{ClusterOptions, Metrics, Node, NodeOptions, cli, eventually, wait_for};
use serde_json::Value;

const WITHIN: Duration = Duration::from_secs(120);

fn reminders() -> NodeOptions {
    let source = include_str!("../../fixtures/reminders.rs");
    let module = crate::fixture::build("reminders", "1.0.0", source).unwrap();
    NodeOptions::new().shards(1).plugin_module(module)
}

fn timers(node: &Node, words: &str) -> Vec<Value> {
    cli::run(&node.endpoint(), format!("--output json timer {words}").split(' ')).json()
}

/// A timer's firings, the time of the last, and that of the next.
async fn state(client: &RaftKVClient, key: &'static str, name: &str) -> [u64; 3] {
    serde_json::from_slice(&client.query(key, name.to_owned()).await.unwrap()).unwrap()
}

async fn fired_ms(client: &RaftKVClient, key: &'static str, name: &str) -> u64 {
    let fired = async || Some(state(client, key, name).await).filter(|state| state[0] == 1);
    eventually(format!("{name} of {key} to fire"), WITHIN, fired).await[1]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
async fn healthy_timers_overtake_a_backlog_of_retries() {
    const FAILING: usize = 3000;
    let node = reminders().start();
    let client = &node.client().await;
    let set = |at| async move {
        let kind = ["fail", "panic"][at % 2];
        client.apply("{a}bad", format!("{kind}{at} 0")).await.unwrap();
    };
    stream::iter(0..FAILING).for_each_concurrent(64, set).await;
    client.apply("{a}good", "last 5").await.unwrap();
    fired_ms(client, "{a}good", "last").await;
    assert!(Metrics::of(&node).sum("raftkv_timer_lateness_seconds", &[]) > 0.0);

    assert_eq!(timers(&node, "retry --all").len(), FAILING);
    client.apply("{a}good", "next 0").await.unwrap();
    let fired_ms = fired_ms(client, "{a}good", "next").await;
    let is_overtaken =
        |timer: &&Value| timer["next_attempt_unix_ms"].as_u64() < Some(fired_ms - 100);
    assert!(timers(&node, "list").iter().filter(is_overtaken).count() > 0);

    assert_eq!(timers(&node, "drop {a}bad").len(), FAILING);
    assert_eq!(state(client, "{a}bad", "fail0").await, [0; 3]);
    let lateness = || Metrics::of(&node).sum("raftkv_timer_lateness_seconds", &[]);
    wait_for("no timer to be late", WITHIN, || (lateness() == 0.0).then_some(()));

    client.apply("{a}bad", "spin 0").await.unwrap();
    let spun = wait_for("the fuel to run out", WITHIN, || timers(&node, "list").pop());
    assert!(spun.to_string().contains("activate reminders 1.0.0 --fuel 400000000`"), "{spun}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
async fn failing_timers_are_listed_parked_retried_and_dropped_through_a_follower() {
    let cluster = ClusterOptions::new().node(reminders()).start();
    let client = cluster.client().await;
    let node = cluster.node((cluster.leader_of("shard_0").await + 1) % 3);
    for (key, timer) in
        [("a", "fail 0"), ("a", "panic 0"), ("b\x1b", "fail 0"), ("a", "ok 9999999")]
    {
        client.apply(key, timer).await.unwrap();
    }
    wait_for("three failures", WITHIN, || (timers(node, "list").len() == 3).then_some(()));
    let parked = wait_for("a parked timer", WITHIN, || {
        timers(node, "list a --parked")
            .pop()
            .or_else(|| timers(node, "retry a --name fail").pop().and(None))
    });
    let [due_ms, next_ms, attempts] = ["due_unix_ms", "next_attempt_unix_ms", "attempts"]
        .map(|name| parked[name].as_u64().unwrap());
    assert!(attempts >= 20 && next_ms > due_ms, "{parked}");
    let count = |place| Metrics::of(cluster.node(place)).sum("raftkv_timers_parked_total", &[]);
    wait_for("the metric", WITHIN, || (0..3).map(count).find(|count| *count > 0.0));
    let next_ms =
        async || Some(state(&client, "a", "fail").await[2]).filter(|ms| ms - due_ms > 86_400_000);
    eventually("a day's pause", WITHIN, next_ms).await;

    let before = timers(node, "list --parked");
    let jump = format!(r#"{{"to_unix_ms": {}}}"#, due_ms + 3_600_000);
    let jumped = node.http().request("POST", "/admin/shard/shard_0/set-time", jump.as_bytes());
    assert_eq!(jumped.unwrap().status, 200);
    client.apply("a", "later 200").await.unwrap();
    fired_ms(&client, "a", "later").await;
    assert_eq!(timers(node, "list --parked"), before, "an hour later");

    for (words, code, part) in [
        ("timer list --parked", 0, "Z  on demand\n1 failing timer\n"),
        ("timer list --name panic", 0, "on demand (src/lib.rs"),
        ("timer list --name fail", 0, "b\\x1b  fail  failed"),
        ("timer drop a --name ok", 0, "0 failing timers dropped"),
        ("timer drop", 2, "--all"),
        ("plugin logs", 0, "and is parked: on demand"),
        ("keyspace create store", 0, ""),
        ("--keyspace store timer list", 2, "has no named timers"),
    ] {
        let ran = cli::run(&node.endpoint(), words.split(' '));
        let said = String::from_utf8_lossy(&ran.stdout).into_owned() + &ran.stderr;
        assert!(ran.code == code && said.contains(part), "{words}: {} {said}", ran.code);
    }
    for (method, path, body, status, part) in [
        ("GET", "?key=a&parked=true", "", 200, r#""parked":true"#),
        ("GET", "?cursor=x", "", 400, "cursor"),
        ("POST", "/drop", "{}", 400, "no timers are selected"),
        ("POST", "/drop", r#"{"key": "", "name": "fail"}"#, 400, "empty"),
        ("POST", "/drop", r#"{"nmae": "fail", "key": "a"}"#, 400, "nmae"),
        ("POST", "/drop", r#"{"key_base64": "Yhs="}"#, 200, r#""name":"fail""#),
    ] {
        let answer = node.http().request(method, &format!("/admin/timer{path}"), body.as_bytes());
        let answer = answer.unwrap();
        assert!(
            answer.status == status && answer.text().contains(part),
            "{path} {body}: {}",
            answer.text()
        );
    }

    client.apply("a", "repair").await.unwrap();
    timers(node, "retry --all");
    for name in ["fail", "panic"] {
        fired_ms(&client, "a", name).await;
    }
    assert_eq!((timers(node, "list").len(), state(&client, "b\x1b", "fail").await), (0, [0; 3]));
    assert_ne!(state(&client, "a", "ok").await[2], 0);
    cluster.assert_replicas_identical().await;
}
