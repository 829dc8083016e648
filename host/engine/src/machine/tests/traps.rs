//! Commands that work for long and then trap, of which wasmtime counts almost no fuel.

use super::{keys::switched_to, *};

/// A command that is not empty runs five million divisions, and then one by zero.
const DIVIDER: &str = r#"(module (@custom "raftkv" "name=divider\nversion=1.0.0\nabi=1\n")
  (import "raftkv_v1" "next_command" (func $next_command (param i32 i32) (result i64)))
  (memory (export "memory") 1)
  (func (export "query"))
  (func (export "apply") (local $i i32) (local $x i64)
    (if (i64.le_s (call $next_command (i32.const 0) (i32.const 64)) (i64.const 0)) (then return))
    (loop $l
      (local.set $x (i64.div_u (i64.const -1) (i64.or (local.get $x) (i64.const 1))))
      (br_if $l (i32.lt_u (local.tee $i (i32.add (local.get $i) (i32.const 1))) (i32.const 5000000))))
    (drop (i32.div_u (i32.const 1) (i32.const 0)))))"#;

#[test]
fn a_shard_whose_commands_work_and_then_trap_is_expensive() {
    let fixture = switched_to(DIVIDER);
    let command = |payload: &'static [u8]| Command {
        slot: 1,
        payload: Bytes::from_static(payload),
        ..Command::default()
    };
    fixture.apply(vec![entry(7, 2, vec![command(b"")])]);
    assert!(fixture.machine.expensive_groups().is_empty());
    let outcomes = fixture.apply(vec![entry(8, 2, vec![command(b"x")])]);
    let [CommandOutcome::Failed(failure)] = &outcomes[..] else { panic!("{outcomes:?}") };
    assert_eq!(failure.message, "integer division by zero");
    assert_eq!(fixture.machine.expensive_groups(), [GROUP]);
    assert!(fixture.machine.shard(GROUP).unwrap().usual_fuel() > 4_000_000);
}
