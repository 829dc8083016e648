//! A setting means what it says, or the node refuses it.

mod logs;
mod numbers;
mod variables;

use std::{fs, process::Command, time::Duration};

use raft_kv_tests::{binary, cli::Ran, workspace};

const PATIENCE: Duration = Duration::from_secs(60);

/// Runs `--print-config`. `words` are flags and `NAME=value` variables. Runs of spaces in the output are one.
fn print(words: &str, file: impl AsRef<[u8]>) -> Ran {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("node.toml"), file).unwrap();
    let mut program = Command::new(binary("raft-kv"));
    program.env_remove("RUST_LOG");
    program.current_dir(folder.path()).args(["--print-config", "--config", "node.toml"]);
    for word in words.split_whitespace() {
        match word.split_once('=').filter(|_| !word.starts_with('-')) {
            Some((name, value)) => program.env(name, value),
            None => program.arg(word),
        };
    }
    let mut output = program.output().unwrap();
    output.stdout.dedup_by(|a, b| (*a, *b) == (b' ', b' '));
    let stderr = String::from_utf8(output.stderr).unwrap();
    Ran { code: output.status.code().unwrap(), stdout: output.stdout, stderr }
}

#[track_caller]
fn assert_refused(ran: &Ran, words: &str) {
    assert!(ran.code == 2 && ran.stderr.contains(words), "{words}: {} {}", ran.code, ran.stderr);
}

/// The settings are taken without a warning, and one comes out as `line`.
#[track_caller]
fn assert_taken(ran: &Ran, line: &str) {
    assert_eq!((ran.code, ran.stderr.as_str()), (0, ""), "{line}");
    assert!(ran.text().contains(&format!("{line} #")), "{line}: {}", ran.text());
}

#[test]
fn a_key_in_the_wrong_place_is_refused_with_the_right_one() {
    let join = "write `join = …` above the first table";
    for (words, file, said) in [
        ("", "[peers]\nport-offset = 0\njoin = \"127.0.0.1:5001\"", join),
        ("RAFT_KV_PEERS=n2=127.0.0.1:2", "[peers]\njoin = \"127.0.0.1:5001\"", join),
        ("RAFT_KV_USER_LIMITS=a:", "[user-limits.a]\njoin = \"127.0.0.1:5001\"", join),
        ("", "[raft]\njoin = \"127.0.0.1:5001\"", join),
        ("", "[peers]\nadvertise = \"127.0.0.1:1\"", "`advertise = …` above"),
        ("", "[peers]\ncluster = [\"node1=127.0.0.1:1\"]", "`cluster = …` above"),
        ("", "tls-cert = \"a\"\n[peers]\ntls-key = \"b\"", "`tls-key = …` above"),
        ("", "[tls]\ncert = \"a\"", "`tls-cert = …` above"),
        ("", "node_id = \"a\"", "`node-id = …` above"),
        ("", "auth-file = \"users.toml\"", "`file = …` under [auth]"),
        ("", "replace-after = 60", "`replace-after = …` under [balancer]"),
        ("", "settle = \"1s\"", "under [balancer], or write `settle = …` under [upgrade]"),
        ("", "[limits]\nkey-byte = 1", "`key-bytes = …` under [limits]"),
        ("", "[server]\nfolder-moved = true", "use the flag --folder-moved"),
        ("", "data-dir = \"\"", "data-dir: the path is empty"),
        ("", "colour = 1", "colour is not a setting of the file: `raft-kv --print-config` lists"),
        ("", "port = 1\nnode-id =\u{a0}\"a\"", "line 2: "),
        ("", "node-id = “a”", "U+201C"),
    ] {
        assert_refused(&print(words, file), said);
    }
    assert!(!print("", "join-token = s3cret").stderr.contains("s3cret"));
}

#[test]
fn a_value_is_taken_in_the_forms_that_people_write() {
    let two = "cluster = \"node1=127.0.0.1:1,join=127.0.0.1:2\"";
    for (words, file, line) in [
        ("", "[storage]\nblock-cache-bytes = \"512MiB\"", "block-cache-bytes = 536870912"),
        ("", "[storage]\ndisk-reserve-bytes = \"2 GB\"", "disk-reserve-bytes = 2000000000"),
        ("RAFT_KV_PLUGINS_COMPILE_MEMORY_BYTES=1Gi", "", "compile-memory-bytes = 1073741824"),
        ("RAFT_KV_CALLER_LIMITS_BYTES_PER_SECOND=1KiB", "", "bytes-per-second = 1024"),
        ("", "[user-limits.a]\nstreams = \"50000\"", "\"a\" = \"streams=50000\""),
        ("", "[user-limits.a]\nbytes-per-second = \"1MiB\"", "\"bytes-per-second=1MiB\""),
        ("", "cluster = [\"node1=127.0.0.1:1\", \"join=127.0.0.1:2\"]", two),
        ("", "allowed-hosts = [\"a\", \"b\"]", "allowed-hosts = \"a,b\""),
        (
            "--cluster=node1=127.0.0.1:1,join=127.0.0.1:2",
            "[peers]\njoin = \"127.0.0.1:3\"",
            "\"127.0.0.1:3\"",
        ),
        ("--insecure=false RAFT_KV_INSECURE=true", "", "insecure = false"),
        ("--insecure RAFT_KV_INSECURE=maybe", "insecure = false", "insecure = true"),
    ] {
        assert_taken(&print(words, file), line);
    }
    let text = "\u{feff}node-id = \"saved\"\r\nport = 7\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for file in [text.as_bytes(), &utf16, text.replace('\n', "").as_bytes()] {
        assert_taken(&print("", file), "node-id = \"saved\"");
    }
}

#[test]
fn the_packaged_file_has_its_join_above_the_tables() {
    let file = fs::read_to_string(workspace().join("packaging/raft-kv.toml")).unwrap();
    let enabled = ["   join", "[peers]", "ca ", "cert ", "key "]
        .iter()
        .fold(file, |file, start| file.replace(&format!("\n#{start}"), &format!("\n{start}")));
    assert_taken(&print("", enabled), "\njoin = \"10.0.0.1:5001\"");
}
