//! Text from plugins, keys, names and files reaches no terminal raw, in any program.

use std::{fs, process::Command, time::Duration};

use raft_kv_tests::{NodeOptions, binary, cli, shared_node, wait_for};

/// An escape sequence, a line break, a C1 control and a right-to-left override.
const RAW: &str = "a\x1b[31m\r\nb\u{9b}c\u{202e}d";
const ESCAPED: &str = r"a\x1b[31m\r\nb\xc2\x9bc\xe2\x80\xaed";
/// Its end, which looks the same in output that keeps line feeds.
const END: &str = r"c\xe2\x80\xaed";

/// A plugin that logs each command and fails with it, or panics with one that starts with `!`. Its
/// migration fails with [`RAW`].
fn quoting() -> Vec<u8> {
    let data: String = RAW.bytes().map(|byte| format!("\\{byte:02x}")).collect();
    let length = RAW.len();
    let module = format!(
        r#"(module
        (@custom "raftkv" "name=quoting\nversion=1.0.0\nabi=1\n")
        (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
        (import "raftkv_v1" "fail" (func $fail (param i32 i32 i32)))
        (import "raftkv_v1" "log" (func $log (param i32 i32 i32)))
        (import "raftkv_v1" "abort" (func $abort (param i32 i32)))
        (memory (export "memory") 1)
        (data (i32.const 5000) "{data}")
        (func (export "apply") (export "query") (local $bytes i32)
            (loop $again
                (local.set $bytes (i32.wrap_i64 (call $next (i32.const 0) (i32.const 4096))))
                (if (i32.lt_s (local.get $bytes) (i32.const 0)) (then (return)))
                (call $log (i32.const 1) (i32.const 0) (local.get $bytes))
                (if (i32.eq (i32.load8_u (i32.const 0)) (i32.const 33))
                    (then (call $abort (i32.const 0) (local.get $bytes))))
                (call $fail (i32.const 7) (i32.const 0) (local.get $bytes))
                (br $again)))
        (func (export "migrate")
            (drop (call $next (i32.const 0) (i32.const 4096)))
            (call $fail (i32.const 9) (i32.const 5000) (i32.const {length}))
            (drop (call $next (i32.const 0) (i32.const 4096)))))"#
    );
    wat::parse_str(module).unwrap()
}

#[track_caller]
fn assert_safe(text: &str, expected: &str) {
    let is_raw = |c: char| (c.is_control() && c != '\n') || c == '\u{202e}';
    assert!(!text.contains(is_raw) && text.contains(expected), "no {expected} in {text:?}");
}

#[test]
fn a_failed_migration_is_escaped_in_every_table_and_error() {
    let node = NodeOptions::new().default_plugin().shards(1).start();
    let run = |words: &str| cli::run(&node.endpoint(), words.split(' '));
    let file = node.folder().join("quoting.wasm");
    fs::write(&file, quoting()).unwrap();
    assert_eq!(run("put k v").code, 0);
    assert_eq!(cli::run(&node.endpoint(), ["plugin", "upload", file.to_str().unwrap()]).code, 0);
    let failed = run("plugin activate quoting 1.0.0 --force");
    assert_safe(&failed.stderr, ESCAPED);
    assert_eq!(failed.stderr.lines().count(), 1);
    let listed = run("operation list --output json");
    assert_safe(&listed.text(), r"b\u009bc\u202ed");
    let operation = &listed.json()[0];
    assert!(operation["message"].as_str().unwrap().contains(RAW), "{operation}");
    let show = format!("operation show {}", operation["id"]);
    for words in
        ["status", "operation list", &show, "plugin activate quoting 1.0.0 --force --dry-run"]
    {
        let ran = run(words);
        assert_safe(&ran.text(), ESCAPED);
        assert_safe(&ran.stderr, "");
    }
}

#[test]
fn a_plugins_refusals_panics_and_log_lines_are_escaped() {
    for (format, logged) in [("text", END), ("json", r"b\u009bc\u202ed")] {
        let options = NodeOptions::new().shards(1).plugin_module(quoting());
        let node = options.arg("--log-format").arg(format).start();
        for (command, code) in [(RAW.to_owned(), 4), (format!("!{RAW}"), 3)] {
            let ran = cli::run(&node.endpoint(), ["call", "k", &command]);
            assert_eq!((ran.code, ran.stderr.lines().count()), (code, 1), "{ran:?}");
            assert_safe(&ran.stderr, ESCAPED);
        }
        let log = wait_for("the panic's line", Duration::from_secs(30), || {
            Some(node.stderr()).filter(|log| log.contains("plugin failed") && log.ends_with('\n'))
        });
        assert_safe(&log, logged);
        assert!(!log.contains("\nb"), "{log}");
    }
}

#[test]
fn only_get_prints_raw_bytes() {
    let node = shared_node();
    let key = format!("escapes/{RAW}");
    let run = |words: &[&str]| cli::run(&node.endpoint(), words);
    assert_eq!(run(&["put", &key, RAW]).code, 0);
    assert_eq!(run(&["get", &key]).text(), format!("{RAW}\n"));
    assert_eq!(run(&["scan", "escapes/"]).text(), format!("escapes/{ESCAPED}\t{ESCAPED}\n"));
    let get = format!("get escapes/{ESCAPED}");
    assert_eq!(run(&["atomic", &get]).text(), format!("value {ESCAPED}\n"));
    for words in [&["get", &key, "--output", "json"][..], &["export", "escapes/"]] {
        let ran = run(words);
        assert_safe(&ran.text(), r"b\u009bc\u202ed");
        assert_eq!(ran.json()[0]["value"], RAW);
    }
}

#[test]
fn names_and_paths_are_escaped_by_every_program() {
    let (node, folder) = (shared_node(), tempfile::tempdir().unwrap());
    fs::write(folder.path().join("quoting.wasm"), quoting()).unwrap();
    fs::write(folder.path().join("commands.txt"), format!("hex:{}", hex::encode(RAW))).unwrap();
    let users = "user add alice --auth-file users.toml";
    for (program, words, expected) in [
        ("raft-kv-client", "get RAW", ESCAPED),
        ("raft-kv-client", "shard show RAW", ESCAPED),
        ("raft-kv-client", "shard delete RAW", ESCAPED),
        ("raft-kv-client", "node remove RAW", ESCAPED),
        ("raft-kv-client", "plugin status RAW", ESCAPED),
        ("raft-kv-client", "plugin upload RAW", END),
        ("raft-kv-client", "backup verify RAW", END),
        ("raft-kv-client", users, ""),
        ("raft-kv-client", "user remove RAW --auth-file users.toml", ESCAPED),
        ("raft-kv-client", "certs init --dir RAW.certs", r"c\xe2\x80\xaed.certs"),
        ("raft-kv-client", "RAW", END),
        ("raft-kv-benchmark", "RAW", END),
        ("raft-kv-plugin", "RAW", END),
        ("raft-kv-plugin", "check RAW", END),
        ("raft-kv-plugin", "test quoting.wasm", ESCAPED),
        ("raft-kv", "check --data-dir RAW", ESCAPED),
        ("raft-kv", "recover --data-dir RAW", ESCAPED),
        ("raft-kv", "check RAW", END),
        ("raft-kv", "--config RAW", END),
    ] {
        let mut command = Command::new(binary(program));
        command.args(words.split(' ').map(|word| word.replace("RAW", RAW)));
        if program == "raft-kv-client" {
            command.env("RAFT_KV_ENDPOINTS", node.endpoint());
        }
        let ran = command.current_dir(folder.path()).output().unwrap();
        let text = String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap();
        println!("{program} {words}");
        assert_safe(&text, expected);
    }
}
