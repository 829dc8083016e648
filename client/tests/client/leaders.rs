//! Requests find the leaders of their shards, and survive leader changes.

use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use crate::common::{
    BATCH_KEY, BlackHole, DRY_RUN_KEY, Node, Proxy, ROUTING_KEY, Running, SLOTS, Store, UPLOAD_KEY,
    dead_endpoint, eventually, not_leader,
};
use futures::{
    FutureExt, TryFutureExt,
    future::{join_all, try_join_all},
};
use raft_kv_client::{Activation, Error, Operation, RaftKVClient, Version};
use raft_kv_proto::{
    message,
    v1::{ShardRoute, SlotRange},
};
use tokio::time::{sleep, timeout};
use tonic::Status;

/// Well above an attempt's time, well below the request timeout.
const SOON: Duration = Duration::from_secs(5);

/// Nodes that share one store.
async fn cluster(nodes: usize) -> Vec<Running> {
    let store = Arc::<Store>::default();
    let start = (0..nodes).map(|_| async {
        Running::start_on(Node::of(&store), "127.0.0.1:0".parse().unwrap()).await
    });
    join_all(start).await
}

/// From now on `nodes[leader]` leads, at `address`, and all know it.
fn lead(nodes: &[Running], leader: usize, address: &str) {
    for (index, node) in nodes.iter().enumerate() {
        node.node.route_all_to(address);
        node.node.follow((index != leader).then_some(address));
    }
}

fn shard(name: &str, slots: std::ops::Range<u32>, address: &str) -> ShardRoute {
    message!(ShardRoute {
        name: name.into(),
        slots: vec![message!(SlotRange { start: slots.start, end: slots.end })],
        leader: "a node".into(),
        address: address.into(),
        session_ahead_ms: 0,
    })
}

#[tokio::test]
async fn each_key_goes_straight_to_the_leader_of_its_shard() {
    let nodes = cluster(3).await;
    let half = SLOTS / 2;
    for node in &nodes {
        node.node.route(vec![
            shard("shard_0", 0..half, &nodes[1].endpoint()),
            shard("shard_1", half..SLOTS, &nodes[2].endpoint()),
        ]);
    }
    let client = RaftKVClient::new(nodes[0].endpoint()).await.unwrap();
    let keys: Vec<String> = (0..50).map(|number| format!("k{number}")).collect();
    for key in &keys {
        client.put(key, "v").await.unwrap();
        client.get(key).await.unwrap().unwrap();
    }
    let slot = |key: &String| raft_kv_proto::slot_of(key.as_bytes(), SLOTS);
    let low = keys.iter().filter(|key| slot(key) < half).count();
    assert_eq!(nodes[0].node.requests(), 0);
    assert_eq!(nodes[1].node.direct_requests(), low * 2);
    assert_eq!(nodes[2].node.direct_requests(), (keys.len() - low) * 2);
    assert_eq!(nodes[0].node.routings(), 1);
}

#[tokio::test]
async fn a_node_that_names_no_shards_is_asked_to_forward() {
    let nodes = cluster(1).await;
    let client = RaftKVClient::new(nodes[0].endpoint()).await.unwrap();
    client.put("k", "v").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap(), "v");
    assert_eq!((nodes[0].node.requests(), nodes[0].node.direct_requests()), (2, 0));
}

#[tokio::test]
async fn a_redirect_is_followed_at_once_and_remembered() {
    let nodes = cluster(2).await;
    lead(&nodes, 0, &nodes[0].endpoint());
    let client = RaftKVClient::new(nodes[0].endpoint()).await.unwrap();
    client.put("k", "v").await.unwrap();
    let asked = nodes[0].node.requests();
    nodes[0].node.follow(Some(&nodes[1].endpoint()));
    nodes[1].node.follow(None);
    for _ in 0..5 {
        client.put("k", "v").await.unwrap();
    }
    assert_eq!(nodes[0].node.requests(), asked + 1);
    assert_eq!(nodes[1].node.direct_requests(), 5);
    assert_eq!(nodes[0].node.routings() + nodes[1].node.routings(), 1);
}

#[tokio::test]
async fn a_redirect_to_an_unknown_shard_is_followed_without_mixing_shards_up() {
    let nodes = cluster(2).await;
    nodes[0].node.route(vec![shard("old", 0..SLOTS, &nodes[0].endpoint())]);
    let client = RaftKVClient::new(nodes[0].endpoint()).await.unwrap();
    // The redirect names shard_0, which the client's table does not have.
    nodes[0].node.fail_next([not_leader(&nodes[1].endpoint())]);
    client.put("k", "v").await.unwrap();
    assert_eq!(nodes[1].node.direct_requests(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_under_way_when_the_leader_dies_is_carried_out_by_the_next() {
    let nodes = cluster(3).await;
    let proxy = Proxy::before(nodes[0].address).await;
    lead(&nodes, 0, &proxy.endpoint());
    let client = RaftKVClient::new([nodes[1].endpoint(), nodes[2].endpoint()]).await.unwrap();
    client.put("before", "v").await.unwrap();
    nodes[0].node.hold("k");
    let write = tokio::spawn({
        let client = client.clone();
        async move { client.apply("k", "x").await }
    });
    eventually("the write has come in", || nodes[0].node.requests() == 2).await;
    proxy.kill();
    lead(&nodes, 2, &nodes[2].endpoint());
    let started = Instant::now();
    assert_eq!(write.await.unwrap().unwrap(), "applied x");
    assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
    assert_eq!(nodes[0].node.store.effects(), 2, "one each for both writes");
    // The retry may have been forwarded, if the new leader was not known yet.
    let again = [nodes[1].node.onces(), nodes[2].node.onces()].concat();
    assert_eq!(*again.last().unwrap(), nodes[0].node.onces()[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_hangs_is_got_around_when_another_leads() {
    let nodes = cluster(3).await;
    let proxy = Proxy::before(nodes[0].address).await;
    lead(&nodes, 0, &proxy.endpoint());
    let client = RaftKVClient::new([proxy.endpoint(), nodes[1].endpoint()]).await.unwrap();
    client.put("k", "v").await.unwrap();
    proxy.hang();
    // Another leader is elected while the write waits.
    let write = client.put("k", "w");
    lead(&nodes, 2, &nodes[2].endpoint());
    let started = Instant::now();
    write.await.unwrap();
    assert!(started.elapsed() < SOON, "{:?}", started.elapsed());
    let started = Instant::now();
    for _ in 0..100 {
        client.put("k", "x").await.unwrap();
    }
    // They would take a minute if each waited for the hanging node.
    assert!(started.elapsed() < SOON, "{:?}", started.elapsed());
    // The writes sent to the hanging node must not take effect a second time.
    let effects = nodes[0].node.store.effects();
    nodes[0].node.follow(None);
    proxy.go_on();
    eventually("the node reads on", || nodes[0].node.onces().len() == 2).await;
    assert_eq!(nodes[0].node.store.effects(), effects);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_hung_for_a_while_is_asked_again() {
    let nodes = cluster(2).await;
    let proxy = Proxy::before(nodes[0].address).await;
    lead(&nodes, 0, &proxy.endpoint());
    let client = RaftKVClient::new([proxy.endpoint(), nodes[1].endpoint()]).await.unwrap();
    client.put("k", "v").await.unwrap();
    proxy.hang();
    // The other node handles it once the client abandons the leader.
    client.put("k", "w").await.unwrap();
    proxy.go_on();
    let deadline = Instant::now() + SOON;
    while nodes[0].node.direct_requests() < 10 {
        client.put("k", "x").await.unwrap();
        assert!(Instant::now() < deadline, "the leader is not asked any more");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_says_it_stands_still_is_got_around_when_another_leads() {
    let nodes = cluster(3).await;
    lead(&nodes, 0, &nodes[0].endpoint());
    let client = RaftKVClient::new([nodes[0].endpoint(), nodes[1].endpoint()]).await.unwrap();
    client.put("k", "v").await.unwrap();
    nodes[0].node.hold("k");
    nodes[0].node.stand_still();
    let write = tokio::spawn({
        let client = client.clone();
        async move { client.put("k", "w").await }
    });
    eventually("the write has come in", || nodes[0].node.requests() == 2).await;
    lead(&nodes[1..], 1, &nodes[2].endpoint());
    let started = Instant::now();
    write.await.unwrap().unwrap();
    assert!(started.elapsed() < SOON, "{:?}", started.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_slow_is_asked_once() {
    let nodes = cluster(2).await;
    lead(&nodes, 0, &nodes[0].endpoint());
    let client = RaftKVClient::new([nodes[0].endpoint(), nodes[1].endpoint()]).await.unwrap();
    for key in ["small", "large", BATCH_KEY] {
        nodes[0].node.hold(key);
    }
    let writes = join_all([
        client.put("small", "v").boxed(),
        client.put("large", vec![7; 1 << 20]).boxed(),
        client.batch([Operation::delete("k")]).map_ok(|_| Version(0)).boxed(),
    ]);
    let mut writes = pin!(writes);
    // Far longer than a healthy cluster takes: over half the request timeout, but within it.
    timeout(Duration::from_secs(6), &mut writes).await.unwrap_err();
    assert_eq!(nodes[0].node.requests() + nodes[1].node.requests(), 3);
    for key in ["small", "large", BATCH_KEY] {
        nodes[0].node.release(key);
    }
    assert!(writes.await.iter().all(Result::is_ok));
    assert_eq!(nodes[0].node.requests() + nodes[1].node.requests(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_only_others_reach_is_asked_through_them() {
    let nodes = cluster(2).await;
    let dead = dead_endpoint().await;
    // Both report a leader that the client cannot reach.
    lead(&nodes, 2, &dead);
    let client = RaftKVClient::new([nodes[0].endpoint(), nodes[1].endpoint()]).await.unwrap();
    client.put("k", "v").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap(), "v");
    assert_eq!(nodes[0].node.direct_requests() + nodes[1].node.direct_requests(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_tasks_that_meet_a_dead_leader_refresh_one_at_a_time() {
    let nodes = cluster(2).await;
    let proxy = Proxy::before(nodes[0].address).await;
    lead(&nodes, 0, &proxy.endpoint());
    let client = RaftKVClient::new(nodes[1].endpoint()).await.unwrap();
    client.put("k", "v").await.unwrap();
    // A table that was just fetched is not refreshed.
    sleep(Duration::from_millis(50)).await;
    let routings = nodes[1].node.routings();
    nodes[1].node.hold(ROUTING_KEY);
    proxy.kill();
    let tasks = (0..100).map(|number| {
        let client = client.clone();
        tokio::spawn(async move { client.put(format!("k{number}"), "v").await.map(drop) })
    });
    let tasks: Vec<_> = tasks.collect();
    eventually("a refresh is under way", || nodes[1].node.routings() > routings).await;
    lead(&nodes, 1, &nodes[1].endpoint());
    nodes[1].node.release(ROUTING_KEY);
    for written in try_join_all(tasks).await.unwrap() {
        written.unwrap();
    }
    assert_eq!(nodes[1].node.most_routings_at_once(), 1);
    let refreshes = nodes[1].node.routings() - routings;
    assert!(refreshes < 10, "{refreshes} refreshes");
}

#[tokio::test]
async fn a_write_waits_until_a_leader_is_elected() {
    let nodes = cluster(1).await;
    let at = nodes[0].endpoint();
    lead(&nodes, 0, &at);
    let client = RaftKVClient::new(&at).await.unwrap();
    nodes[0].node.fail_next((0..20).map(|_| not_leader("")));
    client.put("k", "v").await.unwrap();
    assert_eq!(nodes[0].node.requests(), 21);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_tasks_share_one_stream() {
    let nodes = cluster(1).await;
    lead(&nodes, 0, &nodes[0].endpoint());
    let client = RaftKVClient::new(nodes[0].endpoint()).await.unwrap();
    let tasks = (0..100).map(|number| {
        let client = client.clone();
        tokio::spawn(async move {
            let key = format!("k{number}");
            client.put(&key, &key).await.unwrap();
            assert_eq!(client.get(&key).await.unwrap().unwrap(), key);
            assert_eq!(client.apply(&key, &key).await.unwrap(), format!("applied {key}"));
            assert_eq!(client.query(&key, &key).await.unwrap(), format!("asked {key}"));
            assert!(client.delete(&key).await.unwrap());
        })
    });
    try_join_all(tasks).await.unwrap();
    assert_eq!(nodes[0].node.requests(), 500);
    assert_eq!(nodes[0].node.streams(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_wait_for_room_until_their_deadline() {
    let nodes = cluster(1).await;
    let proxy = Proxy::before(nodes[0].address).await;
    lead(&nodes, 0, &proxy.endpoint());
    let builder = RaftKVClient::builder().endpoints(proxy.endpoint());
    let client = builder.request_timeout(Duration::from_millis(500)).connect().await.unwrap();
    client.put("k", "v").await.unwrap();
    proxy.hang();
    // More than the queue and the network buffers hold.
    let value = vec![7; 10_000];
    let tasks = (0..10_000).map(|_| {
        let (client, value) = (client.clone(), value.clone());
        tokio::spawn(async move { client.put("k", value).await })
    });
    let started = Instant::now();
    for written in join_all(tasks).await {
        let error = written.unwrap().unwrap_err();
        assert!(matches!(error, Error::Timeout { .. }), "{error:?}");
    }
    assert!(started.elapsed() < 2 * SOON, "{:?}", started.elapsed());
    proxy.go_on();
    let deadline = Instant::now() + 4 * SOON;
    while let Err(error) = client.put("k", "v").await {
        assert!(Instant::now() < deadline, "{error:?}");
    }
}

#[tokio::test]
async fn a_request_too_large_to_share_a_stream_goes_alone() {
    let nodes = cluster(1).await;
    lead(&nodes, 0, &nodes[0].endpoint());
    let client = RaftKVClient::new(nodes[0].endpoint()).await.unwrap();
    client.put("k", vec![7; 1 << 20]).await.unwrap();
    client.apply("k", vec![7; 1 << 20]).await.unwrap();
    assert_eq!((nodes[0].node.direct_requests(), nodes[0].node.streams()), (2, 0));
    assert_eq!(client.get("k").await.unwrap().unwrap().len(), 1 << 20);
    assert_eq!(nodes[0].node.streams(), 1);
}

#[tokio::test]
async fn a_doubtful_write_is_not_said_to_have_had_no_effect() {
    let nodes = cluster(1).await;
    lead(&nodes, 0, &nodes[0].endpoint());
    let builder = RaftKVClient::builder().endpoints(nodes[0].endpoint());
    let client = builder.request_timeout(Duration::from_secs(2)).connect().await.unwrap();
    let no_leader = (0..1000).map(|_| not_leader(""));
    nodes[0].node.fail_next([Status::deadline_exceeded("unknown")].into_iter().chain(no_leader));
    let error = client.put("k", "v").await.unwrap_err();
    assert!(matches!(&error, Error::Unavailable { message } if message == "unknown"), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_is_begun_once_and_answered_though_the_probe_is_not() {
    let running = Running::start().await;
    let client = RaftKVClient::new(running.endpoint()).await.unwrap();
    running.node.hold(UPLOAD_KEY);
    running.node.hold(ROUTING_KEY);
    let admin = client.admin();
    let mut upload = Box::pin(admin.upload("module"));
    // Twice the time after which a call that is cheap to retry is abandoned.
    assert!(timeout(Duration::from_secs(3), &mut upload).await.is_err());
    assert!(running.node.requests() <= 1);
    running.node.release(UPLOAD_KEY);
    upload.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_is_begun_once_and_answered_though_the_probe_is_not() {
    let running = Running::start().await;
    let client = RaftKVClient::new(running.endpoint()).await.unwrap();
    running.node.hold(DRY_RUN_KEY);
    running.node.hold(ROUTING_KEY);
    let admin = client.admin();
    let mut trial = Box::pin(admin.preview_activation(Activation::new("counter", "0.2.0")));
    // Twice the time after which a call that is cheap to retry is abandoned.
    assert!(timeout(Duration::from_secs(3), &mut trial).await.is_err());
    assert!(running.node.requests() <= 1);
    running.node.release(DRY_RUN_KEY);
    trial.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_behind_a_nat_is_probed_in_the_background_and_used_once_it_answers() {
    let nodes = cluster(2).await;
    let nat = Proxy::before(nodes[0].address).await;
    nat.hang();
    lead(&nodes, 0, &nat.endpoint());
    let client = RaftKVClient::new(nodes[1].endpoint()).await.unwrap();
    client.put("k", "v").await.unwrap();
    // Longer than a silent node's backoff.
    let until = Instant::now() + Duration::from_millis(1500);
    while Instant::now() < until {
        client.put("k", "w").await.unwrap();
    }
    let while_hanging = 2 << 32..=nodes[1].node.onces().last().unwrap().sequence;
    nat.go_on();
    let deadline = Instant::now() + 4 * SOON;
    while nodes[0].node.direct_requests() < 10 {
        client.put("k", "x").await.unwrap();
        assert!(Instant::now() < deadline, "the leader is not asked");
    }
    let sent = nodes[0].node.onces();
    assert!(!sent.iter().any(|once| while_hanging.contains(&once.sequence)), "{sent:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_follows_a_node_to_its_new_address() {
    let mut nodes = cluster(2).await;
    let announce = |nodes: &[Running]| {
        lead(nodes, 1, &nodes[1].endpoint());
        for node in nodes {
            node.node.list_nodes(&[nodes[0].endpoint(), nodes[1].endpoint()]);
        }
    };
    announce(&nodes);
    let client = RaftKVClient::new(nodes[0].endpoint()).await.unwrap();
    client.put("k", "v").await.unwrap();
    let moved = nodes.pop().unwrap().stop().await;
    nodes.push(Running::start_on(moved, "127.0.0.1:0".parse().unwrap()).await);
    announce(&nodes);
    let deadline = Instant::now() + SOON;
    while nodes[1].node.direct_requests() < 2 {
        client.put("k", "w").await.unwrap();
        assert!(Instant::now() < deadline, "the new address is not used");
    }
    // The new address is all that is left.
    nodes.remove(0).stop().await;
    assert_eq!(client.scan("k").collect().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_first_endpoint_that_is_switched_off_is_not_waited_for() {
    let (nodes, off) = (cluster(1).await, BlackHole::open().await);
    lead(&nodes, 0, &nodes[0].endpoint());
    let builder = RaftKVClient::builder().endpoints([off.endpoint(), nodes[0].endpoint()]);
    let connecting = builder.connect_timeout(Duration::MAX).connect();
    let client = timeout(SOON, connecting).await.unwrap().unwrap();
    client.status().await.unwrap();
}

#[tokio::test]
async fn a_first_endpoint_that_takes_connections_and_does_not_answer_is_not_preferred() {
    let nodes = cluster(2).await;
    lead(&nodes, 1, &nodes[1].endpoint());
    nodes[0].node.hold(ROUTING_KEY);
    let client = RaftKVClient::new([nodes[0].endpoint(), nodes[1].endpoint()]).await.unwrap();
    client.scan("").collect().await.unwrap();
    assert_eq!((nodes[0].node.requests(), nodes[1].node.requests()), (0, 1));
}

#[tokio::test]
async fn a_client_that_is_not_direct_uses_the_given_endpoints_only() {
    let nodes = cluster(2).await;
    lead(&nodes, 1, &nodes[1].endpoint());
    nodes[0].node.list_nodes(&[nodes[0].endpoint(), nodes[1].endpoint()]);
    let builder = RaftKVClient::builder().endpoints(nodes[0].endpoint());
    let client = builder.direct(false).connect().await.unwrap();
    nodes[0].node.fail_next([not_leader(&nodes[1].endpoint()), Status::unavailable("busy")]);
    client.put("k", "v").await.unwrap();
    nodes[0].node.fail_next([not_leader(&nodes[1].endpoint())]);
    client.scan("k").collect().await.unwrap();
    assert_eq!(nodes[0].node.direct_requests(), 0);
    assert_eq!((nodes[1].node.requests(), nodes[1].node.routings()), (0, 0));
}

#[tokio::test]
async fn stale_reads_go_to_the_preferred_node_and_to_another_if_that_fails() {
    let nodes = cluster(2).await;
    lead(&nodes, 1, &nodes[1].endpoint());
    nodes[0].node.list_nodes(&[nodes[0].endpoint(), nodes[1].endpoint()]);
    let client = RaftKVClient::new(nodes[0].endpoint()).await.unwrap();
    assert_eq!(client.get_stale("k").await.unwrap(), None);
    assert_eq!(client.query_stale("k", "x").await.unwrap(), "asked x");
    assert_eq!((nodes[0].node.requests(), nodes[1].node.requests()), (2, 0));
    nodes[0].node.fail_next([Status::unavailable("its replica is halted")]);
    assert_eq!(client.get_stale("k").await.unwrap(), None);
    assert_eq!(nodes[1].node.requests(), 1);
}
