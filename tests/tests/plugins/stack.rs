//! Recursion ends at the plugin's limit, whatever the compiler keeps in a frame.

use raft_kv_client::PluginErrorKind;
use raft_kv_tests::NodeOptions;

use crate::module::failure;

/// A plugin that recurses without end for a command that is not empty. The same 1,600 constants are
/// used before and after the recursive call, so the compiler keeps them on the stack.
fn module() -> Vec<u8> {
    let call = |first: usize| {
        let constants: String = (first..first + 100).map(|n| format!("(i32.const {n})")).collect();
        format!("(call $sink {constants})")
    };
    let calls: String = (100_000..101_600).step_by(100).map(call).collect();
    let text = format!(
        r#"(module
            (@custom "raftkv" "name=deep\nversion=1.0.0\nabi=1\n")
            (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
            (memory (export "memory") 1)
            (func $sink (param {}))
            (func $recurse (param $depth i32)
                (if (i32.eqz (local.get $depth)) (then (return)))
                {calls} (call $recurse (i32.sub (local.get $depth) (i32.const 1))) {calls})
            (func (export "apply") (export "query") (local $len i32)
                (loop $again
                    (local.set $len (i32.wrap_i64 (call $next (i32.const 0) (i32.const 1024))))
                    (if (i32.lt_s (local.get $len) (i32.const 0)) (then (return)))
                    (call $recurse (i32.mul (local.get $len) (i32.const 1000000)))
                    (br $again))))"#,
        "i32 ".repeat(100)
    );
    wat::parse_str(text).unwrap()
}

#[tokio::test]
async fn constants_kept_across_a_recursive_call_do_not_halt_the_shard() {
    let node = NodeOptions::new().plugin_module(module()).shards(1).start();
    let client = node.client().await;
    let (kind, _, message) = failure(client.apply("k", "deep").await);
    assert_eq!(kind, PluginErrorKind::CallDepth, "{message}");
    assert_eq!(client.apply("k", "").await.unwrap(), "");
}
