//! A keyspace's restore in place. Its record orders the [steps of the shards](crate::ReplaceStep).
//!
//! ```text
//! none --> holding --> clearing --> opening --> none
//!           ^   '----> aborting --------------> none
//!           '-------------'
//! ```
//!
//! Invariants:
//! - No shard is cleared before the record names the saved state, and that name never changes.
//! - From then on the keyspace opens only with all rows of a backup.
//! - One run of the command owns the record. A new run takes it over, and the steps of the old one fail.
//! - A new run keeps the backup of one that is opening, since clients may have written to its shards.
//! - The generation changes with the backup, so a shard that has the generation has no other backup's rows.

use bytes::Bytes;
use prost::Message;
use raft_kv_formats::keyspace::RestoreMark;

use super::{
    KeyspaceEntry, MetaError, MetaState, Operation, OperationKind,
    begin::{conflict, invalid, under_way},
    command::unknown_command,
};
use crate::{Generation, INDEXES_SKIPPED, KeyspaceId, MAX_RESTORED_INDEX, ShardDescriptor};

/// The longest name of the saved state: that of a path on Linux.
const MAX_SAVED_BYTES: usize = 4096;

/// An unfinished restore in place. See the module.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Replacement {
    #[prost(enumeration = "ReplaceStage", tag = "1")]
    pub stage: i32,
    /// The random number of the run that owns it.
    #[prost(fixed64, tag = "2")]
    pub run: u64,
    #[prost(fixed64, tag = "3")]
    pub backup: u64,
    /// That of the restored rows. In a command, the highest that a shard has.
    #[prost(fixed64, tag = "4")]
    pub generation: u64,
    /// The backup's plugins, which cannot be deleted meanwhile.
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub plugins: Vec<Bytes>,
    /// The folder or URL of the state before the restore; empty until the stage is `Clearing`.
    #[prost(string, tag = "6")]
    pub saved: String,
}

/// How far a [`Replacement`] has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ReplaceStage {
    /// The shards are closed, and their rows are saved.
    Holding = 0,
    /// They are cleared, filled and sealed.
    Clearing = 1,
    /// They are opened with the backup's rows.
    Opening = 2,
    /// They are opened unchanged.
    Aborting = 3,
    /// In a command: the record is removed.
    Ended = 4,
}

/// See [`Change::Replace`](super::Change::Replace). Repeating it changes nothing.
#[derive(Clone, PartialEq, Message)]
pub struct Replace {
    #[prost(uint64, tag = "1")]
    pub keyspace: u64,
    /// The stage to enter, and the run that asks. To abort whichever run there is, that is 0.
    #[prost(message, required, tag = "2")]
    pub asked: Replacement,
}

impl Replacement {
    /// Whether a shard has yet to be cleared for it.
    pub fn awaits(&self, shard: &ShardDescriptor) -> bool {
        self.stage() == ReplaceStage::Clearing && shard.lineage.generation.0 != self.generation
    }

    /// Fails unless a run owns it.
    pub fn check_owner(&self, run: u64) -> Result<(), MetaError> {
        match self.run == run {
            true => Ok(()),
            false => conflict("another `restore --replace` has taken this one over".to_owned()),
        }
    }

    /// Its refusal of anything else, with the way out.
    fn refusal(&self, name: &str) -> MetaError {
        let advice = match self.stage() {
            ReplaceStage::Clearing => {
                "its old rows are saved and being replaced, so it cannot be aborted: run that \
                 command again, or restore the saved state with --replace"
            }
            ReplaceStage::Opening => "it is complete but for opening the shards: run it again",
            _ => "run it again, or reopen the keyspace unchanged with `restore --abort`",
        };
        MetaError::Conflict(format!(
            "`restore --replace` of keyspace {name} is unfinished; {advice}. If a node's console \
             began the restore, press Finish there"
        ))
    }
}

impl Replace {
    pub(super) fn apply(self, state: &mut MetaState, now_ms: u64) -> Result<bool, MetaError> {
        let id = KeyspaceId(self.keyspace);
        state.serving_keyspace(id)?;
        let mut row = state.row_of(id);
        let after = self.asked.after(state, (id, &row), now_ms)?;
        if after == row.replacement {
            return Ok(false);
        }
        match after.as_ref().map(Replacement::stage) {
            // They describe rows that are about to go.
            Some(ReplaceStage::Clearing) => _ = state.findings_mut().leftovers.remove(&id.0),
            Some(ReplaceStage::Opening) if id != KeyspaceId::DEFAULT => {
                row = state.shards_of(id).take(1).fold(row, KeyspaceEntry::like);
            }
            _ => {}
        }
        state.put_row(id, KeyspaceEntry { replacement: after, ..row });
        Ok(true)
    }
}

impl Replacement {
    /// The keyspace's record after this request.
    fn after(
        self,
        state: &MetaState,
        (id, row): (KeyspaceId, &KeyspaceEntry),
        now_ms: u64,
    ) -> Result<Option<Self>, MetaError> {
        use ReplaceStage::{Aborting, Clearing, Ended, Holding, Opening};
        let wanted = ReplaceStage::try_from(self.stage).map_err(|_| unknown_command())?;
        let aborted = || conflict("the restore was aborted, or is over".to_owned());
        let Some(before) = row.replacement.clone() else {
            return match wanted {
                Holding => {
                    check_may_begin(state, id, row)?;
                    self.take_over(Self::default(), state, id, now_ms).map(Some)
                }
                Aborting | Ended => Ok(None),
                Clearing | Opening => aborted(),
            };
        };
        let (stage, entered) =
            (before.stage(), Replacement { stage: self.stage, ..before.clone() });
        if matches!(wanted, Clearing | Opening) || (wanted == Aborting && self.run != 0) {
            before.check_owner(self.run)?;
        }
        Ok(Some(match (stage, wanted) {
            (Opening, Holding) => Replacement { run: self.run, ..before },
            (_, Holding) => self.take_over(before, state, id, now_ms)?,
            (Opening | Aborting, Ended) if before.run == self.run => return Ok(None),
            _ if wanted == Ended || wanted == stage => before,
            (Holding, Aborting) => entered,
            (Holding, Clearing) if !(1..=MAX_SAVED_BYTES).contains(&self.saved.len()) => {
                let limit = format!("in 1 to {MAX_SAVED_BYTES} bytes");
                return invalid("request", format!("the saved state has to be named, {limit}"));
            }
            (Holding, Clearing) => Replacement { saved: self.saved, ..entered },
            (Clearing, Opening) => {
                check_at_rest(state, id)?;
                entered
            }
            (Aborting, _) => return aborted(),
            _ => return Err(before.refusal(&row.name)),
        }))
    }

    fn take_over(
        self,
        before: Self,
        state: &MetaState,
        id: KeyspaceId,
        now_ms: u64,
    ) -> Result<Self, MetaError> {
        check_at_rest(state, id)?;
        if self.plugins.iter().any(|own| !state.plugins.keys().any(|known| known[..] == own[..])) {
            return conflict(
                "a plugin of the backup was deleted: run the restore again".to_owned(),
            );
        }
        let is_cleared = before.stage() == ReplaceStage::Clearing;
        let generation = match before.generation {
            own if is_cleared && before.backup == self.backup && own >= self.generation => own,
            own => Generation(own.max(self.generation)).next(now_ms, self.run).0,
        };
        let stage = if is_cleared { before.stage } else { self.stage };
        Ok(Replacement { stage, generation, saved: before.saved, ..self })
    }
}

fn check_may_begin(
    state: &MetaState,
    id: KeyspaceId,
    row: &KeyspaceEntry,
) -> Result<(), MetaError> {
    let name = &row.name;
    if RestoreMark::closes(row.quota.max_rate) || state.shards_of(id).any(|it| it.takes_rows()) {
        return conflict(format!(
            "a restore into keyspace {name} is unfinished: run it again, or end it with `restore \
             --abort`"
        ));
    }
    if state.shards_of(id).any(|shard| shard.index_base > MAX_RESTORED_INDEX - INDEXES_SKIPPED) {
        return conflict(format!(
            "the versions of keyspace {name} cannot skip ahead again: restore into a new keyspace"
        ));
    }
    Ok(())
}

fn check_at_rest(state: &MetaState, id: KeyspaceId) -> Result<(), MetaError> {
    state.rival_of_replacement(id).map_or(Ok(()), |other| under_way(state, other))
}

impl MetaState {
    /// A keyspace's unfinished restore in place.
    pub fn replacement(&self, id: KeyspaceId) -> Option<&Replacement> {
        self.keyspaces.get(&id)?.replacement.as_ref()
    }

    /// Fails during a keyspace's restore in place, and says how to end that.
    pub fn check_not_replaced(&self, id: KeyspaceId) -> Result<(), MetaError> {
        self.replacement(id).map_or(Ok(()), |it| Err(it.refusal(&self.keyspaces[&id].name)))
    }

    /// A running operation that a restore in place has to wait for. Replicas may move meanwhile.
    pub fn rival_of_replacement(&self, id: KeyspaceId) -> Option<&Operation> {
        self.operations_in(id)
            .find(|it| !matches!(it.kind, OperationKind::Move(_) | OperationKind::Rebuild(_)))
    }
}
