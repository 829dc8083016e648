//! The console's files, and the endpoints that it has of its own. `host/console/check.sh` drives the page.

use std::{collections::BTreeSet, fs, process::Command, time::Duration};

use raft_kv_tests::{
    Cluster, ClusterOptions, Metrics, Node, NodeOptions, cli, wait_for, workspace,
};
use serde_json::{Value, json};

const PATIENCE: Duration = Duration::from_secs(60);

/// Logs each command and query, but traps if it begins with `!`.
const LOUD: &str = r#"(module
    (@custom "raftkv" "name=loud\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "log" (func $log (param i32 i32 i32)))
    (memory (export "memory") 1)
    (func (export "apply") (export "query") (local $bytes i32)
        (loop $again
            (local.set $bytes (i32.wrap_i64 (call $next (i32.const 0) (i32.const 4096))))
            (if (i32.lt_s (local.get $bytes) (i32.const 0)) (then (return)))
            (if (i32.eq (i32.load8_u (i32.const 0)) (i32.const 33)) (then (unreachable)))
            (call $log (i32.const 2) (i32.const 0) (local.get $bytes))
            (br $again))))"#;

#[test]
fn the_built_console_is_not_stale() {
    let script = workspace().join("host/console/check.sh");
    let ran = Command::new(script).arg("fresh").output().unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
}

#[test]
fn a_node_names_its_console_and_serves_its_files_under_a_strict_policy() {
    let node = Node::start();
    let line = format!("the console is at {}/console/", node.endpoint());
    wait_for("the address", PATIENCE, || node.stderr().contains(&line).then_some(()));
    let mut bytes = 0;
    for file in fs::read_dir(workspace().join("host/console/dist")).unwrap() {
        let file = file.unwrap();
        let target = match file.file_name().to_str().unwrap() {
            "checksum" => continue,
            "index.html" => "/console/".to_owned(),
            name => format!("/console/{name}"),
        };
        let answer = node.http().get(&target).unwrap();
        assert_eq!(answer.text(), fs::read_to_string(file.path()).unwrap(), "{target}");
        bytes += answer.text().len();
        let policy = answer.header("content-security-policy").unwrap();
        assert!(policy.starts_with("default-src 'none';") && !policy.contains("unsafe"));
        assert!(policy.contains("connect-src 'self';") && policy.contains("ancestors 'none'"));
        assert_eq!(answer.header("x-content-type-options"), Some("nosniff"));
        let known = [("if-none-match", answer.header("etag").unwrap())];
        let again = node.http().request_with_headers("HEAD", &target, &known, b"").unwrap();
        assert_eq!(again.status, 304, "{target}");
    }
    assert!((1..1 << 19).contains(&bytes), "the files have {bytes} bytes");
    assert_eq!(node.http().get("/console").unwrap().header("location"), Some("console/"));
    assert_eq!(node.http().get("/console/../status").unwrap().error().0, "unknown_path");
    assert_eq!(node.http().request("PUT", "/console/", b"").unwrap().status, 405);
}

#[test]
fn the_root_leads_a_browser_to_the_console_and_stays_a_probe_for_others() {
    let node = Node::start();
    let ask =
        |types| node.http().request_with_headers("GET", "/", &[("accept", types)], b"").unwrap();
    let page = ask("text/html,application/xhtml+xml,*/*;q=0.8");
    assert_eq!((page.status, page.header("location")), (307, Some("console/")));
    for types in ["*/*", "text/html, image/gif, image/jpeg, */*; q=0.2"] {
        assert_eq!(ask(types).text(), node.http().get("/readyz").unwrap().text());
    }
}

#[test]
fn keyspaces_and_shards_have_one_measure_of_size_with_the_latest_writes_in_it() {
    let node = NodeOptions::new().shards(1).start();
    let run = |line: &str| cli::run(&node.endpoint(), line.split(' ')).text();
    run("keyspace create empty");
    assert_eq!(node.http().request("PUT", "/kv/k", &[7; 300 << 10]).unwrap().status, 200);
    let sizes = |kind: &str, field: &str| {
        let list = node.http().get(&format!("/admin/{kind}")).unwrap().json();
        let items = list[format!("{kind}s")].as_array().unwrap().iter();
        Vec::from_iter(items.map(|one| one[field].as_u64()))
    };
    // The key, the version and the value.
    let expected = [Some(1 + 8 + (300 << 10)), Some(0)];
    wait_for("the count", PATIENCE, || (sizes("keyspace", "data_bytes") == expected).then_some(()));
    assert_eq!(sizes("shard", "data_bytes"), expected);
    // These stay the size of the files, in which the value is compressed if it is there at all.
    assert!(sizes("keyspace", "bytes")[0] < expected[0]);
    assert!(Metrics::of(&node).sum("raftkv_keyspace_bytes", &[]) < 300_000.0);
    for line in ["keyspace list", "shard list", "shard show shard_0", "status"] {
        assert!(run(line).contains("300.0 KiB"), "{}", run(line));
    }
}

#[test]
fn a_keyspace_is_unavailable_while_its_shards_have_no_majority() {
    let mut cluster = ClusterOptions::new().node(NodeOptions::new().shards(2)).start();
    let endpoint = cluster.node(0).endpoint();
    let wait_for_state = |state: &str| {
        wait_for(state, PATIENCE, || {
            let list = cli::run(&endpoint, ["keyspace", "list"]).text();
            list.ends_with(&format!("  {state}\n")).then_some(())
        });
    };
    wait_for_state("serving");
    cluster.stop_balancer();
    assert_eq!(
        cluster.request(0, "DELETE", "/admin/shard/shard_1/replica/node2?replicas=2", "").status,
        200
    );
    cluster.kill(2);
    wait_for_state("partly unavailable");
    cluster.kill(1);
    wait_for_state("unavailable");
    let view = cluster.request(0, "GET", "/admin/keyspace/default", "").json();
    assert_eq!(view["unavailable_shards"], json!(["shard_0", "shard_1"]));
    assert_eq!(view["state"], "serving");
}

#[test]
fn one_node_gives_the_history_of_another_or_says_why_not() {
    let mut cluster = Cluster::start();
    let target = "/admin/node/node3/history";
    let history = wait_for("a sample", PATIENCE, || {
        let answer = cluster.request(0, "GET", target, "");
        assert_eq!(answer.status, 200);
        Some(answer.json()).filter(|history| history["samples"][0].is_object())
    });
    let (sample, limit) = (&history["samples"][0], history["memory_limit_bytes"].as_u64().unwrap());
    assert!(sample["cpu_cores"].as_f64() > Some(0.0), "{history}");
    assert!((1 << 20..limit).contains(&sample["memory_bytes"].as_u64().unwrap()), "{history}");
    cluster.kill(2);
    let without = cluster.request(0, "GET", target, "").json();
    assert!(without["missing"].is_string() && without["samples"] == json!([]), "{without}");
    assert_eq!(cluster.request(0, "GET", "/admin/node/nobody/history", "").status, 404);
}

fn texts(cluster: &Cluster, target: &str) -> Vec<String> {
    let log = cluster.request(0, "GET", target, "").json();
    let lines = log["lines"].as_array().unwrap().iter();
    lines.map(|line| line["text"].as_str().unwrap().to_owned()).collect()
}

/// The plugin's log without the backtraces, which follow their faults a moment later.
fn without_backtraces(cluster: &Cluster) -> Vec<String> {
    let mut lines = texts(cluster, "/admin/plugin-log");
    lines.retain(|line| !line.starts_with("backtrace: "));
    lines
}

#[test]
fn one_node_gives_the_counters_and_the_plugin_log_of_all_and_names_those_that_are_missing() {
    let node = NodeOptions::new().shards(1).plugin_module(wat::parse_str(LOUD).unwrap());
    let mut cluster = ClusterOptions::new().node(node).start();
    for (place, command, status) in [(1, "one", 200), (2, "two", 200), (2, "!", 500)] {
        assert_eq!(cluster.request(place, "POST", "/apply/k", command).status, status);
    }
    let activity = |cluster: &Cluster| cluster.request(0, "GET", "/admin/activity", "").json();
    let nodes = wait_for("all replicas to apply", PATIENCE, || {
        let nodes = activity(&cluster)["nodes"].take();
        let has_failed = |node: &&Value| node["replicas"]["shard_0"]["faults"] == 1;
        (nodes.as_object()?.values().filter(has_failed).count() == 3).then_some(nodes)
    });
    let loads = ["node1", "node2", "node3"].map(|node| &nodes[node]["load"]["shard_0"]);
    assert_eq!(json!(loads), json!([null, 1, 2]));
    let third = &nodes["node3"];
    let age = third["replicas"]["shard_0"]["last_fault_age_ms"].as_u64().unwrap();
    assert!(age < third["uptime_ms"].as_u64().unwrap());
    let buckets = third["operations"][0]["buckets"].as_array().unwrap();
    assert_eq!(buckets.iter().filter_map(Value::as_u64).sum::<u64>(), 2);
    assert_eq!(buckets.len(), third["bucket_micros"].as_array().unwrap().len() + 1);
    assert_eq!(third["errors"], json!({"plugin_fault": 1}));
    let mut plugins = third["plugins"].as_array().unwrap().iter();
    let loud = plugins.find(|plugin| plugin["name"] == "loud").unwrap();
    assert_eq!(loud["commands"], json!({"ok": 2, "trap": 1}));

    let lines = without_backtraces(&cluster);
    assert!(
        lines.len() == 3 && lines[..2] == ["one", "two"] && lines[2].contains("trap"),
        "{lines:?}"
    );
    let (all, last) = wait_for("a read during which no backtrace arrives", PATIENCE, || {
        let [before, last, after] =
            ["", "?limit=2", ""].map(|query| texts(&cluster, &format!("/admin/plugin-log{query}")));
        (before == after).then_some((after, last))
    });
    assert_eq!(last, all[all.len() - 2..]);
    assert_eq!(cluster.request(0, "POST", "/admin/keyspace", r#"{"keyspace":"b"}"#).status, 200);
    assert_eq!(texts(&cluster, "/ks/b/admin/plugin-log"), [""; 0]);

    cluster.kill(2);
    let without = activity(&cluster);
    assert!(without["missing"]["node3"].is_string() && without["nodes"]["node3"].is_null());
    assert_eq!(without_backtraces(&cluster), lines);

    // Only the node that runs a query has its line.
    for (place, query) in [(0, "first"), (1, "second")] {
        let target = "/query/k?stale=true";
        assert_eq!(cluster.request(place, "POST", target, query).status, 200);
    }
    wait_for("the lines of both nodes", PATIENCE, || {
        let lines = texts(&cluster, "/admin/plugin-log");
        ["first", "second"].iter().all(|query| lines.iter().any(|line| line == query)).then_some(())
    });
}

#[test]
fn the_console_offers_every_shipped_plugin() {
    let text = fs::read_to_string(workspace().join("host/console/src/shipped.json")).unwrap();
    let offered: BTreeSet<String> = serde_json::from_str(&text).unwrap();
    let shipped = fs::read_dir(workspace().join("plugins/dist")).unwrap().filter_map(|file| {
        let file = file.unwrap().file_name().into_string().unwrap();
        Some(file.strip_suffix(".wasm")?.split('-').next()?.to_owned())
    });
    assert_eq!(offered, shipped.collect(), "edit host/console/src/shipped.json, and rebuild");
}

/// Fails each command with the SDK's code `UNREADABLE`.
const ILLITERATE: &str = r#"(module
    (@custom "raftkv" "name=illiterate\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "fail" (func $fail (param i32 i32 i32)))
    (memory (export "memory") 1)
    (func (export "apply") (export "query")
        (loop $again
            (if (i32.lt_s (i32.wrap_i64 (call $next (i32.const 0) (i32.const 4096))) (i32.const 0))
                (then (return)))
            (call $fail (i32.const 1000002) (i32.const 0) (i32.const 0))
            (br $again))))"#;

#[test]
fn unreadable_data_has_the_cause_on_which_the_alerts_fire() {
    let node = NodeOptions::new().plugin_module(wat::parse_str(ILLITERATE).unwrap()).start();
    assert_ne!(node.http().request("POST", "/apply/k", b"x").unwrap().status, 200);
    let errors =
        Metrics::of(&node).sum("raftkv_operation_errors_total", &[r#"cause="plugin_fault""#]);
    assert_eq!(errors, 1.0);
}

/// The names of metrics in a text: its words with the prefix of one.
fn metrics_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with("raftkv_") || word.starts_with("process_")).collect()
}

#[test]
fn every_metric_of_the_dashboard_and_the_alerts_exists() {
    // Some series need a certificate, a peer, or a difference between nodes.
    let certs = tempfile::tempdir().unwrap();
    let folder = certs.path().to_str().unwrap();
    for command in [&["init"][..], &["node", "a"]] {
        assert_eq!(cli::run("", [&["certs", "--dir", folder], command].concat()).code, 0);
    }
    let options = NodeOptions::new()
        .arg("--tls-mode=allow")
        .arg(format!("--tls-cert={folder}/a.crt"))
        .arg("--zone=east")
        .arg(format!("--tls-key={folder}/a.key"));
    let cluster = ClusterOptions::new().nodes(2).node(options).start();
    assert_eq!(cluster.request(0, "PUT", "/kv/k", "v").status, 200);
    let files = cluster.node(1).data_dir().join("conf.d");
    fs::create_dir_all(&files).unwrap();
    fs::write(files.join("endpoints.toml"), "[endpoints.a]\nurl = \"http://127.0.0.1:1\"").unwrap();
    let pages = wait_for("the leader of meta to compare the nodes", PATIENCE, || {
        let pages = [0, 1].map(|place| Metrics::of(cluster.node(place)).text().to_owned());
        Some(pages.join("\n")).filter(|pages| pages.contains("raftkv_differences{"))
    });
    let samples = pages.lines().filter_map(|line| line.split(['{', ' ']).next());
    let served: BTreeSet<&str> = samples.collect();
    for file in ["grafana-dashboard.json", "alerts.yml"] {
        let text = fs::read_to_string(workspace().join("packaging/monitoring").join(file)).unwrap();
        let used = metrics_in(&text);
        assert!(used.len() > 10, "{file}: {used:?}");
        assert_eq!(Vec::from_iter(used.difference(&served)), [&""; 0], "{file}");
    }
}
