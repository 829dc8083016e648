//! The lines of a call that is repeated.

use super::support::*;
use crate::{Executor, PluginEngine, PluginModule, Reuse};

#[test]
fn deferred_lines_are_written_only_if_their_result_is_news() {
    let engine = PluginEngine::new(1).unwrap();
    let log = "(call $log (i32.const 2) (i32.const 0) (i32.const 1))";
    let body = pulling(r#"(memory (export "memory") 1)"#, log);
    let bytes = wat::parse_str(format!("(module {MANIFEST} {IMPORTS} {body})")).unwrap();
    let module = PluginModule::compile(&engine, &bytes).unwrap();
    let mut executor = Executor::new(&engine, Reuse::Keep).unwrap();
    let mut apply = || apply_to(&mut executor, &module, &[b""], TestStorage::default());
    let lines = || engine.recent_lines.after(call("").environment.keyspace, 0).len();
    module.log_if(&mut apply, |_| false);
    assert_eq!(lines(), 0);
    module.log_if(&mut apply, |_| true);
    assert_eq!(lines(), 1);
    apply();
    assert_eq!(lines(), 2);
}
