//! The audit log of backups and restores.

use std::{fs, path::Path, time::Duration};

use raft_kv_proto::{
    message,
    v1::{ReadShardRequest, ShardContent},
};
use raft_kv_tests::{NodeOptions, eventually, grpc};
use serde_json::Value;
use tonic::transport::Endpoint;

use super::{Small, backup, fill, restore};

/// One field of each line about this method.
fn fields(file: &Path, method: &str, field: &str) -> Vec<String> {
    let text = fs::read_to_string(file).unwrap();
    let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let lines = lines.filter(|line| line["call"].as_str().unwrap().ends_with(method));
    lines.map(|line| line[field].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_blocks_of_a_restore_share_lines_that_account_for_all_bytes() {
    let old = Small::new().await;
    let file = old.folder("audit.log");
    let mut node = NodeOptions::new().shards(1).arg("--audit-file").arg(&file).start();
    restore(&node.client().await, &old.folder("first")).await.unwrap();
    node.stop();
    let details = fields(&file, "RestoreRows", "detail");
    assert!(details.iter().any(|detail| detail.contains("more blocks")), "{details:?}");
    let bytes = |detail: &String| detail.rsplit(' ').nth(1).unwrap().parse::<u64>().unwrap();
    assert!(details.iter().map(bytes).sum::<u64>() >= 512 << 10, "{details:?}");
    assert!(details.len() < 20, "{details:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_a_shard_is_logged_when_it_begins_and_with_its_outcome() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("audit.log");
    let node = NodeOptions::new().shards(1).arg("--audit-file").arg(&file).start();
    let client = node.client().await;
    fill(&client, 1024).await;
    let logged = async |status: &str| {
        eventually("the line", Duration::from_secs(60), async || {
            let all = fields(&file, "ReadShard", "status");
            all.iter().any(|found| found == status).then_some(all)
        })
        .await
    };
    let endpoint = Endpoint::from_shared(node.endpoint()).unwrap();
    let channel = endpoint.initial_stream_window_size(16 << 10).connect().await.unwrap();
    let request = message!(ReadShardRequest { content: ShardContent::Rows.into() });
    let stream = grpc::admin(channel).read_shard(request).await.unwrap();
    assert_eq!(logged("started").await, ["started"]);
    drop(stream);
    assert_eq!(logged("cancelled").await, ["started", "cancelled"]);
    backup(&client, &folder.path().join("backup"), None).await;
    logged("Ok").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_and_an_incremental_backup_cancel_no_read_of_a_shard() {
    let old = Small::new().await;
    let file = old.folder("audit.log");
    let mut node = NodeOptions::new().shards(3).arg("--audit-file").arg(&file).start();
    let (client, base) = (node.client().await, old.folder("base"));
    restore(&client, &old.folder("first")).await.unwrap();
    backup(&client, &base, None).await;
    backup(&client, &old.folder("next"), Some(base.as_path())).await;
    node.stop();
    let statuses = fields(&file, "ReadShard", "status");
    let has = |status: &str| statuses.iter().any(|found| found == status);
    assert!(has("Ok") && !has("cancelled"), "{statuses:?}");
}
