//! History: the earlier states that the nodes keep, and their backups and restores.

mod follow;
mod look;
mod moments;
mod objects;
mod oracle;
mod preview;
mod purge;
mod restore;
mod undo;

use std::fs;

use raft_kv_backup::{Manifest, Options};
use raft_kv_client::{Before, NewKeyspace, RaftKVClient};
use raft_kv_tests::{Node, cli, eventually};

use crate::support::OVER_WITHIN;

/// Runs a command line, in which `~` is the node's folder. Returns its stdout and stderr.
#[track_caller]
fn run(node: &Node, line: &str, code: i32) -> String {
    let folder = node.folder().to_str().unwrap();
    let ran = cli::run(&node.endpoint(), line.split(' ').map(|word| word.replace('~', folder)));
    assert_eq!(ran.code, code, "{line}: {ran:?}");
    ran.text() + &ran.stderr
}

/// The word after some others.
#[track_caller]
fn word_after<'a>(text: &'a str, words: &str) -> &'a str {
    let rest = text.split_once(words).unwrap_or_else(|| panic!("no {words:?} in {text}")).1;
    rest.split_whitespace().next().unwrap()
}

/// Takes a moment of the client's keyspace, and returns its time. A node that has just started has no point yet.
async fn mark(client: &RaftKVClient) -> u64 {
    eventually("a moment", OVER_WITHIN, async || client.admin().mark_history(None).await.ok()).await
}

/// Whether a node has a checkpoint of its database.
fn has_point(node: &Node) -> bool {
    let mut entries = fs::read_dir(node.data_dir().join("state/history")).into_iter().flatten();
    entries.any(|entry| entry.is_ok_and(|entry| entry.path().join("db/CURRENT").exists()))
}

/// The manifest of a backup of the last moment at or before a time.
async fn backup_before(client: &RaftKVClient, unix_ms: u64) -> raft_kv_backup::Result<Manifest> {
    let (folder, options) = (tempfile::tempdir().unwrap(), Options::new());
    let before = Before::UnixMs(unix_ms);
    raft_kv_backup::create_before(client, folder.path(), None, before, &options).await
}

/// Creates the keyspace `shop` with `prices` 0.1.0, and uploads 0.2.0 and 0.2.1, which store cents.
async fn open_shop(client: &RaftKVClient) -> RaftKVClient {
    let cents = (r"abi=1.1\nlayout=2", r#"(export "migrate")"#);
    for (version, (lines, export)) in [("0.1.0", ("abi=1", "")), ("0.2.0", cents), ("0.2.1", cents)]
    {
        let text = include_str!("../../fixtures/prices.wat").replace("VERSION", version);
        let text = text.replace("LINES", lines).replace("EXPORT", export);
        client.admin().upload(wat::parse_str(text).unwrap()).await.unwrap();
    }
    let shop = NewKeyspace::new("shop").plugin("prices").version("0.1.0").slots(8).shards(2);
    client.admin().create_keyspace(shop).await.unwrap();
    client.keyspace("shop")
}
