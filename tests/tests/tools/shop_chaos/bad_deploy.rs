//! A version whose workflow throws after each charge: first behind a canary, and then on all shards.

use std::{net::SocketAddr, time::Duration};

use raft_kv_client::{Activation, Admin, Change, ClusterShard, Error, Rollback};
use raft_kv_tests::{
    chaos::{ENDS_WITHIN, Reshape, is_done},
    eventually,
    http::Connection,
};
use rand::rngs::StdRng;
use tokio::task::spawn_blocking;

pub const VERSION: &str = "0.2.1";
const HELD_RUNS: usize = 10;

pub fn add_bug(source: String) -> String {
    let line = r#"await wf.to(Order, wf.key).record("paid""#;
    source.replace(line, &format!(r#"amount += (JSON.parse("null") as string).length; {line}"#))
}

/// The check reports the runs that have passed the bug's line.
fn bad_version() -> Activation {
    Activation::new("shop", VERSION).allow_breaking(true)
}

async fn shards(admin: &Admin) -> Vec<ClusterShard> {
    let mut shards = admin.cluster().await.unwrap().shards;
    shards.retain(|shard| shard.keyspace == "shop");
    shards
}

async fn make(admin: &Admin, change: Change) {
    println!("{change:?}");
    eventually("a switch", ENDS_WITHIN, async || {
        is_done(admin.change(change.clone()).await).then_some(())
    })
    .await;
}

/// The number of held runs, if this node answers.
fn held_runs(node: SocketAddr) -> Option<usize> {
    let answer = Connection::open(node).ok()?.get("/ks/shop/workflows?status=held").ok()?;
    assert!(matches!(answer.status, 200 | 429 | 503 | 504), "{}", answer.text());
    let page = answer.json();
    let runs = page["runs"].as_array()?;
    for run in runs {
        let cause = run["error"]["message"].as_str().unwrap();
        assert!(cause.contains("TypeError") && cause.contains("order.ts:"), "{run}");
    }
    Some(runs.len())
}

async fn assert_canary_fails(admin: &Admin) {
    let operation = eventually("a canary's verdict", ENDS_WITHIN, async || {
        let slots = |shard: &&ClusterShard| {
            shard.slots.iter().map(|range| range.end - range.start).sum::<u32>()
        };
        let largest = shards(admin).await.iter().max_by_key(slots)?.shard_id.clone();
        let activation = bad_version().canary(largest, Duration::from_secs(60));
        match admin.change(Change::ActivatePlugin(activation)).await {
            Err(Error::RolledBack { operation }) if operation.message.contains("canary") => {
                Some(operation)
            }
            other => {
                assert!(!is_done(other), "the bad version has passed the canary");
                None
            }
        }
    })
    .await;
    println!("The bad version: {}", operation.message);
}

/// Ends on the version that ran before. The books show later that each held run went on.
pub async fn deploy_and_roll_back(admin: Admin, nodes: Vec<SocketAddr>, mut rng: StdRng) {
    let admin = &admin;
    assert_canary_fails(admin).await;
    make(admin, Change::ActivatePlugin(bad_version())).await;
    let mut turns = nodes.iter().copied().cycle();
    let held = eventually("held runs", ENDS_WITHIN, async || {
        let node = turns.next()?;
        spawn_blocking(move || held_runs(node)).await.unwrap().filter(|&held| held >= HELD_RUNS)
    })
    .await;
    println!("{held} runs are held");
    for kind in [Reshape::Merge, Reshape::Split] {
        if let Some(change) = kind.choose(&shards(admin).await, nodes.len(), &mut rng) {
            println!("{change:?}");
            is_done(admin.change(change).await);
        }
    }
    make(admin, Change::RollBack(Rollback::new("shop"))).await;
}
