//! Large reads through a node that has no replica of their shard.

use raft_kv_proto::{
    message,
    v1::{
        self, BatchRequest, GetRequest, PipelineRequest, operation::Operation,
        operation_result::Result as Outcome, pipeline_request::Request,
    },
};
use raft_kv_tests::{ClusterOptions, Metrics, NodeOptions, eventually, grpc, wait_for};

use crate::support::{OVER_WITHIN, four_nodes};

const LARGE: usize = 8 << 20;

fn get() -> GetRequest {
    message!(GetRequest { key: "large".into(), consistency: 0 })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_reads_that_exceed_one_answer_between_nodes_are_all_answered() {
    let cluster = four_nodes(1);
    cluster.client().await.put("large", vec![1; LARGE]).await.unwrap();
    let is_whole = |one: &v1::OperationResult| matches!(&one.result, Some(Outcome::Get(found)) if found.value.len() == LARGE);
    let results = eventually("all reads to be answered", OVER_WITHIN, async || {
        let operations =
            vec![message!(v1::Operation { operation: Some(Operation::Get(get())) }); 5];
        let mut kv = grpc::kv(cluster.node(3).channel().await);
        let results =
            kv.batch(message!(BatchRequest { operations })).await.ok()?.into_inner().results;
        results.iter().all(is_whole).then_some(results.len())
    })
    .await;
    assert_eq!(results, 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_read_is_refused_while_the_replicas_have_no_room_for_its_answer() {
    is_refused_without_room("/kv/large", LARGE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_scan_is_refused_while_the_replicas_have_no_room_for_its_pages() {
    is_refused_without_room("/kv?prefix=none", r#"{"pairs":[]}"#.len()).await;
}

async fn is_refused_without_room(target: &str, answer_bytes: usize) {
    let settings = "[server]\nsilence-ms = 300000\n[limits]\nanswer-bytes = 4194304\n";
    let node = NodeOptions::new().shards(1).config(settings);
    let mut cluster = ClusterOptions::new().node(node).start();
    cluster.stop_balancer();
    let outsider = cluster.join(0);
    cluster.wait_until_ready();
    cluster.client().await.put("large", vec![1; LARGE]).await.unwrap();
    let mut unread = Vec::new();
    // A follower may forward its read, which a leader without room would refuse.
    let leader = cluster.leader_of("shard_0").await;
    for place in [1, 2, 3].map(|next| (leader + next) % 3) {
        let mut machine = grpc::state_machine(cluster.node(place).channel().await);
        let request =
            message!(PipelineRequest { tag: 0, request: Some(Request::Get(get())), timeout_ms: 0 });
        unread.push(machine.pipeline(tokio_stream::iter([request])).await.unwrap());
        // A read of the outsider could take the room first.
        let held = || Metrics::of(cluster.node(place)).sum("raftkv_answer_bytes", &[]);
        wait_for("an unread answer", OVER_WITHIN, || (held() >= LARGE as f64).then_some(()));
    }
    let read = || cluster.request(outsider, "GET", target, "");
    let refused = wait_for("a refusal", OVER_WITHIN, || {
        let answer = read();
        (answer.status == 429).then_some(answer)
    });
    assert!(refused.text().contains("answer-bytes"), "{}", refused.text());
    drop(unread);
    wait_for("an answer", OVER_WITHIN, || (read().body.len() == answer_bytes).then_some(()));
}
