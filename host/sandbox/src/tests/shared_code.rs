//! Modules that take their machine code from the artifact of another.

use super::support::*;
use crate::{Executor, PluginModule, PluginResult, Prepared, Reuse};

/// Answers with its data and its number of pages.
const SHOW: &str =
    "(i32.store8 (i32.const 3) (memory.size)) (call $respond (i32.const 0) (i32.const 4))";

fn bytes(accounting: u32, (pages, data): (&str, &str), body: &str) -> Vec<u8> {
    let manifest = MANIFEST.replace("abi=1", &format!(r"abi=1\naccounting={accounting}"));
    let memory = format!(r#"(memory (export "memory") {pages}) (data $d (i32.const 0) "{data}")"#);
    wat::parse_str(format!("(module {manifest} {IMPORTS} {})", pulling(&memory, body))).unwrap()
}

fn artifact(bytes: &[u8]) -> Vec<u8> {
    PluginModule::compile(engine(), bytes).unwrap().artifact().unwrap()
}

/// The module, and whether it took the artifact's code.
fn beside(bytes: &[u8], artifact: &[u8]) -> (PluginModule, bool) {
    let mut offered = [artifact, &[]].into_iter();
    let module = Prepared::new(bytes).unwrap().compile(engine(), &mut offered).unwrap();
    (module, offered.next().is_some())
}

fn results_and_fuel(module: &PluginModule, reuse: Reuse) -> (Vec<PluginResult>, u64) {
    let (calls, storage) = (vec![call("a"), call("bc")], Box::new(TestStorage::default()));
    let mut executor = Executor::new(engine(), reuse).unwrap();
    let outcome = executor.apply(module, &limits(), calls, storage).unwrap();
    (outcome.results, outcome.fuel - outcome.trap_fuel)
}

#[test]
fn another_program_takes_its_interpreters_code_and_none_of_its_data() {
    let other = bytes(2, ("3", "b"), SHOW);
    let (module, is_reused) = beside(&other, &artifact(&bytes(2, ("1", "one"), SHOW)));
    assert!(is_reused);
    assert!(module.artifact().unwrap() == artifact(&other));
    for module in [module, PluginModule::load(engine(), &other, &artifact(&other)).unwrap()] {
        assert_eq!(apply(&module, &[b""]).0, [ok(b"b\0\0\x03")]);
    }
}

#[test]
fn only_the_same_code_is_taken() {
    let first = |accounting| bytes(accounting, ("1", "one"), SHOW);
    assert!(beside(&crate::with_version(&first(1), "2.0.0"), &artifact(&first(1))).1);
    assert!(!beside(&bytes(1, ("1", "two"), SHOW), &artifact(&first(1))).1);
    assert!(!beside(&bytes(2, ("1", "one"), "nop"), &artifact(&first(2))).1);
}

#[test]
fn a_damaged_artifact_is_neither_loaded_nor_passed_on() {
    let module = bytes(2, ("1", "one"), SHOW);
    let whole = artifact(&module);
    // Each field of the header, and both parts.
    for place in [0, 16, 32, 64, 96, 103, 104, 120, 5000, whole.len() - 1] {
        let mut changed = whole.clone();
        changed[place] ^= 0x40;
        for damaged in [&changed, &whole[..place]] {
            assert!(PluginModule::load(engine(), &module, damaged).is_err(), "{place}");
            assert!(beside(&module, damaged).0.artifact().unwrap() == whole, "{place}");
        }
    }
}

#[test]
fn a_split_module_has_the_results_and_the_fuel_of_a_whole_one() {
    for body in [
        "(drop (memory.grow (local.get $n)))",
        "(drop (memory.grow (i32.const 100)))",
        "(drop (i32.load (i32.const 65532)))",
        "(drop (i32.load (i32.const 65533)))",
        "(call $log (i32.const 0) (i32.const 0) (i32.const 0)) (drop (i32.load (i32.const -1)))",
        "(i32.store offset=200000 (local.get $n) (i32.const 1))",
        "(memory.copy (i32.const 1) (i32.const 0) (i32.const 16))",
        "(memory.copy (i32.const 1) (i32.const 0) (i32.const 60000))",
        "(memory.copy (i32.const 65535) (i32.const 0) (local.get $n))",
        "(memory.fill (i32.const 1) (i32.const 7) (i32.const 70000))",
        "(loop (i32.store (i32.const 8) (i32.const 1)) (br 0))",
        "(data.drop $d)",
    ] {
        // The last exceeds the limit on memory.
        for pages in ["1", "1 2", "40"] {
            let [whole, split] = [1, 2].map(|accounting| {
                let bytes = bytes(accounting, (pages, "one"), &format!("{body} {SHOW}"));
                PluginModule::compile(engine(), &bytes).unwrap()
            });
            assert_eq!(split.linked().memory().is_none(), body.contains("$d"));
            for reuse in [Reuse::Keep, Reuse::Never] {
                let expected = results_and_fuel(&whole, reuse);
                assert_eq!(results_and_fuel(&split, reuse), expected, "{pages}: {body}");
            }
        }
    }
}

#[test]
fn an_artifact_of_another_layout_is_not_loaded() {
    let source = bytes(1, ("1", "one"), SHOW);
    let module = PluginModule::compile(engine(), &source).unwrap();
    let old = [b"raftkv-compiled\x03", &module.artifact().unwrap()[16..]].concat();
    assert!(!PluginModule::artifact_fits(engine(), module.hash(), &old[..]));
    assert!(PluginModule::load(engine(), &source, &old).is_err());
}
