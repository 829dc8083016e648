//! What end users and operators see of a plugin's faults, and the deletion of an unreadable object.

use raft_kv_tests::{
    NodeOptions, wait_for,
    web::{WebFile, token},
};
use serde_json::json;

use super::{PATIENCE, run, send};
use crate::fixture::build;

const FAULTY: &str = include_str!("../../../fixtures/faulty.rs");

fn faulty() -> NodeOptions {
    NodeOptions::new().shards(1).plugin_module(build("faulty", "1.0.0", FAULTY).unwrap())
}

#[test]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
fn only_operators_see_the_text_of_a_fault() {
    let file = WebFile::open_to("default", "rate = 1000");
    let node = faulty().arg("--web-file").arg(file.path()).start();
    run(&node, "object call a begin", 0);
    let bearer = format!("Bearer {}", token("ada", 600));
    let visit = |method, target| {
        node.http()
            .request_with_headers(method, target, &[("authorization", &bearer)], b"")
            .unwrap()
    };
    let seen = wait_for("three errors", PATIENCE, || {
        Some(visit("GET", "/objects/a/errors").text())
            .filter(|it| it.contains("internal: ") && it.matches("held: ").count() == 2)
    });
    assert!(!seen.contains("SECRET"), "{seen}");
    for words in
        ["plugin logs --object w --failures", "workflow show a own", "object call a errors"]
    {
        assert!(run(&node, words, 0).text().contains("SECRET"), "{words}");
    }
    assert!(send(&node, "GET /outbox?state=dead", "").1.to_string().contains("SECRET"));
    assert_eq!(visit("DELETE", "/objects/a").status, 403);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
async fn an_object_that_a_step_cannot_convert_is_shown_and_deleted() {
    let node = faulty().start();
    run(&node, "object call a Shelf.fill count=1500", 0);
    let next = FAULTY
        .replace("Place = u32", "Place = u64")
        .replace("with(Shelf)", "with(Shelf), layout = 2, step(2, of = Shelf, up = fail, gradual)");
    node.client().await.admin().upload(build("faulty", "2.0.0", &next).unwrap()).await.unwrap();
    run(&node, "plugin activate faulty 2.0.0 --force --allow-breaking", 0);
    run(&node, "object call a Shelf.fill count=1", 0);
    let (status, shown) = send(&node, "GET /objects/a?type=Shelf", "");
    assert_eq!((status, &shown["unconverted"]), (200, &json!(true)), "{shown}");
    assert_eq!(shown["tables"]["items"]["rows"][1], json!({"key": 0, "value": 0}));
    let row = &shown["tables"]["items"]["rows"][2];
    assert_eq!(json!([row["key"]["$unreadable"], row["value"]]), json!([r"\x00\x00\x00\x01", 1]));
    assert_eq!(run(&node, "object list --type Shelf", 0).text(), "a\n");

    let forged = r#"$delete.Shelf {"key":"a"}"#;
    for key in ["a", ""] {
        assert_ne!(send(&node, &format!("POST /apply/{key}"), forged).0, 200);
        let calls = json!({"calls": [{"key": key, "command": forged}]});
        assert_ne!(send(&node, "POST /transact", &calls.to_string()).0, 200);
    }
    for (query, status) in [("", 404), ("?type=None", 400), ("?typ=Shelf", 400)] {
        assert_eq!(send(&node, &format!("DELETE /objects/a{query}"), "").0, status, "{query}");
    }
    assert_eq!(send(&node, "DELETE /objects/a?type=Shelf", ""), (200, json!({"more": true})));
    run(&node, "object delete a --type Shelf", 0);
    run(&node, "object delete a --type Shelf", 1);
    run(&node, "object call a Shelf.fill count=1", 0);
    let shown = send(&node, "GET /objects/a?type=Shelf", "").1;
    assert_eq!(shown["tables"]["items"]["rows"], json!([{"key": 0, "value": 0}]));
}
