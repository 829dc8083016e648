//! A write takes effect once, however often it is sent.

use std::time::Duration;

use crate::common::{
    BATCH_KEY, CLUSTER_TIME_MS, Proxy, ROUTING_KEY, Running, eventually, not_leader,
};
use futures::future::join_all;
use raft_kv_client::{Error, Operation, Outcome, RaftKVClient, Version};
use raft_kv_proto::{
    message, status_with_detail,
    v1::{InvalidArgument, error_detail::Detail},
};
use tokio::{task::JoinHandle, time::timeout};
use tonic::{Code, Status};

/// A leader behind a network that can fail.
async fn leader() -> (Running, Proxy, RaftKVClient) {
    let node = Running::start().await;
    let proxy = Proxy::before(node.address).await;
    node.node.route_all_to(&proxy.endpoint());
    let client = RaftKVClient::new(proxy.endpoint()).await.unwrap();
    (node, proxy, client)
}

fn put(client: &RaftKVClient, key: &'static str) -> JoinHandle<Result<Version, Error>> {
    let client = client.clone();
    tokio::spawn(async move { client.put(key, "v").await })
}

/// The time of a shard whose clock is ahead of the cluster's.
const SHARD_TIME_MS: u64 = CLUSTER_TIME_MS + 7_200_000;

/// The status for an expired write.
fn expired() -> Status {
    let (field, limit) = ("not_after".into(), "a time to come".into());
    let detail = message!(InvalidArgument { field, limit, unix_ms: SHARD_TIME_MS });
    let detail = Detail::InvalidArgument(detail);
    status_with_detail(Code::InvalidArgument, "it came after its time", detail)
}

#[tokio::test]
async fn writes_in_flight_when_the_connection_breaks_are_sent_again_and_take_effect_once() {
    let (node, proxy, client) = leader().await;
    node.node.hold("k");
    let writes: Vec<_> = (0..10).map(|_| put(&client, "k")).collect();
    eventually("all have come in", || node.node.onces().len() == 10).await;
    proxy.cut();
    eventually("all have come in again", || node.node.onces().len() == 20).await;
    node.node.release("k");
    let versions = join_all(writes).await.into_iter().map(|version| version.unwrap().unwrap());
    let mut versions: Vec<u64> = versions.map(|version| version.0).collect();
    versions.sort_unstable();
    assert_eq!(versions, (1..=10).collect::<Vec<_>>(), "each has a result of its own");
    assert_eq!(node.node.store.effects(), 10);
    let mut onces = node.node.onces();
    onces.sort_by_key(|once| once.sequence);
    for pair in onces.chunks(2) {
        assert_eq!(pair[0], pair[1]);
    }
}

#[tokio::test]
async fn a_comparison_that_is_sent_again_does_not_fail_because_of_itself() {
    let (node, proxy, client) = leader().await;
    node.node.hold("k");
    let write = tokio::spawn({
        let client = client.clone();
        async move { client.compare_and_put("k", Version::ABSENT, "v").await }
    });
    eventually("it has come in", || node.node.store.has("k")).await;
    proxy.cut();
    node.node.release("k");
    assert_eq!(write.await.unwrap().unwrap(), Version(1));
    let error = client.compare_and_put("k", Version::ABSENT, "v").await.unwrap_err();
    assert!(matches!(error, Error::VersionMismatch { .. }), "{error:?}");
}

#[tokio::test]
async fn writes_carry_a_session_numbers_from_one_and_the_clusters_time() {
    let (node, _proxy, client) = leader().await;
    let other = RaftKVClient::new(node.endpoint()).await.unwrap();
    client.put("k", "v").await.unwrap();
    client.clone().delete("k").await.unwrap();
    other.apply("k", "x").await.unwrap();
    let onces = node.node.onces();
    assert_eq!(onces[0].session, onces[1].session);
    assert_ne!(onces[0].session, onces[2].session);
    let sequences: Vec<u64> = onces.iter().map(|once| once.sequence >> 32).collect();
    assert_eq!(sequences, [1, 2, 1]);
    for once in onces {
        // The request timeout of 10 s and 30 s more.
        let validity = once.not_after_ms - CLUSTER_TIME_MS;
        assert!((40_000..60_000).contains(&validity), "{validity}");
    }
}

#[tokio::test]
async fn only_writes_below_all_outstanding_ones_are_acknowledged() {
    let (node, _proxy, client) = leader().await;
    let acked_below = async || {
        client.put("{k}look", "v").await.unwrap();
        node.node.onces().last().unwrap().acked_below >> 32
    };
    node.node.hold("{k}first");
    let first = put(&client, "{k}first");
    eventually("the first has come in", || node.node.onces().len() == 1).await;
    node.node.hold("{k}second");
    let second = put(&client, "{k}second");
    eventually("the second has come in", || node.node.onces().len() == 2).await;
    // The probing write finishes while both are still outstanding.
    assert_eq!(acked_below().await, 1);
    node.node.release("{k}second");
    second.await.unwrap().unwrap();
    assert_eq!(acked_below().await, 1);
    node.node.release("{k}first");
    first.await.unwrap().unwrap();
    assert_eq!(acked_below().await, 5);
    assert_eq!(acked_below().await, 6);
}

#[tokio::test]
async fn a_write_whose_future_is_dropped_is_no_longer_outstanding() {
    let (node, _proxy, client) = leader().await;
    node.node.hold("k");
    let write = put(&client, "k");
    eventually("it has come in", || node.node.onces().len() == 1).await;
    write.abort();
    assert!(write.await.unwrap_err().is_cancelled());
    node.node.release("k");
    client.put("{k}other", "v").await.unwrap();
    assert_eq!(node.node.onces()[1].acked_below >> 32, 2);
}

#[tokio::test]
async fn a_session_that_a_clone_has_acknowledged_is_left_and_each_write_takes_effect_once() {
    let acknowledged = || {
        let detail =
            Detail::InvalidArgument(message!(InvalidArgument { field: "sequence".into() }));
        status_with_detail(Code::InvalidArgument, "it is acknowledged", detail)
    };
    let (node, _proxy, client) = leader().await;
    client.put("k", "v").await.unwrap();
    client.put("k", "v").await.unwrap();
    node.node.fail_next([acknowledged()]);
    client.put("k", "v").await.unwrap();
    let onces = node.node.onces();
    assert_ne!(onces[0].sequence as u32, onces[1].sequence as u32, "each has a nonce");
    assert_ne!(onces[0].session, onces.last().unwrap().session);
    assert_eq!(node.node.store.effects(), 3);
    // The first attempt may have been carried out.
    node.node.fail_next([Status::unavailable("it stops"), acknowledged()]);
    assert!(client.put("k", "v").await.unwrap_err().may_have_taken_effect());
    assert_eq!(node.node.store.effects(), 3);
}

#[tokio::test]
async fn a_write_that_came_too_late_becomes_another_unless_it_may_have_been_carried_out() {
    let (node, _proxy, client) = leader().await;
    node.node.fail_next([expired()]);
    client.put("k", "v").await.unwrap();
    let once = *node.node.onces().last().unwrap();
    assert_eq!((once.sequence >> 32, once.acked_below >> 32), (2, 1));
    let validity = once.not_after_ms - SHARD_TIME_MS;
    assert!((40_000..60_000).contains(&validity), "{validity}");
    // The first attempt may have been carried out.
    node.node.fail_next([Status::unavailable("it stops"), expired()]);
    let error = client.put("k", "v").await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
}

#[tokio::test]
async fn a_node_that_is_silent_and_comes_back_answers_in_the_end() {
    let (node, proxy, client) = leader().await;
    proxy.hang();
    let mut write = put(&client, "k");
    // Longer than an attempt may take.
    timeout(Duration::from_millis(1500), &mut write).await.unwrap_err();
    proxy.go_on();
    write.await.unwrap().unwrap();
    assert_eq!(node.node.store.effects(), 1);
}

#[tokio::test]
async fn a_read_of_a_batch_does_not_see_a_later_write_when_the_answer_is_lost() {
    let (node, proxy, client) = leader().await;
    node.node.hold(BATCH_KEY);
    let batch =
        tokio::spawn(
            async move { client.batch([Operation::get("k"), Operation::put("k", "v")]).await },
        );
    eventually("the call has come in", || node.node.requests() == 1).await;
    proxy.cut();
    eventually("it has come in again", || node.node.requests() == 2).await;
    node.node.release(BATCH_KEY);
    let results = batch.await.unwrap().unwrap();
    assert!(matches!(results[..], [Ok(Outcome::Get(None)), Ok(Outcome::Put(_))]), "{results:?}");
}

#[tokio::test]
async fn only_the_failed_operations_of_a_batch_are_sent_again() {
    let (node, _proxy, client) = leader().await;
    // If the first write were sent again, it would expire and run twice under a new number.
    node.node.fail_next_operations([None, Some(not_leader("")), Some(expired())]);
    let results = client.batch([Operation::increment("a", 1), Operation::increment("b", 1)]).await;
    for result in results.unwrap() {
        assert!(matches!(result, Ok(Outcome::Increment(1, _))), "{result:?}");
    }
    assert_eq!((node.node.requests(), node.node.store.effects()), (3, 2));
}

#[tokio::test]
async fn a_batch_that_fails_half_way_reports_what_took_effect() {
    let (node, _proxy, client) = leader().await;
    let unknown = Status::deadline_exceeded("unknown");
    node.node.fail_next_operations([None, Some(unknown), Some(expired())]);
    let results = client.batch([Operation::put("a", "v"), Operation::put("b", "v")]).await.unwrap();
    assert!(matches!(results[..], [Ok(_), Err(Error::Unavailable { .. })]), "{results:?}");
}

#[tokio::test]
async fn nothing_of_a_batch_is_sent_behind_a_write_of_its_key_that_may_still_take_effect() {
    let (node, _proxy, client) = leader().await;
    let (unknown, full) =
        (Status::deadline_exceeded("unknown"), Status::resource_exhausted("full"));
    node.node.fail_next_operations([Some(unknown), None, Some(full)]);
    let operations = [
        Operation::put("a", "v"),
        Operation::delete("a"),
        Operation::get("b"),
        Operation::put("b", "v"),
    ];
    let results = client.batch(operations).await.unwrap();
    assert!(results[0].as_ref().is_err_and(Error::may_have_taken_effect), "{results:?}");
    assert!(matches!(results[1..], [Err(_), Ok(_), Ok(_)]), "{results:?}");
    assert_eq!(node.node.requests(), 2);
}

#[tokio::test]
async fn no_write_is_sent_again_while_the_only_node_is_too_busy_for_probes() {
    let (node, _proxy, client) = leader().await;
    client.put("k", "v").await.unwrap();
    let held = ["small", "large", ROUTING_KEY];
    held.iter().for_each(|key| node.node.hold(key));
    let stall = async {
        eventually("both have come in", || node.node.onces().len() >= 3).await;
        tokio::time::sleep(Duration::from_millis(2500)).await;
        held.iter().for_each(|key| node.node.release(key));
        Ok(())
    };
    let (small, large) = (client.put("small", "v"), client.put("large", vec![1; 300 << 10]));
    tokio::try_join!(small, large, stall).unwrap();
    assert_eq!(node.node.onces().len(), 3);
}
