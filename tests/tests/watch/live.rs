//! Live queries over HTTP, the client library and the command line.

mod faults;
mod outages;
mod restores;
mod runs;
mod stream;

use std::{collections::BTreeMap, time::Duration};

use raft_kv_client::{Error, Subscription};
use raft_kv_tests::{
    ClusterOptions, Metrics, Node, NodeOptions, cli, eventually,
    web::{WebFile, token},
};
use serde_json::{Value, json};
use stream::Stream;
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(60);

fn module(version: &str) -> Vec<u8> {
    crate::fixture::build("board", version, include_str!("../../fixtures/board.rs")).unwrap()
}

fn boards() -> NodeOptions {
    NodeOptions::new().shards(2).plugin_module(module("1.0.0"))
}

fn send(node: &Node, route: &str, body: &str) -> (u16, Value) {
    let (method, target) = route.split_once(' ').unwrap();
    let answer = node.http().request(method, target, body.as_bytes()).unwrap();
    (answer.status, answer.json())
}

fn set(node: &Node, number: u32) {
    let (status, body) = send(node, "POST /objects/a/set", &json!({"number": number}).to_string());
    assert_eq!(status, 200, "{body}");
}

fn run(node: &Node, words: &str, code: i32) -> cli::Ran {
    let ran = cli::run(&node.endpoint(), words.split(' '));
    assert_eq!(ran.code, code, "{words}: {} {}", ran.text(), ran.stderr);
    ran
}

fn query(method: &str) -> Value {
    json!({"id": method, "key": "a", "method": method})
}

fn padded(bytes: u32) -> Value {
    json!({"id": bytes.to_string(), "key": "a", "method": "padded", "arguments": {"bytes": bytes}})
}

async fn next(results: &mut Subscription) -> Result<Value, Error> {
    Ok(serde_json::from_slice(&timeout(PATIENCE, results.next()).await.unwrap()?).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
async fn a_stream_gets_each_new_outcome_and_resumes_without_repeats() {
    let mut node = boards().start();
    let keyless = json!({"id": "keyless", "key": "", "method": "number"});
    let bad = [query("nothing"), query("set"), padded(1 << 20), keyless];
    let (mut stream, mut statuses) =
        (Stream::open(&node, &bad, "").await.unwrap(), BTreeMap::new());
    for _ in &bad {
        let error = stream.next("error").await;
        statuses.insert(error["id"].as_str().unwrap().to_owned(), error["status"].clone());
    }
    assert_eq!(
        json!(statuses),
        json!({"nothing": 404, "set": 400, "1048576": 400, "keyless": 400})
    );
    let too_many = (0..101).map(padded).collect();
    for queries in [vec![], vec![query("number"); 2], too_many, vec![json!({"id": "1"})]] {
        assert_eq!(Stream::open(&node, &queries, "").await.err(), Some(400));
    }

    stream = Stream::open(&node, &[query("number")], "").await.unwrap();
    let first = stream.next("result").await;
    assert_eq!(first["result"], 0);
    set(&node, 0);
    set(&node, 13);
    assert_eq!(stream.next("error").await["error"]["message"], "unlucky\n\nevent: end");
    set(&node, 0);
    assert_eq!(stream.next("result").await, first);

    let mut seen = query("number");
    seen["seen"] = first["tag"].clone();
    let mut resumed = Stream::open(&node, &[seen], "").await.unwrap();
    assert_eq!(run(&node, "object subscribe a number --count 1", 0).text(), "0\n");
    assert!(run(&node, "object subscribe a nothing", 4).stderr.contains("unknown_method"));
    set(&node, 1);
    assert_eq!(resumed.next("result").await["result"], 1);

    // The shared evaluation pauses between runs, so its latest result is often out of date here.
    for number in 20..40 {
        set(&node, number);
        stream = Stream::open(&node, &[query("number")], "").await.unwrap();
        assert_eq!(stream.next("result").await["result"], number);
    }

    run(&node, "keyspace quota default --max-rate 60", 0);
    let mut many = Stream::open(&node, &Vec::from_iter((0..100).map(padded)), "").await.unwrap();
    for _ in 0..100 {
        many.next("result").await;
    }
    assert_eq!(Metrics::of(&node).sum("raftkv_keyspace_operations_total", &["over_rate"]), 0.0);
    node.stop();
    assert_eq!(stream.next("end").await["status"], 503);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
async fn end_users_share_only_impersonal_results_until_their_tokens_expire() {
    let file = WebFile::open_to("default", "rate = 1000");
    let node = boards().arg("--web-file").arg(file.path()).start();
    let open = async |user: &str, method| {
        Stream::open(&node, &[query(method)], &token(user, 600)).await.unwrap()
    };
    let mut streams = Vec::new();
    for user in (0..40).map(|user| format!("user{user}")) {
        let mut stream = open(&user, "number").await;
        assert_eq!(stream.next("result").await["result"], 0);
        streams.push((stream, json!(1)));
    }
    for user in ["ada", "bob"] {
        let mut stream = open(user, "mine").await;
        assert_eq!(stream.next("result").await["result"], format!("{user} 0"));
        streams.push((stream, json!(format!("{user} 1"))));
    }
    let queries = || Metrics::of(&node).sum("raftkv_operations_total", &["\"query\""]);
    let before = queries();
    set(&node, 1);
    for (stream, expected) in &mut streams {
        assert_eq!(stream.next("result").await["result"], *expected);
    }
    let runs = queries() - before;
    assert!((3.0..10.0).contains(&runs), "{runs}");
    assert_eq!(open("ada", "version").await.next("error").await["status"], 403);

    let many = (0..100).map(|id| json!({"id": id.to_string(), "key": "a", "method": "number"}));
    let (many, mut greedy) = (Vec::from_iter(many), Vec::new());
    for _ in 0..11 {
        greedy.push(Stream::open(&node, &many, &token("eve", 600)).await);
    }
    assert_eq!(greedy.pop().unwrap().err(), Some(429));
    let mut brief = Stream::open(&node, &[query("number")], &token("ada", 4)).await.unwrap();
    assert_eq!(brief.next("result").await["result"], 1);
    assert_eq!(brief.next("end").await["status"], 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
async fn a_slow_reader_skips_to_the_latest_result_and_holds_one_message() {
    const WRITES: u32 = 40;
    // The slow reader takes nothing for as long as the writes last.
    let node = boards().config("[server]\nsilence = '10m'").start();
    let mut slow = Stream::open(&node, &[padded(500_000)], "").await.unwrap();
    let mut quick = Stream::open(&node, &[padded(500_000)], "").await.unwrap();
    for number in 0..=WRITES {
        set(&node, number);
        assert_eq!(quick.next("result").await["result"][0], number);
    }
    let unsent = || Metrics::of(&node).sum("raftkv_watch_bytes", &[]);
    eventually("one unsent message", PATIENCE, async || (unsent() < 501_000.0).then_some(())).await;
    let mut older = 0;
    while slow.next("result").await["result"][0] != WRITES {
        older += 1;
    }
    assert!(older < WRITES - 5, "{older}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
async fn subscriptions_outlast_each_node_an_upgrade_and_a_restore() {
    let mut cluster = ClusterOptions::new().node(boards()).start();
    run(cluster.node(0), "keyspace create app --plugin board --slots 1", 0);
    let client = cluster.client().await;
    let objects = client.keyspace("app").objects();
    let mut numbers = objects.subscribe("a", "number", "").await.unwrap();
    let mut versions = objects.subscribe("a", "version", "").await.unwrap();
    assert_eq!(next(&mut numbers).await.unwrap(), 0);
    assert_eq!(next(&mut versions).await.unwrap(), "1.0.0");
    objects.call("a", "set", r#"{"number":13}"#).await.unwrap();
    assert_eq!(next(&mut numbers).await.unwrap_err().object_error().unwrap().status, 409);
    assert!(!numbers.is_ended());
    for place in 0..3 {
        cluster.kill(place);
        objects.call("a", "set", &json!({"number": place}).to_string()).await.unwrap();
        assert_eq!(next(&mut numbers).await.unwrap(), place);
        cluster.restart(place);
    }

    let mut stream = objects.subscribe("a", "version", "").await.unwrap();
    assert_eq!(next(&mut stream).await.unwrap(), "1.0.0");
    client.admin().upload(module("1.0.1")).await.unwrap();
    run(cluster.node(0), "--keyspace app plugin activate board 1.0.1", 0);
    for results in [&mut versions, &mut stream] {
        assert_eq!(next(results).await.unwrap(), "1.0.1");
    }
    let mut stranded = Stream::open(cluster.node(0), &[query("number")], "").await.unwrap();
    stranded.next("result").await;
    let mut following = objects.subscribe_following_restores("a", "number", "").await.unwrap();
    assert_eq!(next(&mut following).await.unwrap(), 2);
    let backup = cluster.node(0).folder().join("backup");
    run(cluster.node(0), &format!("--keyspace app backup create {}", backup.display()), 0);
    run(cluster.node(0), "keyspace delete app --force", 0);
    let error = next(&mut numbers).await.unwrap_err();
    assert!(matches!(error, Error::NotFound { .. }) && numbers.is_ended(), "{error}");
    let error = next(&mut following).await.unwrap_err();
    assert!(matches!(error, Error::NotFound { .. }) && !following.is_ended(), "{error}");
    let restored = tokio::spawn(async move {
        loop {
            match next(&mut following).await {
                Ok(number) => break number,
                Err(error) => assert!(matches!(error, Error::Unavailable { .. }), "{error}"),
            }
        }
    });
    run(cluster.node(0), &format!("restore {}", backup.display()), 0);
    assert_eq!(restored.await.unwrap(), 2);

    cluster.kill(1);
    cluster.kill(2);
    assert_eq!(stranded.next("error").await["id"], "number");
    assert_eq!(stranded.next("end").await["status"], 503);
}
