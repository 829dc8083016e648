//! The data folders, backups and modules of commit f71c7aaa, as `scripts/record-data-folder.sh` recorded them.

use std::time::Duration;

use raft_kv_tests::{Node, NodeOptions, cli};

use super::{
    contents::KEYS,
    orders,
    recorded::{Record, run},
};

/// The plugins that end in `-2` have `workflows = 2`, and the others the first rules.
fn record() -> Record {
    Record::new("level-5.tar.xz").with_objects(&["seats", "seats-ts", "seats-2", "seats-ts-2"])
}

#[tokio::test]
async fn a_data_folder_is_replayed_with_its_runs_messages_and_grants() {
    orders::assert_folder_is_replayed(&record()).await;
}

#[tokio::test]
async fn a_backup_is_restored_with_its_runs_and_messages_and_its_modules_start_new_ones() {
    orders::assert_backup_is_restored(&record()).await;
}

#[test]
fn an_encrypted_backup_is_restored() {
    orders::assert_encrypted_backup_is_restored(&record());
}

#[test]
fn held_transactions_end_whole_on_either_side_of_their_commit_point() {
    orders::assert_held_transactions_end(&record());
}

/// Checks that the node requires tokens, and that each recorded one opens only what it did.
fn assert_users(record: &Record, node: &Node) {
    let get = |token: &str, key: &str| {
        let bearer = format!("Bearer {}", record.text(&format!("{token}.token")).trim());
        let (target, headers) = (format!("/kv/{key}/key"), [("authorization", bearer.as_str())]);
        node.http().request_with_headers("GET", &target, &headers, b"").unwrap()
    };
    let listed = run(node, &format!("--token-file {} user list", record.path("root.token")));
    assert_eq!(listed, record.text("users.txt"));
    for (own, other) in [(KEYS[0], KEYS[1]), (KEYS[1], KEYS[0])] {
        assert_eq!(get(own, own).text(), format!("of {own}"));
        assert_eq!(get(own, other).status, 403);
    }
    for revoked in ["rotated", "removed"] {
        assert_eq!(get(revoked, KEYS[0]).status, 401, "{revoked}");
    }
    let anonymous = cli::run(&node.endpoint(), ["get", "flushed/key"]);
    assert!(anonymous.stderr.contains("no credentials"), "{anonymous:?}");
}

#[test]
fn a_data_folder_and_its_backup_have_their_users_roles_and_revocations() {
    let record = record();
    let opened = record.start(NodeOptions::new().data_dir(record.path("users")), Duration::ZERO);
    assert_users(&record, &opened);
    let restored = record.start(NodeOptions::new().shards(1), Duration::ZERO);
    let open = cli::run(&restored.endpoint(), ["restore", &record.path("users-backup")]);
    assert!(open.code == 3 && open.stderr.contains("would serve its data to anyone"), "{open:?}");
    run(&restored, &format!("restore {} --users", record.path("users-backup")));
    assert_users(&record, &restored);
}
