//! A keyspace whose plugin computes uses more than one core.

use std::{collections::BTreeMap, fs, path::PathBuf, thread};

use raft_kv_client::{NewKeyspace, RaftKVClient};
use raft_kv_tests::{Node, NodeOptions};

/// Echoes each call after about a millisecond of divisions, within the fuel of a short query.
fn dividing() -> Vec<u8> {
    let divisions = "(f64.div (local.get $one))".repeat(100);
    let text = format!(
        r#"(module
    (@custom "raftkv" "name=dividing\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (memory (export "memory") 1)
    (data (i32.const 0) "\01\00\00\00\00\00\f0\3f\01\00\00\00\00\00\f0\3f")
    (func (export "apply") (export "query") (local $length i64) (local $round i32) (local $one f64)
        (local.set $length (call $next (i32.const 1024) (i32.const 1024)))
        (br_if 0 (i64.lt_s (local.get $length) (i64.const 0)))
        (local.set $one (f64.load (i32.const 0)))
        (loop $again
            (i32.const 8) (f64.load (i32.const 8)) {divisions} (f64.store)
            (local.set $round (i32.add (local.get $round) (i32.const 1)))
            (br_if $again (i32.lt_u (local.get $round) (i32.const 2000))))
        (call $respond (i32.const 1024) (i32.wrap_i64 (local.get $length)))))"#
    );
    wat::parse_str(text).unwrap()
}

/// The clock ticks that each of the node's threads has computed.
fn ticks_of_threads(node: &Node) -> BTreeMap<PathBuf, u64> {
    let ticks = |thread: fs::DirEntry| {
        let stat = fs::read_to_string(thread.path().join("stat")).ok()?;
        Some((thread.path(), stat.rsplit_once(") ")?.1.split(' ').nth(11)?.parse().ok()?))
    };
    let threads = fs::read_dir(format!("/proc/{}/task", node.process_id())).unwrap();
    threads.flatten().filter_map(ticks).collect()
}

/// Makes calls from 16 connections, and returns the busiest thread's percentage of the node's work.
fn largest_share(node: &Node, route: &str) -> u64 {
    let before = ticks_of_threads(node);
    thread::scope(|scope| {
        for caller in 0..16 {
            let mut http = node.http();
            scope.spawn(move || {
                for key in (0..40).map(|call| format!("{caller}-{call}")) {
                    let (target, sent) = (format!("{route}/{key}"), format!("echo {key}"));
                    assert_eq!(
                        http.request("POST", &target, sent.as_bytes()).unwrap().text(),
                        sent
                    );
                }
            });
        }
    });
    let since = |(thread, ticks): (PathBuf, u64)| ticks - before.get(&thread).unwrap_or(&0);
    let ticks = Vec::from_iter(ticks_of_threads(node).into_iter().map(since));
    100 * ticks.iter().max().unwrap() / ticks.iter().sum::<u64>()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_single_thread_runs_all_commands_or_queries_of_a_plugin_that_computes() {
    let settings = "[server]\nthreads = 1\n[raft]\nappliers = 1\n";
    let node = NodeOptions::new().plugin_module(dividing()).shards(4).config(settings).start();
    let client = RaftKVClient::builder().endpoints([node.endpoint()]).connect().await.unwrap();
    let other = NewKeyspace::new("other").plugin("dividing").shards(4);
    client.admin().create_keyspace(other).await.unwrap();
    let shares = ["/apply", "/ks/other/apply", "/query"].map(|route| largest_share(&node, route));
    if thread::available_parallelism().unwrap().get() > 1 {
        assert!(shares.iter().all(|percent| *percent < 75), "{shares:?}");
    }
}
