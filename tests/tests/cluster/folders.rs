//! Lost, stale or copied data folders. Their node has forgotten its votes and acknowledgements, and
//! must not give conflicting ones.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::Duration,
};

use raft_kv_client::{Change, RaftKVClient};
use raft_kv_tests::{
    Cluster, ClusterOptions, Node, NodeOptions, Signal, files::copy_folder, http, wait_for,
};

/// The deadline for a node to detect a problem.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);
/// Enough for several keys in every shard.
const KEYS: usize = 60;

/// Three nodes that give up on a request after some election timeouts.
fn impatient() -> Cluster {
    let settings = "[limits]\nrequest-timeout-ms = 2500\n";
    ClusterOptions::new().node(NodeOptions::new().config(settings)).start()
}

/// Waits until a node says why it or its shards cannot serve, with all of these words.
#[track_caller]
fn wait_for_reason(node: &Node, words: &[&str]) {
    let mut last = String::new();
    let said = || {
        let answer =
            http::Connection::open(node.address()).and_then(|mut node| node.get("/readyz?verbose"));
        last = answer.map_or_else(|error| error.to_string(), |answer| answer.text());
        words.iter().all(|word| last.contains(word)).then_some(())
    };
    wait_for(format!("{words:?}"), NOTICED_WITHIN, said);
}

fn lose_folder(cluster: &Cluster, place: usize) {
    fs::remove_dir_all(cluster.node(place).data_dir()).unwrap();
}

async fn put_all(client: &RaftKVClient) {
    let puts = (0..KEYS).map(|n| client.put(format!("key {n}"), n.to_string()));
    for put in futures::future::join_all(puts).await {
        put.unwrap();
    }
}

/// Checks that each node finds what [`put_all`] put.
fn assert_all_found(cluster: &Cluster) {
    for place in 0..cluster.size() {
        let mut connection = cluster.node(place).http();
        for n in 0..KEYS {
            let path = http::path_of(format!("key {n}").as_bytes());
            // An election may outlast the short request timeout. A missing key is 404, and fails.
            let answer = wait_for(format!("an answer for key {n}"), NOTICED_WITHIN, || {
                let answer = connection.get(&path).unwrap();
                (!matches!(answer.status, 503 | 504)).then_some(answer)
            });
            assert_eq!(answer.text(), n.to_string(), "key {n} at node{}", place + 1);
        }
    }
}

/// Checks that a write is refused, after the time for some elections, and that no shard
/// has a leader then. The nodes must have replicas, and have heard of no leader since their start.
fn assert_nothing_is_served(cluster: &Cluster, places: &[usize]) {
    for place in places {
        let address = cluster.node(*place).address();
        let open = || http::Connection::open(address).ok();
        wait_for("a node that was just started to listen", NOTICED_WITHIN, open);
        let answer = cluster.request(*place, "PUT", "/kv/late", "v");
        assert_eq!(answer.status, 503, "{}", answer.text());
    }
    for place in places {
        for shard in cluster.node(*place).status()["shards"].as_array().unwrap() {
            assert_eq!(shard["leader"], "", "{shard}");
        }
    }
}

/// Writes are acknowledged by two nodes while the third is away; then one of the two is
/// down, and the other comes back with an empty folder, together with the third.
async fn lose_a_folder_while_a_node_is_away(cluster: &mut Cluster, client: &RaftKVClient) {
    cluster.kill(2);
    put_all(client).await;
    cluster.kill(0);
    cluster.kill(1);
    lose_folder(cluster, 1);
    cluster.launch(1);
    cluster.restart(2);
    wait_for_reason(cluster.node(1), &["data folder of node node2 is new", "node1 at", "node3 at"]);
    assert_nothing_is_served(cluster, &[2]);
    assert!(cluster.node(1).stderr().contains("data folder of node node2 is new"));
    cluster.restart(0);
    cluster.wait_until_ready();
    assert_all_found(cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_folder_and_a_node_that_was_away_lose_no_acknowledged_write() {
    let mut cluster = impatient();
    let client = cluster.client().await;
    lose_a_folder_while_a_node_is_away(&mut cluster, &client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_folder_after_a_split_loses_no_acknowledged_write() {
    let mut cluster = impatient();
    let client = cluster.client().await;
    client.admin().set_balancer(false).await.unwrap();
    let new_shards = vec!["shard_0".to_owned(), "half".to_owned()];
    let split = Change::SplitShard { shard: "shard_0".to_owned(), new_shards };
    client.admin().change(split).await.unwrap();
    cluster.assert_replicas_identical().await;
    lose_a_folder_while_a_node_is_away(&mut cluster, &client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_lost_folders_of_three_are_reported_and_nothing_is_served() {
    let mut cluster = impatient();
    let client = cluster.client().await;
    put_all(&client).await;
    cluster.assert_replicas_identical().await;
    (0..3).for_each(|place| cluster.kill(place));
    lose_folder(&cluster, 1);
    lose_folder(&cluster, 2);
    cluster.restart(0);
    cluster.launch(1);
    cluster.launch(2);
    let lost = ["data folder of node node2 is new", "data folder of node node3 is new"];
    wait_for_reason(cluster.node(0), &[&lost[..], &["no leader"]].concat());
    wait_for_reason(cluster.node(1), &lost);
    wait_for_reason(cluster.node(2), &lost);
    assert_nothing_is_served(&cluster, &[0]);
    // A waiting member serves no requests.
    for place in [1, 2] {
        let answer = cluster.request(place, "GET", "/kv/key%207", "");
        assert_eq!((answer.status, &answer.error().0[..]), (503, "not_ready"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_survivor_of_two_nodes_gives_its_pairs_to_a_stale_scan() {
    let mut cluster = ClusterOptions::new().nodes(2).start();
    cluster.stop_balancer();
    put_all(&cluster.client().await).await;
    cluster.assert_replicas_identical().await;
    cluster.kill(1);
    lose_folder(&cluster, 1);
    cluster.launch(1);
    wait_for_reason(cluster.node(1), &["data folder of node node2 is new", "A lost majority"]);
    wait_for_reason(cluster.node(0), &["no leader"]);
    let client = cluster.node(0).client().await;
    let pairs = client.scan("").stale().collect().await.unwrap();
    assert_eq!(pairs.len(), KEYS);
}

/// Copies a node's data folder as it is at one moment.
fn copy_of(node: &Node) -> PathBuf {
    let copy = node.folder().join("copy");
    node.signal(Signal::STOP);
    copy_folder(node.data_dir(), &copy);
    node.signal(Signal::CONT);
    copy
}

/// Replaces the data folder of a node that does not run.
fn put_back(node: &Node, copy: &Path) {
    fs::remove_dir_all(node.data_dir()).unwrap();
    copy_folder(copy, node.data_dir());
}

/// Whether the node has moved its old data to a `set-aside-*` folder.
fn has_set_aside(node: &Node) -> bool {
    let mut entries = fs::read_dir(node.data_dir()).unwrap();
    entries.any(|entry| entry.unwrap().file_name().to_string_lossy().starts_with("set-aside-"))
}

fn held_shards(cluster: &Cluster, place: usize) -> usize {
    cluster.node(place).status()["shards"].as_array().unwrap().len()
}

/// Copies the data folder of the second node while it is stopped, and starts it again.
fn copy_stopped(cluster: &mut Cluster) -> PathBuf {
    cluster.node_mut(1).stop();
    let copy = cluster.node(1).folder().join("copy");
    copy_folder(cluster.node(1).data_dir(), &copy);
    cluster.node_mut(1).restart();
    copy
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_running_folder_loses_no_acknowledged_write() {
    put_a_copy_back_while_a_node_is_away(|cluster| copy_of(cluster.node(1))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_stopped_folder_loses_no_acknowledged_write() {
    put_a_copy_back_while_a_node_is_away(copy_stopped).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_from_one_start_ago_loses_no_acknowledged_write() {
    put_a_copy_back_while_a_node_is_away(|cluster| {
        let copy = copy_of(cluster.node(1));
        cluster.kill(1);
        cluster.node_mut(1).restart();
        copy
    })
    .await;
}

/// As [`lose_a_folder_while_a_node_is_away`], with a copy from before the writes.
async fn put_a_copy_back_while_a_node_is_away(copy: impl FnOnce(&mut Cluster) -> PathBuf) {
    let mut cluster = impatient();
    let copy = copy(&mut cluster);
    let client = cluster.client().await;
    cluster.kill(2);
    put_all(&client).await;
    cluster.kill(0);
    cluster.kill(1);
    put_back(cluster.node(1), &copy);
    cluster.restart(1);
    cluster.restart(2);
    wait_for_reason(cluster.node(1), &["data folder of node node2 is a copy", "node1 at"]);
    assert_nothing_is_served(&cluster, &[2]);
    assert!(!has_set_aside(cluster.node(1)), "nobody has confirmed that there is newer data");
    cluster.restart(0);
    cluster.wait_until_ready();
    assert!(has_set_aside(cluster.node(1)));
    assert_all_found(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_is_written_over_the_folder_loses_no_acknowledged_write() {
    let mut cluster = impatient();
    let client = cluster.client().await;
    cluster.kill(2);
    let copy = copy_of(cluster.node(1));
    let origin = |folder: &Path| fs::read(folder.join("origin")).unwrap();
    wait_for("the copy to be a second old", NOTICED_WITHIN, || {
        (origin(&copy) != origin(cluster.node(1).data_dir())).then_some(())
    });
    put_all(&client).await;
    cluster.kill(0);
    cluster.kill(1);
    copy_folder(&copy, cluster.node(1).data_dir());
    cluster.restart(1);
    cluster.restart(2);
    wait_for_reason(cluster.node(1), &["data folder of node node2 is a copy"]);
    assert_nothing_is_served(&cluster, &[2]);
    cluster.restart(0);
    cluster.wait_until_ready();
    assert_all_found(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_that_is_undone_loses_no_acknowledged_write() {
    let mut cluster = impatient();
    let (folder, original) =
        (cluster.node(1).data_dir().to_owned(), cluster.node(1).folder().join("original"));
    let memory = cluster.node(2).data_dir().join("peers.json");
    let remembered_log = || {
        let peers: serde_json::Value = serde_json::from_slice(&fs::read(&memory).ok()?).ok()?;
        peers["node2"][0].as_u64()
    };
    let before = wait_for("node3 to remember node2", NOTICED_WITHIN, remembered_log);
    cluster.node_mut(1).stop();
    fs::rename(&folder, &original).unwrap();
    copy_folder(&original, &folder);
    cluster.node_mut(1).add_argument("--folder-moved");
    cluster.restart(1);
    cluster.node_mut(1).remove_last_arguments(1);
    cluster.wait_until_ready();
    wait_for("node3 to hear of the move", NOTICED_WITHIN, || {
        remembered_log().filter(|log| *log != before)
    });
    cluster.kill(2);
    put_all(&cluster.client().await).await;
    cluster.kill(0);
    cluster.kill(1);
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(&original, &folder).unwrap();
    cluster.restart(1);
    cluster.restart(2);
    let status = cluster.node_mut(1).wait_until_ended(NOTICED_WITHIN);
    let stderr = cluster.node(1).stderr();
    assert_eq!(status.code(), Some(3), "{stderr}");
    assert!(
        stderr.contains("a copy of it that ran with --folder-moved, says node node3"),
        "{stderr}"
    );
    assert_nothing_is_served(&cluster, &[2]);
    cluster.restart(0);
    cluster.restart(1);
    cluster.wait_until_ready();
    assert_all_found(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_folder_that_was_moved_on_purpose_is_used_as_it_is() {
    let mut cluster = Cluster::start();
    let client = cluster.client().await;
    client.admin().set_balancer(false).await.unwrap();
    put_all(&client).await;
    cluster.node_mut(1).stop();
    let copy = cluster.node(1).folder().join("copy");
    copy_folder(cluster.node(1).data_dir(), &copy);
    put_back(cluster.node(1), &copy);
    let declaration = cluster.node(1).data_dir().join("folder-moved");
    fs::write(&declaration, "").unwrap();
    cluster.restart(1);
    cluster.wait_until_ready();
    assert_eq!(held_shards(&cluster, 1), 4);
    assert!(!declaration.exists(), "it must not vouch for a later backup");
    cluster.kill(1);
    cluster.restart(1);
    cluster.wait_until_ready();
    assert_eq!(held_shards(&cluster, 1), 4);
    assert_all_found(&cluster);
    cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_folder_that_went_back_in_time_is_noticed_by_the_others() {
    let mut cluster = Cluster::start();
    let client = cluster.client().await;
    client.admin().set_balancer(false).await.unwrap();
    let image = copy_of(cluster.node(1));
    put_all(&client).await;
    cluster.assert_replicas_identical().await;
    cluster.kill(1);
    put_back(cluster.node(1), &image);
    // An image of the disk brings the same files back, not copies of them.
    fs::remove_file(cluster.node(1).data_dir().join("origin")).unwrap();
    cluster.restart(1);
    let status = cluster.node_mut(1).wait_until_ended(NOTICED_WITHIN);
    let stderr = cluster.node(1).stderr();
    assert_eq!(status.code(), Some(3), "{stderr}");
    assert!(stderr.contains("older than node"), "{stderr}");
    // A refused start does not mark the folder as trusted.
    cluster.node_mut(1).add_argument("--folder-moved");
    cluster.node_mut(1).add_argument("--slots=7");
    cluster.restart(1);
    let status = cluster.node_mut(1).wait_until_ended(NOTICED_WITHIN);
    let stderr = cluster.node(1).stderr();
    assert!(!status.success() && stderr.contains("--slots 7"), "{stderr}");
    cluster.node_mut(1).remove_last_arguments(2);
    // The shards' state is on another disk.
    let state = cluster.node(1).data_dir().join("state");
    let disk = cluster.node(1).folder().join("disk");
    fs::rename(&state, &disk).unwrap();
    symlink(&disk, &state).unwrap();
    cluster.restart(1);
    cluster.wait_until_ready();
    assert!(has_set_aside(cluster.node(1)) && held_shards(&cluster, 1) == 0);
    wait_for("node2 to be shown as catching up", NOTICED_WITHIN, || {
        (cluster.view().node("node2")?["catching_up"] == true).then_some(())
    });
    assert!(state.is_symlink() && disk.join("CURRENT").exists());
    assert_all_found(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_removed_while_it_was_down_is_told_and_ends() {
    let mut cluster = Cluster::start();
    let client = cluster.client().await;
    client.admin().set_balancer(false).await.unwrap();
    let late = cluster.join(0);
    cluster.wait_until_ready();
    cluster.kill(late);
    client.admin().change(Change::RemoveNode { node: "node4".into() }).await.unwrap();
    cluster.restart(late);
    let status = cluster.node_mut(late).wait_until_ended(NOTICED_WITHIN);
    let stderr = cluster.node(late).stderr();
    assert_eq!(status.code(), Some(0), "{stderr}");
    assert!(stderr.contains("was removed from the cluster"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_id_was_taken_over_while_it_was_down_takes_no_part_with_its_old_folder() {
    let mut cluster = impatient();
    cluster.stop_balancer();
    cluster.kill(2);
    cluster.wait_for_connections();
    let seed = cluster.node(0).address().to_string();
    let options = NodeOptions::new().default_plugin().arg("--node-id").arg("node3");
    let mut successor = options.arg("--join").arg(seed).start();
    for place in [0, 1] {
        wait_for("the others to connect to the successor", NOTICED_WITHIN, || {
            let status = cluster.node(place).status();
            status["nodes"].as_array()?.iter().all(|node| node["connected"] == true).then_some(())
        });
    }
    put_all(&cluster.client().await).await;

    cluster.restart(2);
    let refusal = format!("node node3 is already running at {}", successor.address());
    wait_for("the original to be refused", NOTICED_WITHIN, || {
        cluster.node(2).stderr().contains(&refusal).then_some(())
    });
    assert_nothing_is_served(&cluster, &[2]);

    // The old folder is refused even when the id is free again.
    successor.kill();
    let status = cluster.node_mut(2).wait_until_ended(NOTICED_WITHIN);
    let stderr = cluster.node(2).stderr();
    assert_eq!(status.code(), Some(3), "{stderr}");
    assert!(stderr.contains("another process has joined with this node's id"), "{stderr}");
    cluster.wait_for_connections();
    cluster.restart(2);
    cluster.wait_until_ready();
    assert!(has_set_aside(cluster.node(2)));
    assert_all_found(&cluster);
}

/// Otherwise both folders would vote for the replicas of node4 that neither has yet.
#[test]
fn a_replaced_folder_does_not_take_part_beside_its_successor_through_a_node_that_lags() {
    const LAGGING: usize = 2;
    const ORIGINAL: usize = 3;
    let mut cluster = ClusterOptions::new().nodes(4).proxies().start();
    cluster.stop_balancer();
    cluster.kill(ORIGINAL);
    cluster.wait_for_connections();
    // The lagging node has a replica of the cluster's own group, and follows no other node's copy.
    for (one, other) in [(0, LAGGING), (1, LAGGING), (0, ORIGINAL), (1, ORIGINAL)] {
        cluster.cut(one, other);
        cluster.cut(other, one);
    }
    let seed = cluster.node(0).address().to_string();
    let options = NodeOptions::new().default_plugin().arg("--node-id").arg("node4");
    let mut successor = options.arg("--join").arg(seed).create();
    successor.launch();
    wait_for("the successor to reach the lagging node", NOTICED_WITHIN, || {
        cluster.node(LAGGING).stderr().contains("node node4 has moved to").then_some(())
    });

    cluster.restart(ORIGINAL);
    let status = cluster.node_mut(ORIGINAL).wait_until_ended(NOTICED_WITHIN);
    let stderr = cluster.node(ORIGINAL).stderr();
    assert_eq!(status.code(), Some(3), "{stderr}");
    assert!(stderr.contains("another one that the node had since, says node node3"), "{stderr}");
}
