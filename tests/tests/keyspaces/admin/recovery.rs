//! `raft-kv check` and `raft-kv recover` on folders with keyspaces.

use std::fs;

use raft_kv_tests::{ClusterOptions, Node, cli, wait_for};
use serde_json::{Value, json};

use super::{CREATE, WITHIN, column, ok, options, send};

/// Creates a keyspace with its name as its only key, and waits until these nodes' replicas have that.
fn fill(holders: &[&Node], name: &str) {
    ok(holders[0], CREATE, json!({"keyspace": name, "config": name, "max_rate": 9000}));
    ok(holders[0], &format!("PUT /ks/{name}/kv/{name}"), "v");
    let read = format!("GET /ks/{name}/kv/{name}?stale=true");
    for node in holders {
        wait_for("the key on a replica", WITHIN, || {
            let held = column(&node.status()["shards"], "keyspace");
            let is_held = held.as_array().unwrap().contains(&json!(name));
            (is_held && send(node, &read, &[], b"").status == 200).then_some(())
        });
    }
}

#[track_caller]
fn offline(command: &str, node: &Node, arguments: &[&str]) -> Value {
    let ran = cli::offline(command, node.data_dir(), &[arguments, &["--output", "json"]].concat());
    assert_eq!(ran.code, 0, "{} {}", ran.text(), ran.stderr);
    ran.json().remove(0)
}

#[test]
fn survivors_of_different_ages_keep_their_keyspaces_apart() {
    // The sixth node has no replica of meta. It and the fourth have none of `default`.
    let (stale, outer) = (3, 5);
    let mut cluster = ClusterOptions::new().nodes(6).node(options()).start();
    cluster.stop_balancer();
    // New keyspaces go to the nodes with the fewest replicas, so to the last three.
    for half in ["a", "b"] {
        let split = json!({"new_shards": ["shard_0", half]});
        ok(cluster.node(outer), "POST /admin/shard/shard_0/split", split);
    }
    fill(&[cluster.node(outer), cluster.node(stale)], "old");
    cluster.node_mut(stale).stop();
    fill(&[cluster.node(outer)], "kept");
    for to in ["keyspace/old", "keyspace/default", "endpoint/payments"] {
        ok(cluster.node(outer), &format!("PUT /admin/keyspace/kept/grants/{to}"), "");
    }
    let copy_file = cluster.node(outer).data_dir().join("cluster.state");
    wait_for("the stored grant", WITHIN, || {
        String::from_utf8_lossy(&fs::read(&copy_file).unwrap()).find("payments")
    });
    cluster.node_mut(outer).stop();
    let early_copy = fs::read(&copy_file).unwrap();
    cluster.restart(outer);
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    ok(cluster.node(outer), "DELETE /admin/keyspace/old?force=true", "");
    fill(&[cluster.node(outer)], "new");
    (0..6).filter(|place| *place != stale).for_each(|place| cluster.kill(place));

    let checked = offline("check", cluster.node(outer), &[]);
    assert_eq!(column(&checked["replicas"], "slots"), json!(["0..16", "0..16"]));
    let files = [stale, outer].map(|place| cluster.node(place).folder().join("inventory.json"));
    let files = files.each_ref().map(|file| file.to_str().unwrap());
    let survivors = files.join(",");
    let plan = || {
        offline("recover", cluster.node(outer), &["--export", files[1]]);
        let plan = offline("recover", cluster.node(outer), &["--survivors", &survivors]);
        assert_eq!(column(&plan["shards"], "shard"), json!(["new.0", "kept.0"]), "{plan}");
        column(&plan["keyspaces"], "keyspace")
    };
    let alone = offline("recover", cluster.node(stale), &["--export", files[0]]);
    assert_eq!(column(&alone["shards"], "keyspace"), json!(["old"]));
    assert_eq!(plan(), json!(["kept", "new"]));
    // Now no surviving meta knows that `old` was deleted, or that `new` has its slots.
    fs::write(copy_file, early_copy).unwrap();
    assert_eq!(plan(), json!(["kept", "recovered-3"]));
    for place in [stale, outer] {
        offline(
            "recover",
            cluster.node(place),
            &["--survivors", &survivors, "--confirm", "--force"],
        );
        cluster.restart(place);
    }
    cluster.wait_until_ready();
    cluster.wait_for_connections();

    let node = cluster.node(stale);
    fill(&[node], "later");
    let listed = &ok(node, "GET /admin/keyspace", "")["keyspaces"];
    assert_eq!(column(listed, "keyspace"), json!(["default", "kept", "recovered-3", "later"]));
    assert_eq!(column(listed, "config"), json!(["", "kept", "new", "later"]));
    assert_eq!(column(listed, "max_rate"), json!([0, 9000, 0, 9000]));
    let grants = ok(node, "GET /admin/keyspace/kept/grants", "");
    assert_eq!(grants, json!({"keyspaces": ["default"], "endpoints": ["payments"]}));
    // This node had the rows of `old` in the same slots.
    ok(node, "POST /admin/shard/new.0/migrate", json!({"from": "node6", "to": "node4"}));
    for (name, key) in [("kept", "kept"), ("recovered-3", "new"), ("later", "later")] {
        let page = ok(node, &format!("GET /ks/{name}/kv"), "");
        assert_eq!(column(&page["pairs"], "key"), json!([key]));
    }
}
