//! The levels of the log, and what the log says of the settings.

use raft_kv_tests::{Metrics, NodeOptions, wait_for};

use super::{PATIENCE, assert_refused, assert_taken, print};

#[test]
fn a_filter_means_its_levels_or_is_refused() {
    for (written, used) in [
        ("warning", "warn"),
        ("INFO, slow=Warning", "INFO,slow=warn"),
        ("", "info,raft_engine=error"),
        ("raft_lite=debug", "info,raft_engine=error,raft_lite=debug"),
        ("off,raft_lite", "off,raft_lite"),
        ("3,raft_kv[{group}]=debug", "3,raft_kv[{group}]=debug"),
    ] {
        assert_taken(&print("", format!("log = {written:?}")), &format!("\nlog = {used:?}"));
    }
    for written in ["debgu", "verbose", "err", "info,fatal", "raft_lite=loud", "6", "info;debug"] {
        for words in [format!("--log={written}"), format!("RAFT_KV_LOG={written}")] {
            assert_refused(&print(&words, ""), "the levels are off, error, warn");
        }
    }
    let ran = print("--log=raft-lite=debug", "");
    assert!(ran.code == 0 && ran.stderr.contains("no known target begins with \"raft-lite\""));
}

#[test]
fn caches_that_exceed_the_memory_get_a_warning() {
    for (size, is_warned) in [("1024TiB", true), ("16MiB", false)] {
        let ran = print(&format!("RAFT_KV_STORAGE_BLOCK_CACHE_BYTES={size}"), "");
        assert_eq!((ran.code, ran.stderr.contains("lower them")), (0, is_warned), "{size}");
    }
}

#[test]
fn the_log_tells_of_a_bootstrap_once() {
    let options = NodeOptions::new().default_plugin().arg("--log").arg("raft_lite=error");
    let mut node = options.shards(1).start();
    let line = "bootstrapped the new cluster";
    wait_for(line, PATIENCE, || node.stderr().contains(line).then_some(()));
    node.stop();
    node.restart();
    node.stop();
    assert!(!node.stderr().contains("new cluster"), "{}", node.stderr());
}

#[test]
fn lines_that_stderr_refuses_are_counted() {
    let options = NodeOptions::new().shards(1);
    let mut node = options.env("RAFT_KV_LIMITS_SLOW_REQUEST", "0s").create();
    drop(node.launch_with_pipe());
    node.wait_until_ready();
    wait_for("a dropped line", PATIENCE, || {
        node.http().get("/kv/a").unwrap();
        (Metrics::of(&node).sum("raftkv_log_lines_dropped_total", &[]) > 0.0).then_some(())
    });
}
