//! Small plugins in text form for the unit tests.

use std::sync::LazyLock;

use raft_kv_sandbox::{PluginEngine, PluginModule};

pub(crate) fn engine() -> &'static PluginEngine {
    static ENGINE: LazyLock<PluginEngine> = LazyLock::new(|| PluginEngine::new(64).unwrap());
    &ENGINE
}

/// A module whose `apply` and `query` both run `body` once for each command. The payload lies at
/// 4096, and its length is in `$n`.
pub(crate) fn each(body: &str) -> PluginModule {
    let text = format!(
        r#"(module (@custom "raftkv" "name=test\nversion=0.1.0\nabi=1\ninstances=reuse\n")
        (import "raftkv_v1" "next_command" (func $next_command (param i32 i32) (result i64)))
        (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
        (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
        (import "raftkv_v1" "config" (func $config (param i32 i32) (result i64)))
        (import "raftkv_v1" "wake_at" (func $wake_at (param i64)))
        (import "raftkv_v1" "is_wake" (func $is_wake (result i32)))
        (import "raftkv_v1" "emit" (func $emit (param i32 i32 i32 i32)))
        (memory (export "memory") 1)
        (func $command (param $n i32) {body})
        (func $run (local $n i64)
          (loop $pull
            (local.set $n (call $next_command (i32.const 4096) (i32.const 4096)))
            (if (i64.lt_s (local.get $n) (i64.const 0)) (then return))
            (call $command (i32.wrap_i64 (local.get $n)))
            (br $pull)))
        (export "apply" (func $run))
        (export "query" (func $run)))"#
    );
    PluginModule::compile(engine(), &wat::parse_str(text).unwrap()).unwrap()
}
