//! Three nodes of commit f71c7aaa that crashed with unequal meta logs, as `scripts/record-clusters.sh` recorded them.
//! node3 has missed the second half of the writes, and only node1 has meta's last entry, which turns the balancer on.

use std::{fs, path::Path, time::Duration};

use raft_kv_tests::{
    Cluster, ClusterOptions, NodeOptions, cli, files::copy_folder, shipped_version, wait_for,
};

use super::{
    WITHIN, assert_at_level,
    recorded::{Record, run},
};

const LEVELS: [u32; 4] = [1, 2, 4, 5];

/// A recorded cluster on new ports. Its nodes find each other through `--cluster`.
pub(super) struct Crashed {
    pub(super) cluster: Cluster,
    record: Record,
    level: u32,
}

impl Crashed {
    /// No node runs yet.
    pub(super) fn at_level(level: u32) -> Self {
        let record = Record::new("clusters-0.3.0.tar.xz");
        let mut cluster = ClusterOptions::new().node(NodeOptions::new().default_plugin()).create();
        for place in 0..3 {
            let node = cluster.node_mut(place);
            let folder = record.path(&format!("level-{level}/node{}", place + 1));
            copy_folder(Path::new(&folder), node.data_dir());
            fs::write(node.data_dir().join("folder-moved"), "").unwrap();
            record.set_clock(node, Duration::ZERO);
        }
        Crashed { cluster, record, level }
    }

    fn text(&self, name: &str) -> String {
        self.record.text(&format!("level-{}/{name}", self.level))
    }

    /// Starts these nodes, and waits until all that run serve at level 5.
    pub(super) fn start(&mut self, places: &[usize]) {
        places.iter().for_each(|place| self.cluster.launch(*place));
        self.cluster.wait_until_ready();
        self.cluster.wait_for_connections();
        self.cluster.agreed_view();
        places.iter().for_each(|place| assert_at_level(self.cluster.node(*place), 5));
    }

    /// Checks that a node has all that was acknowledged.
    /// The recorded state hashes cannot be compared, since each election adds an entry to them.
    pub(super) fn assert_whole(&self, place: usize) {
        let node = self.cluster.node(place);
        let ask = |command: &str| run(node, &format!("--no-direct {command}"));
        assert_eq!(ask("scan  --output json"), self.text("pairs.json"));
        assert!(ask("plugin list").contains("0.3.1"));
        if self.level == 5 {
            assert!(ask("user list").starts_with("late: token 1, admin"));
        }
    }

    fn has_last_entry(&self, place: usize) -> bool {
        let balancer = self.cluster.request(place, "GET", "/admin/balancer", "").json();
        balancer["enabled"].as_bool().unwrap()
    }
}

/// Starts two nodes, restarts them, and then starts the third. The last entry survives only if node1 is among the two.
async fn assert_majority_serves_and_third_follows(level: u32, majority: [usize; 2], late: usize) {
    let mut crashed = Crashed::at_level(level);
    let last_of_meta = |place| {
        let folder = crashed.cluster.node(place).data_dir();
        let found = cli::offline("check", folder, &["--output", "json"]).json();
        found[0]["replicas"][0]["last"].as_u64().unwrap()
    };
    assert!(last_of_meta(0) > last_of_meta(1) && last_of_meta(1) > last_of_meta(2));

    crashed.start(&majority);
    majority.iter().for_each(|place| crashed.assert_whole(*place));
    majority.iter().for_each(|place| crashed.cluster.kill(*place));
    crashed.start(&majority);
    crashed.start(&[late]);
    for place in 0..3 {
        crashed.assert_whole(place);
        assert_eq!(crashed.has_last_entry(place), late != 0, "level {level}, node {}", place + 1);
    }
    assert_eq!(run(crashed.cluster.node(late), "--no-direct increment counter"), "7\n");
    crashed.cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_longest_and_the_shortest_log_serve_and_commit_the_last_entry() {
    for level in LEVELS {
        assert_majority_serves_and_third_follows(level, [0, 2], 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_two_shorter_logs_serve_and_overwrite_the_last_entry() {
    for level in LEVELS {
        assert_majority_serves_and_third_follows(level, [1, 2], 0).await;
    }
}

#[test]
fn a_backup_of_each_level_is_restored() {
    let record = Record::new("clusters-0.3.0.tar.xz");
    for level in LEVELS {
        let node = record.restore(&format!("level-{level}/backup"), Duration::ZERO);
        let pairs = record.text(&format!("level-{level}/pairs.json"));
        assert_eq!(run(&node, "scan  --output json"), pairs, "level {level}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_module_that_only_the_release_embeds_is_rolled_back_to_and_fetched_by_a_new_node() {
    // The cluster of level 2 was bootstrapped with its module, and that of level 4 has replaced its own.
    for (level, keyspace, shard, plugin, old) in
        [(2, "default", "shard_1", "kv", "0.4.0"), (4, "jobs", "jobs.0", "queue", "0.1.3")]
    {
        let mut crashed = Crashed::at_level(level);
        crashed.start(&[1, 2]);
        crashed.start(&[0]);
        let Crashed { cluster, record, .. } = &mut crashed;
        if level == 2 {
            run(cluster.node(0), &format!("plugin activate kv {}", shipped_version("kv")));
        }
        run(cluster.node(0), &format!("--keyspace {keyspace} plugin rollback {plugin}"));
        let new = cluster.join_with(0, |node| record.set_clock(node, Duration::ZERO));
        cluster.wait_until_ready();
        let node = crashed.cluster.node(new);
        run(node, &format!("shard add-replica {shard} node4"));
        run(node, &format!("shard transfer-leader {shard} node4"));
        wait_for(format!("{plugin} {old} on the new node"), WITHIN, || {
            (node.status()["shards"][0]["plugin"]["version"] == old).then_some(())
        });
        assert_eq!(run(node, "scan  --output json"), crashed.text("pairs.json"));
        if level == 4 {
            let receive = r#"--keyspace jobs call mail {"op":"receive","visibility_ms":1}"#;
            assert!(run(node, receive).contains(r#""body":"late""#));
        }
        crashed.cluster.assert_replicas_identical().await;
    }
}
