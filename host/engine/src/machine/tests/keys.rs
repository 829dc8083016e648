//! Plugins that ask for the routing key or the caller, and commands that were proposed for another plugin.

use raft_kv_topology::{Allowance, KV_PROTOCOL, ShardChange};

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
fn the_key_value_store_does_not_ask_for_callers() {
    assert!(!fixture().machine.shard(GROUP).unwrap().module().unwrap().info().takes_caller);
}

/// A shard that was switched to this module at index 6.
pub(super) fn switched_to(module: &str) -> Fixture {
    let fixture = fixture();
    let module = wat::parse_str(module).unwrap();
    let plugin = fixture.machine.plugins().add(&module, Path::new("keyed")).unwrap();
    let allowance = Allowance::default();
    let activate = ShardChange::Activate {
        plugin,
        allowance,
        force: true,
        config: Bytes::new(),
        restores: None,
    };
    let (kind, structural) = (EntryKind::Structural as i32, activate.encode());
    let activation = Entry { kind, structural, ..entry(6, 1, Vec::new()) };
    assert!(matches!(fixture.apply(vec![activation])[..], [CommandOutcome::Applied(_)]));
    fixture
}

#[test]
fn a_command_without_its_key_is_rejected_after_an_activation_and_leaves_no_trace_in_its_session() {
    let fixture = switched_to(TELLS_KEY);
    let keyless =
        Command { slot: 1, session: 7, sequence: 1, not_after_ms: 1000, ..Command::default() };
    let keyed = Command { key: Some("alice".into()), ..keyless.clone() };
    let outcomes = fixture.apply(vec![entry(7, 2, vec![keyless])]);
    assert_eq!(outcomes, [CommandOutcome::Rejected(Rejection::KeyMissing)]);
    assert_eq!(fixture.machine.shard(GROUP).unwrap().tally().commands(), 0);
    let outcomes = fixture.apply(vec![entry(8, 3, vec![keyed])]);
    assert_eq!(outcomes, [CommandOutcome::Applied("alice".into())]);
}

#[test]
fn a_command_without_its_caller_is_rejected_after_an_activation_and_can_be_sent_again() {
    let fixture = switched_to(&TELLS_KEY.replace(r#""key""#, r#""caller""#));
    let without =
        Command { slot: 1, session: 7, sequence: 1, not_after_ms: 1000, ..Command::default() };
    let with = Command { caller: Some("alice".into()), ..without.clone() };
    let outcomes = fixture.apply(vec![entry(7, 2, vec![without])]);
    assert_eq!(outcomes, [CommandOutcome::Rejected(Rejection::CallerMissing)]);
    let outcomes = fixture.apply(vec![entry(8, 3, vec![with])]);
    assert_eq!(outcomes, [CommandOutcome::Applied("alice".into())]);
}

#[test]
fn a_put_behind_a_switch_to_another_plugin_is_rejected() {
    let command = Command { protocol: KV_PROTOCOL, key: Some("a".into()), ..put(1, "a", "x") };
    let outcomes = fixture().apply(vec![entry(6, 1, vec![command.clone()])]);
    assert!(matches!(outcomes[..], [CommandOutcome::Applied(_)]), "{outcomes:?}");
    let outcomes = switched_to(TELLS_KEY).apply(vec![entry(7, 2, vec![command])]);
    assert_eq!(outcomes, [CommandOutcome::Rejected(Rejection::OtherProtocol)]);
}
