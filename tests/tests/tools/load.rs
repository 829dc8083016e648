//! The load generator and the benchmark driver against real nodes. The ledger plugin needs a
//! compiler for wasm32, and the terminal needs Python.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use raft_kv_tests::{Etcd, Node, NodeOptions, binary, workspace};
use serde_json::{Value, json};

use crate::stdout_of;

fn build_ledger(folder: &Path) -> PathBuf {
    let script = workspace().join("scripts/build-plugins.sh");
    stdout_of(Command::new(script).arg("--out").arg(folder).arg("ledger"));
    folder.join("ledger.wasm")
}

/// The benchmark driver, with its programs and results in `folder`.
fn driver(folder: &Path) -> Command {
    let mut command = Command::new("python3");
    command.arg(workspace().join("benches/driver"));
    command.arg("--programs").arg(folder).arg("--results").arg(folder);
    command
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn transfers_conserve_money_over_several_runs() {
    let folder = tempfile::tempdir().unwrap();
    let node = NodeOptions::new().plugin(build_ledger(folder.path())).start();
    for way in ["--via=client", "--via=unary", "--route=leader"] {
        let report = stdout_of(
            Command::new(binary("raft-kv-benchmark"))
                .args(["--endpoints", &node.endpoint(), way, "--workload=transfer", "--keys=50"])
                .args(["--distribution=zipfian", "--duration=3s", "--output=json"]),
        );
        let report: Value = serde_json::from_str(&report).unwrap();
        assert_eq!(report["phases"][0]["failed"], 0, "{report}");
        assert_eq!(report["audit"]["accounts"], 50, "{report}");
        assert_eq!(report["audit"]["sum"], 500_000_000_000_u64, "{report}");
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn transactions_conserve_money_on_raftkv_and_on_etcd() {
    let (node, etcd) = (NodeOptions::new().default_plugin().shards(4).start(), Etcd::start());
    for (address, way, workload) in [
        (node.address(), "--via=client", "txn"),
        (node.address(), "--via=client", "txn-cas"),
        (etcd.address(), "--target=etcd", "txn-cas"),
    ] {
        let report = stdout_of(
            Command::new(binary("raft-kv-benchmark"))
                .args(["--endpoints", &address.to_string(), way, "--workload", workload])
                .args(["--keys=10", "--concurrency=4", "--duration=1s", "--output=json"]),
        );
        let report: Value = serde_json::from_str(&report).unwrap();
        assert_eq!(report["phases"][0]["failed"], 0, "{report}");
        assert_eq!(report["audit"]["sum"], 100_000_000_000_u64, "{report}");
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_terminal_shows_the_progress_of_a_phase() {
    let node = Node::start();
    let screen = stdout_of(
        Command::new("python3")
            .args(["-c", "import pty, sys; pty.spawn(sys.argv[1:])"])
            .arg(binary("raft-kv-benchmark"))
            .args(["--endpoints", &node.endpoint(), "--ops=put", "--duration=2s"])
            .env("TERM", "xterm"),
    );
    assert!(screen.contains("warming up") && screen.contains(" ops/s, "), "{screen}");
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_comparison_replaces_its_part_of_the_page_with_what_it_prints() {
    let folder = tempfile::tempdir().unwrap();
    for name in ["raft-kv", "raft-kv-benchmark"] {
        symlink(binary(name).canonicalize().unwrap(), folder.path().join(name)).unwrap();
    }
    let page = folder.path().join("page.md");
    let framed = |text: &str| {
        format!("before\n<!-- comparison: begin -->\n{text}<!-- comparison: end -->\nafter\n")
    };
    fs::write(&page, framed("old\n")).unwrap();
    let printed = stdout_of(
        driver(folder.path())
            .args(["peers", "--page"])
            .arg(&page)
            .envs([("COMPARE_ROUNDS", "1"), ("COMPARE_DURATION", "1s"), ("COMPARE_CALLERS", "4")])
            .envs([("COMPARE_KEYS", "100"), ("COMPARE_ACCOUNTS", "100")]),
    );
    assert_eq!(fs::read_to_string(page).unwrap(), framed(&printed));
    // Two ways to put, three to get with and without leases, a put and a get on one shard, and two
    // distributions of transfers.
    assert_eq!(printed.matches("| RaftKV, ").count(), 12, "{printed}");
    assert!(printed.contains("\nMachine: "), "{printed}");
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_table_has_medians_and_the_median_of_each_rounds_ratio() {
    let folder = tempfile::tempdir().unwrap();
    let samples = [(100, 900), (200, 400), (1000, 3000)].map(|(etcd, client)| {
        [
            json!({"work": "put 1", "system": "etcd", "rate": etcd, "cpu": 80, "errors": 0}),
            json!({"work": "put 1", "system": "RaftKV", "rate": client, "cpu": 20, "errors": 1,
                "p50": 1, "p99": 2, "p99_9": null}),
        ]
    });
    let results = json!({"options": {}, "samples": samples.concat(), "finished": true});
    fs::write(folder.path().join("peers.json"), results.to_string()).unwrap();
    let table = stdout_of(driver(folder.path()).args(["peers", "--draw"]));
    let cells: Vec<&str> = table.lines().last().unwrap().split('|').map(str::trim).collect();
    assert_eq!(cells[4..12], ["900", "1.00", "2.00", "-", "20.0", "3", "3.00", "0.25"], "{table}");
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_whole_page_is_of_one_build_and_lists_its_losses() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let marked = |name: &str| format!("<!-- {name}: begin -->\nstale\n<!-- {name}: end -->\n");
    let sections = "origin losses objects comparison real-size cores clients fuel workflows transactions messages live \
        sleepers age storage cold shards scale-out watch etcd-api etcd-watches figures keyspaces keyspace-cost overload backup history width shadow recovery strain tls plugin-cost large";
    fs::create_dir(path("docs")).unwrap();
    fs::create_dir(path("page")).unwrap();
    fs::write(path("docs/page.md"), sections.split(' ').map(marked).collect::<String>()).unwrap();
    fs::write(path("README.md"), marked("performance")).unwrap();
    let save = |scenario: &str, build: &str, samples: &[Value]| {
        let origin = format!("Measured with RaftKV {build}.");
        let results =
            json!({"options": {}, "origin": origin, "samples": samples, "finished": true});
        fs::write(path(&format!("page/{scenario}.json")), results.to_string()).unwrap();
    };
    let rates = [("RaftKV, TypeScript", 100), ("Restate", 25), ("workerd", 400)];
    save(
        "objects",
        "one",
        &rates.map(|(system, rate)| json!({"work": "rows", "system": system, "rate": rate})),
    );
    save("cores", "one", &[]);
    let mut draw = driver(folder.path());
    stdout_of(draw.args(["page", "--draw", "--page"]).arg(path("docs/page.md")));
    let page = fs::read_to_string(path("docs/page.md")).unwrap();
    assert!(page.contains("| rows | RaftKV, TypeScript | **workerd**: rate 0.25 |"), "{page}");
    let opening = page.split("## Method").next().unwrap();
    assert!(opening.contains("0.25 × workerd") && !opening.contains("Restate"), "{opening}");
    assert!(page.matches("RaftKV one").count() == 1 && !page.contains("stale"), "{page}");
    let readme = fs::read_to_string(path("README.md")).unwrap();
    assert!(readme.contains("4.0 × Restate, 0.25 × workerd"), "{readme}");

    save("cores", "two", &[]);
    let refusal = String::from_utf8(draw.output().unwrap().stderr).unwrap();
    assert!(refusal.contains("is of another build or machine"), "{refusal}");
    assert_eq!(fs::read_to_string(path("docs/page.md")).unwrap(), page);
}
