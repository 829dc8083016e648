//! A run's first turn within the command that starts it.

use super::support::*;
use crate::{
    Call, Executor, Limits, MemoryStorage, PluginEngine, PluginModule, PluginResult, Reuse,
};

const FIELDS: &str = r#"
  (import "raftkv_v1" "send_for"
    (func $send_for (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32)))
  (import "raftkv_v1" "origin" (func $origin (param i32 i32) (result i64)))
  (memory (export "memory") 1)
  (data (i32.const 16) "mt")"#;

/// A method stores `m` under its payload, asks for a turn with that as the token, and answers with the result. The
/// turn needs that row and a clean memory, and stores `t`. With the tokens `b`, `f` and `e` it then fails.
const BODY: &str = "
  (call $log (i32.const 2) (i32.const 16) (i32.const 1))
  (if (local.get $n) (then
    (call $put (i32.const 4096) (i32.const 1) (i32.const 16) (i32.const 1))
    (call $emit (i32.const 4096) (i32.const 1) (i32.const 0) (i32.const 0))
    (call $wake_at (i64.const 5))
    (i32.store8 (i32.const 0) (call $send_for (i32.const 0) (i32.const 0) (i32.const 0x400)
      (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)
      (i32.const 0) (i32.const 0) (i32.const 4096) (i32.const 1)))
    (call $respond (i32.const 0) (i32.const 1))
    (return)))
  (if (i32.load8_u (i32.const 0)) (then unreachable))
  (drop (call $origin (i32.const 200) (i32.const 11)))
  (if (i64.ne (call $get (i32.const 210) (i32.const 1) (i32.const 300) (i32.const 1)) (i64.const 1))
    (then unreachable))
  (call $put (i32.const 210) (i32.const 1) (i32.const 17) (i32.const 1))
  (call $wake_at (i64.const 9))
  (local.set $i (i32.load8_u (i32.const 210)))
  (if (i32.eq (local.get $i) (i32.const 98)) (then unreachable))
  (if (i32.eq (local.get $i) (i32.const 102))
    (then (call $fail (i32.const 1) (i32.const 0) (i32.const 0))))
  (if (i32.eq (local.get $i) (i32.const 101)) (then (loop (br 0))))";

const PAYLOADS: [&str; 5] = ["b", "w", "f", "e", "x"];

fn compiled(engine: &PluginEngine, manifest: &str) -> PluginModule {
    let text = format!("(module {manifest} {IMPORTS} {})", pulling(FIELDS, BODY));
    PluginModule::compile(engine, &wat::parse_str(text).unwrap()).unwrap()
}

/// The results, the rows' values in the order of their keys, and the number of log lines.
fn play(
    manifest: &str,
    may_take_turn: bool,
    at_once: usize,
) -> (Vec<PluginResult>, Vec<u8>, usize) {
    let engine = PluginEngine::new(1).unwrap();
    let module = compiled(&engine, manifest);
    let mut executor = Executor::new(&engine, Reuse::Keep).unwrap();
    let (mut storage, mut results, mut topics) = (MemoryStorage::default(), Vec::new(), Vec::new());
    for batch in PAYLOADS.chunks(at_once) {
        let calls = batch.iter().map(|payload| Call { may_take_turn, ..call(payload) }).collect();
        let outcome = executor.apply(&module, &limits(), calls, Box::new(storage)).unwrap();
        topics.extend(outcome.events.iter().map(|event| event.topic[0]));
        results.extend(outcome.results);
        storage = MemoryStorage::back(outcome.storage).unwrap();
    }
    assert_eq!(topics, b"bwfex");
    assert_eq!((storage.take_sealed().len(), storage.wake_time(SLOT)), (PAYLOADS.len(), Some(5)));
    let values = storage.rows().values().flatten().copied().collect();
    (results, values, engine.recent_lines.after(call("").environment.keyspace, 0).len())
}

#[test]
fn a_first_turn_joins_its_command_or_leaves_no_trace_in_any_batching() {
    let results = Vec::from_iter([3, 6, 3, 3, 6].map(|status| ok(&[status])));
    for at_once in 1..=PAYLOADS.len() {
        assert_eq!(play(MANIFEST, true, at_once), (results.clone(), b"mmmtt".to_vec(), 7));
    }
}

#[test]
fn an_endless_first_turn_costs_a_tenth_of_the_fuel_on_any_instance() {
    let engine = PluginEngine::new(1).unwrap();
    let module = compiled(&engine, MANIFEST);
    let mut executor = Executor::new(&engine, Reuse::Keep).unwrap();
    for (fuel_per_command, expected) in [(5_000_000, 500_000), (500_000, 100_000), (50_000, 50_000)]
    {
        for fresh_instances in [false, true] {
            let limits = Limits { fuel_per_command, fresh_instances, ..limits() };
            let start = Call { may_take_turn: true, ..call("e") };
            let storage = Box::new(MemoryStorage::default());
            let (outcome, cost) = executor.apply_one(&module, &limits, start, storage).unwrap();
            assert_eq!((outcome.results, cost), (vec![ok(&[3])], expected));
        }
    }
}

#[test]
fn a_first_turn_needs_the_offer_and_a_clean_instance() {
    let refused = (vec![ok(&[3]); 5], b"mmmmm".to_vec(), 5);
    assert_eq!(play(MANIFEST, false, 5), refused);
    assert_eq!(play(&MANIFEST.replace("abi=1", r"abi=1\ninstances=reuse"), true, 5), refused);
}
