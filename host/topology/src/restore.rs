//! Filling an empty shard from a backup.
//!
//! ```text
//! serving, empty --Begin--> restoring --Seal--> sealed --Open--> serving
//!       ^----------Abort--------'
//! ```
//!
//! Invariants:
//! - Clients neither read nor write between `Begin` and `Open`, and the shard keeps its slots and its
//!   plugin, so no `migrate` runs over restored rows.
//! - Rows are taken only before `Seal`, and only of the backup that `Begin` named. Writing them twice
//!   changes nothing.
//! - The outcomes that are kept for retries are taken only after `Seal`. An abort therefore leaves no outcome
//!   whose effect is gone. Nodes propose them only from feature level 6 on.
//! - A sealed restore cannot be aborted. All shards are sealed before the first is opened, so a restore
//!   ends the same way on all of them.
//! - `Seal` notes the backup in the shard's record, which tells an opened shard from one that replaces a
//!   lost shard. A split passes the note on; a merge keeps it only if both shards have it.
//! - A deletion does not wait for the restore to end: it would then take rows that were reported as restored.
//!   It can be late for other reasons, so nodes propose neither `Seal` nor `Open` while a forced one is under way.
//! - `Begin` and `Abort` remove all mail rows. A mark that is newer than the backup would bury its messages.
//! - The index that the plugin sees and the shard's time go on above the backup's.
//! - A pause is in the record before the first row, so every leader that can see a restored timer knows of it.

use bytes::Bytes;
use raft_lite::{Command, Rejection};

use crate::{
    lineage::Generation,
    record::{ApplyState, Phase, PluginId, ShardDescriptor},
    rows::MAIL_MARK,
    shard_change::{Refusal, Surroundings},
    slots::Slot,
};

/// Set in the slot of a command that carries rows. No key has such a slot, so a client cannot make such
/// a command, and a shard that serves rejects it as not its own.
const ROWS_MARK: u32 = 1 << 31;
/// Set beside it if the rows are outcomes.
const OUTCOMES_MARK: u32 = 1 << 29;

/// Names the backup that a shard is restored from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupId(pub u64);

/// A step of a shard's restore. See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreStep {
    /// Closes an empty shard to clients.
    Begin(RestoreTerms),
    /// Takes no more rows, and begins to take outcomes.
    Seal,
    /// Serves the rows.
    Open,
    /// Removes the rows, and serves again.
    Abort,
}

/// A backup's requirements on a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreTerms {
    /// The plugin that wrote the rows. The shard has to run it already.
    pub plugin: PluginId,
    /// Whether that plugin needs an instance of its own for each command.
    pub fresh_instances: bool,
    /// Not below any index that a plugin was shown, before the backup or after it.
    pub shown_index: u64,
    /// The latest replicated time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The generation of the restored rows.
    pub generation: Generation,
    /// Whether the restored timers and messages wait for [`ShardChange::Resume`](crate::ShardChange::Resume).
    /// Requires feature level 6.
    pub is_paused: bool,
}

impl RestoreTerms {
    /// Lets an empty shard that runs the backup's plugin take its rows.
    pub(crate) fn begin(
        self,
        backup: BackupId,
        shard: &mut ShardDescriptor,
        state: &mut ApplyState,
    ) -> Phase {
        shard.index_base = shard.index_base.max(self.shown_index);
        shard.lineage.generation = shard.lineage.generation.max(self.generation);
        state.time_ms = state.time_ms.max(self.time_ms);
        shard.allowance.fresh_instances |= self.fresh_instances;
        shard.is_paused |= self.is_paused;
        // The plugin of the empty shard never ran on these rows: it is no target of a rollback.
        (shard.previous, shard.previous_allowance, shard.previous_config) = Default::default();
        shard.lineage.restored_from = None;
        Phase::Restoring { backup, is_sealed: false }
    }
}

impl BackupId {
    /// The command that writes a block of this backup's rows into a slot.
    pub fn rows_command(self, slot: Slot, block: Bytes) -> Command {
        Command { slot: slot.0 | ROWS_MARK, sequence: self.0, payload: block, ..Command::default() }
    }

    /// The same for a block of mail rows.
    pub fn mail_command(self, slot: Slot, block: Bytes) -> Command {
        self.rows_command(Slot(slot.0 | MAIL_MARK), block)
    }

    /// The same for a block of outcomes.
    pub fn outcomes_command(self, slot: Slot, block: Bytes) -> Command {
        self.rows_command(Slot(slot.0 | OUTCOMES_MARK), block)
    }

    /// Whether [`BackupId::outcomes_command`] made a command.
    pub fn carries_outcomes(command: &Command) -> bool {
        command.slot & OUTCOMES_MARK != 0
    }
}

impl ShardDescriptor {
    /// Whether a restore has closed the shard. Only backups can read it then.
    #[inline]
    pub fn is_restoring(&self) -> bool {
        self.takes_rows() || self.phase == Phase::Held
    }

    /// Whether it has no rows but those of the backup that is being restored.
    #[inline]
    pub fn takes_rows(&self) -> bool {
        matches!(self.phase, Phase::Restoring { .. })
    }

    /// Whether the shard can be retired now. During a restore it counts as one with data.
    ///
    /// A learner does not hold that deletion up, because no other operation can remove it meanwhile. A
    /// joint membership does: the leader ends it unasked, which a retired shard would refuse.
    pub(crate) fn check_deletion(&self, force: bool) -> Result<(), Refusal> {
        match (self.is_restoring(), force) {
            (true, true) if self.membership.is_joint() => Err(Refusal::Unsettled),
            (true, true) => Ok(()),
            (true, false) => Err(Refusal::NotEmpty),
            (false, _) => crate::shard_change::check_settled(self, None),
        }
    }

    /// The slot that a command's rows go into.
    ///
    /// # Errors
    /// If it is a client's command, or the shard does not take these rows.
    pub fn check_rows(&self, command: &Command) -> Result<Slot, Rejection> {
        let slot = Slot(command.slot & !(ROWS_MARK | MAIL_MARK | OUTCOMES_MARK));
        let is_sealed = BackupId::carries_outcomes(command);
        let taking = Phase::Restoring { backup: BackupId(command.sequence), is_sealed };
        if !self.owns(slot) {
            Err(Rejection::SlotNotOwned)
        } else if command.slot & ROWS_MARK == 0 || self.phase != taking {
            Err(Rejection::Frozen)
        } else {
            Ok(slot)
        }
    }
}

impl RestoreStep {
    /// Takes the step; the errors are those of [`ShardChange::applied_to`](crate::ShardChange::applied_to).
    pub(crate) fn take(
        self,
        backup: BackupId,
        shard: &mut ShardDescriptor,
        state: &mut ApplyState,
        around: &dyn Surroundings,
    ) -> Result<Result<(), Refusal>, String> {
        let restoring = |is_sealed| Phase::Restoring { backup, is_sealed };
        shard.phase = match self {
            RestoreStep::Begin(terms) if shard.phase == Phase::Serving => {
                if !around.is_empty(shard)? {
                    return Ok(Err(Refusal::NotEmpty));
                }
                if shard.plugin != terms.plugin {
                    return Ok(Err(Refusal::OtherPlugin));
                }
                terms.begin(backup, shard, state)
            }
            RestoreStep::Seal if shard.phase == restoring(false) => {
                shard.lineage.restored_from = Some(backup);
                restoring(true)
            }
            RestoreStep::Open if shard.phase == restoring(true) => Phase::Serving,
            RestoreStep::Abort if shard.phase == restoring(false) => {
                shard.is_paused = false;
                Phase::Serving
            }
            _ => return Ok(Err(Refusal::Busy)),
        };
        Ok(Ok(()))
    }
}

#[cfg(test)]
mod tests;
