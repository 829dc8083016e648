//! A node compacts the deleted rows that its scans keep passing.

use std::time::Duration;

use raft_kv_tests::{NodeOptions, wait_for};
use serde_json::json;

#[test]
fn scans_over_deleted_keys_start_a_purge_after_the_writes_have_stopped() {
    let log = "info,raft_kv::node::disk::reclaim=debug";
    let node = NodeOptions::new().shards(1).env("RAFT_KV_LOG", log).start();
    let mut http = node.http();
    for tag in 0..50 {
        let key = |number| format!("{{{tag}}}{number:02}");
        let puts = Vec::from_iter((0..100).map(|n| json!({"put": {"key": key(n), "value": "v"}})));
        let deletes = Vec::from_iter((0..99).map(|n| json!({"delete": {"key": key(n)}})));
        for operations in [puts, deletes] {
            let body = json!({"operations": operations}).to_string();
            let answer = http.request("POST", "/kv-atomic", body.as_bytes()).unwrap();
            assert_eq!(answer.status, 200, "{}", answer.text());
        }
    }
    let mut scan = || http.get("/kv").unwrap().text();
    let before = scan();
    assert_eq!(before.matches("}99").count(), 50, "{before}");
    wait_for("a purge", Duration::from_secs(30), || {
        let is_purged = node.stderr().contains("purged tombstones");
        assert_eq!(scan(), before);
        is_purged.then_some(())
    });
}
