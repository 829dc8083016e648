//! The fuel of work that ends in a trap: exact where replicas must agree, and by time where they need not.

use super::support::*;
use crate::{Call, Executor, Limits, MAX_ENTRY_COST, PluginModule, Reuse};

/// A frame of `$deep` is estimated at 280 bytes, and a call of it costs 17 units.
const FIELDS: &str = r#"
  (memory (export "memory") 1) (data $d "x")
  (table $t 2 funcref) (elem (i32.const 1) $nothing) (elem $e func $nothing)
  (func $nothing)
  (func $deep (param i32) (result i32)
    (if (i32.eqz (local.get 0)) (then (return (i32.const 0))))
    (i32.add (i32.const 1) (call $deep (i32.sub (local.get 0) (i32.const 1)))))"#;

/// A loop of 700 units.
const WORK: &str = "(loop $l
  (br_if $l (i32.lt_u (local.tee $i (i32.add (local.get $i) (i32.const 1))) (i32.const 100))))";

/// The fuel that is stored when the command's function is called.
const AT_THE_CALL: u64 = 8;
/// The fuel that is really used once that function has run [`WORK`].
const AFTER_WORK: u64 = AT_THE_CALL + 1 + 700;

const DIVISION: &str = "(drop (i32.div_u (i32.const 1) (i32.const 0)))";

/// The code that follows [`WORK`], the start of its failure's message, and its part of the entry's cost.
#[rustfmt::skip]
const TRAPS: &[(&str, &str, u64)] = &[
    ("unreachable", "unreachable", AFTER_WORK + 1),
    (DIVISION, "integer division by zero", AT_THE_CALL),
    ("(drop (i64.rem_s (i64.const 1) (i64.const 0)))", "integer division by zero", AT_THE_CALL),
    ("(call $nothing) (drop (i32.div_u (i32.const 1) (i32.const 0)))", "integer division", AFTER_WORK + 2),
    ("(drop (i32.div_s (i32.const 0x80000000) (i32.const -1)))", "integer overflow", AT_THE_CALL),
    ("(drop (i32.trunc_f64_s (f64.const 1e100)))", "integer overflow", AT_THE_CALL),
    ("(drop (i32.trunc_f64_s (f64.const nan)))", "invalid conversion", AT_THE_CALL),
    ("(drop (i32.load (i32.const 65536)))", "access outside memory", AT_THE_CALL),
    ("(i32.store (i32.const 65536) (i32.const 1))", "access outside memory", AT_THE_CALL),
    // The compiler knows that no memory is this large.
    ("(drop (i32.load offset=0xffffffff (i32.const 0)))", "access outside memory", AFTER_WORK + 2),
    ("(drop (table.get $t (i32.const 2)))", "access outside a table", AT_THE_CALL),
    ("(table.set $t (i32.const 2) (ref.null func))", "access outside a table", AT_THE_CALL),
    ("(drop (call_indirect (result i64) (i32.const 2)))", "access outside a table", AFTER_WORK + 2),
    ("(drop (call_indirect (result i64) (i32.const 0)))", "call of an empty table element", AFTER_WORK + 2),
    ("(drop (call_indirect (result i64) (i32.const 1)))", "call of a function of another", AFTER_WORK + 2),
    ("(drop (call $deep (i32.const 1000000)))", "the call stack", AFTER_WORK + 2 + 7_489 * 17 + 10),
    ("(memory.fill (i32.const 0) (i32.const 1) (i32.const 65537))", "access outside memory", AT_THE_CALL),
    ("(memory.copy (i32.const 0) (i32.const 1) (i32.const 65536))", "access outside memory", AT_THE_CALL),
    ("(memory.init $d (i32.const 0) (i32.const 0) (i32.const 200))", "access outside memory", AT_THE_CALL),
    ("(table.fill $t (i32.const 0) (ref.null func) (i32.const 200))", "access outside a table", AT_THE_CALL),
    ("(table.copy $t $t (i32.const 0) (i32.const 1) (i32.const 200))", "access outside a table", AT_THE_CALL),
    ("(table.init $t $e (i32.const 0) (i32.const 0) (i32.const 200))", "access outside a table", AT_THE_CALL),
    ("(drop (memory.grow (i32.const 1000)))", "memory (in bytes) was to grow", AT_THE_CALL),
    ("(drop (table.grow $t (ref.null func) (i32.const 200000)))", "a table (in elements)", AT_THE_CALL),
    // A bulk operation pays before its bounds are checked.
    ("(memory.fill (i32.const 0) (i32.const 1) (i32.const 2000000))", "the command needs more", 1_000_000),
    ("(table.fill $t (i32.const 0) (ref.null func) (i32.const 2000000))", "the command needs more", 1_000_000),
    ("(loop $l (br $l))", "the command needs more", 1_000_000),
    ("(call $abort (i32.const 0) (i32.const 0))", "", AFTER_WORK + 3 + 50),
];

/// The message of a command's failure, and its part of the entry's cost.
fn failure_and_cost(module: &PluginModule, reuse: Reuse) -> (String, u64) {
    let mut executor = Executor::new(engine(), reuse).unwrap();
    let storage = Box::new(TestStorage::default());
    let (outcome, cost) = executor.apply_one(module, &limits(), call(""), storage).unwrap();
    (outcome.results[0].clone().unwrap_err().message, cost)
}

/// Replicas reject different commands of an entry if an upgrade of wasmtime changes one of these costs.
#[test]
fn each_kind_of_trap_costs_its_entry_the_same_for_ever() {
    let (mut table, mut differences) = (String::new(), 0);
    for (code, message, cost) in TRAPS {
        let fields = pulling(FIELDS, &format!("{WORK} {code}"));
        let clean = clean_module(&fields);
        let found = failure_and_cost(&clean, Reuse::Never);
        let kept = [clean, module(&fields)].map(|module| failure_and_cost(&module, Reuse::Keep));
        assert!(kept.iter().all(|kept| *kept == found), "{code}: {found:?}, but kept {kept:?}");
        table += &format!("({code:?}, {:?}, {}),", found.0, found.1);
        if !found.0.starts_with(message) || found.1 != *cost {
            differences += 1;
            table += &format!(" // was {message:?}, {cost}");
        }
        table.push('\n');
    }
    assert_eq!(differences, 0, "the costs are now:\n{table}");
}

/// Five million divisions that wait for each other, which no processor does in [`LEAST_FUEL`] nanoseconds.
const LONG_WORK: &str = "(loop $l
  (local.set $size (i64.div_u (i64.const -1) (i64.or (local.get $size) (i64.const 1))))
  (br_if $l (i32.lt_u (local.tee $i (i32.add (local.get $i) (i32.const 1))) (i32.const 5000000))))";
const LEAST_FUEL: u64 = 5_000_000;

/// Even a kept instance has enough fuel for [`LONG_WORK`].
fn ample() -> Limits {
    Limits { fuel_per_command: MAX_ENTRY_COST, ..limits() }
}

#[test]
fn the_time_before_a_trap_counts_as_fuel_but_not_for_the_entry() {
    let [dividing, growing] = [DIVISION, "(drop (memory.grow (i32.const 1000)))"]
        .map(|trap| pulling(FIELDS, &format!("(if (local.get $n) (then {LONG_WORK} {trap}))")));
    for module in [clean_module(&dividing), module(&dividing), clean_module(&growing)] {
        let calls = vec![call(""), Call { is_wake: true, ..call("w") }];
        let storage = Box::new(TestStorage::default());
        let (outcome, cost) = executor()
            .untapped()
            .apply_traced(&module, &ample(), (calls, Vec::new()), storage)
            .unwrap();
        assert!(outcome.wake_fuel > LEAST_FUEL, "{}", outcome.wake_fuel);
        assert!(outcome.fuel - outcome.trap_fuel < 1_000);
        assert_eq!(cost, AT_THE_CALL);
    }
}

#[test]
fn no_time_counts_for_a_command_that_panics_or_makes_a_bad_call() {
    for code in [
        "unreachable",
        "(call $abort (i32.const 0) (i32.const 0))",
        "(call $scan_close (i32.const 3))",
        "(drop (call $deep (i32.const 1000000)))",
    ] {
        let fields = pulling(FIELDS, &format!("{WORK} {code}"));
        for module in [clean_module(&fields), module(&fields)] {
            let storage = Box::new(TestStorage::default());
            let (outcome, _) = executor().apply_one(&module, &limits(), call(""), storage).unwrap();
            assert!(outcome.results[0].is_err(), "{code}");
            assert!(outcome.fuel >= AFTER_WORK, "{code}: {}", outcome.fuel);
            assert_eq!(outcome.trap_fuel, 0, "{code}");
        }
    }
}

#[test]
fn the_time_before_a_trap_counts_also_outside_a_command() {
    let pull = "(drop (call $next_command (i32.const 0) (i32.const 0)))";
    for before in [String::new(), pull.repeat(2)] {
        let module = clean_module(&format!(
            r#"(memory (export "memory") 1) (func (export "query"))
               (func (export "apply") (local $i i32) (local $size i64)
                 {before} {LONG_WORK} unreachable)"#
        ));
        let storage = Box::new(TestStorage::default());
        let (outcome, cost) = executor().apply_one(&module, &ample(), call(""), storage).unwrap();
        assert!(outcome.fuel > LEAST_FUEL, "{before}: {}", outcome.fuel);
        assert_eq!(cost, 0);
    }
}

#[test]
fn queries_that_work_and_then_trap_end_their_batch() {
    let module = clean_module(&pulling(FIELDS, &format!("{LONG_WORK} {DIVISION}")));
    let calls = vec![call(""); (MAX_ENTRY_COST / LEAST_FUEL) as usize + 1];
    let (asked, storage) = (calls.len(), Box::new(TestStorage::default()));
    let outcome = executor().query(&module, &ample(), None, calls, storage).unwrap();
    assert!(outcome.results.len() < asked);
}

#[test]
fn the_fuel_of_a_migration_that_traps_has_no_time_in_it() {
    let fields = format!(r#"{FIELDS} (export "migrate" (func $run))"#);
    let module = each_with(&fields, &format!("{WORK} {DIVISION}"));
    let storage = Box::new(TestStorage::default());
    let outcome = executor().migrate(&module, &limits(), 10_000, call(""), storage).unwrap();
    assert_eq!(outcome.fuel, AT_THE_CALL);
}
