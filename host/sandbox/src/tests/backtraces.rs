//! The stacks of failed calls, and the counts by method.

use super::support::*;
use crate::{
    Backtrace, Call, Executor, FailureKind, MethodUse, PluginEngine, PluginModule, PluginResult,
    Reuse, Tracer, custom_section, with_custom_section, without_log,
};

/// `command` calls `outer`, which calls a function of the SDK, which calls `inner`, which runs `body`.
fn chain(manifest: &str, body: &str) -> Vec<u8> {
    let fields = format!(
        r#"(memory (export "memory") 1)
        (func $inner {body})
        (func $glue (@name "raft_kv_sdk::call") (call $inner))
        (func $outer (@name "_ZN4shop5outer17h0123456789abcdefE") (call $glue))"#
    );
    let fields = pulling(&fields, "(call $outer)");
    wat::parse_str(format!("(module {manifest} {IMPORTS} {fields})")).unwrap()
}

fn run(executor: &mut Executor, module: &PluginModule) -> (PluginResult, u64) {
    let storage = Box::new(TestStorage::default());
    let mut outcome = executor.apply(module, &limits(), vec![call("")], storage).unwrap();
    (outcome.results.remove(0), outcome.fuel - outcome.trap_fuel)
}

/// Also checks that the tracer sees the ordinary result and fuel.
fn traced(tracer: &mut Tracer, module: &PluginModule) -> (PluginResult, Backtrace) {
    let ordinary = run(&mut Executor::new(engine(), Reuse::Never).unwrap(), module);
    let trace = tracer.trace(module, None, |executor, module| Ok(run(executor, module))).unwrap();
    assert_eq!(trace.outcome, ordinary);
    (ordinary.0, trace.backtrace)
}

#[test]
fn each_kind_of_fault_names_the_authors_functions_and_keeps_its_result() {
    let mut tracer = Tracer::new(engine()).unwrap();
    // The second kind of module is split in two.
    for manifest in [MANIFEST.to_owned(), MANIFEST.replace("abi=1", r"abi=1\naccounting=2")] {
        for (body, kind) in [
            ("unreachable", FailureKind::Trap),
            ("(drop (i32.load (i32.const -8)))", FailureKind::Trap),
            ("(call $abort (i32.const 0) (i32.const 0))", FailureKind::Panic),
            ("(loop $ever (br $ever))", FailureKind::OutOfFuel),
            ("(drop (memory.grow (i32.const 100)))", FailureKind::MemoryLimit),
        ] {
            let module = PluginModule::compile(engine(), &chain(&manifest, body)).unwrap();
            let (result, backtrace) = traced(&mut tracer, &module);
            assert_eq!(result.unwrap_err().kind, kind);
            assert_eq!(backtrace.lines(), ["at inner", "at shop::outer", "at command", "at run"]);
        }
    }
}

#[test]
fn a_recursion_is_folded() {
    let module = PluginModule::compile(engine(), &chain(MANIFEST, "(call $outer)")).unwrap();
    let (result, backtrace) = traced(&mut Tracer::new(engine()).unwrap(), &module);
    assert_eq!(result.unwrap_err().kind, FailureKind::CallDepth);
    let mut lines = backtrace.lines();
    lines.sort();
    assert_eq!(lines, ["at inner (recursive)", "at shop::outer (recursive)"]);
}

#[test]
fn a_success_or_a_refusal_has_no_backtrace() {
    let mut tracer = Tracer::new(engine()).unwrap();
    for body in ["", "(call $fail (i32.const 1) (i32.const 0) (i32.const 0))"] {
        let module = PluginModule::compile(engine(), &chain(MANIFEST, body)).unwrap();
        assert_eq!(traced(&mut tracer, &module).1, Backtrace::default());
    }
}

#[test]
fn a_module_without_readable_names_is_told_how_to_get_them() {
    let (bytes, mut tracer) = (chain(MANIFEST, "unreachable"), Tracer::new(engine()).unwrap());
    for names in [&[][..], &[0xff; 9][..], &custom_section(&bytes, "name").unwrap()[..7]] {
        let module = PluginModule::compile(engine(), &with_custom_section(&bytes, "name", names));
        let lines = traced(&mut tracer, &module.unwrap()).1.lines();
        assert!(lines.len() == 1 && lines[0].contains("raft-kv-plugin build"), "{lines:?}");
    }
}

#[test]
fn a_stopped_call_is_still_told_its_usual_limit() {
    let body = "(if (i64.ne (call $fuel_limit) (i64.const 1000000)) (then unreachable)) (loop $ever (br $ever))";
    let module = PluginModule::compile(engine(), &chain(MANIFEST, body)).unwrap();
    let work = |executor: &mut Executor, module: &PluginModule| Ok(run(executor, module));
    let trace = Tracer::new(engine()).unwrap().trace(&module, Some(500), work).unwrap();
    assert_eq!((trace.outcome.0.unwrap_err().kind, trace.fuel), (FailureKind::OutOfFuel, 500));
    assert_eq!(trace.backtrace.lines()[0], "at inner");
}

#[test]
fn an_interpreter_reports_its_own_frames_from_the_memory_of_the_trap() {
    let mut tracer = Tracer::new(engine()).unwrap();
    let text = "(i64.const 0x100_0000_000e)";
    for (report, expected) in [
        (text, vec!["at add (src/a.ts:7)"]),
        ("(i64.const -1)", vec![]),
        ("(drop (call $next_command (i32.const 0) (i32.const 9))) unreachable", vec![]),
    ] {
        let fields = format!(
            r#"(memory (export "memory") 1) (data (i32.const 256) "add\tsrc/a.ts:?")
            (func (export "raftkv_frames") (result i64) {report})"#
        );
        let body = "(i32.store8 (i32.const 269) (i32.const 55)) (loop $ever (br $ever))";
        let module = clean_module(&pulling(&fields, body));
        assert_eq!(traced(&mut tracer, &module).1.lines(), expected);
    }
}

#[test]
fn a_backtrace_is_logged_with_the_place_and_subject_of_its_failure() {
    let engine = PluginEngine::new(1).unwrap();
    let module = PluginModule::compile(&engine, &chain(MANIFEST, "unreachable")).unwrap();
    let failure = run(&mut Executor::new(&engine, Reuse::Keep).unwrap(), &module).0.unwrap_err();
    let mut tracer = Tracer::new(&engine).unwrap();
    let backtrace =
        tracer.backtrace(&module, |executor, module| Ok(run(executor, module))).unwrap();
    module.log_backtrace(&Call { index: 10, ..call("") }, &failure, &backtrace);
    module.log_backtrace(&call(""), &failure, &backtrace);
    let lines = engine.recent_lines.select(0, 0, |subject| subject.is_failure);
    let [(fault, of_fault), (line, subject)] = &lines[..] else { panic!("{lines:?}") };
    assert_eq!(line.text, "backtrace: inner <- shop::outer <- command <- run");
    assert_eq!((line.place, line.time_ms, subject), (fault.place, fault.time_ms, of_fault));
}

#[test]
fn only_declared_methods_get_a_label_and_reruns_are_not_counted() {
    let engine = PluginEngine::new(1).unwrap();
    let body = "(if (i32.eq (local.get $n) (i32.const 6)) (then unreachable))";
    let fields = pulling(r#"(memory (export "memory") 1)"#, body);
    let bytes = wat::parse_str(format!("(module {MANIFEST} {IMPORTS} {fields})")).unwrap();
    let interface = br#"{"format": 1, "name": "Counter", "layout": 0,
        "methods": [{"name": "add", "kind": "command", "arguments": [], "result": {}}]}"#;
    let bytes = with_custom_section(&bytes, raft_kv_interface::SECTION, interface);
    let module = PluginModule::compile(&engine, &bytes).unwrap();
    let mut executor = Executor::new(&engine, Reuse::Keep).unwrap();
    let payloads: [&[u8]; 4] = [b"add", b"add {}", b"made_up", b"\xff"];
    apply_to(&mut executor, &module, &payloads, TestStorage::default());
    without_log(|| apply_to(&mut executor, &module, &payloads, TestStorage::default()));
    let counted = engine.method_counts.of(0);
    assert!(counted.iter().all(|(_, used)| used.fuel > 0));
    let of = |(label, MethodUse { calls, faults, .. }): (String, MethodUse)| {
        format!("{label} {calls} {faults}")
    };
    assert_eq!(Vec::from_iter(counted.into_iter().map(of)), ["(other) 2 0", "add 2 1"]);
}
