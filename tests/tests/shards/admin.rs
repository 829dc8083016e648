//! The administrator's requests, as an administrator types them.

use std::time::Instant;

use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, cli, eventually, sized};
use serde_json::Value;

use crate::support::{Data, OVER_WITHIN, client_of, done, ended, four_nodes, id, three_nodes};

fn key_count() -> usize {
    sized(40, 200)
}

/// The data is there through every node, and every slot has one owner.
async fn check(cluster: &Cluster, data: &Data) {
    data.check(cluster).await;
    cluster.assert_every_slot_is_owned_once().await;
    cluster.assert_replicas_identical().await;
}

/// A node without the replica of a shard, and one with it.
fn without_and_with(cluster: &Cluster, shard: &str) -> (String, String) {
    let view = cluster.agreed_view();
    let replicas = view.replicas(shard).unwrap();
    let without = view.node_ids().into_iter().find(|node| !replicas.contains(node)).unwrap();
    (without, replicas[0].clone())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_is_created_migrated_split_merged_and_handed_over_with_its_data() {
    let cluster = four_nodes(4);
    let data = Data::put(&cluster.client().await, "kept/", key_count()).await;
    assert_eq!(cluster.agreed_view().owned_once(), Ok(()));

    // All slots have owners: half of the largest shard's come from it.
    let created = done(
        &cluster,
        0,
        "POST",
        "/admin/shard",
        r#"{"shard_id": "shard_9", "nodes": ["node1","node2","node3"]}"#,
    );
    assert_eq!(created["kind"], "create");
    assert_eq!(cluster.agreed_view().replicas("shard_9").unwrap(), ["node1", "node2", "node3"]);
    let shard = cluster.request(1, "GET", "/admin/shard/shard_9", "").json();
    assert_eq!(shard["shard_id"], "shard_9");
    assert_eq!(shard["state"], "serving");
    check(&cluster, &data).await;

    let migrated = done(
        &cluster,
        1,
        "POST",
        "/admin/shard/shard_0/migrate",
        r#"{"from": "node1", "to": "node4"}"#,
    );
    assert_eq!(migrated["kind"], "migrate");
    assert_eq!(cluster.agreed_view().replicas("shard_0").unwrap(), ["node2", "node3", "node4"]);
    check(&cluster, &data).await;

    let split = done(
        &cluster,
        2,
        "POST",
        "/admin/shard/shard_0/split",
        r#"{"new_shards": ["shard_0","shard_10"]}"#,
    );
    assert_eq!(split["kind"], "split");
    assert_eq!(cluster.agreed_view().replicas("shard_10").unwrap(), ["node2", "node3", "node4"]);
    check(&cluster, &data).await;

    let merged = done(
        &cluster,
        3,
        "POST",
        "/admin/shard/merge",
        r#"{"sources": ["shard_1","shard_2"], "target": "shard_1"}"#,
    );
    assert_eq!(merged["kind"], "merge");
    // Another node hears of it a moment later.
    eventually("the merged shard to be gone", OVER_WITHIN, async || {
        (cluster.request(0, "GET", "/admin/shard/shard_2", "").status == 404).then_some(())
    })
    .await;
    check(&cluster, &data).await;

    let answer =
        cluster.request(0, "POST", "/admin/shard/shard_3/transfer-leader", r#"{"to": "node2"}"#);
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(id(cluster.leader_of("shard_3").await), "node2");
    check(&cluster, &data).await;

    let shards = cluster.request(1, "GET", "/admin/shard", "").json();
    let names = shards["shards"].as_array().unwrap().iter().map(|shard| &shard["shard_id"]);
    let names: Vec<&Value> = names.collect();
    assert_eq!(names, ["shard_0", "shard_1", "shard_3", "shard_9", "shard_10"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_on_different_nodes_are_merged() {
    let cluster = four_nodes(3);
    let data = Data::put(&cluster.client().await, "kept/", key_count()).await;
    done(&cluster, 0, "POST", "/admin/shard/shard_0/migrate", r#"{"from":"node1","to":"node4"}"#);
    done(&cluster, 0, "POST", "/admin/shard/shard_1/migrate", r#"{"from":"node2","to":"node4"}"#);
    let all = r#"{"sources": ["shard_0","shard_1","shard_2"], "target": "shard_2"}"#;
    done(&cluster, 0, "POST", "/admin/shard/merge", all);
    assert_eq!(cluster.agreed_view().shard_ids(), ["shard_2"]);
    check(&cluster, &data).await;
    // Splits it again.
    done(&cluster, 0, "POST", "/admin/shard/shard_2/split", r#"{"new_shards":["a","shard_2"]}"#);
    assert_eq!(cluster.agreed_view().shard_ids(), ["shard_2", "a"]);
    check(&cluster, &data).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_shard_needs_force_if_it_has_data_and_its_slots_are_unavailable() {
    let cluster = three_nodes(2);
    let client = cluster.client().await;
    let data = Data::put(&client, "kept/", key_count()).await;
    let answer = cluster.request(0, "DELETE", "/admin/shard/shard_0", "");
    assert_eq!(answer.status, 409, "{}", answer.text());
    assert_eq!(answer.error().0, "rolled_back");
    assert!(answer.error().1.contains("force"), "{}", answer.text());
    check(&cluster, &data).await;

    let view = cluster.agreed_view();
    let gone = data.part(|slot| view.owner_of(slot).as_deref() == Some("shard_0"));
    let left = data.part(|slot| view.owner_of(slot).as_deref() == Some("shard_1"));
    assert!(!gone.pairs.is_empty() && !left.pairs.is_empty());
    done(&cluster, 0, "DELETE", "/admin/shard/shard_0?force=true", "");
    assert_eq!(cluster.agreed_view().shard_ids(), ["shard_1"]);
    for place in 0..cluster.size() {
        let mut node = cluster.node(place).http();
        for key in gone.pairs.keys() {
            let path = raft_kv_tests::http::path_of(key.as_bytes());
            for (method, body) in [("GET", ""), ("PUT", "v"), ("DELETE", "")] {
                let answer = node.request(method, &path, body.as_bytes()).unwrap();
                assert_eq!(answer.status, 503, "{method} {key}: {}", answer.text());
                assert_eq!(answer.error().0, "shard_unavailable");
            }
        }
        for (key, value) in &left.pairs {
            let answer = node.get(&raft_kv_tests::http::path_of(key.as_bytes())).unwrap();
            assert_eq!((answer.status, answer.text()), (200, value.clone()));
        }
    }
    // The replicas' own data goes, too.
    eventually("the replicas to be gone", OVER_WITHIN, async || {
        for place in 0..cluster.size() {
            if cluster.status(place).await.shards.len() > 1 {
                return None;
            }
        }
        Some(())
    })
    .await;

    done(
        &cluster,
        0,
        "POST",
        "/admin/shard",
        r#"{"shard_id": "shard_0", "nodes": ["node1","node2","node3"]}"#,
    );
    check(&cluster, &left).await;
    for key in gone.pairs.keys() {
        assert_eq!(client.get(key).await.unwrap(), None, "{key}");
    }
    let again = Data::put(&client, "again/", key_count()).await;
    check(&cluster, &again).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_shard_is_deleted_without_force() {
    let cluster = three_nodes(2);
    let client = cluster.client().await;
    let data = Data::put(&client, "gone/", key_count()).await;
    for key in data.pairs.keys() {
        client.delete(key).await.unwrap();
    }
    done(&cluster, 1, "DELETE", "/admin/shard/shard_1", "");
    done(&cluster, 2, "DELETE", "/admin/shard/shard_0", "");
    assert_eq!(
        cluster.agreed_view().json()["unowned_slots"].to_string(),
        r#"[{"end":256,"start":0}]"#
    );
    // A cluster without shards gets new ones, on the nodes that it chooses.
    done(&cluster, 0, "POST", "/admin/shard", r#"{"shard_id": "only"}"#);
    let data = Data::put(&client, "kept/", key_count()).await;
    check(&cluster, &data).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_are_listed_added_and_removed() {
    let mut cluster = three_nodes(2);
    let data = Data::put(&cluster.client().await, "kept/", key_count()).await;
    let known = |cluster: &Cluster, node: &str| cluster.agreed_view().node(node).cloned();
    // A node can be added before it has started.
    let address = cluster.node(0).address().to_string();
    let taken = format!(r#"{{"node_id": "node4", "address": "{address}"}}"#);
    assert_eq!(cluster.request(0, "POST", "/admin/node", &taken).status, 409);
    let announced = r#"{"node_id": "spare", "address": "127.0.0.1:9"}"#;
    let added = done(&cluster, 0, "POST", "/admin/node", announced);
    assert_eq!(added.get("id"), None, "a single step leaves no record to ask for");
    assert_eq!(added["description"], "add spare");
    assert_eq!(known(&cluster, "spare").unwrap()["state"], "down");
    done(&cluster, 0, "DELETE", "/admin/node/spare", "");
    assert_eq!(known(&cluster, "spare"), None);

    let fourth = cluster.join(1);
    cluster.wait_until_ready();
    cluster.agreed_view();
    eventually("all nodes to be connected", OVER_WITHIN, async || {
        let nodes = cluster.request(2, "GET", "/admin/node", "").json();
        let nodes = nodes["nodes"].as_array().unwrap();
        let ids: Vec<&Value> = nodes.iter().map(|node| &node["node_id"]).collect();
        assert_eq!(ids, ["node1", "node2", "node3", "node4"]);
        nodes.iter().all(|node| node["state"] == "up").then_some(())
    })
    .await;
    check(&cluster, &data).await;

    let removed = done(&cluster, 3, "DELETE", "/admin/node/node1", "");
    assert_eq!(removed["kind"], "remove_node");
    assert_eq!(cluster.view_at(fourth).node_ids(), ["node2", "node3", "node4"]);
    let ended = cluster.node_mut(0).wait_until_ended(OVER_WITHIN);
    assert!(ended.success(), "{ended}");
    cluster.launch(0);
    let ended = cluster.node_mut(0).wait_until_ended(OVER_WITHIN);
    assert!(ended.success(), "it stays removed when it is started again: {ended}");
    let said = cluster.node(0).stderr();
    assert!(said.contains("was removed from the cluster"), "{said}");
    check(&cluster, &data).await;
    for shard in cluster.agreed_view().shard_ids() {
        assert_eq!(cluster.agreed_view().replicas(&shard).unwrap(), ["node2", "node3", "node4"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operation_outlives_the_request_and_can_be_asked_for() {
    let cluster = four_nodes(2);
    let data = Data::put(&cluster.client().await, "kept/", key_count()).await;
    for (timeout, shard) in [("0", "shard_0"), ("1ms", "shard_1")] {
        let (to, from) = without_and_with(&cluster, shard);
        let target = format!("/admin/shard/{shard}/migrate?timeout={timeout}");
        let body = format!(r#"{{"from": "{from}", "to": "{to}"}}"#);
        let answer = cluster.request(3, "POST", &target, &body);
        assert_eq!(answer.status, 202, "{}", answer.text());
        let begun = answer.json();
        assert_eq!(begun["state"], "running");
        let operation = begun["id"].as_u64().unwrap();
        let known = cluster.request(1, "GET", &format!("/admin/operation/{operation}"), "").json();
        assert_eq!(known["kind"], "migrate");
        let ended = ended(&cluster, operation).await;
        assert_eq!(ended["state"], "done", "{ended}");
        assert!(ended["ended_unix_ms"].as_u64() >= ended["started_unix_ms"].as_u64(), "{ended}");
        cluster.agreed_view();
        let listed = cluster.request(2, "GET", "/admin/operation", "").json();
        let listed = listed["operations"].as_array().unwrap();
        assert!(listed.iter().any(|known| known["id"] == operation), "{listed:?}");
        check(&cluster, &data).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_are_added_and_removed_one_by_one() {
    let cluster = four_nodes(1);
    let data = Data::put(&cluster.client().await, "kept/", key_count()).await;
    let nodes = |count: usize| (0..count).map(id).collect::<Vec<String>>();
    done(&cluster, 1, "POST", "/admin/shard/shard_0/replica", r#"{"node": "node4"}"#);
    assert_eq!(cluster.agreed_view().replicas("shard_0").unwrap(), nodes(4));
    check(&cluster, &data).await;
    for place in (1..4).rev() {
        let target = format!("/admin/shard/shard_0/replica/{}?replicas={place}", id(place));
        done(&cluster, 1, "DELETE", &target, "");
        assert_eq!(cluster.agreed_view().replicas("shard_0").unwrap(), nodes(place));
        check(&cluster, &data).await;
    }
    // The only replica moves, too.
    done(&cluster, 2, "POST", "/admin/shard/shard_0/migrate", r#"{"from":"node1","to":"node3"}"#);
    assert_eq!(cluster.agreed_view().replicas("shard_0").unwrap(), ["node3"]);
    check(&cluster, &data).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_that_moved_is_found_through_nodes_that_led_it_before() {
    let cluster = four_nodes(1);
    let data = Data::put(&cluster.client().await, "kept/", key_count()).await;
    let replicas = "/admin/shard/shard_0/replica";
    for place in 0..2 {
        // The node takes a change as the leader, and so has heard who leads: itself.
        let leads = format!(r#"{{"to": "{}"}}"#, id(place));
        let target = "/admin/shard/shard_0/transfer-leader";
        let answer = cluster.request(place, "POST", target, &leads);
        assert_eq!(answer.status, 200, "{}", answer.text());
        let client = client_of(&cluster, place).await;
        client.put("one/more", "v").await.unwrap();
        done(&cluster, place, "DELETE", &format!("{replicas}/{}?replicas=1", id(place)), "");
        data.check(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_transfer_goes_on_after_its_timeout() {
    let cluster = four_nodes(1);
    let next = usize::from(cluster.leader_of("shard_0").await == 0);
    let body = format!(r#"{{"to": "{}"}}"#, id(next));
    let target = "/admin/shard/shard_0/transfer-leader?timeout=0";
    let mut accepted = 0;
    eventually("a transfer to succeed", OVER_WITHIN, async || {
        // A transfer can fail on a busy machine. One that is dropped silently is not requested again.
        let failed = cluster.node(0).stderr().matches("a leader transfer failed").count();
        if failed == accepted {
            let answer = cluster.request(0, "POST", target, &body);
            assert!(matches!(answer.status, 200 | 202 | 503), "{}", answer.text());
            accepted += usize::from(answer.status == 202);
        }
        (cluster.leader_of("shard_0").await == next).then_some(())
    })
    .await;
}

/// Whether all shard replicas on a node are quiesced.
fn all_sleep(cluster: &Cluster, place: usize) -> bool {
    let metrics = cluster.request(place, "GET", "/metrics", "").text();
    let mut gauges = metrics.lines().filter(|line| line.starts_with("raftkv_raft_asleep{"));
    gauges.all(|line| line.ends_with(" 1"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_that_sleep_are_changed_as_well() {
    let node = NodeOptions::new().shards(2).config("[raft]\nquiesce-after-ticks = 5\n");
    let mut cluster = ClusterOptions::new().node(node).start();
    cluster.stop_balancer();
    cluster.join(0);
    cluster.wait_until_ready();
    let data = Data::put(&cluster.client().await, "kept/", key_count()).await;
    let steps = [
        ("/admin/shard/shard_0/split", r#"{"new_shards":["shard_0","a"]}"#),
        ("/admin/shard/a/migrate", r#"{"from":"node1","to":"node4"}"#),
        ("/admin/shard/merge", r#"{"sources":["a"],"target":"shard_1"}"#),
    ];
    for (target, body) in steps {
        eventually("all replicas to sleep", OVER_WITHIN, async || {
            (0..cluster.size()).all(|place| all_sleep(&cluster, place)).then_some(())
        })
        .await;
        done(&cluster, 0, "POST", target, body);
    }
    check(&cluster, &data).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_shows_no_figures_of_replicas_that_left_it() {
    let mut cluster = ClusterOptions::new().node(NodeOptions::new().shards(1)).start();
    cluster.stop_balancer();
    cluster.join(0);
    cluster.wait_until_ready();
    let shown = |place: usize| {
        let metrics = cluster.request(place, "GET", "/metrics", "").text();
        metrics.contains(r#"raftkv_raft_term{shard="shard_0"}"#)
    };
    assert_eq!([0, 1, 2, 3].map(shown), [true, true, true, false]);
    let body = r#"{"from":"node1","to":"node4"}"#;
    done(&cluster, 0, "POST", "/admin/shard/shard_0/migrate", body);
    eventually("the replica's figures to go with it", OVER_WITHIN, async || {
        ([0, 1, 2, 3].map(shown) == [false, true, true, true]).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn meta_knows_of_a_move_when_it_is_done_although_no_leader_announces_it() {
    let node = NodeOptions::new().shards(1).env("RAFTKV_FAILPOINTS", "announce=sleep(3600000)");
    let cluster = ClusterOptions::new().node(node).start();
    cluster.stop_balancer();
    done(&cluster, 0, "DELETE", "/admin/shard/shard_0/replica/node3?replicas=2", "");
    // Meta checks a request against its own record of the shard.
    let again = cluster.request(0, "DELETE", "/admin/shard/shard_0/replica/node3?replicas=2", "");
    assert!(matches!(again.status, 400 | 404 | 409), "{}", again.text());
}

#[test]
fn an_unknown_operation_is_not_waited_for_on_a_node_without_a_meta_replica() {
    let cluster = four_nodes(1);
    assert_eq!(cluster.request(0, "GET", "/admin/node/node4", "").json()["meta"], false);
    let asked = Instant::now();
    assert_eq!(cluster.request(3, "GET", "/admin/operation/999999?timeout=20s", "").status, 404);
    assert!(asked.elapsed().as_secs() < 15, "{:?}", asked.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operations_are_begun_by_the_names_of_their_calls() {
    let cluster = four_nodes(1);
    let data = Data::put(&cluster.client().await, "kept/", key_count()).await;
    let begin = |call: &str| {
        let line = format!("--output json operation begin {call}");
        cli::run(&cluster.node(1).endpoint(), line.split(' '))
    };
    let carry_out = |call: &str, kind: &str| {
        let ran = begin(call);
        assert_eq!(ran.code, 0, "{call}: {}", ran.stderr);
        assert_eq!(ran.json()[0]["kind"], kind, "{call}");
        assert_eq!(ran.json()[0]["state"], "done", "{call}");
    };
    let replicas = |shard: &str| cluster.agreed_view().replicas(shard);

    carry_out("split-shard --shard shard_0 --new-shards shard_0,half", "split");
    assert!(replicas("half").is_some());
    carry_out("add-replica --shard half --node node4", "add_replica");
    assert_eq!(replicas("half").unwrap(), ["node1", "node2", "node3", "node4"]);
    carry_out("remove-replica --shard half --node node4", "remove_replica");
    carry_out("merge-shards --sources shard_0,half --target shard_0", "merge");
    assert_eq!(replicas("half"), None);
    check(&cluster, &data).await;

    assert_eq!(begin("delete-shard --shard half").code, 1);
    carry_out("delete-shard --shard shard_0 --force", "delete");
    assert_eq!(replicas("shard_0"), None);
}

#[test]
fn a_shard_that_exists_exactly_as_asked_is_created_without_a_change() {
    let cluster = three_nodes(2);
    let run = |line: &str| cli::run(&cluster.node(1).endpoint(), line.split(' '));
    let body = r#"{"shard_id": "shard_0", "nodes": ["node1","node2","node3"]}"#;
    assert_eq!(done(&cluster, 0, "POST", "/admin/shard", body).get("id"), None);
    let again = "shard create shard_0 --nodes node3,node1,node2";
    assert_eq!(
        run(again).text(),
        "create shard_0 on node3, node1, node2: done: it exists already\n"
    );

    assert_eq!(run("keyspace create other").code, 0);
    assert_eq!(cluster.request(2, "POST", "/ks/other/admin/shard", body).status, 409);
    for nodes in ["node1,node2", "node1,node2,node2", "node1,node2,node3,node3"] {
        assert_eq!(run(&format!("shard create shard_0 --nodes {nodes}")).code, 3, "{nodes}");
    }
    done(&cluster, 0, "DELETE", "/admin/shard/shard_1", "");
    assert_eq!(run(again).code, 3, "it would leave slots without an owner");
}
