//! Shadow trials, replays, backtraces and profiles of plugins in Rust.

use std::{env, fs, path::Path, process::Command};

use raft_kv_tests::{
    Cluster, Node, NodeOptions,
    cli::Ran,
    reruns::{
        Checks, LITTLE_FUEL, Trial, assert_logged_stack, assert_tested_stack, lower_fuel, post,
        replay,
    },
};

use super::edit;
use crate::{
    objects::{Language, deploy_seats, new_project, tool, with_seats},
    stdout_of,
};

const SOURCE: &str = include_str!("pageviews.rs.txt");
const BUG: &str = "if amount % 10 == 0 { self.total = amount } else { self.total += amount }";
const MENDED: &str = "self.total += amount;";
const KIT_TEST: &str = r#"
#[test]
fn the_example_passes() {
    let mut counters = raft_kv_sdk::testing::TestObjects::<pageviews::Counter>::new();
    let replayed = counters.replay("example.record");
    assert!(replayed.passes(), "{replayed}");
}"#;
/// A method, its argument with a value that makes it fault, and the function that it calls.
const FAULTS: [(&str, &str, u64, &str); 3] = [
    ("divide", "by", 0, "quotient"),
    ("spin", "turns", 1 << 40, "stir"),
    ("share", "among", 100_000_000, "allocate"),
];

/// Builds the project, and keeps its module under this name.
fn build(project: &Path, name: &str) {
    stdout_of(&mut tool(project, "build"));
    fs::copy(project.join("target/pageviews.wasm"), project.join(name)).unwrap();
}

/// Deploys a module with a trial. Each answer shows that the object has the sum of all its amounts.
fn deploy(project: &Path, node: &Node, module: &str, totals: &mut [u64; 5]) -> Trial {
    let words = format!("deploy {module} --shadow 2s --no-canary --endpoints {}", node.endpoint());
    Trial::run(&mut tool(project, &words), |round| {
        for (key, total) in totals.iter_mut().enumerate() {
            let amount = 1 + (round + 2 * key as u64) % 20;
            *total += amount;
            let call = |method: &str, body: &str| {
                post(node, &format!("pageviews/objects/t{key}/{method}"), body)
            };
            assert_eq!(call("add", &format!(r#"{{"amount": {amount}}}"#)), total.to_string());
            assert_eq!(call("total", "{}"), total.to_string());
        }
    })
}

fn native_test(project: &Path) -> Ran {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    Ran::of(cargo.current_dir(project).args(["test", "--test", "replay"]))
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_trial_stops_a_bug_whose_example_replays_offline_and_faults_name_their_functions() {
    let (folder, node) = (tempfile::tempdir().unwrap(), NodeOptions::new().shards(1).start());
    new_project(folder.path(), "pageviews");
    let project = &folder.path().join("pageviews");
    let write = |file: &str, text: &str| fs::write(project.join(file), text).unwrap();
    write("tests/replay.rs", KIT_TEST);
    write("src/lib.rs", &SOURCE.replace(BUG, MENDED));
    build(project, "running.wasm");
    stdout_of(&mut tool(project, &format!("deploy running.wasm --endpoints {}", node.endpoint())));
    lower_fuel(&node, "pageviews");
    write("src/lib.rs", SOURCE);
    edit(project, "Cargo.toml", "0.1.0", "0.2.0");
    build(project, "wrong.wasm");

    let (mut checks, mut totals) = (Checks::default(), [0; 5]);
    checks.run("the trial of the bug", || {
        let trial = deploy(project, &node, "wrong.wasm", &mut totals);
        fs::copy(project.join(trial.example("add")), project.join("example.record")).unwrap();
        trial.assert_stops();
        trial.assert_differs_in("add", &["answers", "writes"]);
        trial.assert_differs_in("total", &[]);
        assert_eq!(trial.list("uncalled"), ["divide", "share", "spin"]);
    });
    checks.run("the example on the bug", || {
        replay(&mut tool(project, "replay example.record"), "differs");
        let ran = native_test(project);
        assert!(ran.code != 0 && ran.text().contains("this build"), "{}{}", ran.text(), ran.stderr);
    });
    edit(project, "src/lib.rs", BUG, MENDED);
    build(project, "mended.wasm");
    checks.run("the example on the mended code", || {
        replay(&mut tool(project, "replay example.record"), "same");
        let ran = native_test(project);
        assert!(ran.code == 0 && ran.text().contains("1 passed"), "{}{}", ran.text(), ran.stderr);
    });
    checks.run("the running code under a new version", || {
        deploy(project, &node, "mended.wasm", &mut totals).assert_passes("same", &["add", "total"]);
        let shown = node.http().get("/admin/keyspace/pageviews").unwrap().json();
        assert_eq!(shown["plugin"]["version"], "0.2.0");
    });

    for (method, argument, value, function) in FAULTS {
        checks.run(&format!("{method} in test"), || {
            write("commands.txt", &format!(r#"{method} {{"{argument}": {value}}}"#));
            let test = format!("test running.wasm {LITTLE_FUEL}");
            assert_tested_stack(&mut tool(project, &test), &[function, method]);
        });
        checks.run(&format!("{method} in plugin logs"), || {
            let call = format!("object call k {method} {argument}={value}");
            assert_logged_stack(&node, "pageviews", &call, &[function, method]);
        });
    }
    checks.run("the profile", || {
        write("commands.txt", "add {\"amount\": 1}\nspin {\"turns\": 100000}");
        let bench = "bench running.wasm --profile --duration 100ms --output json";
        let profile = Ran::of(&mut tool(project, bench)).json().remove(0);
        assert_eq!(profile["methods"][0]["method"], "spin", "{profile}");
        assert_eq!(profile["functions"][0]["function"], "pageviews::stir", "{profile}");
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn the_example_seats_agrees_with_itself_under_load() {
    let cluster = Cluster::start();
    cluster.stop_balancer();
    let node = cluster.node(0);
    deploy_seats(Language::Rust, &node.endpoint());
    let mut deploy = with_seats(Language::Rust, &format!("deploy --endpoints {}", node.endpoint()));
    Trial::of_itself(&mut deploy, &["hold", "taken"], |round| {
        let hold = format!(r#"{{"seat": "{round}", "who": "ada", "seconds": 1}}"#);
        post(node, "seats/objects/show/hold", &hold);
        post(node, "seats/objects/show/taken", "{}");
    });
    cluster.assert_replicas_identical().await;
}
