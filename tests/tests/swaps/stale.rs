//! A request that was routed for one plugin does not reach another.

use raft_kv_proto::{
    message,
    v1::{ApplyRequest, PutRequest},
};
use raft_kv_tests::{ClusterOptions, NodeOptions, grpc};
use serde_json::json;

use crate::{
    module::{Answer, Migrate, Version},
    support::{activate, upload},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_put_that_was_encoded_for_the_store_does_not_reach_the_plugin_that_replaced_it() {
    let node = NodeOptions::new().shards(1).default_plugin();
    let mut cluster = ClusterOptions::new().node(node).start();
    cluster.stop_balancer();
    // It counts every command that it does not know.
    let counter = Version { migrate: Migrate::Missing, ..Version::new(1) };
    upload(&cluster, 0, &counter);
    // The third node keeps the routing table that it starts with, as a put keeps its route while it
    // waits for an election.
    cluster.node_mut(2).stop();
    cluster.node_mut(2).add_env("RAFTKV_FAILPOINTS", "task-routing=sleep(3600000)");
    cluster.node_mut(2).add_env("RAFT_KV_LIMITS_REQUEST_TIMEOUT", "2s");
    cluster.leader_of("shard_0").await;
    cluster.node_mut(2).restart();
    cluster.wait_for_connections();
    let mut kv = grpc::kv(cluster.node(2).channel().await);
    let put = message!(PutRequest { key: "a".into(), value: "v".into() });
    kv.put(put.clone()).await.unwrap();
    let switched = activate(&cluster, 0, &counter, &json!({"force": true}));
    assert_eq!(switched.json()["state"], "done", "{}", switched.text());

    let mut machine = grpc::state_machine(cluster.node(0).channel().await);
    let mut count = async || {
        let apply = message!(ApplyRequest { key: "a".into(), command: "i".into(), once: None });
        Answer::read(&machine.apply(apply).await.unwrap().into_inner().response)
    };
    let before = count().await;
    let refused = kv.put(put).await.unwrap_err();
    let after = count().await;
    assert!(after.index >= before.index + 2, "the put entered the log: {refused:?}");
    assert_eq!(after.count, before.count + 1, "the put ran: {refused:?}");
    cluster.assert_replicas_identical().await;
}
