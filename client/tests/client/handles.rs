//! Clients of keyspaces, against nodes in this process.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use crate::common::Running;
use futures::future::try_join_all;
use raft_kv_client::{Activation, Change, Error, Operation, PutOptions, RaftKVClient};
use raft_kv_proto::{
    message, status_with_detail,
    v1::{self, error_detail::Detail},
};
use tonic::{Code, Status};

async fn start(ignores_keyspaces: bool) -> (Running, RaftKVClient) {
    let running = Running::start().await;
    running.node.ignores_keyspaces.store(ignores_keyspaces, SeqCst);
    running.node.route_all_to(&running.endpoint());
    let builder = RaftKVClient::builder().endpoints(running.endpoint());
    (running, builder.request_timeout(Duration::from_secs(60)).connect().await.unwrap())
}

#[tokio::test]
async fn a_node_without_a_feature_level_gets_no_ttl_option_that_it_would_ignore() {
    let (running, client) = start(false).await;
    let (keep, minute) = (PutOptions::new().keep_ttl(), Duration::from_secs(60));
    for error in [
        client.put_with("k", "v", keep).await.err(),
        client.increment_with_ttl("k", 1, minute).await.err(),
        client.batch([Operation::put_with("k", "v", keep)]).await.err(),
        client.atomic().increment_with_ttl("k", 1, minute).send().await.err(),
    ] {
        let Some(Error::Conflict { message }) = error else { panic!("{error:?}") };
        assert!(message.contains("feature level 6"), "{message}");
    }
    assert_eq!(running.node.requests(), 0);
}

#[tokio::test]
async fn concurrent_first_calls_share_the_question_for_the_feature_level() {
    let (running, client) = start(false).await;
    running.node.set_level(6);
    let (handle, keep) = (client.keyspace("1"), PutOptions::new().keep_ttl());
    try_join_all((0..50).map(|key| handle.put_with(key.to_string(), "v", keep))).await.unwrap();
    assert!(running.node.routings() < 10, "{}", running.node.routings());
}

#[tokio::test]
async fn a_node_without_keyspaces_gets_no_request_and_is_to_be_upgraded() {
    let (running, client) = start(true).await;
    let (jobs, activation) = (client.keyspace("jobs"), Activation::new("kv", "0.1.0"));
    let create = Change::CreateShard { shard: "a".into(), nodes: Vec::new() };
    let roll_back = Change::RollBackPlugin { name: "kv".into(), shards: Vec::new(), force: false };
    for error in [
        jobs.put("k", "v").await.err(),
        jobs.get("k").await.err(),
        jobs.batch([Operation::delete("k")]).await.err(),
        jobs.scan("").collect().await.err(),
        jobs.admin().change(create).await.err(),
        jobs.admin().change(roll_back).await.err(),
        jobs.admin().change(Change::ActivatePlugin(activation.clone())).await.err(),
        jobs.admin().preview_activation(activation.clone()).await.err(),
        jobs.admin().read_shard(Default::default()).await.err(),
        client.put("k", "v").await.err(),
        client.admin().change(Change::ActivatePlugin(activation.config("x"))).await.err(),
    ] {
        let Some(error @ Error::Unsupported { .. }) = error else { panic!("{error:?}") };
        let text = error.to_string();
        assert!(text.contains("it has no keyspaces") && text.contains("before 0.3.0"), "{text}");
    }
    assert_eq!(running.node.requests(), 0);
}

#[tokio::test]
async fn hundreds_of_keyspaces_work_over_one_connection() {
    let (_running, client) = start(false).await;
    let handles: Vec<_> = (1..=400).map(|id| client.keyspace(id.to_string())).collect();
    try_join_all(handles.iter().map(|handle| handle.put("k", "v"))).await.unwrap();
    let found = try_join_all(handles.iter().map(|handle| handle.get_stale("k"))).await.unwrap();
    assert!(found.iter().all(Option::is_some));
    client.status().await.unwrap();
}

#[tokio::test]
async fn a_handle_for_each_request_keeps_its_session_also_among_thousands_of_unused_names() {
    let (running, client) = start(false).await;
    client.keyspace("1").put("k", "v").await.unwrap();
    (2..5000).for_each(|id| drop(client.keyspace(id.to_string())));
    client.keyspace("1").put("k", "v").await.unwrap();
    assert_eq!(running.node.streams(), 1);
    client.keyspace("2").put("k", "v").await.unwrap();
    let onces = running.node.onces();
    assert_eq!(onces[0].session, onces[1].session);
    assert_ne!(onces[0].session, onces[2].session);
}

#[tokio::test]
async fn a_full_or_deleted_keyspace_ends_a_write_at_once_and_keeps_an_earlier_doubt() {
    let (running, client) = start(false).await;
    let full =
        message!(v1::ResourceExhausted { resource: "keyspace-bytes".into(), retry_after_ms: 0 });
    let gone = message!(v1::NotFound { what: "keyspace".into(), name: "1".into() });
    for refusal in [
        status_with_detail(Code::ResourceExhausted, "full", Detail::ResourceExhausted(full)),
        status_with_detail(Code::NotFound, "gone", Detail::NotFound(gone)),
    ] {
        running.node.fail_next([refusal.clone()]);
        let error = client.keyspace("1").put("k", "v").await.unwrap_err();
        assert_eq!(error.to_string(), refusal.message());
        assert!(!error.may_have_taken_effect());
        running.node.fail_next([Status::unavailable("unknown"), refusal]);
        assert!(client.keyspace("1").put("k", "v").await.unwrap_err().may_have_taken_effect());
    }
}
