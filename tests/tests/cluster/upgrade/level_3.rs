//! The data folder, backup and modules of commit 089484e1, as `scripts/record-data-folder.sh` recorded them.

use std::time::Duration;

use raft_kv_tests::{NodeOptions, files::files_with_suffix, wait_for};
use serde_json::json;

use super::{
    WITHIN,
    contents::{assert_timers_fire, assert_values},
    keyspaces::post,
    recorded::{Record, run},
};

fn record() -> Record {
    Record::new("level-3.tar.xz")
}

#[tokio::test]
async fn a_data_folder_is_replayed_with_its_values_sessions_and_timers() {
    let record = record();
    assert!(!files_with_suffix(record.path("data/state").as_ref(), "blob").is_empty());
    let node = record.replay("data");
    record.assert_retries_are_answered(&node);
    assert_values(&record, &node);
    assert_timers_fire(&record, &node).await;
}

#[tokio::test]
async fn a_backup_of_all_keyspaces_is_restored_with_its_values_and_timers() {
    let record = record();
    let node = record.restore("data-backup", Duration::ZERO);
    assert_values(&record, &node);
    assert_timers_fire(&record, &node).await;
}

#[test]
fn modules_in_rust_and_typescript_run_in_a_new_cluster() {
    let (record, node) = (record(), NodeOptions::new().shards(1).start());
    for plugin in record.objects {
        run(&node, &format!("plugin upload {}.wasm", record.path(plugin)));
        run(&node, &format!("keyspace create {plugin} --plugin {plugin}"));
        let call = |method, body| post(&node, &format!("{plugin}/objects/hamlet/{method}"), body);
        let token = call("hold", json!({"seat": "A1", "who": "ada"}));
        call("confirm", json!({"seat": "A1", "token": token}));
        call("hold", json!({"seat": "A2", "who": "bob", "seconds": 1}));
        wait_for("the timer", WITHIN, || (call("taken", json!({})) == json!(["A1"])).then_some(()));
        assert_eq!(call("guest", json!({"seat": "A1"})), "ada");
        assert_eq!(call("sold", json!({})), 1);
    }
}
