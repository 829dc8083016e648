//! Proposes the wakes that plugins have asked for.
//!
//! Each replica whose module takes wakes has a task, which sleeps until its earliest wake time. A shard
//! without timers costs nothing. Followers have the task too, and check whether they lead only while a wake
//! is overdue, so no change of leader can be missed.

mod budget;
mod counters;
mod plan;
mod room;
mod shard;

use std::{collections::BTreeSet, panic::resume_unwind, sync::Arc};

use raft_kv_engine::Machine;
use raft_lite::{GroupId, MultiRaft};
use tokio::task::{JoinError, JoinSet};

use super::{LocalNode, Routing};
use shard::ShardWaker;

pub(super) use budget::WakeBudget;
pub(super) use counters::series;

/// A node's scheduler of wakes. See the module.
pub struct WakeScheduler {
    raft: Arc<MultiRaft>,
    machine: Arc<Machine>,
    budget: WakeBudget,
    routing: Option<Arc<Routing>>,
}

impl WakeScheduler {
    /// A scheduler for this node's replicas.
    pub fn new(node: &LocalNode) -> Self {
        counters::register();
        let (raft, machine) = (Arc::clone(&node.raft), Arc::clone(&node.machine));
        WakeScheduler { raft, machine, budget: WakeBudget::default(), routing: None }
    }

    /// Makes wakes obey the byte quotas of these keyspaces.
    #[must_use]
    pub fn with_quotas(self, routing: Arc<Routing>) -> Self {
        WakeScheduler { routing: Some(routing), ..self }
    }

    /// Proposes wakes until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let mut changes = self.machine.changes();
        let (mut tasks, mut served) = (JoinSet::new(), BTreeSet::new());
        let (changed, mut vacated) = (self.machine.replica_changes(), None::<GroupId>);
        loop {
            for shard in changed.take(vacated.take()) {
                let group = shard.record().group;
                if shard.takes_wakes() && served.insert(group) {
                    tasks.spawn(ShardWaker::new(Arc::clone(&self), group).run());
                }
            }
            tokio::select! {
                _ = changes.changed() => {}
                Some(ended) = tasks.join_next() => match ended.map_err(JoinError::try_into_panic) {
                    Ok(group) => {
                        served.remove(&group);
                        vacated = Some(group);
                    }
                    Err(Ok(panic)) => resume_unwind(panic),
                    // The runtime shuts down.
                    Err(Err(_)) => return,
                },
            }
        }
    }
}
