//! Error messages name the cause and the remedy.

use std::{fs, process::Command, time::Duration};

use raft_kv_proto::{
    message,
    v1::{DownloadPluginRequest, error_detail::Detail},
};
use raft_kv_tests::{ClusterOptions, NodeOptions, binary, cli, grpc, shared_node, wait_for};

const PATIENCE: Duration = Duration::from_secs(60);

/// A module whose buffer for commands lies outside its memory.
const NO_MEMORY: &str = r#"(module
    (@custom "raftkv" "name=cramped\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (memory (export "memory") 0 0)
    (func (export "apply") (export "query")
        (loop $again
            (br_if $again (i64.ge_s (call $next (i32.const 0) (i32.const 64)) (i64.const 0))))))"#;

#[test]
fn a_lost_majority_is_named_by_errors_status_and_recover() {
    let options = NodeOptions::new().shards(1).config("[limits]\nrequest-timeout = \"2s\"\n");
    let mut cluster = ClusterOptions::new().node(options).start();
    let endpoint = cluster.node(0).endpoint();
    let status = || cli::run(&endpoint, ["status"]).text();
    cluster.kill(2);
    let with_majority = wait_for("node3 alone to be down", PATIENCE, || {
        Some(status()).filter(|text| text.matches("up, meta").count() == 2)
    });
    assert!(!with_majority.contains("majority is lost"), "{with_majority}");
    cluster.kill(1);
    for method in ["PUT", "GET"] {
        wait_for(format!("{method} to name the majority"), PATIENCE, || {
            let text = cluster.request(0, method, "/kv/k", "").text();
            (text.contains("majority is lost: missing are node2") && text.contains("node3"))
                .then_some(())
        });
    }
    wait_for("the status to name the majority", PATIENCE, || {
        let (text, down) = (status(), "2 of the 3 nodes of the meta group are down (node2, node3)");
        (text.contains(&format!("the cluster's majority is lost: {down}"))
            && text.contains("shard shard_0 has no leader, and its majority is lost"))
        .then_some(())
    });
    wait_for("the client to name the majority", PATIENCE, || {
        let ran = cli::run(&endpoint, ["--timeout", "3s", "put", "k", "v"]);
        ran.stderr.contains("majority").then_some(())
    });
    cluster.kill(0);
    let plan = cli::offline("recover", cluster.node(0).data_dir(), &[]).text();
    assert!(plan.contains("name all with --survivors"), "{plan}");
}

#[test]
fn check_counts_the_log_entries_that_the_rows_lack() {
    let mut node = NodeOptions::new().default_plugin().shards(1).start();
    assert_eq!(node.http().request("PUT", "/kv/k", b"v").unwrap().status, 200);
    node.kill();
    let found = &cli::offline("check", node.data_dir(), &["--output", "json"]).json()[0];
    let shard = &found["replicas"][1];
    let lacking = shard["last"].as_u64().unwrap() - shard["applied"].as_u64().unwrap();
    let expected = match lacking {
        // The state was flushed before the kill.
        0 => format!("rows {}\n", shard["rows"]),
        _ => format!("rows {} (log entries not in them yet: {lacking})\n", shard["rows"]),
    };
    let text = cli::offline("check", node.data_dir(), &[]).text();
    assert!(text.contains(&expected), "{text}");
}

#[test]
fn status_refuses_endpoints_in_different_clusters() {
    let (one, other) = (shared_node(), NodeOptions::new().shards(1).start());
    let status = |second: String| {
        cli::run(&format!("{},{second}", one.endpoint()), ["status", "--timeout", "30s"])
    };
    let same = status(format!("localhost:{}", one.address().port()));
    assert_eq!((same.code, same.stderr.as_str()), (0, ""));
    let mixed = status(other.endpoint());
    assert_eq!(mixed.code, 3);
    for (id, at) in
        [&*one, &other].map(|node| (node.status()["cluster_id"].clone(), node.address()))
    {
        assert!(mixed.stderr.contains(&format!("{} at {at}", id.as_str().unwrap())), "{mixed:?}");
    }
}

#[test]
fn an_activation_after_which_no_command_could_run_is_refused() {
    let node = NodeOptions::new().default_plugin().shards(1).start();
    let run = |words: &str| cli::run(&node.endpoint(), words.split(' '));
    let kv = run("plugin list --output json").json()[0]["version"].as_str().unwrap().to_owned();
    let file = node.folder().join("cramped.wasm");
    fs::write(&file, wat::parse_str(NO_MEMORY).unwrap()).unwrap();
    let checked = Command::new(binary("raft-kv-plugin")).arg("check").arg(&file).output().unwrap();
    let said = String::from_utf8_lossy(&checked.stdout);
    assert!(said.contains("warning: `apply` fails before it gets a command"), "{checked:?}");
    assert_eq!(cli::run(&node.endpoint(), ["plugin", "upload", file.to_str().unwrap()]).code, 0);
    for (words, code, says) in [
        ("cramped 1.0.0 --dry-run".to_owned(), 4, "outside the memory of 0 bytes"),
        ("cramped 1.0.0".to_owned(), 3, "every command of cramped 1.0.0 would fail"),
        (format!("kv {kv} --fuel 2 --dry-run"), 4, "more than its 2 units of fuel"),
        (format!("kv {kv} --fuel 2"), 3, "more than its 2 units of fuel"),
        (format!("kv {kv} --fuel 9999"), 0, "warning: --fuel 9999 is very little"),
        (format!("kv {kv} --fuel 2 --force"), 0, "warning: --fuel 2 is very little"),
    ] {
        let ran = run(&format!("plugin activate {words}"));
        assert!(ran.code == code && ran.stderr.contains(says), "{words}: {ran:?}");
    }
    let (backup, new) = (node.folder().join("backup"), NodeOptions::new().default_plugin().start());
    let backup = backup.to_str().unwrap();
    assert_eq!(cli::run(&node.endpoint(), ["backup", "create", backup]).code, 0);
    let restored = cli::run(&new.endpoint(), ["restore", backup]);
    assert_eq!(restored.code, 0, "{restored:?}");
}

#[tokio::test]
async fn a_malformed_hash_is_an_invalid_argument() {
    let node = shared_node();
    let mut admin = grpc::admin(node.channel().await);
    for sha256 in [String::new(), "abc".to_owned(), "g".repeat(64), "0".repeat(65)] {
        let status =
            admin.download_plugin(message!(DownloadPluginRequest { sha256 })).await.unwrap_err();
        let detail = grpc::detail(&status);
        assert!(matches!(&detail, Detail::InvalidArgument(e) if e.field == "sha256"), "{detail:?}");
    }
}
