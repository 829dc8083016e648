//! Uploaded modules: their checks, their instrumentation, and their manifests.

use raft_kv_sandbox::{
    Manifest, check_module, idle_module, instrumentation_fault, interface_faults, is_plugin_name,
};

use crate::{Seeds, input::texts};

/// A module that is instrumented: it has direct and indirect recursion, and several results.
const RECURSIVE: &str = r#"(module
    (type $step (func (param i32) (result i32)))
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (memory (export "memory") 1)
    (global $count (mut i32) (i32.const 0))
    (table 1 funcref)
    (elem (i32.const 0) $indirect)
    (data (i32.const 8) "data")
    (func $indirect (type $step)
        (if (i32.eqz (local.get 0)) (then (return (global.get $count))))
        (call_indirect (type $step) (i32.sub (local.get 0) (i32.const 1)) (i32.const 0)))
    (func $pair (param i32) (result i32 i64) (local f64)
        (block (loop (br_table 0 1 (local.get 0))))
        (return (call $pair (call $indirect (local.get 0)))))
    (func (export "apply") (export "query")
        (drop (call $next (i32.const 0) (i32.const 64)))
        (call $pair (i32.load (i32.const 0)))
        drop
        drop)
    (@custom "raftkv" "name=deep\nversion=1.0.0\nabi=1\n"))"#;

pub(crate) fn module(input: &[u8]) {
    let faults = interface_faults(input);
    if check_module(input).is_ok() {
        assert!(faults.is_empty(), "an accepted module has faults: {faults:?}");
        assert_eq!(instrumentation_fault(input), None);
    }
}

pub(crate) fn module_seeds() -> Seeds {
    let recursive = wat::parse_str(RECURSIVE).expect("the text is a module");
    check_module(&recursive).expect("the module is a plugin");
    vec![idle_module(), recursive]
}

pub(crate) fn manifest(input: &[u8]) {
    let Ok(Manifest { name, version, .. }) = Manifest::parse(input) else { return };
    assert!(is_plugin_name(&name));
    let written = format!("name={name}\nversion={version}\nabi=1\n");
    let read = Manifest::parse(written.as_bytes()).expect("the same fields are accepted");
    assert_eq!((read.name, read.version), (name, version));
}

pub(crate) fn manifest_seeds() -> Seeds {
    let hash = "0f".repeat(32);
    let full = format!("name=a\nversion=1.2.3-rc.1+b\nabi=1\naccounting=1\nsource-hash={hash}\n");
    texts(&["name=kv\nversion=0.3.0\nabi=1\nother=\n", &full])
}
