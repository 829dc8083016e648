//! A plugin that asks for routing keys gets them, by whatever way a request comes.

use raft_kv_proto::v1::{ApplyRequest, QueryRequest};
use raft_kv_tests::grpc;

use crate::{
    module::Version,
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
        let apply = ApplyRequest { key: key.clone().into(), command: "k".into(), once: None };
        assert_eq!(machine.apply(apply).await.unwrap().into_inner().response, key);
        let query = QueryRequest { key: key.clone().into(), request: "k".into(), consistency: 0 };
        assert_eq!(machine.query(query).await.unwrap().into_inner().response, key);
    }
}
