//! Backtraces, recorded faults, profiles and the metrics of methods.

use std::fs;

use raft_kv_tests::{
    Metrics, NodeOptions,
    cli::{self, Ran},
    reruns::{
        Checks, LITTLE_FUEL, WITHIN, assert_logged_stack, assert_tested_stack, lower_fuel, post,
        replay,
    },
    wait_for,
};

use super::Project;
use crate::{objects::client, stdout_of};

const SOURCE: &str = include_str!("debugging.ts");
const SECRET: &str = "card-4711";
/// A call that faults, as a line of `commands.txt` and for the client, and the frames of its backtrace.
const FAULTS: [(&str, &str, [&str; 2]); 3] = [
    (
        r#"checkout {"card": "card-4711"}"#,
        "checkout card=card-4711",
        ["priceOf (src/index.ts:4)", "checkout (src/index.ts:24)"],
    ),
    (
        r#"work {"turns": 1000000000}"#,
        "work turns=1000000000",
        ["spin (src/index.ts", "work (src/index.ts:28)"],
    ),
    ("grow", "grow", ["hoard (src/index.ts", "grow (src/index.ts:32)"]),
];

#[test]
#[ignore = "needs other tools: make test-tools"]
fn faults_name_their_functions_and_replay_and_methods_have_profiles_and_metrics() {
    let (node, project) = (NodeOptions::new().shards(1).start(), Project::new("cart"));
    project.build_as("0.1.0", SOURCE);
    let endpoint = node.endpoint();
    stdout_of(&mut project.tool(&format!("deploy 0.1.0.wasm --endpoints {endpoint}")));
    lower_fuel(&node, "cart");
    let write = |commands: &str| fs::write(project.folder.join("commands.txt"), commands).unwrap();

    // The keys share a slot.
    post(&node, "cart/objects/c1/list", r#"{"item": "tea"}"#);
    post(&node, "cart/objects/%7Bc1%7Dneighbour/list", r#"{"item": "caviar"}"#);

    let mut checks = Checks::default();
    for (line, call, stack) in FAULTS {
        checks.run(&format!("{call} in test"), || {
            write(line);
            assert_tested_stack(
                &mut project.tool(&format!("test 0.1.0.wasm {LITTLE_FUEL}")),
                &stack,
            );
        });
        checks.run(&format!("{call} in plugin logs"), || {
            assert_logged_stack(&node, "cart", &format!("object call c1 {call}"), &stack);
        });
    }
    checks.run("records and logs", || {
        let folder = project.folder.join("faults");
        let save = ["--keyspace", "cart", "plugin", "faults", "--save", folder.to_str().unwrap()];
        wait_for("three records", WITHIN, || {
            (cli::run(&endpoint, save).text().matches(".record").count() == 3).then_some(())
        });
        let records = replay(&mut project.tool("replay faults"), "faults");
        assert!(records[0]["request"].as_str().unwrap().contains(SECRET), "{}", records[0]);
        for log in [node.stderr(), client(&endpoint, "--keyspace cart plugin logs")] {
            assert!(!log.contains(SECRET) && !log.contains(&hex::encode(SECRET)), "{log}");
        }
        let record = fs::read_to_string(folder.join("1.record")).unwrap();
        let has = |text: &str| record.contains(&hex::encode(text));
        assert_eq!(["tea", "neighbour", "caviar"].map(has), [true, false, false], "{record}");
        // The mended code reads a row that the recorded call did not read.
        project.write(&SOURCE.replace("+= priceOf(card)", r#"+= this.prices.get("tea") ?? 0"#));
        replay(&mut project.tool("replay faults/1.record"), "mended");
    });
    checks.run("the profile", || {
        write("checkout {\"card\": \"\"}\nwork {\"turns\": 5000}");
        let bench = "bench 0.1.0.wasm --profile --duration 100ms --output json";
        let profile = Ran::of(&mut project.tool(bench)).json().remove(0);
        assert_eq!(profile["methods"][0]["method"], "work", "{profile}");
        assert_eq!(profile["functions"][0]["function"], "spin", "{profile}");
        let graph = project.folder.join(profile["flame_graph"].as_str().unwrap());
        assert!(fs::read_to_string(graph).unwrap().contains("<title>spin"));
    });
    checks.run("the metrics", || {
        let sum = |name: &str, method: &str| {
            let labels = [r#"keyspace="cart""#, &format!(r#"method="{method}""#)];
            Metrics::of(&node).sum(&format!("raftkv_method_{name}_total"), &labels)
        };
        let before = sum("calls", "checkout");
        for _ in 0..3 {
            post(&node, "cart/objects/c2/checkout", r#"{"card": ""}"#);
        }
        assert_eq!(sum("calls", "checkout") - before, 3.0);
        assert_eq!(sum("faults", "checkout"), 1.0, "reruns do not count");
        assert!(sum("fuel", "work") > sum("fuel", "checkout") && sum("fuel", "checkout") > 0.0);
        assert_ne!(
            cli::run(&endpoint, ["--keyspace", "cart", "call", "c2", "invented {}"]).code,
            0
        );
        assert!(!Metrics::of(&node).text().contains("invented"));
    });
}
