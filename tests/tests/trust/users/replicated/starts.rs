//! The stored copy of the cluster's users, and the settings that rely on users.

use std::fs;

use raft_kv_tests::{ClusterOptions, Node, NodeOptions, WallClock, cli, wait_for, web::WebFile};

use super::{require, run};
use crate::users::{PATIENCE, send};

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

fn wait_until_listening(node: &Node) {
    wait_for("the node to listen", PATIENCE, || node.is_listening().then_some(()));
}

#[test]
fn a_node_with_a_damaged_copy_refuses_all_users_until_it_has_another() {
    // The fourth node has no replica of meta.
    let mut cluster = ClusterOptions::new().nodes(4).node(options()).start();
    cluster.stop_balancer();
    let root = require(cluster.node(0));
    (0..4).for_each(|place| cluster.kill(place));
    for place in [3, 0] {
        fs::write(cluster.node(place).data_dir().join("cluster.state"), "damaged").unwrap();
    }
    // A second start must not take the first one's state for a stored copy.
    for place in [3, 0, 0] {
        cluster.restart(place);
        wait_until_listening(cluster.node(place));
        let refusal = format!("node node{} has not learned the cluster's users yet", place + 1);
        for token in ["", &root] {
            let answer = send(cluster.node(place), token, "GET /status", "");
            assert_eq!(answer.error().1, refusal);
            assert_eq!(answer.status, 503);
        }
        cluster.kill(place);
    }
    cluster.launch_all();
    cluster.wait_until_ready();
    for place in [3, 0] {
        assert_eq!(send(cluster.node(place), "", "GET /status", "").status, 401);
        assert_eq!(send(cluster.node(place), &root, "GET /status", "").status, 200);
    }
}

#[test]
fn a_revocation_is_in_force_but_not_confirmed_while_the_copy_cannot_be_stored() {
    let node = options().start();
    let root = require(&node);
    let shop = run(&node, &root, "user add shop --monitor");
    let copy = node.data_dir().join("cluster.state");
    fs::remove_file(&copy).unwrap();
    fs::create_dir(&copy).unwrap();
    let removed = cli::run(&node.endpoint(), ["--token", &root, "user", "remove", "shop"]);
    assert!(removed.code == 3 && removed.stderr.contains("cannot write"), "{removed:?}");
    assert_eq!(send(&node, &shop, "GET /status", "").status, 401);
    fs::remove_dir(&copy).unwrap();
    wait_for("another write", PATIENCE, || copy.is_file().then_some(()));
    run(&node, &root, "user remove shop");
}

#[test]
fn a_token_expires_without_any_change_also_while_its_node_is_down() {
    const HOUR_MS: i64 = 3_600_000;
    let mut node = options().create();
    let clock = WallClock::of(&mut node);
    node.restart();
    let root = require(&node);
    let [first, second] = ["first --expires 1h", "second --expires 3h"]
        .map(|user| run(&node, &root, &format!("user add {user} --monitor")));
    clock.set_ahead(2 * HOUR_MS);
    let refusal = wait_for("the expiry", PATIENCE, || {
        Some(send(&node, &first, "GET /status", "")).filter(|answer| answer.status == 401)
    });
    assert!(refusal.text().contains("node node1: it has expired"), "{}", refusal.text());
    assert_eq!(send(&node, &second, "GET /status", "").status, 200);
    node.kill();
    clock.set_ahead(4 * HOUR_MS);
    node.launch();
    wait_until_listening(&node);
    let status = || Some(send(&node, &second, "GET /status", "").status).filter(|it| *it != 503);
    assert_eq!(wait_for("a decision", PATIENCE, status), 401);
}

#[test]
fn required_authentication_stands_in_for_a_file_of_users() {
    let mut node = options().config("[user-limits.shop]\nrequests-per-second = 1\n").start();
    let root = require(&node);
    let shop = run(&node, &root, "user add shop --read=");
    assert!(node.stderr().contains("any caller can pose as one"), "{}", node.stderr());
    assert_eq!(send(&node, &root, "GET /admin/level", "").status, 200);
    wait_for("a read's audit line", PATIENCE, || node.stderr().find("GET /admin/level"));
    wait_for("the user's limit", PATIENCE, || {
        (send(&node, &shop, "GET /kv/key", "").status == 429).then_some(())
    });
    let mut stranger = options().arg("--node-id").arg("node2").create();
    stranger.forget_birth();
    stranger.add_env("RAFT_KV_JOIN", node.address().to_string());
    stranger.launch();
    assert_eq!(stranger.wait_until_ended(PATIENCE).code(), Some(2));
    assert!(stranger.stderr().contains("requires a join token"), "{}", stranger.stderr());

    let web = WebFile::open_to("default", "origins = [\"https://app.example\"]");
    node.stop();
    node.add_env("RAFT_KV_WEB_FILE", web.path().to_str().unwrap());
    node.add_env("RAFT_KV_TENANT_LIMITS_FUEL", "1000000");
    node.restart();
    // Those settings would be unsafe without users.
    run(&node, &root, "auth off");
    assert_eq!(send(&node, "", "GET /status", "").status, 401);
    node.stop();
    node.launch();
    assert_eq!(node.wait_until_ended(PATIENCE).code(), Some(2));
}
