//! Nodes that restart at another address, on IPv6, or twice with one id.

use std::{
    net::{Ipv6Addr, SocketAddr},
    time::Duration,
};

use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, files::copy_folder, wait_for};

const SOON: Duration = Duration::from_secs(60);

fn start() -> Cluster {
    ClusterOptions::new().node(NodeOptions::new().shards(1)).start()
}

/// Gives a stopped node an address on 127.0.0.`host`, with the port that it had.
fn move_to(cluster: &mut Cluster, place: usize, host: u8) {
    let port = cluster.node(place).address().port();
    cluster.node_mut(place).set_address(SocketAddr::from(([127, 0, 0, host], port)));
}

/// Waits until the cluster's state has the addresses of these nodes, and each of them takes a write.
fn assert_settled(cluster: &mut Cluster, places: &[usize]) {
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    wait_for("the addresses to be recorded", SOON, || {
        let view = cluster.agreed_view();
        let is_recorded = |place: &usize| {
            let address = cluster.node(*place).address().to_string();
            let node = view.node(&format!("node{}", place + 1));
            node.is_some_and(|node| node["address"] == address.as_str())
        };
        places.iter().all(is_recorded).then_some(())
    });
    for place in places {
        wait_for("a write", SOON, || {
            (cluster.request(*place, "PUT", "/kv/probe", "v").status == 200).then_some(())
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moved_node_completes_the_majority_and_clients_follow_it() {
    let mut cluster = start();
    let client = cluster.client().await;
    client.put("k", "v").await.unwrap();
    cluster.kill(1);
    cluster.kill(2);
    move_to(&mut cluster, 2, 2);
    cluster.restart(2);
    assert_settled(&mut cluster, &[0, 2]);
    client.admin().cluster().await.unwrap();

    // Neither the node that was down nor the client was ever given the new address.
    cluster.kill(0);
    move_to(&mut cluster, 1, 3);
    let seed = cluster.node(2).address().to_string();
    cluster.node_mut(1).add_env("RAFT_KV_JOIN", seed);
    cluster.node_mut(1).forget_birth();
    cluster.restart(1);
    assert_settled(&mut cluster, &[1, 2]);
    assert_eq!(client.get("k").await.unwrap().unwrap(), "v");
}

#[test]
fn two_nodes_that_move_at_once_find_each_other_through_the_third() {
    let mut cluster = start();
    cluster.kill(1);
    cluster.kill(2);
    for place in [1, 2] {
        move_to(&mut cluster, place, 2);
        cluster.restart(place);
    }
    assert_settled(&mut cluster, &[0, 1, 2]);
}

#[tokio::test]
async fn two_nodes_swap_their_addresses_and_keep_their_identities() {
    let mut cluster = start();
    let addresses = [cluster.node(1).address(), cluster.node(2).address()];
    cluster.kill(1);
    cluster.kill(2);
    for (place, address) in [2, 1].into_iter().zip(addresses) {
        cluster.node_mut(place).set_address(address);
        cluster.restart(place);
    }
    assert_settled(&mut cluster, &[0, 1, 2]);
    cluster.assert_replicas_identical().await;
}

#[test]
fn all_nodes_move_at_once_with_a_new_list() {
    let mut cluster = start();
    let list = cluster.list().replace("127.0.0.1", "127.0.0.2");
    (0..3).for_each(|place| cluster.kill(place));
    for place in 0..3 {
        move_to(&mut cluster, place, 2);
        cluster.launch_with(place, &list);
    }
    assert_settled(&mut cluster, &[0, 1, 2]);
}

#[test]
fn a_copy_of_a_running_node_does_not_take_its_place() {
    let mut cluster = start();
    let options = NodeOptions::new().arg("--node-id").arg("node3").arg("--folder-moved");
    let mut copy = options.arg("--join").arg(cluster.node(0).address().to_string()).create();
    cluster.node_mut(2).stop();
    copy_folder(cluster.node(2).data_dir(), copy.data_dir());
    // The others must notice the stop, or the next wait could end on the old connections.
    cluster.wait_for_connections();
    cluster.restart(2);
    assert_settled(&mut cluster, &[0, 1, 2]);
    copy.launch();
    wait_for("both other nodes to refuse the copy", SOON, || {
        let refuses = |place: usize| cluster.node(place).stderr().contains("already running");
        (refuses(0) && refuses(1)).then_some(())
    });
    assert_settled(&mut cluster, &[0, 1, 2]);
}

#[test]
fn a_node_joins_over_ipv6() {
    let mut cluster = ClusterOptions::new().nodes(2).create();
    for place in [0, 1] {
        let port = cluster.node(place).address().port();
        cluster.node_mut(place).set_address(SocketAddr::from((Ipv6Addr::LOCALHOST, port)));
    }
    cluster.node_mut(0).restart();
    cluster.join_again(1, 0);
    assert_settled(&mut cluster, &[0, 1]);
}
