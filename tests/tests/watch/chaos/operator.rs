//! Splits, merges, moves and plugin swaps, one at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::{Duration, Instant},
};

use raft_kv_client::{Activation, Admin, Change, ClusterShard, OperationState};
use raft_kv_tests::{
    chaos::{ENDS_WITHIN, Reshape, is_done, renumbered},
    eventually, workspace,
};
use rand::{RngExt, rngs::StdRng, seq::IteratorRandom};
use tokio::time::sleep;

use super::{NODES, REPLICAS, SLOTS, losses::Losses};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Reshape(Reshape),
    Swap,
}

const STEPS: [Step; 4] = [
    Step::Reshape(Reshape::Split),
    Step::Reshape(Reshape::Merge),
    Step::Reshape(Reshape::Move),
    Step::Swap,
];

pub struct Operator {
    admin: Admin,
    rng: StdRng,
    shards: Vec<ClusterShard>,
    /// Two versions of the key-value plugin with the same code; the active one is first.
    versions: [String; 2],
    pub done: BTreeMap<Step, u32>,
    pub losses: Losses,
}

impl Operator {
    pub async fn new(admin: Admin, rng: StdRng) -> Self {
        let (module, versions) =
            renumbered(fs::read(workspace().join("plugins/dist/kv.wasm")).unwrap());
        admin.upload(module).await.unwrap();
        let shards = settled_shards(&admin).await;
        assert_eq!(placement(&shards).len(), REPLICAS * SLOTS as usize);
        Self { admin, rng, shards, versions, done: BTreeMap::new(), losses: Losses::default() }
    }

    pub fn has_done_all(&self) -> bool {
        self.done.len() == STEPS.len()
    }

    /// Tries a change; first those of a kind that has not succeeded yet.
    pub async fn step(&mut self) {
        sleep(Duration::from_millis(self.rng.random_range(0..1000))).await;
        let is_free = self.has_done_all();
        let steps = STEPS.into_iter().filter(|step| is_free || !self.done.contains_key(step));
        let step = steps.choose(&mut self.rng).unwrap();
        let change = match step {
            Step::Reshape(kind) => kind.choose(&self.shards, NODES, &mut self.rng),
            Step::Swap => {
                Some(Change::ActivatePlugin(Activation::new("kv", self.versions[1].clone())))
            }
        };
        let Some(change) = change else { return };
        println!("{change:?}");
        let (start, before) = (Instant::now(), placement(&self.shards));
        if is_done(self.admin.change(change).await) {
            *self.done.entry(step).or_default() += 1;
            if step == Step::Swap {
                self.versions.reverse();
            }
        }
        self.shards = settled_shards(&self.admin).await;
        // A new replica begins with a snapshot.
        for (slot, node) in placement(&self.shards).difference(&before) {
            self.losses.add(*slot, node, start..Instant::now());
        }
    }
}

async fn settled_shards(admin: &Admin) -> Vec<ClusterShard> {
    eventually("all operations to end", ENDS_WITHIN, async || {
        let state = admin.cluster().await.unwrap();
        let runs = state.operations.iter().any(|one| one.state == OperationState::Running);
        (!runs).then_some(state.shards)
    })
    .await
}

/// Each slot with each node that has a replica of it.
fn placement(shards: &[ClusterShard]) -> BTreeSet<(u32, String)> {
    let mut pairs = BTreeSet::new();
    for shard in shards {
        for slot in shard.slots.iter().flat_map(|range| range.start..range.end) {
            pairs.extend(shard.replicas.iter().map(|node| (slot, node.clone())));
        }
    }
    pairs
}
