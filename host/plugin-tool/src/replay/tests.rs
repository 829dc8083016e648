use raft_kv_sdk::record::{FaultKind, Ranges};

use super::*;
use crate::testing::engine;

/// Gets the row whose key is the request, and answers with its value. It traps if there is none.
const GET: &str = "(local.set $n (call $get (i32.const 64) (i32.wrap_i64 (local.get $n)) (i32.const 128) (i32.const 64)))
    (if (i64.lt_s (local.get $n) (i64.const 0)) (then unreachable))
    (call $respond (i32.const 128) (i32.wrap_i64 (local.get $n)))";

/// A module whose `migrate` copies the row `a` to `b`.
fn module(manifest: &str) -> PluginModule {
    let text = format!(
        r#"(module (@custom "raftkv" "name=test\nversion=0.2.0\n{manifest}\n")
        (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
        (import "raftkv_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
        (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
        (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
        (memory (export "memory") 1)
        (data (i32.const 0) "ab")
        (func $look_up (export "apply") (export "query") (local $n i64)
          (local.set $n (call $next (i32.const 64) (i32.const 64)))
          (if (i64.lt_s (local.get $n) (i64.const 0)) (then return))
          {GET}
          (drop (call $next (i32.const 64) (i32.const 64))))
        (func (export "migrate")
          (if (i64.lt_s (call $next (i32.const 256) (i32.const 999)) (i64.const 0)) (then return))
          (call $put (i32.const 1) (i32.const 1) (i32.const 128)
            (i32.wrap_i64 (call $get (i32.const 0) (i32.const 1) (i32.const 128) (i32.const 64))))
          (drop (call $next (i32.const 256) (i32.const 999)))))"#
    );
    PluginModule::compile(engine(), &wat::parse_str(text).unwrap()).unwrap()
}

/// A record that knows the row `a`, and that there is no row `c`.
fn record(request: &str, ending: Ending) -> Record {
    let mut known = Ranges::default();
    known.add_key(b"a");
    known.add_key(b"c");
    Record {
        plugin: Plugin { name: "test".into(), version: "0.1.0".into(), ..Plugin::default() },
        fuel_limit: 1_000_000,
        memory_bytes: 1 << 20,
        known,
        rows: [(b"a".to_vec(), b"one".to_vec())].into(),
        call: Call { slot: 3, slots: 8, input: request.into(), ..Call::default() },
        outcome: Outcome { ending, ..Outcome::default() },
        ..Record::default()
    }
}

fn answer(text: &str) -> Ending {
    Ending::Answer(text.into())
}

#[test]
fn only_an_agreeing_or_a_mended_call_passes() {
    let (module, trap) =
        (module("abi=1"), Ending::Fault { kind: FaultKind::Trap, message: "x".into() });
    for (request, recorded, verdict, passes) in [
        ("a", answer("one"), "same", true),
        ("a", trap.clone(), "mended", true),
        ("a", answer("two"), "differs", false),
        ("c", trap, "faults", false),
        ("c", answer("one"), "faults", false),
    ] {
        let replay = run(engine(), &module, record(request, recorded)).unwrap();
        assert_eq!((replay.verdict(), replay.passes()), (verdict, passes), "{:?}", replay.lines());
        assert_eq!(replay.backtrace.is_empty(), verdict != "faults");
    }
}

#[test]
fn a_key_outside_the_record_is_named_and_not_taken_for_absent() {
    let error = run(engine(), &module("abi=1"), record("b", answer(""))).unwrap_err();
    assert!(error.to_string().contains(r#"reads the key "b", which is not"#), "{error}");
}

#[test]
fn rows_of_an_older_layout_are_migrated_first() {
    let module = module(r"abi=1.1\nlayout=2");
    let mut older = record("b", answer("one"));
    older.outcome.writes.insert(b"z".to_vec(), None);
    assert_eq!(run(engine(), &module, older.clone()).unwrap().verdict(), "same");
    older.call.input = "d".into();
    assert!(matches!(run(engine(), &module, older.clone()), Err(ReplayError::Unrecorded(_))));
    // The migration traps without the row `a`.
    older.rows.clear();
    assert!(matches!(run(engine(), &module, older), Err(ReplayError::Migration { .. })));
}

#[test]
fn a_record_of_another_plugin_or_of_a_newer_layout_is_refused() {
    let module = module("abi=1");
    let (mut other, mut newer) = (record("a", answer("one")), record("a", answer("one")));
    (other.plugin.name, newer.plugin.layout) = ("shop".into(), 2);
    assert!(matches!(run(engine(), &module, other), Err(ReplayError::OtherPlugin { .. })));
    assert!(matches!(run(engine(), &module, newer), Err(ReplayError::NewerLayout { .. })));
}

#[test]
fn a_scan_gives_the_recorded_rows_and_then_fails() {
    let mut record = record("", answer(""));
    record.known.add(b"", Some(b"b"));
    record.rows.insert(b"c".to_vec(), Vec::new());
    let mut storage = RecordedStorage::of(&record);
    let (scan, mut keys) = (raft_kv_sandbox::ScanId(0), Vec::new());
    storage.begin(3);
    storage
        .scan_open(scan, raft_kv_sandbox::ScanRange { start: b"", end: None, reverse: false })
        .unwrap();
    let mut take = |key: &[u8], _: &[u8]| {
        keys.push(key.to_vec());
        std::ops::ControlFlow::Continue(())
    };
    storage.scan_next(scan, &mut take).unwrap();
    assert!(storage.scan_next(scan, &mut take).unwrap_err().own::<Unrecorded>().is_some());
    assert_eq!(keys, [b"a"]);
}
