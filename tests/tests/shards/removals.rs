//! Removals of nodes and replicas weaken no shard unasked, and a removed node stops serving.

use raft_kv_proto::{message, v1};
use raft_kv_tests::{Cluster, Metrics, ReservedPort, Signal, cli, grpc, wait_for};

use crate::support::{OVER_WITHIN, begun, done, ended, four_nodes, said, three_nodes};

#[test]
fn a_removal_that_leaves_too_few_replicas_has_to_ask_for_them_and_the_shortfall_shows() {
    let cluster = Cluster::start();
    for line in [
        "node remove node3",
        "node remove node3 --dry-run",
        "node remove node3 --replicas 3",
        "operation begin remove-node --node node3",
        "shard remove-replica shard_0 node3",
    ] {
        let ran = cli::run(&cluster.node(0).endpoint(), line.split(' '));
        assert!(ran.code != 0 && ran.stderr.contains("--replicas 2"), "{line}: {}", ran.stderr);
    }
    for line in
        ["node remove node3", "node remove node3 --dry-run", "shard remove-replica shard_0 node3"]
    {
        let ran = cli::run(&cluster.node(0).endpoint(), line.split(' ').chain(["--replicas", "5"]));
        assert!(ran.code == 2 && ran.stderr.contains("cannot be 5"), "{line}: {ran:?}");
    }
    for target in ["/admin/node/node3", "/admin/shard/shard_0/replica/node3"] {
        assert_eq!(cluster.request(1, "DELETE", target, "").status, 409, "{target}");
    }
    let guessed = cluster.request(1, "DELETE", "/admin/node/node3?replicas=2&dry_run=true", "");
    assert_eq!(guessed.status, 400, "{}", guessed.text());
    let preview = said(&cluster, "node remove node3 --replicas 2 --dry-run");
    assert!(preview.contains("node1, node2\n") && preview.contains("2 of 3"), "{preview}");
    let preview = cluster.request(1, "GET", "/admin/node/node3/removal?replicas=2", "").json();
    assert_eq!(preview["replicas"], 2, "{preview}");
    assert!(cluster.view().running().is_empty());
    assert!(!said(&cluster, "status").contains("fewer than"));

    said(&cluster, "node remove node3 --replicas 2");
    let shards = cluster.view_at(0).shard_ids().len();
    // A replica that is being added does not count yet.
    let port = ReservedPort::take();
    said(&cluster, &format!("node add absent {}", port.address()));
    begun(&cluster, 0, "POST", "/admin/shard/shard_0/replica", r#"{"node": "absent"}"#);
    let status = said(&cluster, "status");
    assert!(status.contains(&format!("shards with fewer than 3 replicas: {shards},")), "{status}");
    let short = Metrics::of(cluster.node(0)).sum("raftkv_shards_under_replicated", &[]);
    assert_eq!(short, shards as f64);
}

#[test]
fn of_two_removals_at_once_the_one_that_leaves_two_nodes_is_refused() {
    let cluster = four_nodes(1);
    let mut statuses = std::thread::scope(|scope| {
        let removals = [(0, "node3"), (1, "node4")].map(|(place, node)| {
            let cluster = &cluster;
            let target = format!("/admin/node/{node}");
            scope.spawn(move || cluster.request(place, "DELETE", &target, "").status)
        });
        removals.map(|removal| removal.join().unwrap())
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 409]);
    assert_eq!(cluster.view_at(0).replicas("shard_0").unwrap().len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_removal_leaves_no_operation_running() {
    let mut cluster = three_nodes(2);
    cluster.kill(2);
    let removal =
        message!(v1::RemoveNodeRequest { node_id: "node2".into(), replicas: 2, timeout_ms: 1 });
    let removal = grpc::admin(cluster.node(0).channel().await).remove_node(removal).await.unwrap();
    wait_for("an operation for each group", OVER_WITHIN, || {
        (cluster.view_at(0).running().len() == 4).then_some(())
    });
    let id = removal.into_inner().operation.unwrap().id;
    begun(&cluster, 0, "DELETE", &format!("/admin/operation/{id}"), "");
    assert_eq!(ended(&cluster, id).await["state"], "rolled_back");
    assert!(cluster.view_at(0).running().is_empty());

    done(&cluster, 0, "DELETE", "/admin/node/node3?replicas=2", "");
    assert_eq!(cluster.view_at(0).replicas("shard_0").unwrap(), ["node1", "node2"]);
}

#[test]
fn a_node_that_was_removed_while_it_hung_ends() {
    let mut cluster = four_nodes(1);
    cluster.node(2).signal(Signal::STOP);
    done(&cluster, 0, "DELETE", "/admin/node/node3?timeout=60", "");
    cluster.node(2).signal(Signal::CONT);
    assert!(cluster.node_mut(2).wait_until_ended(OVER_WITHIN / 3).success());
    assert!(cluster.node(2).stderr().contains("was removed from the cluster"));
}
