//! The stubs in `stubs/` are the generator's output; `UPDATE_GOLDENFILES=1` writes them again.
//!
//! `awkward.json` has schemars' schemas for each of serde's forms, and names that the languages refuse.
//! `samples.json` has values for its methods, which return their argument. `rust_stub.rs` and the suites
//! of the Python and TypeScript clients compile its stubs, and pass the samples through them.

use std::{env, fs, path::Path};

use raft_kv_interface::{Interface, generate};
use serde_json::{Map, Value, json};

type Printer = fn(&Interface) -> String;

const PRINTERS: [Printer; 4] =
    [generate::rust, generate::python, generate::typescript, |interface| {
        generate::protobuf::file(interface, "2fa-in")
    }];

#[test]
fn committed_stubs_are_the_generators_output() {
    let [rust, python, typescript, proto] = PRINTERS;
    let stubs = [
        ("seats.rs", rust),
        ("awkward.rs", rust),
        ("awkward.py", python),
        ("awkward.ts", typescript),
        // Users' stubs have its numbers, so none of them may change.
        ("awkward.proto", proto),
    ];
    for (name, print) in stubs {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stubs").join(name);
        let stub =
            print(&Interface::parse(&fs::read(path.with_extension("json")).unwrap()).unwrap());
        if env::var_os("UPDATE_GOLDENFILES").is_some() {
            fs::write(&path, &stub).unwrap();
        }
        let is_same = fs::read_to_string(&path).unwrap() == stub;
        assert!(
            is_same,
            "{name} differs: run this test with UPDATE_GOLDENFILES=1, and read the diff"
        );
    }
}

#[test]
fn schemas_that_merge_themselves_give_a_bounded_stub() {
    let again = json!({ "$ref": "#/$defs/A", "type": "object", "properties": { "tag": true } });
    let fields: Map<_, _> = (0..50).map(|n| (format!("f{n}"), again.clone())).collect();
    let choice = json!({ "oneOf": vec![json!({ "properties": { "a": true } }); 50] });
    let schemas: [Value; 3] = [
        json!({ "type": "object", "properties": fields }),
        json!({ "type": "object", "properties": {}, "allOf": vec![choice; 50] }),
        again,
    ];
    for schema in schemas {
        let section = json!({ "format": 1, "name": "B", "layout": 1, "methods": [], "$defs": { "A": schema } });
        let interface = Interface::parse(section.to_string().as_bytes()).unwrap();
        for print in PRINTERS {
            assert!(print(&interface).len() < 32 << 20);
        }
    }
}
