//! Waiting queries, and the keyspace setting `events`.

use std::time::Duration;

use futures::future::join_all;
use raft_kv_plugin_kv::protocol::{Query, decode_get};
use raft_kv_proto::{message, slot_of, v1::WaitRequest};
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, cli, eventually, grpc};
use serde_json::json;
use tokio::time::timeout;
use tonic::{Code, Request, Status, transport::Channel};

/// Far below the wait of [`request`], so a missed change fails the test.
const PATIENCE: Duration = Duration::from_secs(120);
const SLOTS: u32 = 256;

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

fn request(key: &str, after_index: u64) -> Request<WaitRequest> {
    let request = Query::Get { key: key.as_bytes() }.encode().into();
    Request::new(message!(WaitRequest {
        key: key.to_owned().into(),
        request,
        after_index,
        wait_ms: 300_000
    }))
}

/// The key's value, which is empty if it has none, and the index.
async fn wait(channel: Channel, request: Request<WaitRequest>) -> Result<(String, u64), Status> {
    let answer = timeout(PATIENCE, grpc::state_machine(channel).wait(request)).await;
    let answer = answer.expect("the waiter was never woken")?.into_inner();
    let value = decode_get(&answer.response).unwrap().map_or(0..0, |found| found.value);
    Ok((String::from_utf8_lossy(&answer.response[value]).into_owned(), answer.index))
}

/// Waits until a key has a value, and returns the index.
async fn follow(channel: Channel, key: String, mut index: u64, wanted: String) -> u64 {
    let following = async {
        loop {
            match wait(channel.clone(), request(&key, index)).await {
                Ok((value, next)) => {
                    assert!(next > index, "{key} was answered at {next}, after {index}");
                    if value == wanted {
                        return next;
                    }
                    index = next;
                }
                Err(status) => assert_eq!(status.code(), Code::Unavailable, "{status:?}"),
            }
        }
    };
    timeout(PATIENCE, following).await.expect("the value never came")
}

/// A key in each slot.
fn keys() -> Vec<String> {
    let all = || (0..u32::MAX).map(|number| format!("k{number}"));
    (0..SLOTS)
        .map(|slot| all().find(|key| slot_of(key.as_bytes(), SLOTS) == slot).unwrap())
        .collect()
}

#[track_caller]
fn assert_refused(answer: Result<(String, u64), Status>, code: Code, words: &str) {
    let status = answer.unwrap_err();
    assert!(status.code() == code && status.message().contains(words), "{status:?}");
}

fn run(node: &Node, line: &str) -> String {
    let ran = cli::run(&node.endpoint(), line.split(' '));
    assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
    ran.text()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_ends_with_a_write_to_its_slot_or_before_its_deadline() {
    let mut node = options().start();
    let (client, channel, keys) = (node.client().await, node.channel().await, keys());
    let (key, other) = (keys[0].as_str(), keys[1].as_str());
    let wait = |request| wait(channel.clone(), request);
    client.put(key, "first").await.unwrap();
    let (_, index) = wait(request(key, 0)).await.unwrap();

    let waiter = tokio::spawn(wait(request(key, index)));
    client.put(other, "noise").await.unwrap();
    client.apply(key, vec![255]).await.unwrap_err();
    assert_refused(wait(request(key, u64::MAX)).await, Code::InvalidArgument, "only at index");
    assert_refused(wait(request("", index)).await, Code::InvalidArgument, "key is empty");
    let mut endless = request(key, index);
    endless.get_mut().wait_ms += 1;
    assert_refused(wait(endless).await, Code::InvalidArgument, "300");
    let mut hasty = request(key, index);
    hasty.set_timeout(Duration::from_secs(4));
    assert_eq!(wait(hasty).await.unwrap().0, "first");
    client.put(key, "second").await.unwrap();
    let (value, later) = waiter.await.unwrap().unwrap();
    assert_eq!(value, "second");

    let waiter = tokio::spawn(wait(request(key, later)));
    assert_eq!(wait(request(key, index)).await.unwrap().0, "second");
    node.stop();
    waiter.await.unwrap().unwrap_err();
    node.restart();
    follow(node.channel().await, key.to_owned(), index, "second".to_owned()).await;
}

#[tokio::test]
async fn waiting_requests_are_bounded_and_end_with_their_role() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.toml");
    let settings =
        "[limits]\nvalue-bytes = 1048576\nrequest-bytes = 2097152\nnode-request-bytes = 4194304";
    let mut node = options().config(settings).arg("--auth-file").arg(&file).create();
    let user =
        |node: &Node, words| run(node, &format!("user --auth-file {} {words}", file.display()));
    user(&node, "add root --admin");
    let token = user(&node, "add reader --read= --write=a");
    node.restart();
    let channel = node.channel().await;
    let signed = |mut request: Request<WaitRequest>| {
        let bearer = format!("Bearer {}", token.trim()).parse().unwrap();
        request.metadata_mut().insert("authorization", bearer);
        wait(channel.clone(), request)
    };
    let (_, index) = signed(request("a", 0)).await.unwrap();
    let large = || {
        let mut large = request("a", index);
        large.get_mut().request = vec![0; 600_000].into();
        tokio::spawn(signed(large))
    };
    let (refused, waiter) = futures::future::select(large(), large()).await.factor_first();
    assert_refused(refused.unwrap(), Code::ResourceExhausted, "node-request-bytes");
    user(&node, "revoke reader --read=");
    assert_refused(waiter.await.unwrap(), Code::PermissionDenied, "on all keys");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_on_any_node_follow_their_slots_through_changes_of_the_shard() {
    let mut cluster = ClusterOptions::new().node(options()).start();
    cluster.stop_balancer();
    cluster.join(0);
    cluster.wait_until_ready();
    let (client, keys) = (cluster.client().await, keys());
    // The node without a replica has more polls than fit one connection.
    let mut waiters = Vec::new();
    for (place, stride) in [(0, 51), (2, 51), (3, 1)] {
        let channel = cluster.node(place).channel().await;
        waiters.extend(keys.iter().step_by(stride).map(|key| (channel.clone(), key.clone())));
    }
    let mut indexes = vec![0; waiters.len()];
    for (step, body) in [
        ("shard_0/split", json!({"new_shards": ["shard_0", "shard_1"]})),
        ("merge", json!({"sources": ["shard_0", "shard_1"], "target": "shard_0"})),
        ("shard_0/migrate", json!({"from": "node1", "to": "node4"})),
        ("shard_0/transfer-leader", json!({"to": "node2"})),
        ("kill", json!(null)),
    ] {
        let following =
            join_all(waiters.iter().cloned().zip(indexes).map(|((channel, key), index)| {
                tokio::spawn(follow(channel, key, index, step.to_owned()))
            }));
        if step == "kill" {
            cluster.kill(1);
        } else {
            let target = format!("/admin/shard/{step}?timeout=2m");
            let answer = cluster.request(2, "POST", &target, &body.to_string());
            assert_eq!(answer.status, 200, "{step}: {}", answer.text());
        }
        let put = async |key: &String| {
            eventually("a put", PATIENCE, async || client.put(key.clone(), step).await.ok()).await
        };
        join_all(keys.iter().map(put)).await;
        indexes = following.await.into_iter().map(Result::unwrap).collect();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_gives_its_waiters_up() {
    let cluster = ClusterOptions::new().node(options()).proxies().start();
    cluster.client().await.put("k", "v").await.unwrap();
    let mut waiters = Vec::new();
    for place in 0..3 {
        let channel = cluster.node(place).channel().await;
        let index = follow(channel.clone(), "k".to_owned(), 0, "v".to_owned()).await;
        waiters.push(tokio::spawn(wait(channel.clone(), request("k", index))));
        let mut brief = request("k", index);
        brief.get_mut().wait_ms = 500;
        assert_eq!(wait(channel, brief).await.unwrap().0, "v");
    }
    (0..3).for_each(|place| cluster.isolate(place));
    for waiter in waiters {
        assert_refused(waiter.await.unwrap(), Code::Unavailable, "shard_0");
    }
}

#[test]
fn the_event_mode_is_set_at_creation_or_later_and_survives_a_restart() {
    let mut node = options().start();
    run(&node, "keyspace create a --events off");
    assert!(run(&node, "keyspace quota default --events keys").ends_with("events keys\n"));
    for (path, body, status, words) in [
        ("", json!({"keyspace": "b", "events": "keys"}), 200, "done"),
        ("", json!({"keyspace": "c", "events": "all\n"}), 400, "values, keys or off"),
        ("/b/quota", json!({"events": "values"}), 200, "values"),
        ("/a/quota", json!({"events": ""}), 400, "values, keys or off"),
        ("/a/quota", json!({"max_rate": 5}), 200, "5"),
    ] {
        let target = format!("/admin/keyspace{path}?timeout=2m");
        let answer = node.http().request("POST", &target, body.to_string().as_bytes()).unwrap();
        assert!(answer.status == status && answer.text().contains(words), "{}", answer.text());
    }
    node.kill();
    node.restart();
    let list = node.http().get("/admin/keyspace").unwrap().json();
    let modes = list["keyspaces"].as_array().unwrap().iter().map(|it| &it["events"]);
    assert_eq!(modes.collect::<Vec<_>>(), ["keys", "off", "values"]);
    assert!(run(&node, "keyspace show a").ends_with(" off\n"));
}
