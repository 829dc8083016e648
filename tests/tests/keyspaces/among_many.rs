//! A request about one keyspace costs the cluster nothing for the others, and an unknown name costs it no write.

use raft_kv_client::{Error, NewKeyspace};
use raft_kv_tests::{ClusterOptions, Metrics, wait_for};

use crate::requests::{PATIENCE, assert_error, ok, options, send};

#[test]
fn an_unknown_name_adds_no_entry_to_the_log_of_meta_and_a_new_one_is_found_at_once() {
    let mut cluster = ClusterOptions::new().node(options()).start();
    cluster.stop_balancer();
    let outsider = cluster.join(0);
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    assert_eq!(ok(cluster.node(0), "GET /admin/node/node4", "").json()["meta"], false);
    let nodes = || (0..=outsider).map(|place| cluster.node(place));
    let committed = || {
        let indexes = nodes().map(|node| Metrics::of(node).sum("raftkv_meta_commit_index", &[]));
        indexes.fold(0.0, f64::max)
    };
    // The new node may still be telling meta of its plugins.
    wait_for("lookups that leave meta's log as it is", PATIENCE, || {
        let before = committed();
        for node in nodes() {
            assert_error(&send(node, "GET /ks/typo/kv/k", &[], ""), 404, "unknown_keyspace");
            assert_error(&send(node, "GET /admin/keyspace/typo", &[], ""), 404, "typo");
            ok(node, "GET /admin/user", "");
        }
        (before > 0.0 && committed() == before).then_some(())
    });

    ok(cluster.node(0), "POST /admin/keyspace", r#"{"keyspace": "typo"}"#);
    for node in nodes() {
        assert_eq!(ok(node, "GET /admin/keyspace/typo", "").json()["state"], "serving");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_view_for_one_keyspace_has_only_its_shards() {
    let node = options().start();
    let admin = node.client().await.admin();
    for (name, shards) in [("a", 2), ("b", 1)] {
        admin.create_keyspace(NewKeyspace::new(name).shards(shards)).await.unwrap();
    }
    let (whole, of_a) = (admin.cluster().await.unwrap(), admin.cluster_for("a").await.unwrap());
    let names = Vec::from_iter(of_a.shards.iter().map(|shard| shard.shard_id.as_str()));
    assert_eq!(names, ["a.0", "a.1"]);
    assert!(of_a.shards.iter().all(|shard| shard.applied_index > 0), "they were reported");
    assert_eq!((whole.nodes[0].replicas, of_a.nodes[0].replicas), (4, 2));
    assert!(of_a.nodes[0].leaders <= 2, "other replicas were reported");
    assert!(of_a.unowned_slots.is_empty());
    assert_eq!((of_a.cluster_id, of_a.operations), (whole.cluster_id, whole.operations));
    let missing = admin.cluster_for("c").await;
    assert!(matches!(missing, Err(Error::NotFound { .. })), "{missing:?}");
}
