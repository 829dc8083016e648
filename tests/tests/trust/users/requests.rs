//! Each user has request ids of its own.

use raft_kv_proto::{message, v1::SplitShardRequest};
use raft_kv_tests::grpc;

use super::{Users, signed};

#[tokio::test(flavor = "multi_thread")]
async fn a_request_id_repeats_only_the_operation_of_the_same_user() {
    let users = Users::new();
    let other = users.edit("add other --admin");
    let node = users.node().start();
    let admin = grpc::admin(node.channel().await);
    let split = async |token: &str, name: &str| {
        let (shard, new_shards) = ("shard_0".into(), vec!["shard_0".into(), name.into()]);
        let request =
            message!(SplitShardRequest { shard, new_shards, timeout_ms: 60_000, request_id: 7 });
        let answer = admin.clone().split_shard(signed(token, request)).await.unwrap();
        answer.into_inner().operation.unwrap().id
    };
    let first = split(&users.root, "one").await;
    assert_eq!(split(&users.root, "one").await, first);
    assert_ne!(split(&other, "two").await, first);
}
