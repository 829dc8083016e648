//! Broken links and bad disks are named alike on all nodes, and forgotten when they end.

use std::{fs, time::Duration};

use raft_kv_tests::{BadDisk, Cluster, ClusterOptions, NodeOptions, cli, wait_for};

const SOON: Duration = Duration::from_secs(60);

fn one_shard() -> ClusterOptions {
    ClusterOptions::new().node(NodeOptions::new().shards(1))
}

fn start(cluster: &mut Cluster) {
    cluster.launch_all();
    cluster.wait_until_ready();
    cluster.wait_for_connections();
}

/// Waits until `status` has these words on every node, or on none.
fn wait_for_status(cluster: &Cluster, words: &str, are_there: bool) {
    for endpoint in cluster.endpoints() {
        wait_for(format!("{words:?} at {endpoint} to be {are_there}"), SOON, || {
            let ran = cli::run(&endpoint, ["--no-direct", "status"]);
            (ran.code == 0 && ran.text().contains(words) == are_there).then_some(())
        });
    }
}

fn wait_for_put(cluster: &Cluster, place: usize) {
    wait_for("a put", SOON, || {
        (cluster.request(place, "PUT", "/kv/k", "v").status < 300).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_link_is_relayed_and_named_until_it_is_mended() {
    let cluster = one_shard().proxies().start();
    let leader = cluster.leader_of("shard_0").await;
    let other = (leader + 1) % 3;
    cluster.cut(other, leader);
    let cause = format!("node{} cannot reach node{}. Another node relays", other + 1, leader + 1);
    wait_for_status(&cluster, &cause, true);
    wait_for_put(&cluster, other);
    cluster.heal();
    wait_for_status(&cluster, "cannot reach", false);
    wait_for_put(&cluster, other);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_ends_with_its_hung_leader_which_counts_as_down() {
    let mut cluster = one_shard().create();
    let disks = [0, 1, 2].map(|place| BadDisk::of(cluster.node_mut(place)));
    start(&mut cluster);
    let leader = cluster.leader_of("shard_0").await;
    let (other, name) = ((leader + 1) % 3, format!("node{}", leader + 1));
    disks[leader].hang();
    let answer = format!("{:?}", cluster.request(other, "PUT", "/kv/k", "v").text());
    assert!(!answer.contains("request-timeout"), "{answer}");
    wait_for_status(&cluster, &format!("{name} has a disk that does not answer"), true);
    for place in 0..3 {
        let view = cluster.view_at(place);
        let node = view.node(&name).unwrap();
        assert!(node["state"] == "down" && node["leaders"] == 0, "{node}");
    }
    disks[leader].heal();
    wait_for_status(&cluster, "does not answer", false);
    cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_goes_on_at_the_leader_when_its_node_comes_to_count_as_down() {
    let mut cluster = one_shard().create();
    let disks = [0, 1, 2].map(|place| BadDisk::of(cluster.node_mut(place)));
    start(&mut cluster);
    cluster.stop_balancer();
    let leader = cluster.leader_of("shard_0").await;
    let follower = (leader + 1) % 3;
    disks[follower].hang();
    wait_for_put(&cluster, leader);
    let answer = cluster.request(follower, "GET", "/kv/k", "");
    disks[follower].heal();
    assert_eq!(answer.text(), "v");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_node_is_left_out_until_the_majority_needs_it() {
    let mut cluster = one_shard().create();
    let file = cluster.node(2).folder().join("full.toml");
    fs::write(&file, "[storage]\ndisk-reserve-bytes = 4611686018427387904\n").unwrap();
    start(&mut cluster);
    cluster.kill(2);
    cluster.node_mut(2).add_argument("--config");
    cluster.node_mut(2).add_argument(&file);
    cluster.launch(2);
    wait_for_status(&cluster, "node3 has a nearly full disk. It counts as down", true);
    assert_eq!(cluster.request(2, "GET", "/readyz", "").status, 503);
    (0..3).for_each(|place| wait_for_put(&cluster, place));

    cluster.kill(1);
    wait_for("a refusal for lack of room", SOON, || {
        (cluster.request(0, "PUT", "/kv/other", "v").status == 507).then_some(())
    });
    assert_eq!(cluster.request(2, "GET", "/kv/k", "").text(), "v");
}
