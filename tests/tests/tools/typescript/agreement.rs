//! One table of cases ends alike on a node and in the test kit. The SDK's own tests give it to the Rust kit.

#[path = "../../../fixtures/calls.rs"]
mod calls;

use std::{
    fs,
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use raft_kv_tests::{MockEndpoint, NodeOptions, wait_for};
use serde_json::json;

use super::Project;
use crate::{objects::client, stdout_of};

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_table_of_cases_ends_alike_on_a_node_and_in_the_kit() {
    let project = Project::new("probe");
    project.write(include_str!("agreement/probe.ts"));
    stdout_of(&mut project.tool("build"));
    let write = |file: &str, text: &str| fs::write(project.folder.join(file), text).unwrap();
    fs::copy(project.folder.join("target/probe.wasm"), project.folder.join("probe.wasm")).unwrap();
    write("calls.json", calls::TABLE);
    write("tests/counter.test.ts", include_str!("agreement/probe.test.ts"));
    stdout_of(&mut project.tool("test"));
    on_a_node(&project);
}

fn on_a_node(project: &Project) {
    let service = Arc::new(Mutex::new(calls::Service::new()));
    let shared = Arc::clone(&service);
    let api = MockEndpoint::start(move |request| {
        let (response, delay) = shared.lock().unwrap().answer(request);
        thread::sleep(delay);
        Some(response)
    });
    let others = format!(
        "[endpoints.trusted]\nurl = '{0}'\ntrust-503 = true\nretry-statuses = [423]\n\
         [endpoints.hasty]\nurl = '{0}'\ntimeout = '2s'",
        api.url()
    );
    let node =
        NodeOptions::new().shards(1).arg("--endpoints-file").arg(api.file("api", &others)).start();
    let endpoint = node.endpoint();
    stdout_of(&mut project.tool(&format!("deploy probe.wasm --endpoints {endpoint}")));
    for name in ["api", "trusted", "hasty"] {
        client(&endpoint, &format!("keyspace grant probe --endpoint {name}"));
    }
    let call = |place: usize, method: &str, arguments: serde_json::Value| {
        let target = format!("/ks/probe/objects/{place}/{method}");
        node.http().request("POST", &target, arguments.to_string().as_bytes()).unwrap().json()
    };
    let cases = calls::cases();
    for (place, case) in cases.iter().enumerate() {
        let answer = call(place, "begin", json!({ "how": case.how, "terms": case.terms }));
        assert_eq!(answer["error"]["name"].as_str(), case.error.as_deref(), "{}", case.name);
    }
    let noted = |place| call(place, "noted", json!({}));
    for (place, case) in cases.iter().enumerate() {
        wait_for(&case.name, Duration::from_secs(60), || {
            (noted(place).as_array()?.len() >= case.notes.len()).then_some(())
        });
    }
    // The slowest case has taken seconds, so a call that should wait has had time to go wrong.
    for (place, case) in cases.iter().enumerate() {
        assert_eq!(noted(place), json!(case.notes), "{}", case.name);
    }
    service.lock().unwrap().check();
}
