//! Wake times and events: they share the fate of their command's writes.

use super::support::*;
use crate::{
    BatchOutcome, Call, Environment, Event, Events, FailureKind, HostError, Limits,
    MAX_EMITTED_BYTES, PluginModule, QueryResult,
};

const MEMORY: &str = r#"(memory (export "memory") 1)"#;
const LARGE_MEMORY: &str = r#"(memory (export "memory") 160)"#;
const FAIL: &str = "(call $fail (i32.const 1) (i32.const 0) (i32.const 0))";
const EMIT_PAYLOAD: &str =
    "(call $emit (i32.const 4096) (i32.const 1) (i32.const 4096) (local.get $n))";
/// Uses about 600,000 units of fuel: too much for a reused instance, but not for a fresh one.
const BURN: &str = "(local.set $i (i32.const 120000))
    (loop $again (br_if $again (local.tee $i (i32.sub (local.get $i) (i32.const 1)))))";

fn emit(topic_len: usize, data_len: usize) -> String {
    format!(
        "(call $emit (i32.const 0) (i32.const {topic_len}) (i32.const 0) (i32.const {data_len}))"
    )
}

/// Runs `body` if the payload begins with this letter.
fn on(letter: u8, body: &str) -> String {
    format!("(if (i32.eq (i32.load8_u (i32.const 4096)) (i32.const {letter})) (then {body}))")
}

fn wake() -> Call {
    Call { is_wake: true, ..call("") }
}

fn run(module: &PluginModule, limits: Limits, calls: Vec<Call>) -> BatchOutcome {
    executor().apply(module, &limits, calls, Box::new(TestStorage::default())).unwrap()
}

#[test]
fn only_the_run_that_counts_leaves_events_and_a_wake_time_in_any_batching() {
    let faults =
        [on(b'f', FAIL), on(b'b', "unreachable"), on(b'e', "(loop (br 0))"), on(b'r', BURN)];
    let arm = "(call $wake_at (i64.load8_u (i32.const 4096)))";
    let fields =
        pulling(MEMORY, &format!("{EMIT_PAYLOAD} {arm} {} {}", faults.concat(), emit(0, 0)));
    let payloads = ["works", "fails", "rerun", "breaks", "endless", "too"];
    let environment = Environment { first_slot: 4, ..Environment::default() };
    let (mut calls, mut expected) = (Vec::new(), Events::default());
    for (position, payload) in (0..).zip(payloads) {
        calls.push(Call { position, environment: environment.clone(), ..call(payload) });
        if ["works", "rerun", "too"].contains(&payload) {
            let data = payload.as_bytes();
            let event = Event { index: 9, position, slot: SLOT, topic: &data[..1], data };
            expected.push(event);
            expected.push(Event { topic: b"", data: b"", ..event });
        }
    }
    for module in [module(&fields), clean_module(&fields)] {
        for cuts in 0..1_u32 << (calls.len() - 1) {
            let (mut executor, mut storage) = (executor(), TestStorage::default());
            let mut packed = Vec::new();
            for batch in calls.split_inclusive(|call| cuts & (1 << call.position) != 0) {
                let outcome =
                    executor.apply(&module, &limits(), batch.to_vec(), Box::new(storage)).unwrap();
                packed.extend(outcome.events.into_bytes());
                storage = TestStorage::back(outcome.storage);
            }
            assert_eq!(packed, expected.as_bytes(), "cuts {cuts:b}");
            assert_eq!(storage.wake_time(SLOT), Some(b'r'.into()), "cuts {cuts:b}");
        }
    }
}

#[test]
fn a_trap_between_commands_leaves_the_events_of_the_one_before() {
    let module = module(&format!(
        r#"{MEMORY} (func (export "apply") (export "query")
          (drop (call $next_command (i32.const 0) (i32.const 1))) {0}
          (drop (call $next_command (i32.const 0) (i32.const 0))) {0})"#,
        emit(1, 0)
    ));
    let events = run(&module, limits(), vec![call("a"), call("b")]).events;
    assert_eq!(events.iter().map(|event| event.topic).collect::<Vec<_>>(), [b"a", b"b"]);
}

#[test]
fn a_wake_replaces_the_wake_time_of_its_slot_unless_it_fails() {
    let arm = |time_ms: i64| format!("(call $wake_at (i64.const {time_ms}))");
    let first = [30, 20, -1].map(arm).concat();
    for (on_wake, expected) in [
        (String::new(), None),
        (arm(90), Some(90)),
        (arm(0), Some(0)),
        (arm(-1), Some(u64::MAX)),
        (arm(90) + BURN, Some(90)),
        (arm(5) + FAIL, Some(20)),
        (arm(5) + "unreachable", Some(20)),
    ] {
        let module = each(&format!("(if (call $is_wake) (then {on_wake}) (else {first}))"));
        let calls = vec![call(""), Call { slot: SLOT + 1, ..call("") }, wake()];
        let storage = TestStorage::back(run(&module, limits(), calls).storage);
        assert_eq!(storage.wake_time(SLOT), expected, "{on_wake}");
        assert_eq!(storage.wake_time(SLOT + 1), Some(20));
    }
}

#[test]
fn a_wake_time_that_cannot_be_stored_stops_the_replica() {
    for (body, call) in [("", wake()), ("(call $wake_at (i64.const 1))", call(""))] {
        let mut storage = TestStorage::default();
        storage.broken = true;
        let outcome = executor().apply(&each(body), &limits(), vec![call], Box::new(storage));
        assert!(matches!(outcome, Err(HostError::Storage(_))), "{body}");
    }
}

#[test]
fn a_query_can_neither_emit_nor_set_a_wake_time() {
    for body in [EMIT_PAYLOAD, "(call $wake_at (i64.const 1))"] {
        let results = query(&each(body), None, &[b"a"], TestStorage::default());
        let [QueryResult::Done(Err(failure))] = &results[..] else { panic!("{results:?}") };
        assert_eq!(failure.kind, FailureKind::BadCall);
        assert!(failure.message.contains("was called in a query"), "{failure}");
    }
}

#[test]
fn a_migration_sets_a_wake_time_but_emits_nothing() {
    let fields = format!(r#"{MEMORY} (export "migrate" (func $run))"#);
    let module = each_with(&fields, &format!("{EMIT_PAYLOAD} (call $wake_at (call $fuel_limit))"));
    let storage = Box::new(TestStorage::default());
    let outcome = executor().migrate(&module, &limits(), 77_777, call("a"), storage).unwrap();
    assert_eq!((outcome.events, outcome.output_bytes), (Events::default(), 0));
    assert_eq!(TestStorage::back(outcome.storage).wake_time(SLOT), Some(limits().fuel_per_command));
}

#[test]
fn the_fuel_limit_is_the_setting_even_where_an_instance_gets_less() {
    let module = each(
        "(i64.store (i32.const 0) (call $fuel_limit)) (call $respond (i32.const 0) (i32.const 8))",
    );
    let setting = ok(&limits().fuel_per_command.to_le_bytes());
    assert_eq!(apply(&module, &[b""]).0[0], setting);
    let answers = query(&module, Some(1_000), &[b""], TestStorage::default());
    assert_eq!(answers, [QueryResult::Done(setting)]);
}

#[test]
fn the_fuel_of_wakes_is_told_apart_from_that_of_other_commands() {
    let module = each(&on(b'b', BURN));
    let wake = || Call { is_wake: true, ..call("w") };
    let alone = run(&module, Limits::default(), vec![wake()]);
    let mixed = run(&module, Limits::default(), vec![call("b"), wake(), call("b")]);
    assert!(alone.wake_fuel > 0 && mixed.fuel > 1_000_000);
    assert_eq!(mixed.wake_fuel, alone.wake_fuel);
}

#[test]
fn events_are_bounded_to_the_byte() {
    let once = |body: &str| run(&each_with(LARGE_MEMORY, body), Limits::default(), vec![call("")]);
    let (longest, rest) = (emit(65_536, 9 << 20), (3 << 20) - 65_536 - 2 * 24);
    let full = once(&format!("{longest} {}", emit(0, rest)));
    assert_eq!([full.events.as_bytes().len(), full.output_bytes], [MAX_EMITTED_BYTES; 2]);
    let outside = "(call $emit (i32.const 0) (i32.const 0) (i32.const -1) (i32.const 2))";
    for (body, words) in [
        (emit(65_537, 0), "bad call: an event's topic has 65537 bytes"),
        (emit(0, (9 << 20) + 1), "bad call: an event's data has 9437185 bytes"),
        (outside.to_owned(), "outside the memory"),
        (emit(1, rest), "memory limit: the command emits more than 12582912 bytes"),
        (format!("(loop {} (br 0))", emit(0, 0)), "(command-events)"),
    ] {
        let outcome = once(&format!("{longest} {body}"));
        let failure = outcome.results[0].clone().unwrap_err().to_string();
        assert!(failure.contains(words), "{failure}");
        assert_eq!(outcome.events.as_bytes().len(), 0);
    }
}

#[test]
fn events_that_are_kept_count_towards_the_output_of_an_entry() {
    let module = each_with(LARGE_MEMORY, &(emit(0, 8 << 20) + &on(b'f', FAIL)));
    let outcome = run(&module, Limits::default(), ["a", "f", "b", "c"].map(call).to_vec());
    assert_eq!((outcome.results.len(), outcome.events.iter().count()), (3, 2));
}

#[test]
fn events_as_long_as_their_commands_fit_the_first_allocation() {
    let module = each("(call $emit (i32.const 0) (i32.const 0) (i32.const 4096) (local.get $n))");
    let packed = run(&module, limits(), vec![call([7; 276]); 100]).events.into_bytes();
    assert_eq!((packed.len(), packed.capacity()), (30_000, 30_000));
}
