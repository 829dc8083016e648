//! The folder of a backup: damage, increments, and the rate at which it is written.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    time::{Duration, Instant},
};

use raft_kv_backup::Options;
use raft_kv_tests::{Node, cli};

use super::{Small, backup, restore, seen};

fn run(endpoint: &str, command: &[&str], folder: &Path) -> cli::Ran {
    cli::run(endpoint, command.iter().copied().chain(folder.to_str()))
}

fn flipped(content: &[u8], place: usize) -> Vec<u8> {
    let mut content = content.to_vec();
    content[place] ^= 0x40;
    content
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_cut_or_missing_file_is_named_and_nothing_is_restored() {
    let (old, new) = (Small::new().await, Node::start());
    let folder = old.folder("first");
    let (rows, module) = (&old.manifest.parts[1].file.name, &old.manifest.plugins[0].file.name);
    let (rows, module, manifest) = (rows.as_str(), module.as_str(), "manifest.json");
    let outcomes = old.manifest.parts[1].outcomes.as_ref().unwrap().name.as_str();
    let read = |name: &str| fs::read(folder.join(name)).unwrap();
    let text = String::from_utf8(read(manifest)).unwrap();
    let edited = |old: &str, new: &str| Some(text.replacen(old, new, 1).into_bytes());
    for (name, content, problem) in [
        (rows, Some(flipped(&read(rows), 100)), "does not match its checksum"),
        (rows, Some(flipped(&read(rows), 7)), "has a block of an impossible length"),
        (rows, Some(read(rows)[..1000].to_vec()), "has 1000 bytes instead of"),
        (rows, None, "is missing"),
        (outcomes, Some(flipped(&read(outcomes), 20)), "does not match its checksum"),
        (module, Some(flipped(&read(module), 100)), "does not match its checksum"),
        (module, None, "is missing"),
        (manifest, edited("\"time_unix_ms\": ", "\"time_unix_ms\": 1"), "does not match its own"),
        (manifest, edited("\"format\": 5", "\"format\": 3"), "has format 3"),
        (manifest, Some(read(manifest)[..100].to_vec()), "is malformed"),
        (manifest, None, "is missing: the backup did not finish"),
    ] {
        let (path, intact) = (folder.join(name), read(name));
        match content {
            Some(content) => fs::write(&path, content).unwrap(),
            None => fs::remove_file(&path).unwrap(),
        }
        // Nothing listens at the first endpoint.
        let verified = run("127.0.0.1:1", &["backup", "verify"], &folder);
        for ran in [verified, run(&new.endpoint(), &["restore"], &folder)] {
            assert!(ran.stderr.contains(&format!("{name} {problem}")), "{}", ran.stderr);
            assert_eq!(ran.code, 4);
        }
        fs::write(&path, intact).unwrap();
    }
    assert!(new.client().await.scan("").collect().await.unwrap().is_empty());
    assert_eq!(run("127.0.0.1:1", &["backup", "verify"], &folder).code, 0);
    assert_eq!(run("127.0.0.1:1", &["backup", "verify"], &old.folder("none")).code, 1);
    assert_eq!(run(&old.node.endpoint(), &["backup", "create"], &folder).code, 2);
    assert_eq!(run(&old.node.endpoint(), &["backup", "compare"], &folder).code, 0);
    assert_eq!(run(&new.endpoint(), &["backup", "compare"], &folder).code, 4);
    assert_eq!(fs::metadata(&folder).unwrap().mode() & 0o777, 0o700);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incremental_backup_links_the_unchanged_shards_and_outlives_its_base() {
    let old = Small::new().await;
    let [first, second, third] = ["first", "second", "third"].map(|name| old.folder(name));
    old.client.put("data/more", "new").await.unwrap();
    let manifest = backup(&old.client, &second, Some(&first)).await;
    let unchanged: Vec<_> = manifest.parts.iter().filter(|part| part.unchanged).collect();
    assert_eq!((manifest.parts.len(), unchanged.len()), (2, 1));
    let linked = fs::metadata(second.join(&unchanged[0].file.name)).unwrap();
    assert_eq!((linked.nlink(), linked.mode() & 0o777), (2, 0o600));
    fs::remove_dir_all(&first).unwrap();

    let new = Node::start();
    let client = new.client().await;
    restore(&client, &second).await.unwrap();
    assert_eq!(seen(&client).await, seen(&old.client).await);
    let foreign = raft_kv_backup::create(&client, &third, Some(&second), &Options::new()).await;
    assert!(foreign.unwrap_err().to_string().contains("take a full backup"));

    // Damage in the base is not handed on.
    let damaged = second.join(&manifest.parts[0].file.name);
    fs::write(&damaged, flipped(&fs::read(&damaged).unwrap(), 100)).unwrap();
    let repaired = backup(&old.client, &third, Some(&second)).await;
    assert_eq!([repaired.parts[0].unchanged, repaired.parts[1].unchanged], [false, true]);
    let verified = raft_kv_backup::verify(&third, &Options::new()).await.unwrap();
    assert_eq!(verified.totals, manifest.totals);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_and_a_restore_are_no_faster_than_their_rate() {
    let (old, new) = (Small::new().await, Node::start());
    for (node, command) in [
        (&old.node, &["backup", "create", "--rate", "256KiB"][..]),
        (&new, &["restore", "--rate", "256KiB"][..]),
    ] {
        let began = Instant::now();
        let ran = run(&node.endpoint(), command, &old.folder("slow"));
        assert_eq!(ran.code, 0, "{}", ran.stderr);
        // More than 512 KiB; the last block does not wait for its own time.
        assert!(began.elapsed() >= Duration::from_millis(1900), "{command:?}");
    }
}

#[test]
fn a_url_of_another_kind_is_not_taken_for_a_local_folder() {
    let node = Node::start();
    for url in ["gs://bucket/daily", "s3:/bucket"] {
        let mut client = std::process::Command::new(raft_kv_tests::binary("raft-kv-client"));
        client.args(["--endpoints", &node.endpoint(), "backup", "create", url]);
        let output = client.current_dir(node.folder()).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && said.contains("only s3://"), "{url}: {said}");
    }
}
