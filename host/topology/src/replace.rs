//! A shard's part in a restore in place. Meta orders the steps of all shards by their keyspace's
//! [`Replacement`](crate::meta::Replacement).
//!
//! ```text
//! serving --Hold--> held --Clear--> restoring, as after the `Begin` of a restore
//!    ^---Release-----'                ^-Clear-'
//! ```
//!
//! Invariants:
//! - A held shard changes only by the orders that release locks. So once all shards are held and have no lock,
//!   they have every acknowledged write and all of each transaction, for as long as they stay held.
//! - `Hold` and `Release` also succeed where they change nothing but the epoch. That voids a late step of the
//!   opposite kind.
//! - `Clear` removes everything in the slots, also sessions: no outcome outlives its effect.
//! - `Clear` switches to the backup's plugin in the same entry, so no client meets the empty shard.
//! - The index that the plugin sees skips ahead of both the backup's and the shard's own.

use bytes::Bytes;
use raft_lite::Command;

use crate::{
    lineage::INDEXES_SKIPPED,
    record::{Allowance, ApplyState, Phase, ShardDescriptor},
    restore::{BackupId, RestoreTerms},
    shard_change::Refusal,
    transaction::Order,
};

/// A step of a shard's restore in place. See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplaceStep {
    /// Closes the shard to clients, and keeps its rows.
    Hold,
    /// Opens a held shard as it is.
    Release,
    /// Removes the rows, and begins to take those of a backup.
    Clear(Clearing),
}

/// What a shard is after [`ReplaceStep::Clear`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Clearing {
    pub backup: BackupId,
    /// The shard switches to their plugin.
    pub terms: RestoreTerms,
    /// That plugin's limits, as in an [`Allowance`].
    pub fuel: u64,
    pub memory_bytes: u64,
    /// Its configuration.
    pub config: Bytes,
}

impl ReplaceStep {
    pub(crate) fn take(
        &self,
        shard: &mut ShardDescriptor,
        state: &mut ApplyState,
    ) -> Result<(), Refusal> {
        shard.phase = match (self, shard.phase) {
            (ReplaceStep::Hold, Phase::Serving | Phase::Held) => Phase::Held,
            (ReplaceStep::Release, Phase::Serving | Phase::Held) => Phase::Serving,
            (ReplaceStep::Clear(clearing), Phase::Held | Phase::Restoring { .. }) => {
                clearing.begin(shard, state)
            }
            _ => return Err(Refusal::Busy),
        };
        Ok(())
    }
}

impl Clearing {
    fn begin(&self, shard: &mut ShardDescriptor, state: &mut ApplyState) -> Phase {
        let (fuel, memory_bytes) = (self.fuel, self.memory_bytes);
        // A module that was found not to be deterministic has not become so.
        let fresh_instances = shard.plugin == self.terms.plugin && shard.allowance.fresh_instances;
        shard.allowance = Allowance { fuel, memory_bytes, fresh_instances };
        (shard.plugin, shard.config) = (self.terms.plugin, self.config.clone());
        shard.index_base = shard.index_base.saturating_add(INDEXES_SKIPPED);
        let phase = self.terms.begin(self.backup, shard, state);
        shard.activated_at = shard.shown_index(state.applied.index);
        phase
    }
}

impl ShardDescriptor {
    /// Whether the shard is held, and a command helps to release a lock. A lock's home may be held before the lock's
    /// own shard is, and still has to give its verdict.
    #[cold]
    pub(crate) fn ends_transaction_by(&self, command: &Command) -> bool {
        self.phase == Phase::Held
            && matches!(
                Order::peek(command),
                Some(Order::Resolve(_) | Order::Finish(_) | Order::Forget(_))
            )
    }
}
