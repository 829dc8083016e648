//! Plugins that ask for the routing key.

use raft_kv_topology::{Allowance, ShardChange};

use super::*;

/// Answers each command with its key.
const TELLS_KEY: &str = r#"(module
    (@custom "raftkv" "name=keyed\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "key" (func $key (param i32 i32) (result i64)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (memory (export "memory") 1)
    (func (export "apply") (export "query")
        (loop $again
            (if (i64.lt_s (call $next (i32.const 0) (i32.const 4096)) (i64.const 0)) (then (return)))
            (call $respond (i32.const 0) (i32.wrap_i64 (call $key (i32.const 0) (i32.const 4096))))
            (br $again))))"#;

#[test]
fn the_key_value_store_does_not_ask_for_keys() {
    assert!(!fixture().machine.shard(GROUP).unwrap().takes_key());
}

#[test]
fn a_command_without_its_key_is_rejected_after_an_activation_and_leaves_no_trace_in_its_session() {
    let fixture = fixture();
    let module = wat::parse_str(TELLS_KEY).unwrap();
    let plugin = fixture.machine.plugins().add(&module, Path::new("keyed")).unwrap();
    let allowance = Allowance::default();
    let activate = ShardChange::Activate { plugin, allowance, force: true, restores: None };
    let (kind, structural) = (EntryKind::Structural as i32, activate.encode());
    let activation = Entry { kind, structural, ..entry(6, 1, Vec::new()) };
    assert!(matches!(fixture.apply(vec![activation])[..], [CommandOutcome::Applied(_)]));

    let keyless =
        Command { slot: 1, session: 7, sequence: 1, not_after_ms: 1000, ..Command::default() };
    let keyed = Command { key: Some("alice".into()), ..keyless.clone() };
    let outcomes = fixture.apply(vec![entry(7, 2, vec![keyless])]);
    assert_eq!(outcomes, [CommandOutcome::Rejected(Rejection::KeyMissing)]);
    assert_eq!(fixture.machine.shard(GROUP).unwrap().tally().commands(), 0);
    let outcomes = fixture.apply(vec![entry(8, 3, vec![keyed])]);
    assert_eq!(outcomes, [CommandOutcome::Applied("alice".into())]);
}
