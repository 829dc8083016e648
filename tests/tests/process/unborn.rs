//! A node's responses to clients before its cluster has bootstrapped.

use raft_kv_proto::v1::{PutRequest, RoutingRequest, StatusRequest, error_detail::Detail};
use raft_kv_tests::{Node, NodeOptions, ReservedPort, grpc, wait_for};
use tonic::Code;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};
use tonic_reflection::pb::v1alpha::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
};

use crate::stream_ends::until_failure;

/// A node that waits for another one at `nobody`.
fn waiting_node(nobody: &ReservedPort) -> Node {
    let mut node = NodeOptions::new().create();
    node.add_argument("--cluster");
    node.add_argument(format!("node1={},node2={}", node.address(), nobody.address()));
    node.launch();
    wait_for("the node to look for the other", std::time::Duration::from_secs(30), || {
        node.stderr().contains("waiting for node2").then_some(())
    });
    node
}

#[tokio::test]
async fn before_the_cluster_is_born_calls_are_told_what_it_waits_for() {
    let nobody = ReservedPort::take();
    let node = waiting_node(&nobody);
    let channel = node.channel().await;
    let answers = [
        grpc::kv(channel.clone()).put(PutRequest::default()).await.map(drop),
        grpc::admin(channel.clone()).status(StatusRequest::default()).await.map(drop),
        grpc::state_machine(channel.clone()).routing(RoutingRequest::default()).await.map(drop),
    ];
    for answer in answers {
        let status = answer.unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
        assert!(status.message().contains("waiting for node2"), "{status:?}");
        assert!(matches!(grpc::detail(&status), Detail::NodeUnavailable(_)), "{status:?}");
    }
    let request = HealthCheckRequest { service: String::new() };
    let health = HealthClient::new(channel).check(request).await.unwrap().into_inner();
    assert_eq!(health.status(), ServingStatus::NotServing);
}

#[tokio::test]
async fn reflection_answers_before_bootstrap_also_in_its_older_version() {
    let nobody = ReservedPort::take();
    let node = waiting_node(&nobody);
    let message_request = Some(MessageRequest::FileContainingSymbol("raftkv.v1.Kv".to_owned()));
    let request = ServerReflectionRequest { host: String::new(), message_request };
    let mut reflection = ServerReflectionClient::new(node.channel().await);
    let answers = reflection.server_reflection_info(tokio_stream::iter([request])).await.unwrap();
    let answer = answers.into_inner().message().await.unwrap().unwrap().message_response;
    assert!(matches!(answer, Some(MessageResponse::FileDescriptorResponse(_))), "{answer:?}");
}

#[tokio::test]
async fn a_watch_of_health_from_before_bootstrap_ends_with_it() {
    let mut first = NodeOptions::new().shards(1).create();
    let mut second = NodeOptions::new().shards(1).arg("--node-id").arg("node2").create();
    let members = format!("node1={},node2={}", first.address(), second.address());
    for node in [&mut first, &mut second] {
        node.add_argument("--cluster");
        node.add_argument(&members);
    }
    first.launch();
    wait_for("the node to look for the other", std::time::Duration::from_secs(30), || {
        first.stderr().contains("waiting for node2").then_some(())
    });
    let mut health = HealthClient::new(first.channel().await);
    let watch = health.watch(HealthCheckRequest::default()).await.unwrap();
    second.launch();
    let (_, status) = until_failure(watch.into_inner()).await;
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
}
