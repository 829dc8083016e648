//! Plugin output in the node's log.

use std::time::Duration;

use raft_kv_tests::{NodeOptions, eventually};

/// A plugin that logs each command as an error.
const LOGS_COMMANDS: &str = r#"(module
    (@custom "raftkv" "name=loud\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "log" (func $log (param i32 i32 i32)))
    (memory (export "memory") 1)
    (func (export "apply") (local $bytes i32)
        (loop $again
            (local.set $bytes (i32.wrap_i64 (call $next (i32.const 0) (i32.const 4096))))
            (if (i32.lt_s (local.get $bytes) (i32.const 0)) (then (return)))
            (call $log (i32.const 0) (i32.const 0) (local.get $bytes))
            (br $again)))
    (func (export "query")))"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_cannot_forge_a_line_of_the_node() {
    let module = wat::parse_str(LOGS_COMMANDS).unwrap();
    let node = NodeOptions::new().shards(1).plugin_module(module).start();
    let forged = "2026-01-01T00:00:00.000000Z ERROR raft_kv: fake";
    node.client().await.apply("a", format!("x\n{forged}\r{forged}")).await.unwrap();
    let said = eventually("the plugin's line", Duration::from_secs(30), async || {
        Some(node.stderr()).filter(|said| said.matches(forged).count() >= 2)
    })
    .await;
    assert!(!said.split(['\n', '\r']).any(|line| line.starts_with(forged)), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_is_quoted_in_the_log_of_the_node() {
    let panics = LOGS_COMMANDS
        .replace(
            r#""log" (func $log (param i32 i32 i32))"#,
            r#""abort" (func $abort (param i32 i32))"#,
        )
        .replace("(call $log (i32.const 0)", "(call $abort");
    let node = NodeOptions::new().shards(1).plugin_module(wat::parse_str(panics).unwrap()).start();
    node.client().await.apply("a", "no such account").await.unwrap_err();
    eventually("the panic's line", Duration::from_secs(30), async || {
        node.stderr().contains("a call of the plugin failed: panic: no such account").then_some(())
    })
    .await;
}
