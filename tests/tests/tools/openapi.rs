//! Schemathesis sends requests that it derives from `/openapi.json`, and checks the answers by it.

use std::{fs, process::Command};

use raft_kv_tests::Node;

use crate::stdout_of;

/// No 5xx, and every answer as described. The other checks expect a request to be accepted if and
/// only if it fits the schema, which cannot express what the cluster's state allows.
const CHECKS: &str = "not_a_server_error,status_code_conformance,content_type_conformance,\
                      response_headers_conformance,response_schema_conformance";

/// Requests do not depend on earlier answers, so that each run sends the same ones. An unknown operation
/// takes two seconds to be reported, since another node may just have begun it.
const CONFIG: &str = r#"
[phases.coverage.extra-data-sources]
responses = false
[phases.fuzzing.extra-data-sources]
responses = false
[[operations]]
include-path = "/admin/operation/{id}"
parameters = { "path.id" = 1 }
[[operations]]
include-path = "/query/{key}"
parameters = { "query.after_index" = 0 }
"#;

#[test]
#[ignore = "needs other tools: make test-tools"]
fn generated_requests_get_the_answers_that_the_description_promises() {
    let node = Node::start();
    let split = br#"{"new_shards": ["shard_0", "new"]}"#;
    let answer = node.http().request("POST", "/admin/shard/shard_0/split", split).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(node.http().get("/admin/operation/1").unwrap().status, 200);
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("schemathesis.toml"), CONFIG).unwrap();
    stdout_of(
        Command::new("schemathesis")
            .args(["run", &format!("{}/openapi.json", node.endpoint())])
            .args(["--checks", CHECKS, "--phases", "coverage,fuzzing"])
            .args(["--seed", "1", "--max-examples", "20", "--generation-database", "none"])
            // A made-up node would become a member that never answers.
            .args(["--exclude-operation-id", "add_node"])
            // Their answers never end.
            .args(["--exclude-operation-id", "watch", "--exclude-operation-id", "subscribe"])
            // Python 3.11 fails when several threads parse source code at once.
            .args(["--workers", "1", "--request-timeout", "60", "--max-failures", "1"])
            .args(["--suppress-health-check", "all", "--no-color"])
            .current_dir(folder.path()),
    );
    assert!(node.is_ready());
}
