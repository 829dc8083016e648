//! The balancer's splits, merges and leader transfers.
//!
//! To show that a wrong decision is not made, each test waits for a correct one that would come
//! after it.

use raft_kv_proto::slot_of;
use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, generator, wait_for};
use rand::Rng;

use crate::support::{OVER_WITHIN, done, id};

const SPLIT_BYTES: &str = "RAFT_KV_BALANCER_SPLIT_BYTES";

fn one_node(shards: u32, slots: u32) -> Cluster {
    let node = NodeOptions::new().shards(shards).arg("--slots").arg(slots.to_string());
    ClusterOptions::new().nodes(1).node(node).start()
}

fn key_in(slot: u32, slots: u32) -> String {
    (0..).map(|n| format!("key{n}")).find(|key| slot_of(key.as_bytes(), slots) == slot).unwrap()
}

/// Restarts the only node with these variables. It flushes when it stops, and only flushed data counts
/// towards a shard's size.
fn restart_with(cluster: &mut Cluster, variables: &[(&'static str, &str)]) {
    let node = cluster.node_mut(0);
    node.stop();
    for &(name, value) in variables {
        node.remove_env(name);
        node.add_env(name, value);
    }
    node.restart();
}

/// The slots of the shards in order, once there are at least `count` shards and no operation runs.
fn slots_after_splits(cluster: &Cluster, count: usize) -> Vec<(u32, u32)> {
    let shards = wait_for(format!("{count} shards"), OVER_WITHIN, || {
        let view = cluster.view();
        let shards = view.slots_of_groups();
        (shards.len() >= count && view.running().is_empty()).then_some(shards)
    });
    let mut slots: Vec<(u32, u32)> = shards.into_values().flatten().collect();
    slots.sort_unstable();
    slots
}

/// A balancer that went by the size from before a split would halve `shard_0` again and again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_shard_is_split_only_until_its_parts_are_small_enough() {
    const SLOTS: u32 = 64;
    let mut cluster = one_node(1, SLOTS);
    let client = cluster.client().await;
    let mut generator = generator();
    for slot in 0..SLOTS {
        // Random bytes do not compress.
        let mut value = vec![0; 64 << 10];
        generator.fill_bytes(&mut value);
        client.put(key_in(slot, SLOTS), value).await.unwrap();
    }
    drop(client);
    // 1.5 MiB: a half has 2 MiB, a quarter 1 MiB.
    restart_with(&mut cluster, &[(SPLIT_BYTES, "1572864")]);
    assert_eq!(slots_after_splits(&cluster, 4), [(0, 16), (16, 32), (32, 48), (48, 64)]);
}

/// Of three small pairs, the balancer looks at the user's first and at the busy one second.
#[test]
fn the_balancer_merges_an_idle_pair_of_its_own_but_no_busy_one_and_none_of_a_user() {
    const SLOTS: u32 = 6;
    let mut cluster = one_node(3, SLOTS);
    let split = r#"{"new_shards":["shard_0","shard_0-part9"]}"#;
    done(&cluster, 0, "POST", "/admin/shard/shard_0/split", split);
    // A split for load takes 25 s. This limit splits `shard_1` and `shard_2` at once.
    restart_with(&mut cluster, &[(SPLIT_BYTES, "0")]);
    slots_after_splits(&cluster, 6);
    let busy = cluster.view().shard("shard_1").unwrap()["slots"][0]["start"].as_u64().unwrap();
    let busy = format!("/kv/{}", key_in(u32::try_from(busy).unwrap(), SLOTS));
    let variables = [
        (SPLIT_BYTES, "4294967296"),
        ("RAFT_KV_BALANCER_SPLIT_OPERATIONS", "1"),
        // A pair must be small for 9 s then. Its load shows in the second report, after 5 s.
        ("RAFT_KV_BALANCER_SETTLE", "300ms"),
    ];
    restart_with(&mut cluster, &variables);
    let is_of_idle_pair = |merge: &String| merge.ends_with("into shard_2");
    let merges = wait_for("a merge into shard_2", OVER_WITHIN, || {
        cluster.request(0, "PUT", &busy, "v");
        let view = cluster.view();
        let operations = view.json()["operations"].as_array()?.iter();
        let merges: Vec<String> = operations
            .filter(|operation| operation["kind"] == "merge")
            .map(|merge| merge["description"].as_str().unwrap().to_owned())
            .collect();
        merges.iter().any(is_of_idle_pair).then_some(merges)
    });
    assert!(merges.iter().all(is_of_idle_pair), "{merges:?}");
}

/// The nodes that joined lead nothing, and the dead one would win the tie by its id.
#[test]
fn no_shard_is_handed_to_a_dead_node_although_it_leads_the_fewest() {
    // An election could spread the leaders before the balancer does.
    let settings = "[balancer]\nsettle-ms = 500\n[raft]\nelection-ticks = 40\n";
    let node = NodeOptions::new().shards(2).config(settings);
    let mut cluster = ClusterOptions::new().nodes(1).node(node).start();
    cluster.stop_balancer();
    let (dead, live) = (cluster.join(0), cluster.join(0));
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    for shard in ["shard_0", "shard_1"] {
        for place in [dead, live] {
            let body = format!(r#"{{"node": "{}"}}"#, id(place));
            done(&cluster, 0, "POST", &format!("/admin/shard/{shard}/replica"), &body);
        }
    }
    cluster.kill(dead);
    cluster.wait_for_connections();
    cluster.set_balancer(true);
    let takes_over = |place: usize| format!("balancer: {} takes over", id(place));
    let log = wait_for("a leader transfer to the live node", OVER_WITHIN, || {
        let log = cluster.node(0).stderr();
        log.contains(&takes_over(live)).then_some(log)
    });
    assert!(!log.contains(&takes_over(dead)), "{log}");
    wait_for("the live node to lead a shard", OVER_WITHIN, || {
        let view = cluster.view();
        let mut shards = view.json()["shards"].as_array()?.iter();
        shards.any(|shard| shard["leader"] == id(live)).then_some(())
    });
}
