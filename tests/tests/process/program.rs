//! An upgrade replaces the program's file while the node runs.

use std::fs;

use raft_kv_tests::{NodeOptions, binary};

#[test]
fn plugins_are_compiled_after_the_programs_file_was_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("raft-kv");
    fs::copy(binary("raft-kv"), &program).unwrap();
    let node = NodeOptions::new().compiling_itself().program(&program).start();
    let upload = |version: &str| {
        let manifest = format!(r#"(@custom "raftkv" "name=x\nversion={version}\nabi=1\n")"#);
        let body =
            r#"(memory (export "memory") 1) (func (export "apply")) (func (export "query"))"#;
        let module = wat::parse_str(format!("(module {manifest} {body})")).unwrap();
        let answer = node.http().request("POST", "/admin/plugin", &module).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
        assert_eq!(answer.json()["operation"]["state"], "done", "{}", answer.text());
    };
    fs::remove_file(&program).unwrap();
    upload("1.0.0");
    fs::write(&program, "another program").unwrap();
    upload("1.1.0");
}
