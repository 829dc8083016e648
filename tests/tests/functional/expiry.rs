//! Keys with a time to live, on shards that are otherwise idle.

use std::time::{Duration, Instant};

use raft_kv_client::{Atomic, Error, Operation, Outcome, PutOptions, RaftKVClient, Version};
use raft_kv_proto::{
    message,
    v1::{self, PutRequest, error_detail::Detail},
};
use raft_kv_tests::{Node, NodeOptions, cli, eventually, grpc, http, shared_node, workspace};
use tonic::Code;

/// Long enough that the key is read before it expires, even if the node stalls.
const TTL: Duration = Duration::from_secs(5);
/// The deadline for an expired key to disappear, on a busy machine.
const GONE_WITHIN: Duration = Duration::from_secs(20);
/// More than the lag of a shard's time that a time-dependent read tolerates.
const LAG: Duration = Duration::from_millis(600);
const LONG: Duration = Duration::from_secs(3600);

fn idle_node() -> Node {
    NodeOptions::new().shards(1).start()
}

/// With this plugin version, expired rows stay stored and only reads advance an idle shard's time.
fn without_wakes() -> NodeOptions {
    NodeOptions::new().shards(1).plugin(workspace().join("tests/fixtures/kv-0.4.0.wasm"))
}

async fn applied(client: &RaftKVClient) -> u64 {
    client.status().await.unwrap().shards[0].applied_index
}

#[tokio::test]
async fn a_key_is_gone_when_its_time_is_over_although_nothing_is_written() {
    let (new, old) = (idle_node(), without_wakes().start());
    tokio::join!(assert_key_goes(&new), assert_key_goes(&old));
}

async fn assert_key_goes(node: &Node) {
    let client = node.client().await;
    client.put("stays", "v").await.unwrap();
    let began = Instant::now();
    let version = client.put_with_ttl("k", "v", TTL).await.unwrap();
    let found = client.get_with_version("k").await.unwrap().unwrap();
    assert_eq!((&found.value[..], found.version), (&b"v"[..], version));
    assert!(found.ttl.is_some_and(|ttl| ttl <= TTL), "{found:?}");
    assert_eq!(client.get_with_version("stays").await.unwrap().unwrap().ttl, None);
    eventually("the key to be gone", GONE_WITHIN, async || {
        client.get("k").await.unwrap().is_none().then_some(())
    })
    .await;
    assert!(began.elapsed() >= TTL - Duration::from_millis(5), "{:?}", began.elapsed());
    assert!(!client.delete("k").await.unwrap(), "it did not exist any more");
    client.compare_and_put("k", Version::ABSENT, "anew").await.unwrap();
    assert_eq!(client.get("stays").await.unwrap().unwrap(), "v");
}

#[tokio::test]
async fn a_scan_does_not_show_what_is_over() {
    let (new, old) = (idle_node(), without_wakes().start());
    tokio::join!(assert_key_leaves_scans(&new), assert_key_leaves_scans(&old));
}

async fn assert_key_leaves_scans(node: &Node) {
    let client = node.client().await;
    client.put("a", "v").await.unwrap();
    client.put_with_ttl("b", "v", TTL).await.unwrap();
    client.put_with_ttl("c", "v", LONG).await.unwrap();
    let keys = async || {
        let pairs = client.scan("").collect().await.unwrap();
        pairs.into_iter().map(|pair| pair.key).collect::<Vec<_>>()
    };
    assert_eq!(keys().await, ["a", "b", "c"]);
    let left = eventually("a scan with less in it", GONE_WITHIN, async || {
        Some(keys().await).filter(|keys| keys.len() < 3)
    })
    .await;
    assert_eq!(left, ["a", "c"]);
}

#[tokio::test]
async fn only_a_read_that_depends_on_the_time_costs_an_entry() {
    let node = idle_node();
    let client = node.client().await;
    client.put("plain", "v").await.unwrap();
    client.put_with_ttl("k", "v", LONG).await.unwrap();
    let before = applied(&client).await;
    stay_idle().await;
    for _ in 0..20 {
        client.get("plain").await.unwrap();
        client.get("absent").await.unwrap();
        client.get_stale("k").await.unwrap();
    }
    assert_eq!(client.scan("").collect().await.unwrap().len(), 2, "what it shows stays for long");
    assert_eq!(applied(&client).await, before);
    let ttl = client.get_with_version("k").await.unwrap().unwrap().ttl.unwrap();
    assert!(ttl <= LONG - LAG, "{ttl:?}");
    assert_eq!(applied(&client).await, before + 1);
}

/// Waits until a shard's time is old, if nothing is written.
async fn stay_idle() {
    let idle = Instant::now();
    eventually("the shard's time to be old", GONE_WITHIN, async || {
        (idle.elapsed() > LAG).then_some(())
    })
    .await;
}

/// Whether `finds` returns a long-expired key if it is delayed after taking its snapshot, while
/// other reads advance the time.
async fn finds_when_overtaken(finds: impl AsyncFn(&RaftKVClient) -> bool) -> bool {
    let node = without_wakes().env("RAFTKV_FAILPOINTS", "read-time=sleep(2000)").start();
    let (slow, fast) = (node.client().await, node.client().await);
    fast.put_with_ttl("k", "v", Duration::from_millis(50)).await.unwrap();
    stay_idle().await;
    let mut overtaken = 0;
    let overtake = async {
        eventually("the first read to wait", GONE_WITHIN, async || {
            node.stderr().contains("waiting at the point read-time").then_some(())
        })
        .await;
        loop {
            assert_eq!(fast.get("k").await.unwrap(), None);
            overtaken += 1;
        }
    };
    let found = tokio::select! {
        found = finds(&slow) => found,
        never = overtake => never,
    };
    assert!(overtaken > 0, "no other read ended meanwhile");
    found
}

#[tokio::test]
async fn a_get_does_not_rely_on_an_entry_that_its_state_lacks() {
    assert!(!finds_when_overtaken(async |client| client.get("k").await.unwrap().is_some()).await);
}

#[tokio::test]
async fn a_scan_does_not_rely_on_an_entry_that_its_state_lacks() {
    let finds = async |client: &RaftKVClient| !client.scan("").collect().await.unwrap().is_empty();
    assert!(!finds_when_overtaken(finds).await);
}

#[tokio::test]
async fn a_put_without_a_time_to_live_makes_a_key_stay() {
    let node = idle_node();
    let client = node.client().await;
    let options = PutOptions::new().ttl(TTL).if_absent();
    client.put_with("k", "v", options).await.unwrap();
    let refused = client.put_with("k", "v", options).await;
    assert!(matches!(refused, Err(Error::VersionMismatch { .. })), "{refused:?}");
    client.put_with_ttl("gone", "v", TTL).await.unwrap();
    client.put("k", "w").await.unwrap();
    eventually("the other key to be gone", GONE_WITHIN, async || {
        client.get("gone").await.unwrap().is_none().then_some(())
    })
    .await;
    assert_eq!(client.get_with_version("k").await.unwrap().unwrap().ttl, None);
}

#[tokio::test]
async fn a_batch_puts_and_gets_times_to_live() {
    let node = shared_node();
    let client = node.client().await;
    let put = Operation::put_with("expiry/batch", "v", PutOptions::new().ttl(LONG));
    let results = client.batch([put, Operation::get("expiry/batch")]).await.unwrap();
    match &results[1] {
        Ok(Outcome::Get(Some(found))) => assert!(found.ttl.is_some(), "{found:?}"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn every_interface_gives_a_new_counter_its_ttl_and_keeps_it_in_a_put() {
    let node = shared_node();
    let (client, mut kv) = (node.client().await, grpc::kv(node.channel().await));
    let keep = PutOptions::new().keep_ttl();
    let both = |key: &str| {
        [Operation::increment_with_ttl(key, 1, LONG), Operation::put_with(key, "5", keep)]
    };

    client.increment_with_ttl("window/pipeline", 1, LONG).await.unwrap();
    client.put_with("window/pipeline", "5", keep).await.unwrap();
    client.batch(both("window/batch")).await.unwrap();
    let operations = both("window/atomic").into_iter().chain(both("window/spread"));
    operations.fold(client.atomic(), Atomic::then).send().await.unwrap();

    let (key, ttl_ms) = ("window/unary", Some(3_600_000));
    kv.increment(message!(v1::IncrementRequest { key: key.into(), ttl_ms })).await.unwrap();
    let put = message!(PutRequest { key: key.into(), value: "5".into(), keep_ttl: true });
    kv.put(put.clone()).await.unwrap();
    let status = kv.put(message!(PutRequest { ttl_ms, ..put })).await.unwrap_err();
    assert!(matches!(grpc::detail(&status), Detail::InvalidArgument(i) if i.field == "keep_ttl"));

    let json = r#"{"operations":[{"increment":{"key":"window/json","ttl":"1h"}},
        {"put":{"key":"window/json","value":"5","keep_ttl":true}}]}"#;
    for (method, target, body, status) in [
        ("POST", "/kv/window/http/increment?ttl=1h", "", 200),
        ("PUT", "/kv/window/http?keep_ttl=true", "5", 200),
        ("PUT", "/kv/window/http?keep_ttl=true&ttl=1s", "no", 400),
        ("POST", "/kv/window/http/increment?ttl=0s", "", 400),
        ("POST", "/kv-atomic", json, 200),
    ] {
        let answer = node.http().request(method, target, body.as_bytes()).unwrap();
        assert_eq!(answer.status, status, "{target}: {}", answer.text());
    }
    for (line, code) in [
        ("increment window/cli --ttl 1h", 0),
        ("put window/cli 5 --keep-ttl", 0),
        ("put window/cli no --keep-ttl --ttl 1s", 2),
    ] {
        assert_eq!(cli::run(&node.endpoint(), line.split(' ')).code, code, "{line}");
    }

    for name in ["pipeline", "batch", "atomic", "spread", "unary", "http", "json", "cli"] {
        let key = format!("window/{name}");
        assert_eq!(client.increment_with_ttl(&key, 1, TTL).await.unwrap(), 6, "{name}");
        let ttl = client.get_with_version(&key).await.unwrap().unwrap().ttl;
        assert!(ttl.is_some_and(|ttl| TTL < ttl && ttl <= LONG), "{name}: {ttl:?}");
    }
}

#[tokio::test]
async fn the_options_that_a_node_of_0_3_0_would_ignore_require_level_6() {
    let node = NodeOptions::new().shards(1).env("RAFT_KV_UPGRADE_HOLD_LEVEL", "5").start();
    let client = node.client().await;
    for (method, target) in [("PUT", "/kv/k?keep_ttl=true"), ("POST", "/kv/k/increment?ttl=1h")] {
        let answer = node.http().request(method, target, b"").unwrap();
        assert_eq!(answer.status, 409, "{}", answer.text());
        assert!(answer.error().1.contains("feature level 6"), "{}", answer.text());
    }
    let refused = client.increment_with_ttl("k", 1, LONG).await;
    assert!(matches!(refused, Err(Error::Conflict { .. })), "{refused:?}");
    client.admin().raise_level().await.unwrap();
    let count = eventually("the new level", GONE_WITHIN, async || {
        client.increment_with_ttl("k", 1, LONG).await.ok()
    });
    assert_eq!(count.await, 1);
}

#[tokio::test]
async fn the_time_goes_on_through_a_restart() {
    let mut node = idle_node();
    node.client().await.put_with_ttl("k", "v", TTL).await.unwrap();
    node.kill();
    node.restart();
    let client = node.client().await;
    eventually("the key to be gone", GONE_WITHIN, async || {
        client.get("k").await.unwrap().is_none().then_some(())
    })
    .await;
}

#[tokio::test]
async fn no_time_at_all_is_refused_by_name() {
    let node = shared_node();
    let mut kv = grpc::kv(node.channel().await);
    let put = |ttl_ms| message!(PutRequest { key: "expiry/zero".into(), ttl_ms: Some(ttl_ms) });
    let status = kv.put(put(0)).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    assert!(matches!(grpc::detail(&status), Detail::InvalidArgument(i) if i.field == "ttl_ms"));
    // The largest TTL must not overflow.
    kv.put(put(u64::MAX)).await.unwrap();
    let get = message!(v1::GetRequest { key: "expiry/zero".into() });
    let found = kv.get(get).await.unwrap().into_inner();
    assert!(found.found && found.ttl_ms.is_some_and(|ttl_ms| ttl_ms > u64::MAX / 2), "{found:?}");
}

#[test]
fn over_http_a_time_has_a_unit() {
    let node = shared_node();
    let mut connection = node.http();
    let path = http::path_of(b"expiry/http");
    let put = connection.request("PUT", &format!("{path}?ttl=30s"), b"v").unwrap();
    assert_eq!(put.status, 200, "{}", put.text());
    let get = connection.get(&path).unwrap();
    let ttl_ms: u64 = get.header("raftkv-ttl-ms").unwrap().parse().unwrap();
    assert!((1..=30_000).contains(&ttl_ms), "{ttl_ms}");
    connection.request("PUT", &path, b"v").unwrap();
    assert_eq!(connection.get(&path).unwrap().header("raftkv-ttl-ms"), None);
    for nonsense in ["", "30", "0s", "-1s", "1.5s", "s", "30%20s"] {
        let put = connection.request("PUT", &format!("{path}?ttl={nonsense}"), b"no").unwrap();
        assert_eq!(put.status, 400, "{nonsense}: {}", put.text());
        assert!(put.error().1.contains("30s"), "{}", put.text());
    }
    assert_eq!(connection.get(&path).unwrap().body, b"v");
}

#[test]
fn times_to_live_work_from_a_shell() {
    let node = shared_node();
    let run = |arguments: &[&str]| cli::run(&node.endpoint(), arguments);
    assert_eq!(run(&["put", "expiry/cli", "v", "--ttl", "1h"]).code, 0);
    let found = run(&["--output", "json", "get", "expiry/cli"]).json();
    let ttl_ms = found[0]["ttl_ms"].as_u64().unwrap();
    assert!((1..=3_600_000).contains(&ttl_ms), "{ttl_ms}");
    for nonsense in ["0s", "5", "1 h"] {
        let refused = run(&["put", "expiry/cli", "no", "--ttl", nonsense]);
        assert_eq!(refused.code, 2, "{refused:?}");
        assert!(refused.stderr.contains("30s"), "{refused:?}");
    }
    assert_eq!(run(&["put", "expiry/cli", "w"]).code, 0);
    let found = run(&["--output", "json", "get", "expiry/cli"]).json();
    assert!(found[0].get("ttl_ms").is_none(), "{found:?}");
}
