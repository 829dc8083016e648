//! A caller that gives up cancels only its own call.

use std::time::{Duration, Instant};

use futures::future::join_all;
use raft_kv_proto::{
    message,
    v1::{ClusterRequest, GetRequest, PutRequest, SplitShardRequest},
};
use raft_kv_tests::{Cluster, Node, NodeOptions, Signal, grpc, wait_for};
use tokio::{task::JoinSet, time::timeout};

/// A node's default request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

fn get() -> GetRequest {
    message!(GetRequest { key: "k".into(), consistency: 0 })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn those_who_give_up_while_a_node_stands_still_disturb_nobody_on_their_connection() {
    let node = Node::start();
    let kv = grpc::kv(node.channel().await);
    let put = message!(PutRequest { key: "k".into(), value: "v".into() });
    kv.clone().put(put).await.unwrap();
    node.signal(Signal::STOP);
    let mut patient = JoinSet::new();
    for _ in 0..20 {
        let mut kv = kv.clone();
        patient.spawn(async move { kv.get(get()).await });
    }
    for _ in 0..4 {
        let hasty = (0..200).map(|_| {
            let mut kv = kv.clone();
            async move { timeout(Duration::from_millis(50), kv.get(get())).await }
        });
        assert!(join_all(hasty).await.iter().all(Result::is_err));
    }
    node.signal(Signal::CONT);
    while let Some(answer) = patient.join_next().await {
        assert_eq!(answer.unwrap().unwrap().into_inner().value, "v");
    }
}

#[test]
fn a_call_is_worked_on_no_longer_than_its_caller_waits() {
    let mut cluster = Cluster::start();
    cluster.kill(1);
    cluster.kill(2);
    // Without the others it has no leader to wait for. The client library would end the call itself.
    let message = b"\0\0\0\0\x06\x0a\x01k\x12\x01v";
    let call = |timeout: &str| {
        let headers = [("content-type", "application/grpc"), ("grpc-timeout", timeout)];
        let (target, asked) = ("/raftkv.v1.Kv/Put", Instant::now());
        let mut node = cluster.node(0).http();
        let answer = node.request_with_headers("POST", target, &headers, message).unwrap();
        assert_ne!(answer.header("grpc-status"), Some("0"), "{answer:?}");
        asked.elapsed()
    };
    // A deposed leader fails its first calls early by itself; the later ones wait for a new leader.
    for timeout in ["1S", "1S", "300m", "300m"] {
        let took = call(timeout);
        assert!(took < REQUEST_TIMEOUT / 2, "{timeout}: {took:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_admin_call_is_begun_after_its_deadline() {
    let node = NodeOptions::new().shards(1).start();
    let methods = "Status Checksum Cluster CreateShard DeleteShard MigrateShard SplitShard \
        RebuildShard MergeShards AddReplica RemoveReplica AddNode RemoveNode UploadPlugin \
        ListPlugins ActivatePlugin RollBackPlugin DeletePlugin Operation CancelOperation \
        TransferLeader SetShardTime SetBalancer HoldLevel RaiseLevel LogLevel SetLogLevel \
        ReadShard DownloadPlugin RestoreShard RestoreRows TryRollBackPlugin PreviewActivation \
        PreviewRollback ReplaceKeyspace ResumeKeyspace";
    // The first field is "late": a valid request to create a shard.
    let message = "\0\0\0\0\x06\x0a\x04late";
    for method in methods.split_whitespace() {
        // In one piece, because the node does not wait for the body.
        let request = format!(
            "POST /raftkv.v1.Admin/{method} HTTP/1.1\r\nhost: localhost\r\ngrpc-timeout: 0n\r\n\
             content-type: application/grpc\r\ncontent-length: {}\r\n\r\n{message}",
            message.len()
        );
        let mut connection = node.raw_http();
        connection.send(request.as_bytes()).unwrap();
        let answer = connection.receive().unwrap();
        assert_eq!(answer.header("grpc-status"), Some("4"), "{method}: {answer:?}");
    }
    let mut admin = grpc::admin(node.channel().await);
    let operations =
        admin.cluster(ClusterRequest::default()).await.unwrap().into_inner().operations;
    assert!(operations.iter().all(|operation| operation.reason != "user"), "{operations:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_ends_with_the_running_operation_before_the_deadline() {
    let node = NodeOptions::new().shards(1).env("RAFTKV_FAILPOINTS", "split=sleep(600000)").start();
    let mut admin = grpc::admin(node.channel().await);
    let mut request = tonic::Request::new(message!(SplitShardRequest {
        shard: "shard_0".into(),
        new_shards: vec!["shard_0".into(), "new".into()],
        timeout_ms: 600_000,
        request_id: 0,
    }));
    request.set_timeout(Duration::from_secs(4));
    let operation = admin.split_shard(request).await.unwrap().into_inner().operation.unwrap();
    assert_eq!(operation.state, "running", "{operation:?}");
}

#[test]
fn a_deadline_does_not_extend_the_nodes_request_timeout() {
    let options = NodeOptions::new().shards(1).config("[limits]\nrequest-timeout = \"1s\"\n");
    let mut node = options.env("RAFTKV_FAILPOINTS", "apply=sleep(3600000)").create();
    node.launch();
    wait_for("the node to serve", Duration::from_secs(30), || {
        node.stderr().contains("serves gRPC and HTTP").then_some(())
    });
    let headers = [("content-type", "application/grpc"), ("grpc-timeout", "1H")];
    let (put, asked) = (b"\0\0\0\0\x06\x0a\x01k\x12\x01v", Instant::now());
    let answer = node.http().request_with_headers("POST", "/raftkv.v1.Kv/Put", &headers, put);
    assert!(answer.unwrap().header("grpc-status").is_some_and(|code| code != "0"));
    assert!(asked.elapsed() < REQUEST_TIMEOUT, "{:?}", asked.elapsed());
}
