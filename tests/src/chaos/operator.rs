//! Splits, merges, moves, swaps and rollbacks in a keyspace, one at a time.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use raft_kv_client::{Activation, Admin, Change, RaftKVClient, Rollback};
use rand::{RngExt, rngs::StdRng, seq::IteratorRandom};
use tokio::time::sleep;

use super::{ENDS_WITHIN, Reshape, is_done};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Reshape(Reshape),
    Swap,
    RollBack,
}

const STEPS: [Step; 5] = [
    Step::Reshape(Reshape::Split),
    Step::Reshape(Reshape::Merge),
    Step::Reshape(Reshape::Move),
    Step::Swap,
    Step::RollBack,
];

#[derive(Debug)]
pub struct Operator {
    pub admin: Admin,
    keyspace: String,
    swap: Change,
    rollback: Change,
    rng: StdRng,
    pub done: BTreeMap<Step, u32>,
}

impl Operator {
    /// Works on the client's keyspace, and swaps to this uploaded version of its plugin.
    pub fn new(client: &RaftKVClient, (plugin, version): (&str, &str), rng: StdRng) -> Self {
        Operator {
            admin: client.admin(),
            keyspace: client.keyspace_name().unwrap_or("default").to_owned(),
            swap: Change::ActivatePlugin(Activation::new(plugin, version)),
            rollback: Change::RollBack(Rollback::new(plugin)),
            rng,
            done: BTreeMap::new(),
        }
    }

    /// Goes on until each kind of change has succeeded.
    pub async fn work_for(&mut self, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end || self.done.len() < STEPS.len() {
            assert!(end.elapsed() < ENDS_WITHIN, "only these succeeded: {:?}", self.done);
            let is_free = self.done.len() == STEPS.len();
            let steps = STEPS.into_iter().filter(|step| is_free || !self.done.contains_key(step));
            let step = steps.choose(&mut self.rng).unwrap();
            let Some(change) = self.choose(step).await else { continue };
            println!("{change:?}");
            if is_done(self.admin.change(change).await) {
                *self.done.entry(step).or_default() += 1;
            }
            sleep(Duration::from_millis(self.rng.random_range(0..300))).await;
        }
    }

    async fn choose(&mut self, step: Step) -> Option<Change> {
        let runs_old = self.done.get(&Step::Swap) == self.done.get(&Step::RollBack);
        match step {
            Step::Reshape(kind) => {
                let mut state = self.admin.cluster().await.unwrap();
                state.shards.retain(|shard| shard.keyspace == self.keyspace);
                kind.choose(&state.shards, state.nodes.len(), &mut self.rng)
            }
            Step::Swap => runs_old.then(|| self.swap.clone()),
            Step::RollBack => (!runs_old).then(|| self.rollback.clone()),
        }
    }
}

/// The module with the major version 9, and the old and new versions.
pub fn renumbered(mut module: Vec<u8>) -> (Vec<u8>, [String; 2]) {
    const MANIFEST: &[u8] = b"\nversion=";
    // The custom section comes after the data, which may hold a copy of it.
    let at = module.windows(MANIFEST.len()).rposition(|bytes| bytes == MANIFEST).unwrap()
        + MANIFEST.len();
    let version =
        |module: &[u8]| String::from_utf8_lossy(&module[at..]).lines().next().unwrap().to_owned();
    let old = version(&module);
    module[at] = b'9';
    let new = version(&module);
    (module, [old, new])
}
