//! `raft-kv-client import` of snapshot files that the tests make.

mod from_etcd;

use std::{fs, process::Command};

use etcd_client::{Client, GetOptions, WatchOptions};
use raft_kv_etcd_file::{Contents, to_vec};
use raft_kv_plugin_etcd::protocol::{KeyValue, Position};
use raft_kv_proto::{
    message,
    v1::{ReadShardRequest, ShardContent},
};
use raft_kv_tests::{Node, NodeOptions, binary, cli, eventually, wait_for};
use serde_json::json;
use tonic::Code;

use crate::support::*;

const LEASE: i64 = 7;
const LOST_LEASE: i64 = 8;

/// `numbers` are the revision, the ordinal, the creation's revision, the version and the lease.
fn change(key: &str, numbers: [i64; 5]) -> (Position, KeyValue) {
    let [mod_revision, ordinal, create_revision, version, lease] = numbers;
    let value = if version > 0 { format!("{key} at {mod_revision}") } else { String::new() };
    let (key, value) = (key.to_owned().into(), value.into());
    let position = Position { revision: mod_revision, ordinal: ordinal as u32 };
    (position, KeyValue { key, create_revision, mod_revision, version, value, lease })
}

fn file(changes: Vec<(Position, KeyValue)>, compacted: i64, ttl: i64) -> Vec<u8> {
    let mut contents = Contents::default();
    (contents.revision, contents.compacted) = (changes.last().unwrap().0.revision, compacted);
    contents.leases.insert(LEASE, ttl);
    to_vec(changes, &contents)
}

/// An etcd at revision 103, whose compaction at 100 has left gaps and a replaced version.
fn small() -> Vec<u8> {
    let changes = vec![
        change("a", [5, 3, 2, 4, 0]),
        change("a", [9, 0, 2, 5, 0]),
        change("b", [100, 2, 100, 1, LOST_LEASE]),
        change("c", [100, 5, 100, 1, LEASE]),
        change("b", [101, 0, 0, 0, 0]),
        change("a", [102, 0, 2, 6, LEASE]),
        change("c", [102, 1, 100, 2, 0]),
        change("orphan", [103, 0, 103, 1, LOST_LEASE]),
    ];
    file(changes, 100, 600)
}

/// An etcd with 2,500 keys of one lease, which take several batches.
fn large(ttl: i64) -> Vec<u8> {
    file(
        Vec::from_iter((2..2502).map(|at| change(&format!("k{at}"), [at, 0, at, 1, LEASE]))),
        -1,
        ttl,
    )
}

fn import(node: &Node, words: &str, stdin: &[u8]) -> cli::Ran {
    cli::run_with_stdin(&node.endpoint(), format!("import --keyspace {words}").split(' '), stdin)
}

#[track_caller]
fn check(ran: cli::Ran, code: i32, text: &str) {
    let output = ran.text() + &ran.stderr;
    assert!(ran.code == code && output.contains(text), "{}: {output}", ran.code);
}

/// The store's revision, and each key's value, creation, version and lease at a revision.
async fn listed(client: &mut Client, revision: i64) -> (i64, Vec<String>) {
    let all = client
        .get("", Some(GetOptions::new().with_all_keys().with_revision(revision)))
        .await
        .unwrap();
    let lines = all.kvs().iter().map(|kv| {
        let value = kv.value_str().unwrap();
        assert_eq!(value, format!("{} at {}", kv.key_str().unwrap(), kv.mod_revision()));
        format!("{value}: {} {} {}", kv.create_revision(), kv.version(), kv.lease())
    });
    (all.header().unwrap().revision(), lines.collect())
}

/// Begins an import that is too slow to get beyond its first batch, and kills it.
async fn interrupt(node: &Node, snapshot: &[u8]) {
    let path = node.folder().join("slow.db");
    fs::write(&path, snapshot).unwrap();
    let mut command = Command::new(binary("raft-kv-client"));
    command.args(["--endpoints", &node.endpoint(), "--keyspace=one", "import", "--rate=1"]);
    let _importer = Background::start(command.arg(path));
    // The rows are closed meanwhile, since the import may bring users. Their count is not.
    let admin = node.client().await.keyspace("one").admin();
    eventually("the first batch", PATIENCE, async || {
        let request = message!(ReadShardRequest { content: ShardContent::Digests.into() });
        let (_, mut digests) = admin.read_shard(request).await.unwrap();
        let mut rows = 0;
        while let Some(part) = digests.next().await.unwrap() {
            rows += part.digest.map_or(0, |digest| digest.rows);
        }
        (rows > 100).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_keeps_its_revisions_history_and_leases() {
    let node = bare_node(NodeOptions::new());
    check(import(&node, "one", &small()), 0, "keys whose lease etcd has lost: 1");
    let mut client = connect(etcd_address(&node)).await;
    assert_eq!(
        listed(&mut client, 0).await.1,
        ["a at 102: 2 6 7", "c at 102: 100 2 0", "orphan at 103: 103 1 0"]
    );
    assert_eq!(
        listed(&mut client, 100).await.1,
        ["a at 9: 2 5 0", "b at 100: 100 1 8", "c at 100: 100 1 7"]
    );
    assert_eq!(
        refusal(client.get("a", Some(GetOptions::new().with_revision(99))).await).0,
        Code::OutOfRange
    );

    assert_eq!(client.lease_time_to_live(LEASE, None).await.unwrap().granted_ttl(), 600);
    client.lease_revoke(LEASE).await.unwrap();
    client.delete("orphan", None).await.unwrap();
    let options = WatchOptions::new().with_all_keys().with_start_revision(100).with_prev_key();
    let (mut watch, mut seen) = (client.watch("", Some(options)).await.unwrap(), Vec::new());
    while seen.len() < 8 {
        for event in next(&mut watch).await.events() {
            let before = event.prev_kv().map_or(0, |kv| kv.mod_revision());
            seen.push((before, event.kv().unwrap().mod_revision()));
        }
    }
    assert_eq!(
        seen,
        [(0, 100), (0, 100), (100, 101), (9, 102), (100, 102), (0, 103), (102, 104), (103, 105)]
    );

    check(import(&node, "one", &small()), 4, "import into a new keyspace");
    check(import(&node, "one --abort", b""), 0, "no import is under way");
    assert_eq!(listed(&mut client, 0).await, (105, vec!["c at 102: 100 2 0".to_owned()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_file_or_target_is_refused_and_changes_nothing() {
    let (node, whole) = (node(), small());
    let flipped = |at: usize| [&whole[..at], &[!whole[at]][..], &whole[at + 1..]].concat();
    let in_value = whole.windows(8).position(|part| part == b"a at 102").unwrap();
    let long_key = file(vec![change(&"k".repeat(70_000), [2, 0, 2, 1, 0])], -1, 600);
    let cut = |length: usize| whole[..length].to_vec();
    for bad in [flipped(16), flipped(in_value), cut(0), cut(8192), cut(whole.len() - 1), long_key] {
        check(import(&node, "one", &bad), 4, "nothing was changed");
    }
    for unrecognised in [flipped(17), cut(0)] {
        check(import(&node, "unborn", &unrecognised), 2, "not a snapshot of etcd");
    }
    check(import(&node, &format!("unborn {}", etcd_address(&node)), b""), 2, "http://");
    fs::create_dir_all(node.folder().join("member/snap")).unwrap();
    fs::write(node.folder().join("member/snap/db"), &whole).unwrap();
    check(import(&node, &format!("unborn {}", node.folder().display()), b""), 2, "member/snap/db");
    check(import(&node, "unborn", &flipped(in_value)), 4, "checksum");
    check(import(&node, "unborn --dry-run", &whole), 0, "revision  103, with the history from 100");
    check(import(&node, "unborn --dry-run", &cut(whole.len() - 32)), 0, "no checksum");
    assert!(!run(&node, "keyspace list").contains("unborn"));
    check(import(&node, "default", &whole), 3, "not etcd");
    check(import(&node, "one --lease-ttl 1s", &whole), 2, "--lease-ttl");
    let database = node.folder().join("member/snap/db");
    check(cli::run(&node.endpoint(), ["restore", database.to_str().unwrap()]), 2, "use `import`");
    // The pairs alone would fit.
    run(&node, "keyspace quota one --max-bytes 200KiB");
    check(import(&node, "one", &large(600)), 3, "keyspace quota");
    assert_eq!(listed(&mut connect(etcd_address(&node)).await, 0).await, (1, Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_import_serves_nothing_and_two_commands_can_resume_it() {
    let (mut node, snapshot) = (node(), large(2));
    interrupt(&node, &snapshot).await;
    node.kill();
    node.restart();
    check(import(&node, "one", &small()), 4, "import --abort");
    let mut client = connect(etcd_address(&node)).await;
    assert!(refusal(client.get("k2", None).await).1.contains("import"));
    assert!(refusal(client.put("k2", "", None).await).1.contains("import"));

    let mut codes = std::thread::scope(|scope| {
        [(); 2]
            .map(|()| scope.spawn(|| import(&node, "one", &snapshot).code))
            .map(|one| one.join().unwrap())
    });
    codes.sort_unstable();
    assert_eq!(codes, [0, 4]);
    assert_eq!(listed(&mut client, 2501).await.1.len(), 2500);
    wait_for("the lease to expire", PATIENCE, || {
        let (_, found) =
            post(etcd_address(&node), "/v3/kv/range", &[], &json!({ "key": base64("k2") }));
        (found["header"]["revision"] == "2502").then_some(())
    });
    assert_eq!(listed(&mut client, 0).await, (2502, Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abort_empties_a_full_keyspace_and_little_fuel_or_min_revision_hinder_no_import() {
    let node = node();
    interrupt(&node, &large(600)).await;
    run(&node, "keyspace quota one --max-bytes 1KiB");
    wait_for("the quota", PATIENCE, || {
        run(&node, "keyspace show one --output json").contains(r#""full":true"#).then_some(())
    });
    check(import(&node, "one --abort", b""), 0, "its data is removed");
    let mut client = connect(etcd_address(&node)).await;
    assert_eq!(listed(&mut client, 0).await, (1, Vec::new()));
    assert!(client.leases().await.unwrap().leases().is_empty());
    assert!(!run(&node, "--keyspace one plugin rows etcd").contains("k2"));

    run(&node, "keyspace delete one --force");
    run(&node, "keyspace create one --plugin etcd --fuel 2000000 --config min-revision=9000");
    check(import(&node, "one", &large(600)), 0, "it is at revision 9000");
    let (revision, keys) = listed(&mut connect(etcd_address(&node)).await, 0).await;
    assert_eq!((revision, keys.len()), (9000, 2500));
}
