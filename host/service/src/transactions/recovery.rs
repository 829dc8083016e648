//! Ends what coordinators have left in the shards that this node leads: old locks, and old commits.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use raft_kv_common::failpoint;
use raft_kv_engine::Shard;
use raft_kv_storage::Slot;
use raft_kv_topology::transaction::Cleanup;
use tokio::{
    task::{AbortHandle, JoinSet},
    time::sleep,
};

use super::Transactions;

const ROUND: Duration = Duration::from_millis(250);
/// Commits are read once in this many rounds, and are old when they are seen again.
const COMMIT_ROUNDS: u64 = 4;
/// The timeout of each stage of a recovery. It is long enough for a slow shard.
const LONG_PATIENCE: Duration = Duration::from_secs(10);

/// An attempt's lock or commit in a slot.
type Leftover = (Slot, u64);

struct Recovery {
    transactions: Arc<Transactions>,
    tasks: JoinSet<()>,
    running: BTreeMap<Leftover, AbortHandle>,
    seen: BTreeSet<Leftover>,
}

impl Transactions {
    /// Recovers transactions until it is dropped.
    pub async fn keep_recovering(self: Arc<Self>) {
        let (tasks, running, seen) = Default::default();
        let mut recovery = Recovery { transactions: Arc::clone(&self), tasks, running, seen };
        for round in 0..u64::MAX {
            sleep(ROUND).await;
            while recovery.tasks.try_join_next().is_some() {}
            recovery.running.retain(|_, task| !task.is_finished());
            if failpoint::holds("recover") {
                continue;
            }
            let seen = round.is_multiple_of(COMMIT_ROUNDS).then(|| mem::take(&mut recovery.seen));
            for shard in self.machine.shards_in_transactions() {
                if self.raft.leader(shard.record().group) == Some(self.here) {
                    self.gate.queue_behind_locks(shard.record().group);
                    recovery.end_locks(&shard);
                    seen.iter().for_each(|seen| recovery.end_commits(&shard, seen));
                }
            }
        }
    }
}

impl Recovery {
    fn end_locks(&mut self, shard: &Shard) {
        let keyspace = shard.record().keyspace.id;
        for mark in shard.locks().all() {
            let attempt = mark.lock.attempt;
            if mark.since.elapsed() >= attempt.patience() {
                let cleanup = Cleanup::of_lock(keyspace, &mark.lock);
                let ending = end_lock(Arc::clone(&self.transactions), cleanup);
                self.begin((Slot(mark.lock.id.slot), attempt.id), ending);
            }
        }
    }

    fn end_commits(&mut self, shard: &Shard, seen: &BTreeSet<Leftover>) {
        for slot in shard.locks().homes() {
            // A row that cannot be read halts the replica when it next applies an order there.
            for commit in self.transactions.machine.home(slot).unwrap_or_default().commits {
                self.seen.insert((slot, commit.attempt));
                if seen.contains(&(slot, commit.attempt)) {
                    let transactions = Arc::clone(&self.transactions);
                    let mut cleanup = Cleanup::of_commit(shard.record().keyspace.id, slot, &commit);
                    let ending =
                        async move { transactions.clean_up(&mut cleanup, LONG_PATIENCE).await };
                    self.begin((slot, commit.attempt), ending);
                }
            }
        }
    }

    fn begin(&mut self, leftover: Leftover, ending: impl Future<Output = ()> + Send + 'static) {
        self.running.entry(leftover).or_insert_with(|| self.tasks.spawn(ending));
    }
}

async fn end_lock(transactions: Arc<Transactions>, mut cleanup: Cleanup) {
    transactions.clean_up(&mut cleanup, LONG_PATIENCE).await;
    transactions.counts.recovered.fetch_add(cleanup.has_released().into(), Relaxed);
}
