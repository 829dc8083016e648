//! Proposes the orders that release an attempt's locks. What is left undone here, recovery finds.

use std::{
    collections::BTreeMap,
    mem,
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use futures::future::join_all;
use raft_kv_peer::Forward;
use raft_kv_storage::Slot;
use raft_kv_topology::transaction::Cleanup;
use raft_lite::{Command, CommandOutcome, Permit};
use tokio::{runtime::Handle, time::sleep};

use super::Transactions;
use crate::{
    CallOptions, KeyspaceId,
    retry::{backoff, pause_for_retry},
};

/// How long one stage of a cleanup is tried.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long a `Forget` waits for others.
const FORGET_AFTER: Duration = Duration::from_millis(20);

impl Transactions {
    pub(super) fn clean_up_aside(self: &Arc<Self>, mut cleanup: Cleanup, permit: Permit) {
        let Some(runtime) = Handle::try_current().ok().filter(|_| !cleanup.is_done()) else {
            return;
        };
        let transactions = Arc::clone(self);
        runtime.spawn(async move {
            transactions.clean_up(&mut cleanup, PATIENCE).await;
            drop(permit);
        });
    }

    pub(super) async fn clean_up(&self, cleanup: &mut Cleanup, patience: Duration) {
        let (keyspace, mut pauses) = (cleanup.keyspace(), backoff());
        let mut until = Instant::now() + patience;
        while !cleanup.has_released() {
            let was_resolving = cleanup.is_resolving();
            let commands = cleanup.commands().into_iter().map(|command| (keyspace, command));
            for (command, outcome) in self.propose_at_owners(commands.collect(), until).await {
                cleanup.hear(&command, &outcome);
            }
            if was_resolving && !cleanup.is_resolving() {
                until = Instant::now() + patience;
            } else if !cleanup.has_released() && !pause_for_retry(&mut pauses, until).await {
                return;
            }
        }
        if cleanup.is_in_doubt() {
            self.counts.in_doubt.fetch_add(1, Relaxed);
            tracing::warn!(
                keyspace = keyspace.0,
                "a transaction was aborted after its deciding shard got another generation: if \
                 that was no merge, and lost its commit, other shards may hold a part of it"
            );
        }
        let Some(forget) = cleanup.commands().pop() else { return };
        let is_first = {
            let mut forgets = self.forgets.lock();
            forgets.push((keyspace, forget));
            forgets.len() == 1
        };
        if is_first {
            sleep(FORGET_AFTER).await;
            let forgets = mem::take(&mut *self.forgets.lock());
            self.propose_at_owners(forgets, Instant::now() + patience).await;
        }
    }

    /// Makes one proposal for each shard, and gives the commands that were answered.
    async fn propose_at_owners(
        &self,
        commands: Vec<(KeyspaceId, Command)>,
        until: Instant,
    ) -> Vec<(Command, CommandOutcome)> {
        let (table, mut shards) = (self.routing.table(), BTreeMap::new());
        for (keyspace, command) in commands {
            // A shard that is held for a restore in place still ends its transactions.
            if let Ok(route) = table.holder(keyspace, Slot(command.slot)) {
                shards.entry(route.group).or_insert((route, Vec::new())).1.push(command);
            }
        }
        let mut proposals = Vec::with_capacity(shards.len());
        for (group, (route, commands)) in shards {
            proposals.push(async move {
                let forward = Forward {
                    group,
                    commands: &commands,
                    makes_room: true,
                    output_bytes: 0,
                    until,
                };
                let outcomes = {
                    let proposal =
                        pin!(self.proposals.propose_one(route, forward, CallOptions::default()));
                    self.watch(group, proposal).await
                };
                commands.into_iter().zip(outcomes.unwrap_or_default())
            });
        }
        join_all(proposals).await.into_iter().flatten().collect()
    }
}
