//! Text inputs as editors and shells save them, and output that is cut.

use std::{
    fs::{self, File},
    io,
    process::{Command, Stdio},
};

use raft_kv_tests::{Node, binary, cli, shared_node};

/// A text in UTF-8, and with a byte-order mark in UTF-8 and both kinds of UTF-16.
pub(crate) fn encodings(text: &str) -> Vec<Vec<u8>> {
    let marked = format!("\u{feff}{text}");
    let utf16 = |split: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(split).collect();
    vec![text.into(), marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}

#[test]
fn bodies_and_atomic_batches_are_read_in_every_encoding_and_values_stay_raw() {
    let node = shared_node();
    let send =
        |method, target: &str, body: &[u8]| node.http().request(method, target, body).unwrap();
    let stored = |key: &str| send("GET", &format!("/kv/{key}"), b"").body;
    for (n, body) in encodings("{\"filter\":\r\n\"\"}\r\n").into_iter().enumerate() {
        assert_eq!(send("PUT", "/admin/log", &body).status, 200, "{body:?}");
        let key = format!("saved-{n}");
        send("PUT", &format!("/kv/{key}"), &body);
        assert_eq!(stored(&key), body);
        let value = [&body[..], b"\0"].concat();
        assert_eq!(cli::run_with_stdin(&node.endpoint(), ["put", &key, "-"], &value).code, 0);
        assert_eq!(stored(&key), value);

        let put = format!(r#"{{"operations":[{{"put":{{"key":"{key}","value":"é𝄞"}}}}]}}"#);
        assert_eq!(send("POST", "/kv-atomic", &encodings(&put)[n]).status, 200);
        assert_eq!(stored(&key), "é𝄞".as_bytes());

        let lines = encodings(&format!("if {key} exists\rput {key} ü\r\n"));
        let ran = cli::run_with_stdin(&node.endpoint(), ["atomic"], &lines[n]);
        assert_eq!(ran.code, 0, "{}", ran.stderr);
        assert_eq!(stored(&key), "ü".as_bytes());
    }
}

#[test]
fn a_number_in_a_body_is_read_however_it_is_written_or_its_field_is_named() {
    let node = shared_node();
    let post = |target, body: &[u8]| node.http().request("POST", target, body).unwrap();
    let increment =
        |by| format!(r#"{{"operations":[{{"increment":{{"key":"saved-n","by":{by}}}}}]}}"#);
    for (by, sum) in [("5", "5"), ("5.0", "10"), ("\"-3\"", "7"), ("1e2", "107"), ("null", "108")] {
        let answer = post("/kv-atomic", increment(by).as_bytes()).json();
        assert_eq!(answer["results"][0]["value"], sum, "{by}: {answer}");
    }
    let activate = "/admin/plugin/none/activate";
    for fuel in ["1000000.0", "\"1000000\"", "null"] {
        let body = format!(r#"{{"version":"1.0.0","dry_run":true,"fuel":{fuel}}}"#);
        assert_eq!(post(activate, body.as_bytes()).status, 404, "{fuel}");
    }
    let [fraction, rounded] = ["1.5", "9007199254740993.0"].map(increment);
    let cases: [(&str, &[u8], &str); 8] = [
        ("/kv-atomic", fraction.as_bytes(), "operations[0].increment.by: invalid value"),
        ("/kv-atomic", rounded.as_bytes(), "expected a whole number"),
        ("/kv-atomic", br#"{"operations":[{"put":{"key":"k"}}]}"#, "it needs either `value` or"),
        ("/kv-atomic", b"{\"operations\":[{\"get\":{\"key\":\"\xe9\"}}]}", "not valid UTF-8"),
        ("/kv-atomic", b"\xff\xfe{\0}", "not valid UTF-16LE"),
        ("/kv-atomic", b"{\0}\0", "UTF-16 without a byte-order mark"),
        (activate, br#"{"version":"1.0.0","fuel":-1}"#, "fuel: -1 is out of range"),
        (activate, br#"{"version":"1.0.0","force":"yes"}"#, "force: invalid type"),
    ];
    for (target, body, said) in cases {
        let answer = post(target, body);
        assert!(answer.status == 400 && answer.error().1.contains(said), "{}", answer.text());
    }
}

#[test]
fn a_backup_says_when_it_was_taken_and_its_manifest_survives_an_editor() {
    let (node, folder) = (Node::start(), tempfile::tempdir().unwrap());
    let backup =
        |command| cli::run(&node.endpoint(), ["backup", command, folder.path().to_str().unwrap()]);
    assert_eq!(backup("create").code, 0);
    let path = folder.path().join("manifest.json");
    let manifest = fs::read_to_string(&path).unwrap();
    let created = serde_json::from_str::<serde_json::Value>(&manifest).unwrap();
    let second = created["created_unix_ms"].as_u64().unwrap() / 1000 % 86_400;
    let time = format!("T{:02}:{:02}:{:02}Z", second / 3600, second / 60 % 60, second % 60);
    for saved in encodings(&manifest.replace('\n', "\r\n")) {
        fs::write(&path, saved).unwrap();
        let ran = backup("verify");
        assert_eq!(ran.code, 0, "{}", ran.stderr);
        assert!(ran.text().lines().any(|line| line.starts_with("taken ") && line.ends_with(&time)));
    }
}

#[test]
fn a_full_disk_fails_every_command_and_a_closed_pipe_those_whose_output_is_needed_whole() {
    let (node, folder) = (shared_node(), tempfile::tempdir().unwrap());
    assert_eq!(cli::run(&node.endpoint(), ["put", "cut/k", "v"]).code, 0);
    let run = |words: &str, stdout: Stdio| {
        let mut command = Command::new(binary("raft-kv-client"));
        command.env("RAFT_KV_ENDPOINTS", node.endpoint()).current_dir(folder.path());
        let ran = command.args(words.split(' ')).stdout(stdout).output().unwrap();
        (ran.status.code().unwrap(), String::from_utf8(ran.stderr).unwrap())
    };
    for (words, code_after_closing) in [
        ("export cut/", 3),
        ("user --auth-file users.toml add root --admin", 3),
        ("scan cut/", 0),
        ("get cut/k", 0),
    ] {
        // Another test's child may hold a copy of the reading end while it starts.
        let (reader, mut writer) = io::pipe().unwrap();
        drop(reader);
        while io::Write::write(&mut writer, &[0; 4096]).is_ok() {}
        let (code, said) = run(words, writer.into());
        assert_eq!(code, code_after_closing, "{words}: {said}");
        assert_eq!(said.contains("the output is incomplete"), code == 3, "{words}: {said}");
    }
    for words in ["export cut/", "scan cut/", "get cut/k"] {
        let (code, said) =
            run(words, File::options().write(true).open("/dev/full").unwrap().into());
        assert!(code == 3 && said.contains("No space left"), "{words}: {code}, {said}");
    }
}
