//! Changes of the file while the node runs.

use std::fs;

use raft_kv_client::Error;
use raft_kv_proto::{message, v1};
use raft_kv_tests::{grpc, wait_for};
use tonic::{Code, transport::Endpoint};

use super::{PATIENCE, Users, client, send, signed};

#[tokio::test(flavor = "multi_thread")]
async fn an_open_pipeline_loses_revoked_roles_and_tokens() {
    let users = Users::new();
    let old = users.edit("add alice --write a/ --write b/");
    let node = users.node().start();
    let with_old = client(&node, &old).await;
    with_old.put("b/1", "1").await.unwrap();

    users.change(&node, "revoke alice --write b/");
    assert!(matches!(with_old.put("b/1", "2").await, Err(Error::PermissionDenied { .. })));
    let new = users.change(&node, "rotate alice --keep-old");
    let with_new = client(&node, &new).await;
    with_old.put("a/1", "1").await.unwrap();
    with_new.put("a/1", "1").await.unwrap();

    users.change(&node, "rotate alice --finish");
    // The first ends the open pipeline, and the second cannot open one.
    for _ in 0..2 {
        let error = with_old.put("a/1", "2").await.unwrap_err();
        assert!(matches!(error, Error::Unauthenticated { .. }), "{error:?}");
        assert!(!error.may_have_taken_effect());
    }
    assert_eq!(with_new.get("a/1").await.unwrap().unwrap(), "1");
    users.change(&node, "remove alice");
    assert!(matches!(with_new.get("a/1").await, Err(Error::Unauthenticated { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_scan_ends_with_its_role_or_its_token() {
    const PAGES: usize = 16;
    let users = Users::new();
    let [alice, bob] =
        ["alice", "bob"].map(|name| users.edit(&format!("add {name} --read a --read b")));
    let node = users.node().start();
    let root = client(&node, &users.root).await;
    for page in 0..PAGES {
        root.put(format!("a{page}"), vec![0; 1 << 20]).await.unwrap();
    }
    for (token, change, code) in [
        (alice, "revoke alice --read a", Code::PermissionDenied),
        (bob, "rotate bob", Code::Unauthenticated),
    ] {
        // A small window keeps the node from sending far ahead.
        let endpoint = Endpoint::from_shared(node.endpoint()).unwrap();
        let channel = endpoint.initial_stream_window_size(64 << 10).connect().await.unwrap();
        let request = signed(&token, message!(v1::ScanRequest { prefix: "a".into() }));
        let mut pages = grpc::kv(channel).scan(request).await.unwrap().into_inner();
        pages.message().await.unwrap();
        users.change(&node, change);
        let mut later = 0;
        let status = loop {
            match pages.message().await {
                Ok(page) => later += page.expect("the scan does not complete").pairs.len(),
                Err(status) => break status,
            }
        };
        assert_eq!(status.code(), code, "{status:?}");
        assert!(later < PAGES / 2, "{later}");
    }
}

#[test]
fn a_bad_or_missing_file_leaves_the_old_users_in_force_and_is_reported() {
    let users = Users::new();
    let mut node = users.node().start();
    let good = fs::read_to_string(users.file()).unwrap();
    let errors = || users.metric(&node, r#"raftkv_auth_reloads_total{result="error"}"#);
    let leak = format!("[users.root]\ntokens = \"{}\"", users.root);
    for (content, words) in
        [(Some(&*leak), "line 2"), (Some(""), "missing field"), (None, "cannot read")]
    {
        let before = errors();
        match content {
            Some(content) => fs::write(users.file(), content).unwrap(),
            None => fs::remove_file(users.file()).unwrap(),
        }
        wait_for(words, PATIENCE, || {
            (errors() > before && node.stderr().contains(words)).then_some(())
        });
        assert_eq!(users.metric(&node, "raftkv_auth_file_stale"), 1.0);
        assert_eq!(send(&node, "", "GET /kv/a", "").status, 401);
    }
    assert!(!node.stderr().contains(&users.root));
    fs::write(users.file(), good).unwrap();
    let is_stale = || users.metric(&node, "raftkv_auth_file_stale") > 0.0;
    wait_for("the good file", PATIENCE, || (!is_stale()).then_some(()));

    node.kill();
    fs::write(users.file(), "").unwrap();
    node.launch();
    assert_eq!(node.wait_until_ended(PATIENCE).code(), Some(2));
    assert!(node.stderr().contains("--auth-file"), "{}", node.stderr());
}
