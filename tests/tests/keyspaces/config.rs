//! A plugin validates its configuration wherever one is set.

use std::{fs, process::Command};

use raft_kv_tests::{Node, binary, shipped_version};

use crate::requests::{assert_error, ok, options, send};

/// Refuses a configuration that does not begin with `y`.
const WANTS_Y: &str = r#"(func (export "raftkv_validate_config")
    (drop (call $next (i32.const 16) (i32.const 4096)))
    (if (i32.ne (i32.load8_u (i32.const 16)) (i32.const 121))
        (then (call $fail (i32.const 1) (i32.const 0) (i32.const 7)))))"#;

fn module(version: usize, validator: &str) -> Vec<u8> {
    wat::parse_str(format!(
        r#"(module (@custom "raftkv" "name=picky\nversion={version}.0.0\nabi=1\n")
            (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
            (import "raftkv_v1" "fail" (func $fail (param i32 i32 i32)))
            (memory (export "memory") 1) (data (i32.const 0) "say yes")
            (func (export "apply") (export "query")
                (loop (br_if 0 (i64.ge_s (call $next (i32.const 16) (i32.const 4096)) (i64.const 0)))))
            {validator})"#
    ))
    .unwrap()
}

/// Runs a program in the node's folder, once for each row of words, exit code, and a part of the output.
fn assert_runs(node: &Node, program: &str, rows: &[(&str, i32, &str)]) {
    for (words, code, part) in rows {
        let mut command = Command::new(binary(program));
        if program == "raft-kv-client" {
            command.args(["--endpoints", &node.endpoint()]);
        }
        let ran = command.current_dir(node.folder()).args(words.split(' ')).output().unwrap();
        let output = String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap();
        assert!(
            ran.status.code() == Some(*code) && output.contains(part),
            "{words}: {}: {output}",
            ran.status
        );
    }
}

#[test]
fn a_refused_configuration_is_set_only_by_force_or_by_a_restore() {
    let node = options().start();
    let endless = r#"(func (export "raftkv_validate_config") (loop (br 0)))"#;
    let mistyped = r#"(func (export "raftkv_validate_config") (param i32))"#;
    for (version, validator) in (1..).zip(["", WANTS_Y, endless, mistyped]) {
        assert_eq!(send(&node, "POST /admin/plugin", &[], module(version, validator)).status, 200);
    }
    let refusal = "picky 2.0.0 refuses the configuration: say yes";
    assert_runs(
        &node,
        "raft-kv-client",
        &[
            ("keyspace create a --plugin picky --version 2.0.0 --config no", 2, refusal),
            (
                "keyspace create a --plugin picky --version 2.0.0",
                2,
                "refuses an empty configuration",
            ),
            ("keyspace create a --plugin picky --version 3.0.0 --fuel 1000000", 2, "fuel"),
            ("keyspace create a --plugin picky --version 4.0.0", 2, "must be a function"),
            ("keyspace create a --plugin picky --version 1.0.0 --config no --shards 2", 0, ""),
            ("--keyspace a plugin activate picky 2.0.0 --dry-run", 4, refusal),
            ("--keyspace a plugin activate picky 2.0.0", 3, "it is the present one"),
            ("--keyspace a plugin activate picky 2.0.0 --config yes", 0, ""),
            ("keyspace configure a --config no", 3, refusal),
            ("keyspace show a --output json", 0, r#""config":"yes""#),
            ("--keyspace a plugin activate picky 2.0.0 --config forced --force", 0, ""),
            ("--keyspace a plugin activate picky 2.0.0 --fuel 5000000", 0, "limits changed"),
            ("--keyspace a backup create saved", 0, ""),
            ("--keyspace b restore saved", 0, ""),
            ("keyspace show b --output json", 0, r#""config":"forced""#),
            ("keyspace show b", 0, "picky 2.0.0"),
        ],
    );
    let creation = r#"{"keyspace": "c", "plugin": "picky", "version": "2.0.0", "config": "no"}"#;
    assert_error(&send(&node, "POST /admin/keyspace", &[], creation), 400, refusal);
    let activation = r#"{"version": "2.0.0", "config": "no"}"#;
    assert_error(
        &send(&node, "POST /ks/a/admin/plugin/picky/activate", &[], activation),
        409,
        refusal,
    );

    for (name, bytes) in [
        ("m.wasm", &module(2, WANTS_Y)[..]),
        ("commands.txt", b"hello\n"),
        ("plain", b"y"),
        ("utf-8", b"\xef\xbb\xbfy"),
        ("utf-16", b"\xff\xfey\0"),
    ] {
        fs::write(node.folder().join(name), bytes).unwrap();
    }
    assert_runs(
        &node,
        "raft-kv-plugin",
        &[
            ("test m.wasm --config no", 1, refusal),
            ("test m.wasm --config-file plain", 0, ""),
            ("test m.wasm --config-file utf-8", 1, "mark of UTF-8"),
            ("test m.wasm --config-file utf-16", 1, refusal),
        ],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configuration_file_is_stored_byte_for_byte() {
    let node = options().start();
    let (client, module) = (node.client().await, module(1, ""));
    assert_eq!(send(&node, "POST /admin/plugin", &[], &module).status, 200);
    fs::write(node.folder().join("m.wasm"), module).unwrap();
    let deploy = format!("deploy m.wasm --endpoints {} --keyspace a", node.endpoint());
    // Each is two little-endian numbers or more, and would pass for text.
    let marks = [&b""[..], b"\xff\xfe", b"\xfe\xff", b"\xef\xbb\xbf"];
    for (mark, (program, words)) in marks.into_iter().zip([
        ("raft-kv-client", "keyspace create a --plugin picky"),
        ("raft-kv-client", "keyspace configure a"),
        ("raft-kv-client", "--keyspace a plugin activate picky 1.0.0"),
        ("raft-kv-plugin", &deploy),
    ]) {
        let config = [mark, b"\x64\0\x32\0"].concat();
        fs::write(node.folder().join("file"), &config).unwrap();
        assert_runs(&node, program, &[(&format!("{words} --config-file file"), 0, "")]);
        assert_eq!(client.admin().keyspace("a").await.unwrap().config, config, "{words}");
    }
}

#[test]
fn etcd_takes_a_file_as_people_save_it_and_names_a_wrong_line() {
    let node = options().start();
    assert_runs(
        &node,
        "raft-kv-client",
        &[("keyspace create e --plugin etcd --config keep=1", 2, "line 1")],
    );
    ok(&node, "POST /admin/keyspace", r#"{"keyspace": "e", "plugin": "etcd"}"#);
    let refusal = format!("etcd {} refuses the configuration: line 2", shipped_version("etcd"));
    for (file, code, part) in [
        ("\u{feff}# For Patroni, mostly\rKEEP-REVISIONS = \"10000\" # a day\r", 0, "changed"),
        ("#\r\nkeep_revisions=5\r\n", 3, &refusal),
        ("#\rkeep-revisions=10,000", 3, &refusal),
        ("\nmin-revision=-1", 3, "a whole number"),
    ] {
        fs::write(node.folder().join("file"), file).unwrap();
        assert_runs(
            &node,
            "raft-kv-client",
            &[("keyspace configure e --config-file file", code, part)],
        );
    }
    let utf16 = "\u{feff}keep-revisions=5".encode_utf16().flat_map(u16::to_le_bytes);
    fs::write(node.folder().join("file"), utf16.collect::<Vec<_>>()).unwrap();
    let cause = "the byte-order mark of UTF-16LE";
    assert_runs(&node, "raft-kv-client", &[("keyspace configure e --config-file file", 3, cause)]);
}
