//! `raft-kv-plugin` creates, builds and tests plugins.

use std::{fs, path::Path, process::Command};

use raft_kv_tests::{NodeOptions, binary, cli, files::sha256, plugin_builder, workspace};

/// The projects' native builds share their dependencies, but not the lock of the workspace's target folder.
const NATIVE: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/native");

/// Exit code, stdout and stderr of a run in `folder`.
fn run(folder: &Path, arguments: &[&str]) -> (i32, String, String) {
    let mut tool = Command::new(binary("raft-kv-plugin"));
    outcome(folder, tool.args(arguments).env("CARGO_TARGET_DIR", NATIVE))
}

fn outcome(folder: &Path, command: &mut Command) -> (i32, String, String) {
    let output = command.current_dir(folder).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn a_build_without_a_compiler_says_how_to_get_one() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(run(folder.path(), &["new", "my-counter", "--bytes"]).0, 0);
    let mut tool = Command::new(binary("raft-kv-plugin"));
    tool.current_dir(&folder).env("PATH", folder.path()).args(["build", "my-counter"]);
    let output = tool.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(3), "{error}");
    assert!(error.contains("rustup target add wasm32-unknown-unknown"), "{error}");
    assert!(error.contains("apt-get install rustc-web"), "{error}");
}

#[test]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
fn a_new_project_builds_and_its_module_passes() {
    let folder = tempfile::tempdir().unwrap();
    let (code, said, error) = run(folder.path(), &["new", "my-counter", "--bytes"]);
    assert_eq!(code, 0, "{error}");
    assert!(said.contains("cd my-counter"), "{said}");
    let project = folder.path().join("my-counter");
    let cargo = |arguments: &[&str]| {
        let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        command.current_dir(&project).args(arguments).arg("--offline");
        command.args(["--target-dir", NATIVE]);
        let output = command.output().unwrap();
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8_lossy(&text).into_owned())
    };
    let (passes, said) = cargo(&["test"]);
    assert!(passes && said.contains("what_fails_changes_nothing ... ok"), "{said}");

    let (code, said, error) = outcome(&project, &mut plugin_builder());
    assert_eq!(code, 0, "{error}");
    assert!(said.contains("a node would take it"), "{said}");
    assert!(said.contains("plugin       my-counter 0.1.0"), "{said}");
    assert!(!said.contains("not given"), "the module carries the hash of its sources: {said}");
    assert!(!said.contains("warning"), "{said}");
    let module = "target/my-counter.wasm";
    let (code, said, error) = run(&project, &["test", module]);
    assert_eq!(code, 0, "{error}");
    assert!(said.contains(r#""visits" "add 3"  answers 5; writes "visits""#), "{said}");
    assert!(said.contains(r#""likes" "add 37"  answers 37"#), "{said}");
    assert!(said.contains(r#""subtract 1"  fails (code 1): say: add NUMBER"#), "{said}");
    let (code, said, error) = run(&project, &["test", module, "--determinism"]);
    assert_eq!(code, 0, "{error}");
    assert!(said.starts_with("6 commands (3 failing) gave the same results in"), "{said}");
    // Compares the tests natively and in the module, then again with sources that differ from the
    // module's.
    let compare = ["test", module, "--compare"];
    let (code, said, error) = run(&project, &compare);
    assert_eq!(code, 0, "{error}");
    assert!(said.contains("6 commands and 1 query on 2 test hosts gave the same"), "{said}");
    let source = project.join("src/lib.rs");
    let text = fs::read_to_string(&source).unwrap();
    fs::write(&source, text.replace("total.to_le_bytes()", "total.to_be_bytes()")).unwrap();
    let (code, _, error) = run(&project, &compare);
    assert_eq!(code, 1, "{error}");
    assert!(error.contains("the plugin's tests fail"), "{error}");
    fs::write(&source, text.replace("would be too large", "is too large")).unwrap();
    let (code, _, error) = run(&project, &compare);
    assert_eq!(code, 1, "{error}");
    assert!(error.contains("natively it fails (code 2): the total is too large"), "{error}");
    assert!(
        error.contains("in the module it fails (code 2): the total would be too large"),
        "{error}"
    );
    fs::write(&source, text).unwrap();
    let (code, _, error) = run(&project, &["test", module, "--compare", "--machine", "Other"]);
    assert_eq!(code, 2, "{error}");
    assert!(error.contains("but of my_counter::Counter"), "{error}");
    let bench = ["bench", module, "--duration", "1s"];
    let (code, said, error) = run(&project, &bench);
    assert_eq!(code, 0, "{error}");
    assert!(said.contains("commands 64 at a time"), "{said}");
    assert!(said.contains("the rest is the host's"), "{said}");
    // The module contains no paths of the build machine.
    let bytes = fs::read(project.join(module)).unwrap();
    let path = project.canonicalize().unwrap().display().to_string();
    assert!(!bytes.windows(path.len()).any(|window| window == path.as_bytes()), "{path}");
    the_module_is_compared_with_native_code(&project);
    common_mistakes_are_caught(&project);
}

fn the_module_is_compared_with_native_code(project: &Path) {
    fs::write(project.join("src/lib.rs"), include_str!("../../fixtures/native.rs")).unwrap();
    let bench = |commands: &str| {
        fs::write(project.join("calls.txt"), commands).unwrap();
        let mut tool = Command::new(binary("raft-kv-plugin"));
        tool.envs(plugin_builder().get_envs().map(|(name, value)| (name, value.unwrap())));
        let line = "bench --native --commands calls.txt --config c --duration 100ms --output json";
        outcome(project, tool.args(line.split(' ')))
    };
    let (code, said, error) = bench("write\npanic\n@key b\n@caller alice\nwrite\nfail\ndelete");
    assert_eq!(code, 0, "{error}");
    let report: serde_json::Value = serde_json::from_str(&said).unwrap();
    assert!(report["difference"].is_null(), "{report}");
    for cost in [&report["commands"][0], &report["commands"][1], &report["queries"]] {
        let figure = |name: &str| cost[name].as_f64().unwrap();
        let ratio = figure("module_microseconds") / figure("native_microseconds");
        assert!((figure("ratio") / ratio - 1.0).abs() < 1e-6 && figure("failed") < 0.5, "{cost}");
    }
    for (commands, words) in [
        ("usize", "natively it writes"),
        ("spin", "out of fuel"),
        ("exit", "exit status: 7"),
        ("fail\n@answers 1", "update the file"),
    ] {
        let (code, _, error) = bench(commands);
        assert!(code == 1 && error.contains(words), "{commands}: {code} {error}");
    }
}

#[test]
fn only_a_rust_project_is_compared_with_native_code() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(run(folder.path(), &["new", "script", "--lang", "typescript"]).0, 0);
    fs::write(folder.path().join("bare.wasm"), b"\0asm\x01\0\0\0").unwrap();
    for (path, words) in [
        ("script", "is in TypeScript"),
        ("bare.wasm", "give the project's folder"),
        (".", "no Cargo.toml"),
    ] {
        let (code, _, error) = run(folder.path(), &["bench", "--native", path]);
        assert!(code == 2 && error.contains(words), "{path}: {code} {error}");
    }
}

fn common_mistakes_are_caught(project: &Path) {
    let manifest = fs::read_to_string(project.join("Cargo.toml")).unwrap();
    let manifest = manifest.replace("overflow-checks = true", "");
    let build = |version: &str, options: &str| {
        let source = include_str!("../../fixtures/pitfalls.rs");
        let source = format!("{source}raft_kv_sdk::plugin!(Bank, {options});");
        fs::write(project.join("src/lib.rs"), source).unwrap();
        fs::write(project.join("Cargo.toml"), manifest.replace("0.1.0", version)).unwrap();
        outcome(project, &mut plugin_builder())
    };
    let (code, said, error) = build("0.1.0", "");
    assert_eq!(code, 0, "{error}");
    assert!(said.contains("`SystemTime::now()`") && said.contains("`println!`"), "{said}");
    let module = || fs::read(project.join("target/my-counter.wasm")).unwrap();
    let node = NodeOptions::new().shards(1).plugin_module(module()).start();
    let client = |line: &str, code, words: &str| {
        let ran = cli::run(&node.endpoint(), line.split(' '));
        let said = ran.text() + &ran.stderr;
        assert!(ran.code == code && said.contains(words), "{line}: {} {said}", ran.code);
    };
    client("call alice withdraw", 3, "attempt to subtract with overflow");
    client("call alice now", 3, "use context.time_ms()");
    client("call alice bob", 3, "outside this command's slot");
    client("call {bank}alice {bank}bob", 0, "");

    let (code, _, error) = build("0.2.0", "layout: LAYOUT");
    assert_eq!(code, 0, "{error}");
    assert_eq!(node.http().request("POST", "/admin/plugin", &module()).unwrap().status, 200);
    client("plugin activate my-counter 0.2.0", 0, "done");
    client("call {bank}bob ? --query", 0, "2501\n");
    client("plugin rollback my-counter", 0, "my-counter 0.2.0 to my-counter 0.1.0");
    client("call {bank}bob ? --query", 0, "25\n");

    fs::write(project.join("commands.txt"), "id\nid\n").unwrap();
    let (code, said, error) = build("0.3.0", "instances: reuse");
    assert!(code == 1 && said.contains("testing its determinism"), "{said}{error}");
    assert!(!project.join("target/my-counter.wasm").exists(), "{said}");
}

#[test]
fn a_bench_tells_what_is_the_plugins_and_what_the_hosts() {
    let folder = tempfile::tempdir().unwrap();
    // Writes its command under itself, after a loop of as many rounds as the first byte says, twice.
    let slow = r#"(module (@custom "raftkv" "name=slow\nversion=0.1.0\nabi=1\n")
        (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
        (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
        (memory (export "memory") 1)
        (func $spin (param $rounds i32)
          (loop $l (br_if $l (local.tee $rounds (i32.sub (local.get $rounds) (i32.const 1))))))
        (func $run (param $write i32) (local $len i32)
          (loop $pull
            (local.set $len (i32.wrap_i64 (call $next (i32.const 0) (i32.const 65536))))
            (if (i32.ge_s (local.get $len) (i32.const 0)) (then
              (call $spin (i32.mul (i32.load8_u (i32.const 0)) (i32.const 1000)))
              (if (local.get $write) (then
                (call $put (i32.const 0) (local.get $len) (i32.const 0) (local.get $len))))
              (br $pull)))))
        (func (export "apply") (call $run (i32.const 1)))
        (func (export "query") (call $run (i32.const 0))))"#;
    fs::write(folder.path().join("slow.wasm"), wat::parse_str(slow).unwrap()).unwrap();
    fs::write(folder.path().join("commands.txt"), "hex:01\nhex:0a61\nhex:0a62\n").unwrap();
    let bench = ["bench", "slow.wasm", "--seconds", "1", "--batch", "16", "--output", "json"];
    let (code, said, error) = run(folder.path(), &bench);
    assert_eq!(code, 0, "{error}");
    let report: serde_json::Value = serde_json::from_str(&said).unwrap();
    let is_marked = report["development_builds"][0] == "raft-kv-plugin";
    assert_eq!(is_marked, error.contains("development build"), "{report}");
    let fuel = |which: &str| report["fuel"][which].as_u64().unwrap();
    assert!((5_000..6_500).contains(&fuel("min")), "{report}");
    assert!(
        (50_000..51_500).contains(&fuel("median")) && fuel("median") == fuel("max"),
        "{report}"
    );
    // Keys and values of 1, 2 and 2 bytes, and 3 bytes in front of each key.
    assert!((6.0..6.7).contains(&report["bytes_written"].as_f64().unwrap()), "{report}");
    assert_eq!(report["commands"][1]["batch"], 16);
    for speed in [&report["commands"][0], &report["commands"][1], &report["queries"]] {
        let of = |field: &str| speed[field].as_f64().unwrap();
        assert_eq!(of("failed"), 0.0, "{report}");
        // Thousands of loop iterations take longer than an empty call.
        assert!(of("microseconds") > of("crossing_microseconds"), "{report}");
        assert!((of("per_second") * of("microseconds") - 1e6).abs() < 1.0, "{report}");
    }
    let (code, _, error) = run(folder.path(), &["bench", "slow.wasm", "--commands", "none.txt"]);
    assert!(code == 2 && error.contains("none.txt"), "{error}");
    let (code, ..) = run(folder.path(), &["bench", "slow.wasm", "--batch", "1"]);
    assert_eq!(code, 2);
}

#[test]
fn what_a_node_would_refuse_is_refused_with_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, bytes: &[u8]| fs::write(folder.path().join(name), bytes).unwrap();
    let module = fs::read(workspace().join("plugins/dist/kv.wasm")).unwrap();
    file("kv.wasm", &module);
    file("cut.wasm", &module[..module.len() / 2]);
    let wasi = r#"(module (@custom "raftkv" "name=x\nversion=0.1.0\nabi=1\n")
        (import "wasi_unstable" "fd_write" (func (param i32 i32 i32 i32) (result i32)))
        (memory (export "memory") 1) (func (export "apply")) (func (export "query")))"#;
    file("wasi.wasm", &wat::parse_str(wasi).unwrap());
    file("bare.wasm", &wat::parse_str("(module)").unwrap());
    let (code, said, _) = run(folder.path(), &["check", "kv.wasm"]);
    assert_eq!(code, 0);
    assert!(said.contains("kv.wasm: a node would take it"), "{said}");
    assert!(!said.contains("--memory-bytes") && !said.contains("warning"), "{said}");
    assert!(said.contains("routing key  not used"), "{said}");
    let large = r#"(module (@custom "raftkv" "name=x\nversion=0.1.0\nabi=1\n")
        (memory (export "memory") 1025) (func (export "apply")) (func (export "query")))"#;
    file("large.wasm", &wat::parse_str(large).unwrap());
    let (code, said, _) = run(folder.path(), &["check", "large.wasm"]);
    assert_eq!(code, 0);
    assert!(said.contains("--memory-bytes 67174400"), "{said}");
    for (name, code, reason) in [
        ("cut.wasm", 1, "was the upload cut short?"),
        ("wasi.wasm", 1, "wasi_unstable.fd_write"),
        ("bare.wasm", 1, "no custom section `raftkv`"),
        ("bare.wasm", 1, "`query`"),
        ("absent.wasm", 2, "cannot read the module absent.wasm"),
    ] {
        let (found, _, error) = run(folder.path(), &["check", name]);
        assert_eq!(found, code, "{name}: {error}");
        assert!(error.contains(reason), "{name}: {error}");
    }
}

#[test]
fn what_is_asked_wrongly_is_told_and_makes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let elsewhere = ["new", "fine", "--sdk", "/nowhere"];
    for (arguments, reason) in [
        (&["new", "Not/a/name"][..], "cannot be the name of a plugin"),
        (&["new", "match"][..], "neither a Rust keyword"),
        (&["new", "raft-kv-sdk"][..], "neither a Rust keyword"),
        (&elsewhere[..], "say where it is with --sdk"),
        (&["build"][..], "holds no Cargo.toml"),
        (&["test", "x.wasm"][..], "cannot read the module"),
    ] {
        let (code, _, error) = run(folder.path(), arguments);
        assert_eq!(code, 2, "{arguments:?}: {error}");
        assert!(error.contains(reason), "{arguments:?}: {error}");
    }
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    fs::write(folder.path().join("package.json"), "{}").unwrap();
    let (code, _, error) = run(folder.path(), &["build"]);
    assert!(code == 2 && error.contains("go to the plugin's folder"), "{error}");
    let (code, said, _) = run(folder.path(), &["new", "twice"]);
    assert!(code == 0 && said.contains("--lang typescript"), "{said}");
    let (code, _, error) = run(folder.path(), &["new", "twice"]);
    assert!(code == 2 && error.contains("is there already"), "{error}");
}

#[test]
fn a_project_uses_a_written_sdk_which_is_never_overwritten() {
    // Always the same path, since cargo keeps a build of the SDK for each.
    let name = format!("raft-kv-sdk-{}", &sha256(NATIVE.as_bytes())[..16]);
    let _ = fs::remove_dir_all(std::env::temp_dir().join(&name));
    let folder = tempfile::Builder::new().prefix(&name).rand_bytes(0).tempdir().unwrap();
    for arguments in [&["sdk", "shared"][..], &["new", "fine", "--sdk", "shared"]] {
        let (code, _, error) = run(folder.path(), arguments);
        assert_eq!(code, 0, "{error}");
    }
    let project = folder.path().join("fine");
    assert!(!project.join("sdk").exists());
    let checked = Command::new("cargo")
        .args(["check", "--target-dir", NATIVE])
        .current_dir(project)
        .output()
        .unwrap();
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));

    let edited = folder.path().join("shared/src/lib.rs");
    fs::write(&edited, "// edited").unwrap();
    let (code, _, error) = run(folder.path(), &["sdk", "shared"]);
    assert!(code == 2 && error.contains("shared is there already"), "{error}");
    assert_eq!(fs::read_to_string(edited).unwrap(), "// edited");
}

#[test]
fn an_sdk_that_cannot_build_is_refused_with_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir_all(folder.path().join("old/src")).unwrap();
    let new = || run(folder.path(), &["new", "fine", "--sdk", "old"]);
    let inheriting = "[package]\nname = \"raft-kv-sdk\"\nversion.workspace = true";
    for (file, text, reason) in [
        ("old/notes", "", "cannot read Cargo.toml"),
        ("old/Cargo.toml", "[package", "Cargo.toml is invalid"),
        ("old/Cargo.toml", "package.name = 'other'", "is not the SDK's"),
        ("old/Cargo.toml", inheriting, "src/lib.rs is missing"),
        ("old/src/lib.rs", "", "inherits from a workspace"),
        ("Cargo.toml", "[workspace]", "inherits from a workspace"),
    ] {
        fs::write(folder.path().join(file), text).unwrap();
        let (code, _, error) = new();
        assert!(code == 2 && error.contains(reason), "{reason}: {code} {error}");
        assert!(!folder.path().join("fine").exists());
    }
    fs::write(folder.path().join("Cargo.toml"), "workspace.package.version = '0.1.0'").unwrap();
    assert_eq!(new().0, 0);
}

#[test]
fn a_test_shows_log_lines_and_a_check_warns_of_an_export_that_takes_no_command() {
    let folder = tempfile::tempdir().unwrap();
    let logs_key = r#"(module (@custom "raftkv" "name=x\nversion=0.1.0\nabi=1\n")
        (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
        (import "raftkv_v1" "key" (func $key (param i32 i32) (result i64)))
        (import "raftkv_v1" "log" (func $log (param i32 i32 i32)))
        (memory (export "memory") 1)
        (func (export "apply")
          (loop $again
            (if (i64.lt_s (call $next (i32.const 0) (i32.const 99)) (i64.const 0)) (then (return)))
            (call $log (i32.const 3) (i32.const 0)
              (i32.wrap_i64 (call $key (i32.const 0) (i32.const 99))))
            (br $again)))
        (func (export "query")))"#;
    fs::write(folder.path().join("x.wasm"), wat::parse_str(logs_key).unwrap()).unwrap();
    fs::write(folder.path().join("commands.txt"), "@key alice\nhello\n").unwrap();
    let (code, said, error) = run(folder.path(), &["test", "x.wasm"]);
    assert_eq!((code, said.as_str()), (0, "\"alice\" \"hello\"  answers \"\"\n"), "{error}");
    assert!(error.contains("DEBUG alice"), "{error}");
    let (code, said, error) = run(folder.path(), &["check", "x.wasm"]);
    assert_eq!(code, 0, "{error}");
    assert!(said.contains("routing key  used"), "{said}");
    assert!(said.contains("warning: `query` returns") && !said.contains("`apply`"), "{said}");
}

/// Answers with its command, and traps if that begins with `!`.
const ECHO: &str = r#"(module (@custom "raftkv" "name=echo\nversion=0.1.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (memory (export "memory") 1)
    (func (export "apply") (export "query")
      (call $respond (i32.const 0) (i32.wrap_i64 (call $next (i32.const 0) (i32.const 999))))
      (if (i32.eq (i32.load8_u (i32.const 0)) (i32.const 33)) (then unreachable))))"#;

#[test]
fn a_file_of_commands_asserts_answers_and_failures() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("echo.wasm"), wat::parse_str(ECHO).unwrap()).unwrap();
    for (commands, expected, words) in [
        ("a\n!", 0, "fails (trap)"),
        ("!\n!", 0, "warning: all commands of commands.txt failed"),
        ("!\n@fails\n!\r\n\r\n@fails\ttrap ", 0, "2 assertions passed"),
        ("a b\n@answers a b\nhex:\n@answers\nhex:ff\n@answers hex:FF", 0, "3 assertions passed"),
        ("{\"a\":[2.0],\"b\":\"ü\"}\n@answers {\"b\": \"\\u00fc\", \"a\": [2]}", 0, "passed"),
        ("2\n@answers 3", 1, "txt, line 2:\n  expected: answers 3\n  actual:   answers 2\n"),
        ("[36893488147419103232]\n@answers [36893488147419103233]", 1, "1 unexpected result"),
        ("[1,2]\n@answers [1]\n{\"a\":1}\n@answers {}\n1\n@answers \"1\"", 1, "3 unexpected"),
        ("a\n@fails\n!\n@fails tra\n!\n@answers !", 1, "3 unexpected results"),
        ("a\n@answers a\n!", 1, "line 3:\n  expected: any answer"),
        ("@answers a\na", 2, "line 1: write one @answers or @fails below"),
        ("a\n@answers a\n@fails", 2, "line 3: write one"),
        ("a\n  @answers b", 2, "not indented"),
    ] {
        fs::write(folder.path().join("commands.txt"), commands).unwrap();
        let (code, said, error) = run(folder.path(), &["test", "echo.wasm"]);
        let said = said + &error;
        assert!(code == expected && said.contains(words), "{commands}: {code}: {said}");
    }
}

/// Each command asks for a wake three seconds later, which emits the configuration.
const ALARM: &str = r#"(module (@custom "raftkv" "name=alarm\nversion=0.1.0\nabi=1\n")
    (import "raftkv_v1" "exchange" (func $exchange (param i32 i32 i32 i32 i32) (result i64)))
    (import "raftkv_v1" "config" (func $config (param i32 i32) (result i64)))
    (import "raftkv_v1" "wake_at" (func $wake_at (param i64)))
    (import "raftkv_v1" "is_wake" (func $is_wake (result i32)))
    (import "raftkv_v1" "emit" (func $emit (param i32 i32 i32 i32)))
    (memory (export "memory") 1) (data (i32.const 0) "bell\1b")
    (func (export "apply") (export "query")
      (br_if 0 (i64.lt_s (call $exchange (i32.const 0) (i32.const 0) (i32.const 64) (i32.const 64)
        (i32.const 8)) (i64.const 0)))
      (if (call $is_wake)
        (then (call $emit (i32.const 0) (i32.const 5) (i32.const 64)
          (i32.wrap_i64 (call $config (i32.const 64) (i32.const 64)))))
        (else (call $wake_at (i64.add (i64.load (i32.const 16)) (i64.const 3000)))))))"#;

#[test]
fn wakes_run_when_they_are_due_and_events_are_shown() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("alarm.wasm"), wat::parse_str(ALARM).unwrap()).unwrap();
    let (_, said, _) = run(folder.path(), &["check", "alarm.wasm"]);
    assert!(said.contains("timers       used\nevents       used\n"), "{said}");
    let test = |commands: &str, flag: &str| {
        fs::write(folder.path().join("commands.txt"), commands).unwrap();
        let (code, said, error) = run(folder.path(), &["test", "alarm.wasm", flag]);
        assert_eq!(code, 0, "{error}");
        said
    };
    let expected = r#""a"  answers ""; asks for a wake in 3s
"b"  answers ""; asks for a wake in 3s
wake at 4s  answers ""; emits "bell\x1b": "ring"
"c"  answers ""; asks for a wake in 3s
the next wake is due in 1ms: add a line with @wait to run it
"#;
    assert_eq!(test("a\nb\n@wait 1m\nc\n@wait 2999ms", "--config=ring"), expected);
    let said = test("a\nb\n@wait 1m\nc\n@wait 3s", "--determinism");
    assert!(said.starts_with("3 commands (0 failing) and 2 wakes (0 failing) gave the"), "{said}");
}
