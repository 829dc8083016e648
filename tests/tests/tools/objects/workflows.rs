//! A workflow in Rust on real nodes, and the check of its sleeping runs before a switch.

use std::{fs, time::Duration};

use raft_kv_tests::{
    ClusterOptions, NodeOptions, wait_for,
    web::{WebFile, token},
};
use serde_json::Value;

use super::{client, edit, refusal, tool};
use crate::stdout_of;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn deploy_names_the_rust_run_that_it_would_break() {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("loans");
    super::new_project(folder.path(), "loans");
    fs::remove_dir_all(project.join("tests")).unwrap();
    fs::remove_file(project.join("commands.txt")).ok();
    let source = include_str!("loans.rs.txt");
    fs::write(project.join("src/lib.rs"), source.replace(", workflows = 2", "")).unwrap();
    let said = refusal(&mut tool(&project, "build"));
    assert!(said.contains("needs `#[object(workflows = 2)]` on its main type"), "{said}");
    fs::write(project.join("src/lib.rs"), source).unwrap();
    let web = WebFile::open_to("loans", "");
    let node = NodeOptions::new().arg("--web-file").arg(web.path());
    let cluster = ClusterOptions::new().node(node).start();
    let endpoint = cluster.node(0).endpoint();
    let run = |words: &str| client(&endpoint, &format!("--keyspace loans {words}"));
    let json = |words: &str| serde_json::from_str::<Value>(&run(words)).unwrap();
    let deploy = || tool(&project, &format!("deploy --endpoints {endpoint} target/loans.wasm"));
    stdout_of(&mut tool(&project, "build"));
    stdout_of(&mut deploy());

    for key in ["ada", "bob"] {
        run(&format!("object call {key} Loan.open"));
        wait_for("the run to sleep", Duration::from_secs(30), || {
            (json(&format!("workflow show {key} book"))["steps"][2]["kind"] == "signal")
                .then_some(())
        });
    }
    run("workflow cancel bob book");
    wait_for("the run to end", Duration::from_secs(30), || {
        (json("workflow show bob book")["status"] == "cancelled").then_some(())
    });
    let listed = ["a --status running", "b --status running"]
        .map(|filter| run(&format!("workflow list {filter}")));
    assert!(listed[0].contains("ada") && !listed[1].contains("book"), "{listed:?}");

    // The layout and the interface stay the same.
    edit(&project, "src/lib.rs", r#"wf.signal("returned")"#, r#"wf.signal("back")"#);
    edit(&project, "Cargo.toml", r#"version = "0.1.0""#, r#"version = "0.1.1""#);
    stdout_of(&mut tool(&project, "build"));
    let said = refusal(&mut deploy());
    let step = "Loan.borrow would stop: at src/lib.rs:36: step 3";
    for words in [step, r#"run "book" of Loan "ada""#, "(1 row"] {
        assert!(said.contains(words) && !said.contains("\"bob\""), "{words}: {said}");
    }

    let (path, bearer) =
        ("/ks/loans/objects/ada/Loan.close", format!("Bearer {}", token("eve", 600)));
    let headers = [("authorization", &*bearer), ("content-type", "application/json")];
    let answer =
        cluster.node(1).http().request_with_headers("POST", path, &headers, b"{}").unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(json("workflow wait ada book --within 30s")["result"], "eve returned loan 1");
    // Ended runs are no break.
    stdout_of(&mut deploy());
    cluster.assert_replicas_identical().await;
}
