//! WASI gives a plugin nothing that is not in the log.

use super::support::*;
use crate::{Call, Executor, FailureKind, PluginEngine, PluginModule, Reuse, Seed, wasi};

/// A module with all of WASI, whose `_initialize` leaves the time at 100 and random bytes at 108.
fn module_in(engine: &PluginEngine, body: &str) -> PluginModule {
    let import = |(name, _): (&str, &str)| {
        let ty =
            wasi::type_of(name).unwrap().to_string().replace("(func", &format!("(func ${name}"));
        format!(r#"(import "{}" "{name}" {ty})"#, wasi::MODULE)
    };
    let imports = String::from_iter(wasi::FUNCTIONS.map(import));
    let fields = r#"(memory (export "memory") 1)
        (data (i32.const 200) "\d8\00\00\00\05\00\00\00\dd\00\00\00\06\00\00\00one\ntwo\nend")
        (func (export "_initialize")
          (drop (call $clock_time_get (i32.const 1) (i64.const 0) (i32.const 100)))
          (drop (call $random_get (i32.const 108) (i32.const 8))))"#;
    let text = format!("(module {MANIFEST} {IMPORTS} {imports} {})", pulling(fields, body));
    PluginModule::compile(engine, &wat::parse_str(text).unwrap()).unwrap()
}

#[test]
fn time_and_entropy_are_those_of_the_command_however_it_is_batched() {
    let module = module_in(
        engine(),
        "(drop (call $clock_time_get (i32.const 0) (i64.const 0) (i32.const 116)))
         (drop (call $random_get (i32.const 124) (i32.const 8)))
         (drop (call $random_get (i32.const 132) (i32.const 8)))
         (call $respond (i32.const 100) (i32.const 40))",
    );
    let run = |reuse| {
        let calls = [1, 2, 1].map(|seed| Call { seed: Seed::Given([seed; 32]), ..call("") });
        let (mut executor, storage) =
            (Executor::new(engine(), reuse).unwrap(), TestStorage::default());
        let outcome = executor.apply(&module, &limits(), calls.into(), Box::new(storage)).unwrap();
        let numbers =
            |bytes: &[u8]| bytes.as_chunks().0.iter().map(|n| u64::from_le_bytes(*n)).collect();
        Vec::<Vec<u64>>::from_iter(
            outcome.results.into_iter().map(|result| numbers(&result.unwrap())),
        )
    };
    let results = run(Reuse::Keep);
    assert_eq!(results, run(Reuse::Never));
    let [first, second, third] = &results[..] else { panic!("{results:?}") };
    assert_eq!(first, third);
    assert_eq!([first[0], first[2]], [1_000_000, call("").time_ms * 1_000_000]);
    assert_eq!(first[1], second[1], "an initialiser has no entropy");
    assert!(first[3] != second[3] && first[3] != first[4], "{results:?}");
    // SHA-256 of the seed and the block's number: replicas disagree if this ever changes.
    assert_eq!(first[3], 11_425_213_315_253_692_178);
}

#[test]
fn standard_output_becomes_lines_of_the_log() {
    let engine = PluginEngine::new(1).unwrap();
    let write = "(drop (call $fd_write (i32.const 1) (i32.const 200) (i32.const 2) (i32.const 0)))";
    let module =
        module_in(&engine, &format!("{write} (call $respond (i32.const 0) (i32.const 1))"));
    let mut executor = Executor::new(&engine, Reuse::Keep).unwrap();
    let (results, _) = apply_to(&mut executor, &module, &[b""], TestStorage::default());
    assert_eq!(results, [ok(&[11])]);
    let lines = engine.recent_lines.after(call("").environment.keyspace, 0);
    assert_eq!(Vec::from_iter(lines.iter().map(|line| &*line.text)), ["one", "two", "end"]);
}

#[test]
fn files_fail_softly_and_sleep_exit_and_bad_buffers_fail_the_command() {
    let zeros = |count| "(i32.const 0)".repeat(count);
    for (function, code) in [
        (format!("$path_unlink_file {}", zeros(3)), 52),
        ("$fd_prestat_get (i32.const 3) (i32.const 0)".to_owned(), 8),
        (format!("$fd_write (i32.const 3) {}", zeros(3)), 8),
    ] {
        let body = format!(
            "(i32.store (i32.const 0) (call {function})) (call $respond (i32.const 0) (i32.const 1))"
        );
        assert_eq!(apply(&module_in(engine(), &body), &[b""]).0, [ok(&[code])], "{function}");
    }
    let write =
        "(drop (call $fd_write (i32.const 2) (i32.const 1000) (i32.const COUNT) (i32.const 0)))";
    for (body, kind) in [
        (format!("(drop (call $poll_oneoff {}))", zeros(4)), FailureKind::BadCall),
        ("(call $proc_exit (i32.const 0))".to_owned(), FailureKind::Panic),
        (
            "(drop (call $random_get (i32.const 65535) (i32.const 2)))".to_owned(),
            FailureKind::BadCall,
        ),
        (write.replace("COUNT", "-1"), FailureKind::BadCall),
        (format!("(loop {} (br 0))", write.replace("COUNT", "100")), FailureKind::OutOfFuel),
    ] {
        assert_eq!(failure(&module_in(engine(), &body)).kind, kind, "{body}");
    }
}

#[test]
fn a_module_with_wasi_cannot_reuse_instances() {
    let manifest = MANIFEST.replace("abi=1", r"abi=1\ninstances=reuse");
    let import = format!(r#"(import "{}" "sched_yield" (func (result i32)))"#, wasi::MODULE);
    let fields = pulling(r#"(memory (export "memory") 1)"#, "");
    let text = format!("(module {manifest} {IMPORTS} {import} {fields})");
    let refusal = PluginModule::compile(engine(), &wat::parse_str(text).unwrap()).err().unwrap();
    assert!(refusal.to_string().contains("cannot be used with WASI"), "{refusal}");
}
