//! Shards that move to the second apply thread.

use raft_kv_proto::{
    message,
    v1::{AtomicRequest, GetRequest, Operation, operation},
};
use raft_kv_tests::grpc;

use crate::support::{Data, done, three_nodes};

/// How often the node's threads for expensive shards have waited for work.
fn turns_of_slow_applier(pid: u32) -> u64 {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    let states = threads.flat_map(|thread| std::fs::read_to_string(thread.path().join("status")));
    let turns = |state: String| {
        let turns = state.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        turns.unwrap().trim().parse::<u64>().unwrap()
    };
    states.filter(|state| state.contains("apply-slow-0")).map(turns).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expensive_shard_changes_its_apply_thread_and_is_merged_and_split_like_others() {
    let cluster = three_nodes(2);
    let client = cluster.client().await;
    client.put("large", vec![7; 4 << 20]).await.unwrap();
    let before = turns_of_slow_applier(cluster.node(0).process_id());
    let get =
        operation::Operation::Get(message!(GetRequest { key: "large".into(), consistency: 0 }));
    let operations = vec![message!(Operation { operation: Some(get) }); 20];
    let atomic = message!(AtomicRequest { operations });
    // Its answer is too long, which it finds out only after much work.
    grpc::kv(cluster.node(0).channel().await).atomic(atomic).await.unwrap_err();
    cluster.assert_replicas_identical().await;
    let data = Data::put(&client, "kept/", 200).await;
    cluster.assert_replicas_identical().await;
    assert!(turns_of_slow_applier(cluster.node(0).process_id()) > before);

    let merge = r#"{"sources":["shard_0","shard_1"],"target":"shard_0"}"#;
    done(&cluster, 0, "POST", "/admin/shard/merge", merge);
    done(&cluster, 0, "POST", "/admin/shard/shard_0/split", r#"{"new_shards":["shard_0","a"]}"#);
    data.check(&cluster).await;
    cluster.assert_replicas_identical().await;
}
