//! The load generator against a node in this process.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../../tests/common/mod.rs"]
mod common;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Output,
    time::Duration,
};

use common::{BATCH_KEY, Running, dead_endpoint, eventually, not_leader};
use raft_kv_proto::{
    status_with_detail,
    v1::{OutcomeUnknown, error_detail::Detail},
};
use serde_json::{Value, json};
use tokio::{net::TcpListener, process::Command, time::timeout};
use tonic::{Code, Status};

/// The deadline for a run, however the cluster behaves.
const LONGEST_RUN: Duration = Duration::from_secs(30);

/// Runs the program for 900 ms a phase with these arguments, separated by blanks.
async fn run(endpoints: &str, arguments: &str) -> Output {
    run_in(Path::new("."), endpoints, arguments).await
}

async fn run_in(folder: &Path, endpoints: &str, arguments: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raft-kv-benchmark"));
    let ran = command
        .current_dir(folder)
        .args([
            "--endpoints",
            endpoints,
            "--duration",
            "900ms",
            "--concurrency",
            "4",
            "--keys",
            "1000",
        ])
        .args(arguments.split_whitespace())
        .kill_on_drop(true)
        .output();
    timeout(LONGEST_RUN, ran).await.unwrap().unwrap()
}

/// A test's own folder, emptied of the files of its previous run.
fn empty_folder(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).unwrap();
    folder
}

/// Without the line that only a development build prints.
fn stderr(ran: &Output) -> String {
    let lines = str::from_utf8(&ran.stderr).unwrap().split_inclusive('\n');
    lines.filter(|line| !line.starts_with("warning: development build (")).collect()
}

/// The report of a run that ended with this code.
fn report(ran: &Output, code: i32) -> Value {
    assert_eq!(ran.status.code(), Some(code), "{ran:?}");
    serde_json::from_slice(&ran.stdout).unwrap()
}

#[tokio::test]
async fn each_phase_has_figures_of_its_own() {
    let node = Running::start().await;
    let ran = run(&node.endpoint(), "--ops put,get,mixed --connections 3 --output json").await;
    let report = report(&ran, 0);
    assert_eq!(report["connections"], 3);
    assert_eq!(report["duration_seconds"], 0.9);
    let phases = report["phases"].as_array().unwrap();
    let names: Vec<&Value> = phases.iter().map(|phase| &phase["phase"]).collect();
    assert_eq!(names, ["put", "get", "mixed"]);
    for phase in phases {
        let operations = phase["operations"].as_u64().unwrap();
        assert!(operations > 0, "{phase}");
        assert_eq!(phase["calls"], operations);
        assert_eq!((&phase["failed"], &phase["missing"]), (&json!(0), &json!(0)), "{phase}");
        let rate = phase["operations_per_second"].as_f64().unwrap();
        assert!((rate * 0.9 - operations as f64).abs() < 0.01, "{phase}");
        let latency = |name: &str| phase["latency_ms"][name].as_f64().unwrap();
        assert!(latency("p50") <= latency("p99") && latency("p99") <= latency("max"), "{phase}");
    }
    assert!(node.node.has("key-0000000000000000") && node.node.has("key-00000000000003e7"));
    assert!(!node.node.has("key-00000000000003e8"));
}

#[tokio::test]
async fn the_table_has_a_row_for_each_phase() {
    let node = Running::start().await;
    let ran = run(&node.endpoint(), "--value-size 10").await;
    assert_eq!(ran.status.code(), Some(0), "{ran:?}");
    let table = String::from_utf8(ran.stdout).unwrap();
    let starts: Vec<&str> =
        table.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(starts, ["raftkv", "concurrency", "900ms", "PHASE", "put", "get"], "{table}");
    assert!(table.contains("values of 10 bytes"), "{table}");
}

#[tokio::test]
async fn a_batch_counts_its_operations() {
    let node = Running::start().await;
    let ran = run(&node.endpoint(), "--ops put,get --batch 10 --output json").await;
    for phase in report(&ran, 0)["phases"].as_array().unwrap() {
        let calls = phase["calls"].as_u64().unwrap();
        assert!(calls > 0, "{phase}");
        assert_eq!(phase["operations"], calls * 10);
        assert_eq!(phase["failed"], 0);
    }
}

#[tokio::test]
async fn gets_of_keys_that_were_not_loaded_are_said_to_be_missing() {
    let node = Running::start().await;
    let ran = run(&node.endpoint(), "--ops get --no-load --output json").await;
    let phase = &report(&ran, 0)["phases"][0];
    assert_ne!(phase["missing"], 0);
    assert_eq!(phase["missing"], phase["operations"]);
}

#[tokio::test]
async fn errors_are_counted_by_kind() {
    let node = Running::start().await;
    // Callers pause after a failure, so these faults outlast the warm-up but not the phase.
    let faults = (0..25).flat_map(|_| [not_leader(""), Status::internal("the disk is gone")]);
    node.node.fail_next(faults);
    let ran = run(&node.endpoint(), "--ops put --output json").await;
    let phase = &report(&ran, 0)["phases"][0];
    assert_ne!(phase["operations"], 0);
    let count = |kind: &str| phase["errors"][kind]["operations"].as_u64().unwrap();
    assert_eq!(phase["failed"], count("NotLeader") + count("Internal"));
    assert_eq!(phase["errors"]["Internal"]["message"], "the disk is gone");
}

#[tokio::test]
async fn an_unknown_outcome_is_not_counted_as_a_plain_refusal() {
    let node = Running::start().await;
    let detail = Detail::OutcomeUnknown(OutcomeUnknown::default());
    node.node.fail_next(vec![status_with_detail(Code::Unavailable, "cut off", detail); 10_000]);
    let ran = run(&node.endpoint(), "--ops put --output json").await;
    assert_eq!(report(&ran, 3)["phases"][0]["errors"]["OutcomeUnknown"]["message"], "cut off");
}

#[tokio::test]
async fn a_phase_without_a_success_is_exit_code_3() {
    let node = Running::start().await;
    node.node.fail_next(vec![Status::unavailable("no quorum"); 10_000]);
    let ran = run(&node.endpoint(), "--ops put --output json").await;
    let phase = &report(&ran, 3)["phases"][0];
    assert_eq!(phase["operations"], 0);
    assert_eq!(phase["errors"]["Unavailable"]["message"], "no quorum");
    assert_eq!(stderr(&ran), "error: every put failed: see the errors in the figures\n");

    let ran = run(&node.endpoint(), "--ops get").await;
    assert_eq!(ran.status.code(), Some(3));
    assert!(stderr(&ran).contains("cannot load the keys: no quorum (Unavailable)"), "{ran:?}");
}

#[tokio::test]
async fn endpoints_that_do_not_answer_are_left_out() {
    let (node, dead) = (Running::start().await, dead_endpoint().await);
    let both = format!("{dead},{}", node.endpoint());
    let ran = run(&both, "--ops put --output json").await;
    let report = report(&ran, 0);
    assert_eq!(report["endpoints"], json!([node.endpoint()]));
    assert_eq!(report["phases"][0]["failed"], 0);
    assert!(stderr(&ran).starts_with(&format!("{dead} is left out")), "{ran:?}");

    let ran = run(&dead, "").await;
    assert_eq!((ran.status.code(), ran.stdout.len()), (Some(3), 0), "{ran:?}");
    assert!(stderr(&ran).starts_with(&format!("error: no node answers at {dead}: is it running?")));
}

#[tokio::test]
async fn a_node_that_never_answers_does_not_hold_the_run_up() {
    // The kernel accepts connections, but nothing serves them.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = silent.local_addr().unwrap().to_string();
    let ran = run(&endpoint, "--ops put --timeout 50ms --output json").await;
    let phase = &report(&ran, 3)["phases"][0];
    assert_eq!(phase["latency_ms"], Value::Null);
    assert_eq!(phase["errors"]["Timeout"]["message"], "no answer within 50ms");
}

#[tokio::test]
async fn an_open_loop_sends_no_more_than_its_rate() {
    let node = Running::start().await;
    let ran = run(&node.endpoint(), "--ops put --rate 100 --output json").await;
    let report = report(&ran, 0);
    assert_eq!(report["rate"], 100);
    // 99 calls are due in the 990 ms of warm-up and phase; rounding may add one.
    let due = node.node.requests() as u64 + report["phases"][0]["unsent"].as_u64().unwrap();
    assert!((99..=100).contains(&due), "{due}: {report}");
}

#[tokio::test]
async fn a_stall_shows_in_the_median_of_an_open_loop() {
    const KEY: &str = "key-0000000000000000";
    let node = Running::start().await;
    let endpoint = node.endpoint();
    let mut command = Command::new(env!("CARGO_BIN_EXE_raft-kv-benchmark"));
    let arguments = "--ops put --keys 1 --concurrency 1 --rate 100 --duration 2s --timeout 2s";
    command.args(["--endpoints", &endpoint, "--output", "json"]).kill_on_drop(true);
    // The 30th call is past the warm-up. From then on the only caller is stuck, and the calls
    // behind it are most of the phase.
    let stall = async {
        eventually("30 calls have arrived", || node.node.requests() >= 30).await;
        node.node.hold(KEY);
    };
    let ran = timeout(LONGEST_RUN, command.args(arguments.split_whitespace()).output());
    let (ran, ()) = tokio::join!(ran, stall);
    let phase = &report(&ran.unwrap().unwrap(), 0)["phases"][0];
    assert!(phase["unsent"].as_u64().unwrap() > 100, "{phase}");
    assert!(phase["latency_ms"]["p50"].as_f64().unwrap() > 100.0, "{phase}");
}

#[tokio::test]
async fn ycsb_reads_only_records_that_exist_and_reports_each_kind() {
    let node = Running::start().await;
    for via in ["unary", "client"] {
        let arguments = format!("--workload d,e,f --via {via} --value-size 10 --output json");
        let report = report(&run(&node.endpoint(), &arguments).await, 0);
        let expected = [
            ("ycsb-d", "latest", ["read", "insert"]),
            ("ycsb-e", "zipfian", ["scan", "insert"]),
            ("ycsb-f", "zipfian", ["read", "rmw"]),
        ];
        for (place, (name, distribution, kinds)) in expected.into_iter().enumerate() {
            let phase = &report["phases"][place];
            assert_eq!(phase["phase"], name);
            assert_eq!(phase["distribution"], distribution);
            assert_eq!((&phase["failed"], &phase["missing"]), (&json!(0), &json!(0)), "{phase}");
            let count = |kind: &str| phase["kinds"][kind]["operations"].as_u64().unwrap_or(0);
            assert_eq!(phase["operations"], count(kinds[0]) + count(kinds[1]), "{phase}");
        }
    }
}

#[tokio::test]
async fn transfers_are_not_sent_to_another_plugin() {
    let node = Running::start().await;
    let ran = run(&node.endpoint(), "--workload transfer").await;
    assert_eq!(ran.status.code(), Some(3), "{ran:?}");
    assert!(stderr(&ran).contains("requires the ledger plugin"), "{ran:?}");
    assert_eq!(node.node.store.effects(), 0);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_cpu_time_of_the_servers_is_reported_per_operation() {
    let node = Running::start().await;
    let arguments = format!("--ops put --server-pids {} --output json", std::process::id());
    let phase = &report(&run(&node.endpoint(), &arguments).await, 0)["phases"][0];
    assert!(phase["server_cpu_us"].as_f64().unwrap() > 0.0, "{phase}");
}

#[tokio::test]
async fn the_page_has_the_printed_figures_and_charts_of_each_phase() {
    let (node, folder) = (Running::start().await, empty_folder("page"));
    let arguments = "--ops put,get --rate 200 --token s3cret --output json --report run.html";
    let report = report(&run_in(&folder, &node.endpoint(), arguments).await, 0);
    let page = fs::read_to_string(folder.join("run.html")).unwrap();
    for phase in report["phases"].as_array().unwrap() {
        let name = phase["phase"].as_str().unwrap();
        let row = format!("<tr><td>{name}</td><td>{}</td>", phase["operations"]);
        assert!(page.contains(&row), "{row}: {page}");
    }
    for series in ["line p50", "line p99", "line max", "area rate", "line all"] {
        assert_eq!(page.matches(&format!("class=\"{series}\" d=\"M")).count(), 2, "{series}");
    }
    assert!(page.contains(&node.endpoint()) && !page.contains("s3cret"), "{page}");
}

#[tokio::test]
async fn a_page_that_cannot_be_written_is_refused_before_the_run() {
    let (node, folder) = (Running::start().await, empty_folder("page-refused"));
    for (path, reason) in [("new/run.html", "its folder does not exist"), (".", "it is a folder")] {
        let ran = run_in(&folder, &node.endpoint(), &format!("--report {path}")).await;
        assert_eq!(ran.status.code(), Some(2), "{ran:?}");
        assert_eq!(stderr(&ran), format!("error: --report: cannot write {path}: {reason}\n"));
    }
    assert_eq!(node.node.requests(), 0);
}

#[tokio::test]
async fn a_run_that_fails_keeps_the_previous_page() {
    let (node, folder) = (Running::start().await, empty_folder("page-kept"));
    fs::write(folder.join("run.html"), "previous").unwrap();
    node.node.fail_next(vec![Status::unavailable("no quorum"); 10_000]);
    let ran = run_in(&folder, &node.endpoint(), "--ops put --report run.html").await;
    assert_eq!(ran.status.code(), Some(3), "{ran:?}");
    assert!(stderr(&ran).contains("run.html is not written"), "{ran:?}");
    assert_eq!(fs::read_to_string(folder.join("run.html")).unwrap(), "previous");
}

#[tokio::test]
async fn the_figures_are_printed_if_the_page_cannot_be_written_after_the_run() {
    let (node, folder) = (Running::start().await, empty_folder("page-lost"));
    let (endpoint, arguments) = (node.endpoint(), "--ops get --output json --report run.html");
    // The run cannot load its keys until the path has become a folder.
    node.node.hold(BATCH_KEY);
    let obstruct = async {
        eventually("the run has begun", || node.node.requests() > 0).await;
        fs::create_dir(folder.join("run.html")).unwrap();
        node.node.release(BATCH_KEY);
    };
    let (ran, ()) = tokio::join!(run_in(&folder, &endpoint, arguments), obstruct);
    assert_ne!(report(&ran, 3)["phases"][0]["operations"], 0);
    assert!(stderr(&ran).ends_with("cannot write run.html: it is a folder\n"), "{ran:?}");
}

#[tokio::test]
async fn bad_usage_is_exit_code_2() {
    for arguments in [
        "--ops fly",
        "--batch 0",
        "--target etcd --via client",
        "--timeout 5y",
        "--duration 1.5m",
        "--server-pids 0",
    ] {
        let ran = run("127.0.0.1:1", arguments).await;
        assert_eq!(ran.status.code(), Some(2), "{ran:?}");
    }
}

#[tokio::test]
async fn the_version_names_the_program_and_not_its_package() {
    let ran = run("http://127.0.0.1:1", "--version").await;
    assert!(ran.stdout.starts_with(b"raft-kv-benchmark "), "{ran:?}");
}
