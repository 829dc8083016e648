//! Clients of keyspaces, against nodes in this process.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use crate::common::Running;
use futures::future::try_join_all;
use raft_kv_client::{Activation, Change, Error, NewKeyspace, Operation, RaftKVClient, Rollback};
use raft_kv_proto::{
    status_with_detail,
    v1::{self, error_detail::Detail},
};
use tonic::{Code, Status};

async fn start(has_keyspaces: bool) -> (Running, RaftKVClient) {
    let running = Running::start().await;
    running.node.has_keyspaces.store(has_keyspaces, SeqCst);
    running.node.route_all_to(&running.endpoint());
    let builder = RaftKVClient::builder().endpoints(running.endpoint());
    (running, builder.request_timeout(Duration::from_secs(60)).connect().await.unwrap())
}

#[tokio::test]
async fn a_node_without_keyspaces_gets_neither_a_named_request_nor_a_configuration() {
    let (running, client) = start(false).await;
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
        jobs.admin().try_activation(activation.clone()).await.err(),
        jobs.admin().read_shard(Default::default()).await.err(),
        client.admin().create_keyspace(NewKeyspace::new("jobs")).await.err(),
    ] {
        let names_cause =
            matches!(&error, Some(Error::Unsupported { message }) if message.contains("keyspaces"));
        assert!(names_cause, "{error:?}");
    }
    assert_eq!(running.node.requests(), 0);

    let refused = client.admin().change(Change::ActivatePlugin(activation.config("x"))).await;
    assert!(matches!(refused, Err(Error::Conflict { .. })), "{refused:?}");
    assert!(running.node.store.operations.descriptions().is_empty());
    client.keyspace("default").put("k", "v").await.unwrap();
}

#[tokio::test]
async fn hundreds_of_keyspaces_work_over_one_connection() {
    let (_running, client) = start(true).await;
    let handles: Vec<_> = (1..=400).map(|id| client.keyspace(id.to_string())).collect();
    try_join_all(handles.iter().map(|handle| handle.put("k", "v"))).await.unwrap();
    let found = try_join_all(handles.iter().map(|handle| handle.get_stale("k"))).await.unwrap();
    assert!(found.iter().all(Option::is_some));
    client.status().await.unwrap();
}

#[tokio::test]
async fn a_handle_for_each_request_keeps_its_session_also_among_thousands_of_unused_names() {
    let (running, client) = start(true).await;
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
    let (running, client) = start(true).await;
    let full = v1::ResourceExhausted { resource: "keyspace-bytes".into(), retry_after_ms: 0 };
    let gone = v1::NotFound { what: "keyspace".into(), name: "1".into() };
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

#[tokio::test]
async fn an_older_node_gets_no_switch_whose_options_it_would_ignore() {
    let (running, client) = start(false).await;
    let rollback = Rollback::new("kv").refuse_breaks(true);
    let tried = client.admin().preview_rollback(rollback.clone()).await;
    assert!(matches!(tried, Err(Error::Unsupported { .. })), "{tried:?}");
    let activation = Activation::new("kv", "0.1.0").refuse_breaks(true);
    for change in [Change::RollBack(rollback), Change::ActivatePlugin(activation)] {
        let refusal = client.admin().change(change).await.unwrap_err().to_string();
        assert!(refusal.contains("cannot refuse breaking changes"), "{refusal}");
    }
    assert!(running.node.store.operations.descriptions().is_empty());
}
