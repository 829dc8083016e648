//! A plugin that asks for routing keys gets them on every request path.

use raft_kv_proto::{
    message,
    v1::{ApplyRequest, QueryRequest},
};
use raft_kv_tests::grpc;

use crate::{
    module::{Answer, Version},
    support::{Callers, activated, three_nodes, upload},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_command_is_lost_repeated_or_run_without_its_key_when_such_a_plugin_is_activated() {
    let keyed = Version { needs_key: true, ..Version::new(2) };
    let mut cluster = three_nodes(&Version::new(1), 1);
    upload(&cluster, 0, &keyed);
    let callers = Callers::start(&cluster.client().await, 16);
    callers.go_on().await;
    activated(&cluster, 0, &keyed);
    callers.go_on().await;
    for counted in callers.stop().await {
        assert_eq!(counted.answers.last().unwrap().version, 2);
    }
    cluster.assert_replicas_identical().await;

    // Two nodes forward commands, and the new one has no replica: it forwards queries too.
    let joined = cluster.join(0);
    cluster.node_mut(joined).wait_until_ready();
    cluster.agreed_view();
    for place in 0..cluster.size() {
        let mut machine = grpc::state_machine(cluster.node(place).channel().await);
        let key = format!("{{tag}}{place}");
        let apply =
            message!(ApplyRequest { key: key.clone().into(), command: "k".into(), once: None });
        assert_eq!(machine.apply(apply).await.unwrap().into_inner().response, key);
        let query =
            message!(QueryRequest { key: key.clone().into(), request: "k".into(), consistency: 0 });
        assert_eq!(machine.query(query).await.unwrap().into_inner().response, key);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_proposed_without_its_key_is_rejected_and_proposed_again_with_it() {
    let keyed = Version { needs_key: true, ..Version::new(2) };
    let mut cluster = three_nodes(&Version::new(1), 1);
    upload(&cluster, 0, &keyed);
    // The third node keeps the routing table that it starts with, so it misses the activation.
    cluster.node_mut(2).stop();
    cluster.node_mut(2).add_env("RAFTKV_FAILPOINTS", "task-routing=sleep(3600000)");
    cluster.leader_of("shard_0").await;
    cluster.node_mut(2).restart();
    cluster.wait_for_connections();
    activated(&cluster, 0, &keyed);

    let count_at = async |place: usize| {
        let mut machine = grpc::state_machine(cluster.node(place).channel().await);
        let apply = message!(ApplyRequest { key: "a".into(), command: "i".into(), once: None });
        Answer::read(&machine.apply(apply).await.unwrap().into_inner().response)
    };
    let before = count_at(0).await;
    let resent = count_at(2).await;
    assert_eq!((resent.version, resent.count), (2, before.count + 1));
    assert!(resent.index >= before.index + 2, "the rejected command has an entry of its own");
    cluster.assert_replicas_identical().await;
}
