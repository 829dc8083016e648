//! Every call begins in the same state, and initialisers make that state.

use super::support::*;
use crate::executor::LEAST_KEPT_BYTES;
use crate::origin::Origin;
use crate::{Executor, FailureKind, Limits, PluginModule, QueryResult, Reuse};

const MEMORY: &str = r#"(memory (export "memory") 1)"#;

/// A module without reuse, which answers the low byte of `value` and then does `after`.
fn answering(fields: &str, value: &str, after: &str) -> PluginModule {
    let body = format!(
        "(i32.store8 (i32.const 0) {value}) (call $respond (i32.const 0) (i32.const 1)) {after}"
    );
    clean_module(&pulling(&format!("{MEMORY} {fields}"), &body))
}

/// In one batch and the next, in commands and queries, on kept and on new instances.
#[track_caller]
fn assert_always(module: &PluginModule, byte: u8) {
    for reuse in [Reuse::Keep, Reuse::Never] {
        let mut executor = Executor::new(engine(), reuse).unwrap();
        for _ in 0..2 {
            let (results, _) =
                apply_to(&mut executor, module, &[b"a", b"b"], TestStorage::default());
            assert_eq!(results, vec![ok(&[byte]); 2], "{reuse:?}");
            let (calls, storage) = (vec![call("c"), call("d")], Box::new(TestStorage::default()));
            let read = executor.query(module, &limits(), None, calls, storage).unwrap();
            assert_eq!(read.results, vec![QueryResult::Done(ok(&[byte])); 2], "{reuse:?}");
        }
    }
}

#[test]
fn no_call_sees_what_another_left_in_memory() {
    let (last, overwrite) =
        ("(i32.load8_u (i32.const 65535))", "(i32.store8 (i32.const 65535) (i32.const 9))");
    assert_always(&answering("", last, overwrite), 0);
    assert_always(&answering(r#"(data (i32.const 65535) "\07")"#, last, overwrite), 7);
    let by_host = "(drop (call $context (i32.const 65472) (i32.const 64)))";
    assert_always(&answering("", last, by_host), 0);
    assert_always(&answering("", "(memory.size)", "(drop (memory.grow (i32.const 1)))"), 1);
}

#[test]
fn no_call_sees_what_another_left_in_a_global() {
    for (ty, first, other, to_i32) in [
        ("i32", "i32.const 1", "i32.const 6", "i32.popcnt"),
        ("i64", "i64.const 1", "i64.const 2", "i32.wrap_i64"),
        ("f32", "f32.const 1", "f32.const 2", "i32.trunc_f32_u"),
        ("f64", "f64.const 1", "f64.const 2", "i32.trunc_f64_u"),
        ("v128", "v128.const i64x2 0 1", "v128.const i64x2 0 2", "i32x4.extract_lane 2"),
        ("funcref", "ref.null func", "ref.func $run", "ref.is_null"),
    ] {
        let fields = format!("(global i32 (i32.const 5)) (global $g (mut {ty}) ({first}))");
        let (value, after) =
            (format!("({to_i32} (global.get $g))"), format!("(global.set $g ({other}))"));
        assert_always(&answering(&fields, &value, &after), 1);
    }
}

#[test]
fn no_call_sees_what_another_did_to_a_table_or_a_segment() {
    let fields =
        r#"(table 2 funcref) (elem (i32.const 1) func $run) (elem $e func $run) (data $d "x")"#;
    let value = "(i32.add (table.size) (ref.is_null (table.get (i32.const 0))))";
    for after in [
        "(table.set (i32.const 0) (ref.func $run))",
        "(drop (table.grow (ref.null func) (i32.const 1)))",
        "(table.fill (i32.const 0) (ref.func $run) (i32.const 1))",
        "(table.copy (i32.const 0) (i32.const 1) (i32.const 1))",
        "(table.init $e (i32.const 0) (i32.const 0) (i32.const 1))",
        "(memory.init $d (i32.const 8) (i32.const 0) (i32.const 1)) (data.drop $d)",
    ] {
        assert_always(&answering(fields, value, after), 3);
    }
}

/// Does `before` ahead of its first pull, and answers its pages plus the byte at 8.
fn preparing(before: &str) -> PluginModule {
    clean_module(&format!(
        r#"{MEMORY} (func (export "apply") (export "query") {before}
          (loop $pull
            (if (i64.lt_s (call $next_command (i32.const 64) (i32.const 64)) (i64.const 0)) (then return))
            (i32.store8 (i32.const 0) (i32.add (memory.size) (i32.load8_u (i32.const 8))))
            (call $respond (i32.const 0) (i32.const 1))
            (br $pull)))"#
    ))
}

#[test]
fn empty_batches_are_part_of_the_image_only_where_no_result_shows_it() {
    let grow = "(drop (memory.grow (i32.const 1)))";
    let heap = format!("(if (i32.eq (memory.size) (i32.const 1)) (then {grow}))");
    let count = "(i32.store8 (i32.const 8) (i32.add (i32.load8_u (i32.const 8)) (i32.const 1)))";
    assert_always(&preparing(grow), 2);
    assert_always(&preparing(count), 2);
    assert_always(&preparing(&format!("{heap} {count}")), 3);
    assert_always(&preparing(&heap), 2);
    let mut executor = executor();
    apply_to(&mut executor, &preparing(&heap), &[b""], TestStorage::default());
    assert_eq!(executor.kept_memory_bytes(), 2 << 16, "the instance with its heap is kept");
}

/// Earlier releases record a new instance's results, and end entries by its fuel.
#[test]
fn a_module_of_the_sdk_has_the_results_and_the_fuel_of_a_new_instance() {
    let mut bytes = include_bytes!("../../../../plugins/dist/kv.wasm").to_vec();
    let line = bytes.windows(15).rposition(|text| text == b"instances=reuse").unwrap();
    bytes[line..line + 15].copy_from_slice(b"instances=clean");
    assert_like_a_new_instance(&bytes);
}

#[test]
fn the_sdk_fills_a_small_image_with_free_heap_and_no_call_can_tell() {
    let bytes = assert_like_a_new_instance(include_bytes!("../../../../plugins/dist/lock.wasm"));
    assert!((960 << 10..=LEAST_KEPT_BYTES).contains(&bytes), "{bytes}");
}

/// Returns the size of the module's image.
fn assert_like_a_new_instance(bytes: &[u8]) -> usize {
    let module = PluginModule::compile(engine(), bytes).unwrap();
    let Origin::Shortcut(image) = module.origin().unwrap() else { panic!("it has no image") };
    let declared = module.info().initial_memory_bytes as usize;
    assert!(image.memory_bytes() > declared, "the image has the heap");
    let payloads = (0..8)
        .flat_map(|tag| [9, 3_000, 200_000].map(|len| [vec![tag, 0, 1], vec![0; len]].concat()));
    let calls: Vec<_> = payloads.map(call).collect();
    let fuels = [2, 500, 1_500, 100_000, 1_000_000];
    let memories = [declared, image.memory_bytes(), 64 << 20];
    for (fuel_per_command, memory_bytes) in
        fuels.iter().flat_map(|fuel| memories.map(|bytes| (*fuel, bytes)))
    {
        let limits = Limits { fuel_per_command, memory_bytes, ..Limits::default() };
        let [reset, new] = [Reuse::Keep, Reuse::Never].map(|reuse| {
            let mut executor = Executor::new(engine(), reuse).unwrap();
            let storage = Box::new(TestStorage::default());
            let outcome = executor.apply(&module, &limits, calls.clone(), storage).unwrap();
            let fuel = outcome.fuel - outcome.trap_fuel;
            (outcome.results, fuel, TestStorage::back(outcome.storage))
        });
        assert!(reset == new, "{limits:?}: fuel {} and {}", reset.1, new.1);
    }
    image.memory_bytes()
}

#[test]
fn an_entry_ends_at_the_same_command_with_and_without_reuse() {
    let burn = format!(
        "(if (local.get $n) (then (loop $l {} (br $l))))",
        "(drop (i32.const 0))".repeat(500)
    );
    let fields = pulling(MEMORY, &burn);
    let [clean, reused] = [clean_module(&fields), module(&fields)].map(|module| {
        let calls = ["", "x", "", "x", "", "x"].map(call).to_vec();
        let storage = Box::new(TestStorage::default());
        executor().apply(&module, &Limits::default(), calls, storage).unwrap().results
    });
    assert_eq!(clean.len(), 4);
    assert_eq!(clean, reused);
}

/// `$digit` appends a digit of base 4 to `$g`, which commands answer and then spoil.
fn initialised(fields: &str) -> PluginModule {
    let digit = "(global $g (mut i32) (i32.const 0)) (func $digit (param i32)
        (global.set $g (i32.add (i32.mul (global.get $g) (i32.const 4)) (local.get 0))))";
    answering(&format!("{digit} {fields}"), "(global.get $g)", "(global.set $g (i32.const 99))")
}

#[test]
fn initialisers_run_once_and_in_order() {
    let all = [
        "(func $s (call $digit (i32.const 1))) (start $s)",
        r#"(func $c (export "__wasm_call_ctors") (call $digit (i32.const 2)))"#,
        r#"(func (export "_initialize") (call $digit (i32.const 3)))"#,
        r#"(func (export "_start") (call $digit (i32.const 1)))"#,
    ];
    for (fields, byte) in all.into_iter().zip([1, 2, 3, 1]) {
        assert_always(&initialised(fields), byte);
    }
    assert_always(&initialised(&all.concat()), 0b01_10_11_01);
    let reactor = format!(r#"{} (func (export "_initialize") (call $c))"#, all[1]);
    assert_always(&initialised(&reactor), 2);
    let none = r#"(func (export "__wasm_call_ctors")) (export "_start" (func $run))"#;
    assert!(!initialised(none).info().startup.has_initialisers());
}

#[test]
fn the_memory_and_tables_of_an_initialiser_reach_every_call() {
    let grows = r#"(func (export "_initialize")
        (drop (memory.grow (i32.const 2))) (i32.store8 (i32.const 150000) (i32.const 7)))"#;
    let module =
        answering(grows, "(i32.load8_u (i32.const 150000))", "(drop (memory.grow (i32.const 1)))");
    let small = Limits { memory_bytes: 2 << 16, ..limits() };
    let refusal = executor().try_start(&module, &small).unwrap().unwrap_err();
    assert_eq!(refusal.kind, FailureKind::MemoryLimit);
    assert_always(&module, 7);

    let grow = "(drop (table.grow (ref.null func) (i32.const 4)))";
    let fields = format!(r#"(table 1 funcref) (func (export "_initialize") {grow})"#);
    assert_always(&answering(&fields, "(table.size)", grow), 5);

    let reused =
        each_with(&format!("{MEMORY} {grows}"), "(call $respond (i32.const 150000) (i32.const 1))");
    assert_always(&reused, 7);
}

#[test]
fn an_initialiser_has_limits_and_neither_storage_nor_time() {
    for (body, kind) in [
        ("(loop $l (br $l))", FailureKind::OutOfFuel),
        ("(call $s)", FailureKind::CallDepth),
        ("(drop (memory.grow (i32.const 1025)))", FailureKind::MemoryLimit),
        ("(call $delete (i32.const 0) (i32.const 1))", FailureKind::BadCall),
        ("(drop (call $context (i32.const 0) (i32.const 64)))", FailureKind::BadCall),
    ] {
        let module = initialised(&format!("(func $s {body}) (start $s)"));
        let thread = std::thread::Builder::new().stack_size(4 << 20).spawn(move || {
            let refusal = executor().try_start(&module, &limits()).unwrap().unwrap_err();
            assert_eq!(refusal.kind, kind);
            assert!(refusal.message.contains("in the start function"), "{refusal}");
            assert_eq!(failure(&module), refusal);
        });
        thread.unwrap().join().unwrap();
    }
}

#[test]
fn a_module_whose_start_export_only_traps_keeps_working() {
    let module = initialised(r#"(func (export "_start") (call $digit (i32.const 1)) unreachable)"#);
    assert_always(&module, 0);
    let skipped = module.initialise(engine()).unwrap().unwrap().unwrap();
    assert!(skipped.message.contains("in _start"), "{skipped}");
}

#[test]
fn initialisers_do_not_run_within_an_inline_budget() {
    let module = initialised(r#"(func (export "_initialize") (call $digit (i32.const 3)))"#);
    let ask = |fuel| query(&module, fuel, &[b""], TestStorage::default());
    assert_eq!(ask(Some(10_000)), [QueryResult::OverBudget]);
    assert_eq!(ask(None), [QueryResult::Done(ok(&[3]))]);
    assert_eq!(ask(Some(10_000)), ask(None));
}

#[test]
fn a_module_that_is_loaded_again_runs_on_the_instance_of_its_first_loading() {
    let mut executor = executor();
    for _ in 0..2 {
        let (results, _) =
            apply_to(&mut executor, &initialised(""), &[b""], TestStorage::default());
        assert_eq!(results, [ok(&[0])]);
    }
}

#[test]
fn a_long_setup_before_each_call_counts_for_scheduling() {
    let module =
        preparing(&"(memory.fill (i32.const 99) (i32.const 0) (i32.const 60000))".repeat(10));
    let storage = Box::new(TestStorage::default());
    let outcome = executor().apply(&module, &limits(), vec![call(""); 2], storage).unwrap();
    assert!(outcome.fuel > 1_000_000, "{}", outcome.fuel);
}

#[test]
fn a_preloaded_module_begins_with_the_memory_that_a_command_left() {
    let preload = |more: &str| {
        let body = format!(
            "(if (i32.eq (memory.size) (i32.const 1)) (then (drop (memory.grow (i32.const 1)))))
             (i32.store8 (i32.const 70000) (i32.add (i32.load8_u (i32.const 70000)) (i32.load8_u (i32.const 9))))
             (call $respond (i32.const 70000) (i32.const 1)) {more}"
        );
        let fields =
            format!(r#"{MEMORY} (global $g (mut i32) (i32.const 0)) (data (i32.const 9) "\07")"#);
        let bytes =
            wat::parse_str(format!("(module {MANIFEST} {IMPORTS} {})", pulling(&fields, &body)));
        let bytes = bytes.unwrap();
        let module = PluginModule::compile(engine(), &bytes).unwrap();
        module.preload(engine(), &bytes, (call(""), limits())).unwrap()
    };
    let preloaded = preload("").unwrap();
    assert_eq!(preloaded.response, [7][..]);
    assert_always(&PluginModule::compile(engine(), &preloaded.module).unwrap(), 14);
    for more in ["unreachable", "(global.set $g (i32.const 1))"] {
        assert!(preload(more).is_err(), "{more}");
    }
}
