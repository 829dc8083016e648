//! The memory and work of a request are bounded, and the error names the bound.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::StreamExt;
use raft_kv_client::Operation;
use raft_kv_proto::{
    message,
    v1::{
        self, ApplyRequest, AtomicRequest, BatchRequest, GetRequest, Once, PipelineRequest,
        PutRequest, error_detail::Detail, operation::Operation as Wire,
        operation_result::Result as Outcome, pipeline_request::Request,
        pipeline_response::Result as Answer,
    },
};
use raft_kv_tests::{Node, NodeOptions, grpc, shared_node, workspace};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tonic::Code;

const MIB: u64 = 1 << 20;
const LARGE: usize = 8 << 20;
/// More than a node takes up at rest with all answers, batches and caches at their bounds.
const MOST_RESIDENT: u64 = 1300 * MIB;
const ANSWERED_WITHIN: Duration = Duration::from_secs(120);

fn get(key: &str) -> v1::Operation {
    let get = message!(GetRequest { key: key.to_owned().into() });
    message!(v1::Operation { operation: Some(Wire::Get(get)) })
}

/// Runs a future, and also returns the node's peak memory during it.
async fn most_resident<T>(node: &Node, running: impl Future<Output = T>) -> (T, u64) {
    tokio::pin!(running);
    let mut most = node.resident_bytes();
    loop {
        match timeout(Duration::from_millis(20), &mut running).await {
            Ok(done) => return (done, most.max(node.resident_bytes())),
            Err(_) => most = most.max(node.resident_bytes()),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_of_reads_is_answered_with_no_more_than_a_client_can_take() {
    let node = Node::start();
    node.client().await.put("large", vec![1; LARGE]).await.unwrap();
    let mut kv = grpc::kv(node.channel().await);
    let operations = (0..2000).map(|_| get("large")).collect();
    let (answer, most) =
        most_resident(&node, kv.batch(message!(BatchRequest { operations }))).await;
    let results = answer.unwrap().into_inner().results;
    let (mut found, mut refused) = (0, 0);
    for result in results {
        match result.result.unwrap() {
            Outcome::Get(found_one) => {
                assert_eq!(found_one.value.len(), LARGE);
                found += 1;
            }
            Outcome::Error(error) => {
                assert_eq!(Code::from(error.code), Code::ResourceExhausted);
                assert!(error.message.contains("-bytes)"), "{}", error.message);
                refused += 1;
            }
            other => panic!("{other:?}"),
        }
    }
    assert!((1..=8).contains(&found), "{found} found, {refused} refused");
    assert!(most < MOST_RESIDENT, "{} MiB", most / MIB);
    let metrics = node.http().get("/metrics").unwrap().text();
    assert!(metrics.contains(r#"raftkv_bound_reached_total{bound="request-bytes"}"#), "{metrics}");
}

/// Requests of a few bytes, each answered with 8 MiB, from one stream.
async fn read_atomically(node: &Node, count: u64) -> (usize, usize) {
    let mut machine = grpc::state_machine(node.channel().await);
    let request = message!(AtomicRequest { operations: vec![get("{x}large")] });
    let request = |tag| {
        message!(PipelineRequest {
            tag,
            request: Some(Request::Atomic(request.clone())),
            timeout_ms: 0,
        })
    };
    let requests: Vec<_> = (0..count).map(request).collect();
    let stream = machine.pipeline(tokio_stream::iter(requests)).await.unwrap();
    let answers = stream.into_inner().map(|answer| match answer.unwrap().result.unwrap() {
        Answer::Atomic(atomic) => {
            assert!(atomic.held);
            true
        }
        Answer::Error(error) => {
            let code = Code::from(error.code);
            assert!(matches!(code, Code::ResourceExhausted | Code::DeadlineExceeded), "{error:?}");
            false
        }
        other => panic!("{other:?}"),
    });
    let answers: Vec<bool> = answers.collect().await;
    let answered = answers.iter().filter(|answered| **answered).count();
    (answered, answers.len() - answered)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_answered_with_a_million_times_their_size_do_not_end_a_node() {
    let mut node = NodeOptions::new().shards(1).start();
    node.client().await.put("{x}large", vec![1; LARGE]).await.unwrap();
    let asked = timeout(ANSWERED_WITHIN, read_atomically(&node, 1000));
    let (answers, most) = most_resident(&node, asked).await;
    let (answered, refused) = answers.expect("the stream ends");
    assert!(answered > 0 && answered + refused == 1000, "{answered} and {refused}");
    assert!(most < MOST_RESIDENT, "{} MiB", most / MIB);
    // The restart replays the command from the log.
    node.kill();
    node.restart();
    let client = node.client().await;
    let (put, most) = most_resident(&node, client.put("{x}other", "v")).await;
    put.unwrap();
    assert!(most < MOST_RESIDENT, "{} MiB", most / MIB);
}

/// A fresh shard expects short answers, so these are proposed together and overfill their entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_that_find_their_entry_full_are_proposed_again_and_take_effect_once() {
    const COUNT: u64 = 40;
    for has_session in [false, true] {
        let node = NodeOptions::new().shards(1).start();
        let client = node.client().await;
        client.put("{x}large", vec![1; 1 << 20]).await.unwrap();
        let increment = message!(v1::IncrementRequest { key: "{x}n".into(), delta: 1, once: None });
        let increment = message!(v1::Operation { operation: Some(Wire::Increment(increment)) });
        let request = |tag| {
            let atomic = message!(AtomicRequest {
                operations: vec![get("{x}large"), increment.clone()],
                once: has_session.then(|| once(1303, tag)),
            });
            message!(PipelineRequest { tag, request: Some(Request::Atomic(atomic)), timeout_ms: 0 })
        };
        let requests: Vec<_> = (1..=COUNT).map(request).collect();
        let mut machine = grpc::state_machine(node.channel().await);
        let stream = machine.pipeline(tokio_stream::iter(requests)).await.unwrap();
        let counts = stream.into_inner().map(|answer| match answer.unwrap().result.unwrap() {
            Answer::Atomic(mut atomic) => match atomic.results.pop().unwrap().result {
                Some(Outcome::Increment(counted)) => counted.value,
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        });
        let mut counts = timeout(ANSWERED_WITHIN, counts.collect::<Vec<i64>>()).await.unwrap();
        counts.sort_unstable();
        assert_eq!(counts, (1..=COUNT as i64).collect::<Vec<_>>());
        assert_eq!(client.get("{x}n").await.unwrap().unwrap(), COUNT.to_string());
    }
}

fn once(session: u64, sequence: u64) -> Once {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    message!(Once { session, sequence, not_after_ms: now + 60_000, acked_below: 0 })
}

#[tokio::test]
async fn a_number_used_for_another_write_is_refused_and_nothing_is_done() {
    let node = shared_node();
    let channel = node.channel().await;
    let mut kv = grpc::kv(channel.clone());
    let put = |key: &str, value: &str| {
        message!(PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            once: Some(once(1301, 1)),
        })
    };
    let first = kv.put(put("{once}k", "a")).await.unwrap().into_inner();
    assert_eq!(kv.put(put("{once}k", "a")).await.unwrap().into_inner(), first);
    for (key, value) in [("{once}k", "b"), ("{once}other", "a")] {
        let refused = kv.put(put(key, value)).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument, "{refused:?}");
        let Detail::InvalidArgument(detail) = grpc::detail(&refused) else { panic!() };
        assert_eq!(detail.field, "sequence");
    }
    let increment = message!(v1::IncrementRequest {
        key: "{once}n".into(),
        delta: 1,
        once: Some(once(1301, 1))
    });
    assert_eq!(kv.increment(increment).await.unwrap_err().code(), Code::InvalidArgument);
    let apply = message!(ApplyRequest {
        key: "{once}k".into(),
        command: b"\x02{once}k".as_slice().into(),
        once: Some(once(1301, 1)),
    });
    let applied = grpc::state_machine(channel).apply(apply).await;
    assert_eq!(applied.unwrap_err().code(), Code::InvalidArgument);
    let client = node.client().await;
    assert_eq!(client.get("{once}k").await.unwrap().unwrap(), "a");
    assert_eq!(client.get("{once}other").await.unwrap(), None);
}

#[tokio::test]
async fn a_long_answer_is_not_kept_for_whoever_asks_again() {
    let node = shared_node();
    node.client().await.put("{kept}k", vec![b'v'; 100_000]).await.unwrap();
    let mut kv = grpc::kv(node.channel().await);
    let request =
        message!(AtomicRequest { operations: vec![get("{kept}k")], once: Some(once(1302, 1)) });
    assert!(kv.atomic(request.clone()).await.unwrap().into_inner().held);
    let again = kv.atomic(request).await.unwrap_err();
    assert_eq!(again.code(), Code::DataLoss);
    assert!(again.message().contains("took effect"), "{}", again.message());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_over_http_ends_after_ten_thousand_pairs() {
    let node = Node::start();
    let client = node.client().await;
    let pairs: Vec<_> = (0..12_000).map(|n| Operation::put(format!("{n:05}"), "v")).collect();
    assert!(client.batch(pairs).await.unwrap().iter().all(Result::is_ok));
    let page = |target: &str| node.http().get(target).unwrap().json();
    let first = page("/kv?limit=100000000");
    assert_eq!(first["pairs"].as_array().unwrap().len(), 10_000);
    let cursor = first["cursor"].as_str().unwrap();
    let rest = page(&format!("/kv?limit=100000000&cursor={cursor}"));
    assert_eq!(rest["pairs"].as_array().unwrap().len(), 2_000);
    assert_eq!(rest["cursor"], Value::Null);
}

#[test]
fn thousands_of_puts_with_a_ttl_have_fuel_while_others_expire() {
    let node = NodeOptions::new().shards(1).start();
    for part in 0..3 {
        let put =
            |n| json!({"put": {"key": format!("{{s}}:{part}:{n}"), "value": "v", "ttl": "1ms"}});
        let body = json!({"operations": (0..5000).map(put).collect::<Vec<_>>()}).to_string();
        let answer = node.http().request("POST", "/kv-atomic", body.as_bytes()).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
}

/// Tens of thousands of expired keys precede the live one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_passes_what_is_over_however_much_there_is() {
    // More keys than one query has fuel to skip. This version has no wakes that would remove them.
    let node = NodeOptions::new()
        .plugin(workspace().join("tests/fixtures/kv-0.4.0.wasm"))
        .shards(1)
        .start();
    let mut connection = node.http();
    for part in 0..40 {
        let put = |n: usize| {
            let key = format!("{{s}}:{:06}", part * 5000 + n);
            json!({"put": {"key": key, "value": "v", "ttl": "20s"}})
        };
        let operations: Vec<Value> = (0..5000).map(put).collect();
        let body = json!({"operations": operations}).to_string();
        let answer = connection.request("POST", "/kv-atomic", body.as_bytes()).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    node.client().await.put("{s}:zzz", "alive").await.unwrap();
    sleep(Duration::from_secs(21)).await;
    for target in ["/kv?prefix=%7Bs%7D&limit=1", "/kv?limit=1000"] {
        let started = Instant::now();
        let answer = node.http().get(target).unwrap();
        assert_eq!(answer.status, 200, "{target}: {}", answer.text());
        let pairs = answer.json()["pairs"].clone();
        assert_eq!(pairs.as_array().unwrap().len(), 1, "{pairs}");
        assert_eq!(pairs[0]["key"], "{s}:zzz");
        assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_is_answered_behind_reads_that_fill_the_answer_to_a_batch() {
    let node = Node::start();
    // With their versions, eight of these are exactly as long as an answer may be.
    node.client().await.put("large", vec![1; LARGE - 8]).await.unwrap();
    let increment = message!(v1::IncrementRequest { key: "n".into(), delta: 1, once: None });
    let mut operations = vec![get("large"); 8];
    operations.push(message!(v1::Operation { operation: Some(Wire::Increment(increment)) }));
    let answer = grpc::kv(node.channel().await).batch(message!(BatchRequest { operations })).await;
    let last = answer.unwrap().into_inner().results.pop().unwrap().result;
    assert!(matches!(last, Some(Outcome::Increment(_))), "{last:?}");
}

#[test]
fn long_lists_are_refused_before_they_are_decoded() {
    let node = shared_node();
    let items = b"\x0a\0".repeat(1 << 20);
    let message = [&[0_u8, 0, 0x20, 0, 0][..], &items[..]].concat();
    let headers = [("content-type", "application/grpc")];
    for method in ["Kv/Batch", "Kv/Atomic", "Admin/MergeShards"] {
        let target = format!("/raftkv.v1.{method}");
        let answer = node.http().request_with_headers("POST", &target, &headers, &message).unwrap();
        assert!(answer.header("grpc-message").unwrap().contains("message-items"), "{answer:?}");
    }
    let metrics = node.http().get("/metrics").unwrap().text();
    assert!(metrics.contains(r#"{bound="message-items"}"#), "{metrics}");
    let post = |body: String| node.http().request("POST", "/kv-atomic", body.as_bytes()).unwrap();
    let items = "{},".repeat(1 << 20);
    let answer = post(format!(r#"{{"operations": [], "compares": [{items}{{}}]}}"#));
    assert!(answer.text().contains("too many operations"), "{}", answer.text());
    let put = json!({"put": {"key": "bounds/lists", "value": format!("\"{items}")}});
    assert_eq!(post(json!({"operations": [put]}).to_string()).status, 200, "a string is one value");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_short_answers_are_counted_like_a_long_one() {
    let node = NodeOptions::new().config("[limits]\nanswer-bytes = 1048576\n").start();
    node.client().await.put("short", vec![1; 4000]).await.unwrap();
    let operations = vec![get("short"); 10_000];
    let answer = grpc::kv(node.channel().await).batch(message!(BatchRequest { operations })).await;
    let last = answer.unwrap().into_inner().results.pop().unwrap().result;
    let Some(Outcome::Error(error)) = last else { panic!("all were answered") };
    assert!(error.message.contains("answer-bytes"), "{}", error.message);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_end_at_their_deadline_which_is_named_and_counted() {
    let node = Node::start();
    node.client().await.put("large", vec![1; LARGE]).await.unwrap();
    let get =
        message!(GetRequest { key: "large".into(), consistency: v1::Consistency::Stale.into() });
    let request =
        message!(PipelineRequest { tag: 0, request: Some(Request::Get(get)), timeout_ms: 1 });
    let mut machine = grpc::state_machine(node.channel().await);
    let answers = machine.pipeline(tokio_stream::iter(vec![request; 12])).await.unwrap();
    let answers: Vec<_> = answers.into_inner().collect().await;
    // A refusal may overtake the answer to an earlier read.
    let mut results = answers.into_iter().filter_map(|answer| answer.unwrap().result);
    let last = results.rfind(|result| matches!(result, Answer::Error(_)));
    let Some(Answer::Error(error)) = last else { panic!("all were answered") };
    assert!(error.message.contains("request-timeout-ms"), "{}", error.message);
    let metrics = node.http().get("/metrics").unwrap().text();
    assert!(metrics.contains(r#"{bound="request-timeout-ms"}"#), "{metrics}");
}

#[tokio::test]
async fn bounds_on_the_size_of_a_request_are_named_and_counted() {
    let settings = "[limits]\nkey-bytes = 8\nvalue-bytes = 8\nbatch-operations = 2\n";
    let node = NodeOptions::new().config(settings).start();
    let put = |target: &str, value: &str| {
        node.http().request("PUT", target, value.as_bytes()).unwrap().text()
    };
    let mut kv = grpc::kv(node.channel().await);
    let batch =
        kv.batch(message!(BatchRequest { operations: vec![get("k"); 3] })).await.unwrap_err();
    let refusals = [
        ("key-bytes", put("/kv/123456789", "v")),
        ("value-bytes", put("/kv/k", "123456789")),
        ("batch-operations", batch.message().to_owned()),
    ];
    let metrics = node.http().get("/metrics").unwrap().text();
    for (bound, message) in refusals {
        assert!(message.contains(bound), "{message}");
        assert!(metrics.contains(&format!("{{bound=\"{bound}\"}} 1")), "{bound}: {metrics}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_reads_are_paced_only_beside_small_ones_and_still_answered() {
    let node = NodeOptions::new().config("[limits]\nheavy-cpu-percent = 1\n").start();
    let (heavy, light) = (node.client().await, node.client().await);
    heavy.put("large", vec![1; LARGE]).await.unwrap();
    let was_paced_after_read = async || {
        assert_eq!(heavy.get("large").await.unwrap().unwrap().len(), LARGE);
        node.http().get("/metrics").unwrap().text().contains(r#"bound="heavy-cpu-percent""#)
    };
    for _ in 0..10 {
        assert!(!was_paced_after_read().await);
    }
    let reading = tokio::spawn(async move { while light.get("small").await.is_ok() {} });
    let paced = async { while !was_paced_after_read().await {} };
    timeout(ANSWERED_WITHIN, paced).await.unwrap();
    assert!(!reading.is_finished());
    reading.abort();
}

#[tokio::test]
async fn request_bytes_and_scan_pairs_follow_their_settings() {
    let settings = "[limits]\nvalue-bytes = 1000\nrequest-bytes = 100000\nscan-pairs = 2\n\
                    scan-time-ms = 9000\nlong-reads = 32\nplugin-log = 5\n";
    let node = NodeOptions::new().config(settings).start();
    let client = node.client().await;
    for key in ["a", "b", "c"] {
        client.put(key, "v").await.unwrap();
    }
    let page = node.http().get("/kv?limit=3").unwrap().json();
    assert_eq!(page["pairs"].as_array().unwrap().len(), 2, "{page}");
    let operations = vec![get(&"k".repeat(1000)); 120];
    let answer = grpc::kv(node.channel().await).batch(message!(BatchRequest { operations })).await;
    let refused = answer.unwrap_err();
    assert!(refused.message().contains("request-bytes"), "{refused}");
}
