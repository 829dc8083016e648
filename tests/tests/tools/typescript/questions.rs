//! A run answers questions and reads long answers, with the default limits.

use std::fs;

use raft_kv_sdk::http::Response;
use raft_kv_tests::{MockEndpoint, NodeOptions};
use serde_json::{Value, json};

use super::Project;
use crate::{objects::client, stdout_of};

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_run_answers_questions_and_reads_long_answers() {
    let project = Project::new("tab");
    project.write(include_str!("questions/tab.ts"));
    stdout_of(&mut project.tool("build"));
    fs::copy(project.folder.join("target/tab.wasm"), project.folder.join("tab.wasm")).unwrap();
    fs::write(project.folder.join("tests/counter.test.ts"), include_str!("questions/tab.test.ts"))
        .unwrap();
    stdout_of(&mut project.tool("test"));

    let item = json!({ "id": 1234, "name": "green tea from the hills", "about": "x".repeat(150) });
    let body = json!(vec![item; 10_000]).to_string();
    assert!((2_000_000..2 << 20).contains(&body.len()), "{}", body.len());
    let api = MockEndpoint::start(move |_| Some(Response::new(200).with_body(&*body)));
    let file = api.file("api", "concurrency = 64");
    let mut node = NodeOptions::new().shards(1).arg("--endpoints-file").arg(file).start();
    let endpoint = node.endpoint();
    stdout_of(&mut project.tool(&format!("deploy tab.wasm --endpoints {endpoint}")));
    client(&endpoint, "keyspace grant tab --endpoint api");
    let run = |words: &str| -> Value {
        let said = client(&endpoint, &format!("--keyspace tab --output json {words}"));
        serde_json::from_str(&said).unwrap()
    };
    let result = |name: &Value| {
        run(&format!("workflow wait t {} --within 2m", name.as_str().unwrap()))["result"].take()
    };

    run("object call t open");
    let questions = [(); 8].map(|()| run("object call t askMany signal=gated count=32"));
    node.kill();
    node.restart();
    client(&endpoint, "--keyspace tab object call t tell signal=gate value=0");
    for number in [0, 100, 255] {
        assert_eq!(result(&questions[number / 32][number % 32]), number + 1);
    }
    assert_eq!(result(&run("object call t ask signal=add value=4")), 260);

    // More than the node receives at once.
    run("object call t fetch count=40");
    assert_eq!(result(&json!("long")), json!([10_000]));
    assert_eq!(api.requests().len(), 40);
}
