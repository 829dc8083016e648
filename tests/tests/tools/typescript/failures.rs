//! Log lines and failures name the object and the method, whatever has called it.

use std::{collections::BTreeSet, time::Duration};

use raft_kv_tests::{NodeOptions, cli, reruns::lower_fuel, wait_for};
use serde_json::Value;

use super::Project;
use crate::stdout_of;

const PATIENCE: Duration = Duration::from_secs(60);

fn calls_in(lines: &[Value]) -> String {
    let call = |line: &Value| format!("{} {}", line["key"], line["method"]).replace('"', "");
    Vec::from_iter(BTreeSet::from_iter(lines.iter().map(call))).join(", ")
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn failures_of_timers_messages_callbacks_and_workflows_name_key_and_method() {
    let (node, project) = (NodeOptions::new().shards(1).start(), Project::new("clock"));
    project.write(include_str!("failures.ts"));
    stdout_of(&mut project.tool(&format!("deploy --endpoints {}", node.endpoint())));
    let run =
        |words: &str| cli::run(&node.endpoint(), format!("--keyspace clock {words}").split(' '));
    let get = |path: &str| node.http().get(&format!("/ks/clock/{path}")).unwrap();
    lower_fuel(&node, "clock");
    assert_eq!(run("object call refused refuse").code, 4);
    assert_eq!(run("object call a begin").code, 0);

    for (path, method) in
        [("admin/timer", "Bell.ring"), ("workflows", "nap"), ("objects/a/workflows/run", "nap")]
    {
        let remedy = format!("fuel, in the method {method}: do less");
        let shown = || Some(get(path).text().to_string()).filter(|text| text.contains(&remedy));
        let shown = wait_for(&remedy, PATIENCE, shown);
        let raise = "--keyspace clock plugin activate clock 0.1.0 --fuel 400000000`";
        assert!(shown.contains(raise), "{shown}");
        assert_eq!(shown.contains("a turn gets 10 times"), method == "nap", "{shown}");
    }
    let failed = wait_for("all failures", PATIENCE, || {
        let calls = calls_in(&run("--output json plugin logs --failures").json());
        (calls.split(", ").count() >= 5).then_some(calls)
    });
    assert_eq!(failed, "a armed, a nap, a refuse, b Bell.ring, c Bell.crack");
    let over_http = get("admin/plugin-log?key=a&failures=true").json();
    let of_a = calls_in(over_http["lines"].as_array().unwrap());
    assert_eq!(of_a, "a armed, a nap, a refuse, c Bell.crack");
    assert!(run("plugin logs").text().contains("clock 0.1.0: begun\n"));
    let lines = run("plugin logs --object a").text();
    assert!(lines.contains("clock 0.1.0: [a begin] begun\n"), "{lines}");
    assert!(lines.contains("[c Bell.crack, from a]") && !lines.contains("[b Bell"), "{lines}");
}
