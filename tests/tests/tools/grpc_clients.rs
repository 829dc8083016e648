//! Clients in other languages, in `tests/clients`, pass the scenario that lies beside them.

use std::{fs, path::Path, process::Command};

use raft_kv_tests::{Node, workspace};
use serde_json::Value;

use crate::stdout_of;

const SCENARIO: &str = "tests/clients/scenario.json";
/// The definitions that clients need.
const PROTO_FILES: [&str; 3] =
    ["raftkv/v1/kv.proto", "raftkv/v1/state_machine.proto", "raftkv/v1/admin.proto"];

/// A program that runs in the workspace's folder, and leaves nothing there.
fn program(name: &str) -> Command {
    let mut command = Command::new(name);
    command.current_dir(workspace()).env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

/// Runs a client against a new node, and checks that it passed every step.
fn assert_passes(client: &mut Command) {
    let node = Node::start();
    let output = stdout_of(client.arg(node.address().to_string()).arg(SCENARIO));
    let scenario = fs::read_to_string(workspace().join(SCENARIO)).unwrap();
    let steps: Vec<Value> = serde_json::from_str(&scenario).unwrap();
    let passed = output.lines().filter(|line| line.starts_with("ok ")).count();
    assert_eq!(passed, steps.len(), "{output}");
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_python_client_made_from_reflection_passes_the_scenario() {
    assert_passes(program("python3").arg("tests/clients/reflected.py"));
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_python_client_that_compresses_passes_the_scenario() {
    for compression in ["Gzip", "Deflate"] {
        let mut client = program("python3");
        assert_passes(client.env("COMPRESSION", compression).arg("tests/clients/reflected.py"));
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_python_client_generated_by_protoc_passes_the_scenario() {
    let generated = tempfile::tempdir().unwrap();
    let folder = generated.path().display();
    stdout_of(
        program("python3")
            .args(["-m", "grpc_tools.protoc", "-Iproto/proto"])
            .args([format!("--python_out={folder}"), format!("--grpc_python_out={folder}")])
            .args(PROTO_FILES),
    );
    let mut client = program("python3");
    assert_passes(client.env("PYTHONPATH", generated.path()).arg("tests/clients/generated.py"));
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn protoc_and_buf_take_all_definitions_in_the_checkout_and_in_a_copy() {
    let folder = tempfile::tempdir().unwrap();
    let script = r#"
        cp -R "$0/proto/proto" copy
        protoc -Icopy --descriptor_set_out=all copy/raftkv/v1/*.proto
        protoc -Icopy -I"$0/proto/formats/proto" --descriptor_set_out=all raftkv/v1/raft_service.proto
        echo '{version: v2, plugins: [{protoc_builtin: python, out: gen}]}' >buf.gen.yaml
        for input in copy "$0/proto"; do
            buf lint "$input"
            buf generate --clean "$input"
            (cd gen && python3 -c "$(find raftkv -name '*.py' | sed 's/.py$//; s,/,.,g; s/^/import /')")
            test -f gen/raftkv/v1/objects_pb2.py
        done"#;
    stdout_of(program("sh").current_dir(&folder).args(["-ec", script]).arg(workspace()));
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_typescript_client_passes_the_scenario() {
    let modules = std::env::var_os("NODE_PATH").expect("NODE_PATH names the Node.js packages");
    // The compiler and Node.js look for packages beside the source.
    let folder = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(Path::new(&modules), folder.path().join("node_modules")).unwrap();
    fs::copy(workspace().join("tests/clients/client.ts"), folder.path().join("client.ts")).unwrap();
    let options = "--strict --skipLibCheck --target es2022 --module node16 --types node client.ts";
    stdout_of(program("tsc").current_dir(folder.path()).args(options.split(' ')));
    assert_passes(program("node").arg(folder.path().join("client.js")));
}
