//! The command line: its output and its exit codes.

use std::{thread, time::Duration};

use raft_kv_tests::{ReservedPort, cli, http, shared_node, wait_for};
use serde_json::{Value, json};

#[test]
fn put_get_delete_and_scan_work_as_in_the_manual() {
    let node = shared_node();
    let run = |arguments: &[&str]| cli::run(&node.endpoint(), arguments);
    let put = run(&["put", "cli/plain/a", "1"]);
    assert_eq!(put.code, 0, "{put:?}");
    assert!(put.text().starts_with("version "), "{put:?}");
    let get = run(&["get", "cli/plain/a"]);
    assert_eq!((get.code, &get.stdout[..]), (0, &b"1\n"[..]));
    assert_eq!(run(&["put", "cli/plain/b", ""]).code, 0);
    assert_eq!(run(&["put", "cli/plain/c\t", "tab"]).code, 0);
    let scan = run(&["scan", "cli/plain/"]);
    assert_eq!(
        (scan.code, &scan.text()[..]),
        (0, "cli/plain/a\t1\ncli/plain/b\t\ncli/plain/c\\t\ttab\n")
    );
    let scan = run(&["scan", "cli/plain/", "--limit", "1"]);
    assert_eq!(scan.text(), "cli/plain/a\t1\n");
    assert_eq!(run(&["delete", "cli/plain/a"]).code, 0);
    let endpoint = node.endpoint();
    let with_flag = ["--endpoints", &endpoint, "get", "cli/plain/b"];
    assert_eq!(cli::run("http://127.0.0.1:1", with_flag).text(), "\n");
}

#[test]
fn json_output_is_one_object_a_line() {
    let node = shared_node();
    let run = |arguments: &[&str]| {
        let ran = cli::run(&node.endpoint(), arguments);
        assert_eq!(ran.code, 0, "{ran:?}");
        ran.json()
    };
    let put = run(&["--output", "json", "put", "cli/json/a", "1"]);
    let version = put[0]["version"].as_str().unwrap();
    assert_eq!(put, [json!({ "key": "cli/json/a", "version": version })]);
    run(&["--output", "json", "put", "--hex", "636c692f6a736f6e2fff", "2"]);
    let scan = run(&["--output", "json", "scan", "cli/json/"]);
    assert_eq!(scan[0], json!({ "key": "cli/json/a", "value": "1", "version": version }));
    assert_eq!(scan[1]["key_base64"], "Y2xpL2pzb24v/w==");
    let delete = run(&["delete", "cli/json/a", "--output", "json"]);
    assert_eq!(delete, [json!({ "key": "cli/json/a", "existed": true })]);
    let status = run(&["--output", "json", "status", "--node"]);
    assert_eq!(status[0]["node_id"], "node1");
    assert_eq!(status[0]["shards"].as_array().unwrap().len(), 4);
}

#[test]
fn json_output_has_the_dialect_of_http() {
    let node = shared_node();
    let run = |arguments: &str| {
        cli::run(&node.endpoint(), arguments.split(' ').chain(["--output", "json"])).json()
    };
    let over_http = |target: &str| node.http().get(target).unwrap().json();
    run("put clidialect/a 1");
    cli::run_with_stdin(&node.endpoint(), ["put", "clidialect/b", "-"], &[0xff]);
    let pairs = run("scan clidialect");
    assert_eq!(pairs.len(), 2);
    assert_eq!(json!(pairs), over_http("/kv?prefix=clidialect")["pairs"]);

    let fields = |object: &Value| object.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    let (status, expected) = (run("status --node").remove(0), over_http("/status"));
    assert_eq!(status["nodes"], expected["nodes"]);
    assert_eq!(fields(&status["shards"][0]), fields(&expected["shards"][0]));
    assert_eq!(fields(&run("plugin list")[0]), fields(&over_http("/admin/plugin")["plugins"][0]));
}

#[test]
fn exit_codes_tell_what_is_the_matter() {
    let node = shared_node();
    let here = node.endpoint();
    let nobody = ReservedPort::take();
    let nowhere = format!("http://{}", nobody.address());
    let cases: [(&str, &[&str], i32, &str); 12] = [
        (&here, &["put", "cli/exit", "v"], 0, ""),
        (&here, &["get", "cli/absent"], 1, "cli/absent"),
        (&here, &["delete", "cli/absent"], 1, "cli/absent"),
        (&here, &["scan", "cli/absent"], 0, ""),
        (&here, &["get"], 2, "Usage"),
        (&here, &["frobnicate"], 2, "frobnicate"),
        (&here, &["get", "--hex", "xyz"], 2, "xyz"),
        (&here, &["put", "", "v"], 2, "key"),
        ("not an endpoint", &["get", "k"], 2, "endpoint"),
        (&here, &["put", "cli/exit", "v", "--expected-version", "1"], 4, "version"),
        (&nowhere, &["get", "k"], 3, "running"),
        (&nowhere, &["status"], 3, "running"),
    ];
    for (endpoint, arguments, code, said) in cases {
        let ran = cli::run(endpoint, arguments);
        assert_eq!(ran.code, code, "{arguments:?}: {ran:?}");
        assert!(ran.stderr.contains(said), "{arguments:?}: {ran:?}");
        assert_eq!(ran.stderr.is_empty(), code == 0, "{arguments:?}: {ran:?}");
        if code != 0 {
            assert!(ran.stdout.is_empty(), "{arguments:?}: {ran:?}");
        }
    }
}

#[test]
fn a_timeout_may_have_any_length() {
    let node = shared_node();
    for timeout in ["3600", "2h", "99999999999d"] {
        for command in [&["put", "cli/timeout", "v"][..], &["status"][..]] {
            let ran = cli::run(&node.endpoint(), [command, &["--timeout", timeout][..]].concat());
            assert_eq!(ran.code, 0, "{command:?} with {timeout}: {ran:?}");
        }
    }
}

#[test]
fn compare_and_put_works_from_a_shell() {
    let node = shared_node();
    let run = |arguments: &[&str]| cli::run(&node.endpoint(), arguments);
    let first = run(&["put", "cli/compare", "1", "--expected-version", "0"]);
    let version = first.text().trim().strip_prefix("version ").unwrap().to_owned();
    assert_eq!(run(&["put", "cli/compare", "no", "--expected-version", "0"]).code, 4);
    let second = run(&["put", "cli/compare", "2", "--expected-version", &version]);
    assert_eq!(second.code, 0, "{second:?}");
    assert_eq!(run(&["get", "cli/compare"]).text(), "2\n");
}

#[test]
fn the_status_of_a_node_is_a_table_of_shards() {
    let node = shared_node();
    let ran = cli::run(&node.endpoint(), ["status", "--node"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    let text = ran.text();
    for part in ["node1", "shard_0", "shard_3", "leader", "SHARD"] {
        assert!(text.contains(part), "{part} is not in\n{text}");
    }
}

#[test]
fn top_prints_one_frame_into_a_pipe() {
    let node = shared_node();
    let ran = cli::run(&node.endpoint(), "top --interval 10ms --limit 2 --timeout 30s".split(' '));
    assert_eq!((ran.code, ran.stderr.as_str()), (0, ""), "{ran:?}");
    let text = ran.text();
    assert_eq!(text.matches("1/1 nodes up").count(), 1, "{text}");
    assert_eq!(text.lines().filter(|line| line.starts_with("shard_")).count(), 2, "{text}");
    assert!(!text.contains('\x1b') && !text.contains("warning"), "{text}");
}

#[test]
fn top_measures_a_node_on_loopback_under_another_name() {
    let node = shared_node();
    // The resolver reads this as 127.0.0.1; to the node it is a foreign name.
    let endpoint = format!("127.1:{}", node.address().port());
    let ran = cli::run(&endpoint, "top --interval 10ms --no-direct --timeout 30s".split(' '));
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(!ran.text().contains("warning"), "{}", ran.text());
}

#[test]
fn top_measures_the_rate_and_latency_of_puts() {
    let node = shared_node();
    let (endpoint, mut connection) = (node.endpoint(), node.http());
    let is_positive = |figure: &Value| figure.as_f64().is_some_and(|figure| figure > 0.0);
    for options in ["--output json", "--output json --no-direct"] {
        let arguments = format!("top --interval 200ms {options}");
        let frame = wait_for("a frame with puts", Duration::from_secs(60), || {
            let ran = thread::scope(|scope| {
                let top = scope.spawn(|| cli::run(&endpoint, arguments.split(' ')));
                while !top.is_finished() {
                    connection.request("PUT", &http::path_of(b"cli/top"), b"v").unwrap();
                }
                top.join().unwrap()
            });
            assert_eq!(ran.code, 0, "{ran:?}");
            let frame = ran.json().remove(0);
            let puts = frame["ops"].as_array()?.iter().find(|kind| kind["op"] == "put")?;
            let has_puts = is_positive(&puts["ops_per_second"]) && is_positive(&puts["p99_ms"]);
            has_puts.then_some(frame)
        });
        for part in [&frame["total"], &frame["nodes"][0], &frame["shards"][0]] {
            assert!(is_positive(&part["ops_per_second"]), "{frame}");
        }
    }
}
