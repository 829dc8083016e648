//! The rows that keys with a TTL leave behind, as counted by a backup.

use std::{fs, time::Duration};

use raft_kv_client::{Activation, Change, RaftKVClient};
use raft_kv_tests::{Node, NodeOptions, eventually, wait_for, workspace};

use super::{Small, backup, restore};

const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);
const WITHIN: Duration = Duration::from_secs(60);

async fn rows(client: &RaftKVClient) -> u64 {
    backup(client, tempfile::tempdir().unwrap().path(), None).await.totals.rows
}

/// Gives a key twenty different deadlines.
async fn refresh(client: &RaftKVClient) {
    for months in 1..=20 {
        client.put_with_ttl("session", "v", months * MONTH).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_whose_refreshed_key_was_deleted_is_empty_and_takes_a_restore() {
    let (old, node) = (Small::new().await, Node::start());
    let client = node.client().await;
    refresh(&client).await;
    assert_eq!(rows(&client).await, 4);
    client.delete("session").await.unwrap();
    restore(&client, &old.folder("first")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delete_of_kv_0_4_reclaims_expired_values_on_a_nearly_full_disk() {
    let mut node = NodeOptions::new()
        .plugin(workspace().join("tests/fixtures/kv-0.4.0.wasm"))
        .shards(1)
        .start();
    let put = |n| format!(r#"{{"put":{{"key":"{{t}}{n}","value":"v","ttl":"1ms"}}}}"#);
    let body = format!(r#"{{"operations":[{}]}}"#, (0..20).map(put).collect::<Vec<_>>().join(","));
    assert_eq!(node.http().request("POST", "/kv-atomic", body.as_bytes()).unwrap().status, 200);
    node.stop();
    node.add_env("RAFT_KV_STORAGE_DISK_RESERVE_BYTES", (1_u64 << 50).to_string());
    node.restart();
    wait_for("puts to be refused", WITHIN, || {
        (node.http().request("PUT", "/kv/%7Bt%7D", b"").unwrap().status == 507).then_some(())
    });
    let client = node.client().await;
    assert!(rows(&client).await > 40);
    client.delete("{t}").await.unwrap();
    assert_eq!(rows(&client).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_of_kv_0_3_1_are_reclaimed_after_a_switch_and_again_after_a_way_back() {
    let node = NodeOptions::new()
        .shards(1)
        .plugin(workspace().join("tests/fixtures/kv-0.3.1.wasm"))
        .start();
    let client = node.client().await;
    let module = fs::read(workspace().join("plugins/dist/kv.wasm")).unwrap();
    client.admin().upload(module).await.unwrap();
    let plugins = client.admin().plugins().await.unwrap();
    let newest = &plugins.iter().find(|plugin| plugin.version != "0.3.1").unwrap().version;
    let activate = async |version: &str| {
        let change = Change::ActivatePlugin(Activation::new("kv", version));
        client.admin().change(change).await.unwrap();
        assert_eq!(client.scan("").collect().await.unwrap().len(), 1, "{version}");
        assert!(client.get_with_version("session").await.unwrap().unwrap().ttl > Some(19 * MONTH));
    };
    for _ in 0..2 {
        refresh(&client).await;
        assert!(rows(&client).await > 20);
        activate(newest).await;
        refresh(&client).await;
        eventually("four rows", WITHIN, async || (rows(&client).await == 4).then_some(())).await;
        activate("0.3.1").await;
    }
}
