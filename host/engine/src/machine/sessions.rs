//! Client sessions, which record outcomes so that a retried command takes effect once.
//!
//! Each slot keeps, for each session that wrote to it, a row: the outcomes of its
//! commands that the client may still ask for. The row lies in the slot's range, so
//! it moves with the slot. A command that is there already is answered from the
//! row, failures included, and does not run.
//!
//! Invariants:
//! - an outcome is kept until the client has said that it needs it no more
//!   (`acked_below`), or the command's `not_after` has passed: from then on the
//!   command is rejected before it is looked up;
//! - a row is kept until `not_after` of every command it has seen has passed, so
//!   that `acked_below` is never forgotten too early;
//! - a row after a command depends on the entries so far alone, not on how they
//!   were batched;
//! - a row's size per outcome is bounded: long outcomes are stored separately, and very long ones
//!   not at all. The total size of the rows that one log entry touches is bounded too.

pub(super) mod row;
pub(super) mod sweep;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use prost::Message;
use raft_kv_storage::{SessionKey, Slot, Storage, StorageError, WriteSet};
use raft_lite::{Command, CommandOutcome, Rejection};

use row::{Admitted, REPEATED_BYTES, Row, decode, decode_outcome, outcome_bytes};

pub(super) use row::answer_again;
pub use row::{MAX_KEPT_BYTES, MAX_OUTCOMES, row_after};

/// Cache limits, in rows plus outcomes: per shard, and per node.
const MOST_IN_MEMORY: usize = 1 << 16;
const MOST_IN_NODE: usize = 1 << 20;
/// A shard's minimum share, even if other (possibly idle) shards use up the node's limit.
const KEPT_IN_ANY_CASE: usize = 1 << 10;
/// Bytes of rows and of earlier answers that the commands of one log entry may touch; the rest of the
/// entry is rejected.
pub(super) const MAX_ENTRY_BYTES: usize = 16 << 20;
/// Holds an encoded row with a few outcomes.
const ROW_BUFFER_BYTES: usize = 256;

/// Rows plus outcomes cached by all shards of the process.
static IN_MEMORY: AtomicUsize = AtomicUsize::new(0);

/// The rows and outcomes that all shards of the process keep in memory.
pub fn session_cache_items() -> usize {
    IN_MEMORY.load(Relaxed)
}

/// The decision whether a command runs.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Admission {
    /// It runs, as the batch's next call.
    Run,
    /// It is a retry with this recorded outcome.
    Known(CommandOutcome),
    /// It duplicates the batch's call at this index.
    SameAs(usize),
    Rejected(Rejection),
}

/// A shard's cache of recently used session rows.
#[derive(Default)]
pub(super) struct Sessions {
    /// Copies of stored rows. A missing row is cached as an empty one.
    rows: BTreeMap<SessionKey, CachedRow>,
    /// The number of cached rows plus outcomes.
    held: usize,
}

struct CachedRow {
    /// None once a batch has taken it. If that batch is never stored, the next one reads the database.
    row: Option<Row>,
    /// Its share of [`Sessions::held`], also while it is taken.
    weight: usize,
}

/// A batch's pending rows. They take effect only once the batch is stored.
#[derive(Default)]
pub(super) struct BatchRows {
    rows: BTreeMap<SessionKey, BatchRow>,
    /// Bytes of the rows that the batch writes and of the answers that it gives again, roughly.
    bytes: usize,
    /// The current entry's 1-based number in the batch, and the bytes its commands touched.
    entry: usize,
    entry_bytes: usize,
    /// The number of rows that the entry has created in each slot.
    created: BTreeMap<Slot, u64>,
}

#[derive(Default)]
struct BatchRow {
    row: Row,
    changed: bool,
    /// It was taken from the cache, and returns there even if it is unchanged.
    was_cached: bool,
    /// The last entry that was charged for it.
    entry: usize,
    /// Sequence numbers of separately stored outcomes to delete.
    gone: Vec<u64>,
}

impl Sessions {
    /// Decides whether a session's command runs at replicated time `now_ms`. If so, it becomes call
    /// `next_call` of its batch.
    pub(super) fn admit(
        &mut self,
        batch: &mut BatchRows,
        storage: &Storage,
        command: &Command,
        (now_ms, next_call): (u64, usize),
    ) -> Result<Admission, StorageError> {
        if batch.entry_bytes >= MAX_ENTRY_BYTES {
            return Ok(Admission::Rejected(Rejection::EntryFull));
        }
        let key = (Slot(command.slot), command.session);
        let row = match batch.rows.entry(key) {
            Entry::Occupied(row) => row.into_mut(),
            Entry::Vacant(place) => {
                let cached = self.rows.get_mut(&key).and_then(|cached| cached.row.take());
                let was_cached = cached.is_some();
                let row = cached.map_or_else(|| load(storage, key), Ok)?;
                batch.bytes += row.bytes();
                place.insert(BatchRow { row, was_cached, ..BatchRow::default() })
            }
        };
        if row.entry != batch.entry {
            row.entry = batch.entry;
            batch.entry_bytes += row.row.bytes();
        }
        let is_new = row.row.expires_ms == 0;
        let admitted = row.row.admit(command, now_ms, next_call, &mut row.gone);
        if is_new && admitted.changes {
            *batch.created.entry(key.0).or_default() += 1;
        }
        batch.entry_bytes += admitted.cost_bytes;
        row.changed |= admitted.changes;
        let mut what = admitted.what;
        if admitted.is_apart {
            let read = |outcome: Option<&[u8]>| outcome.map(decode_outcome);
            let outcome = storage.outcome(key, command.sequence, read)?;
            let lost = || StorageError::Session("an outcome is missing".to_owned());
            what = Admission::Known(outcome.ok_or_else(lost)??);
        }
        batch.bytes += match &what {
            Admission::Known(outcome) => outcome_bytes(outcome),
            Admission::SameAs(_) => REPEATED_BYTES,
            Admission::Run | Admission::Rejected(_) => 0,
        };
        Ok(what)
    }

    /// Returns a copy of the session's stored row, or an empty row if it has none.
    fn stored(&self, storage: &Storage, key: SessionKey) -> Result<Row, StorageError> {
        match self.rows.get(&key).and_then(|cached| cached.row.as_ref()) {
            Some(row) => Ok(row.clone()),
            None => load(storage, key),
        }
    }

    /// Caches a batch's rows once the batch is stored.
    pub(super) fn keep(&mut self, batch: BatchRows) {
        let before = self.held;
        let kept = batch.rows.into_iter().filter(|(_, row)| row.changed || row.was_cached);
        for (key, BatchRow { mut row, .. }) in kept {
            row.trim();
            let weight = row.weight();
            let old = self.rows.insert(key, CachedRow { row: Some(row), weight });
            self.held += weight;
            self.held -= old.map_or(0, |old| old.weight);
        }
        let of_node = if self.held >= before {
            IN_MEMORY.fetch_add(self.held - before, Relaxed) + self.held - before
        } else {
            IN_MEMORY.fetch_sub(before - self.held, Relaxed)
        };
        let is_full = of_node > MOST_IN_NODE && self.held > KEPT_IN_ANY_CASE;
        if self.held > MOST_IN_MEMORY || is_full {
            *self = Sessions::default();
        }
    }
}

impl Drop for Sessions {
    fn drop(&mut self) {
        IN_MEMORY.fetch_sub(self.held, Relaxed);
    }
}

impl BatchRows {
    /// Starts the accounting for the next entry.
    pub(super) fn begin_entry(&mut self) {
        self.entry += 1;
        self.entry_bytes = 0;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Bytes of the rows that the batch writes and of the answers that it gives again, roughly.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Fills the rows with the calls' outcomes and adds them to `writes`. A call that was rejected
    /// after admission is not recorded.
    pub(super) fn finish(&mut self, outcomes: &[CommandOutcome], writes: &mut WriteSet) {
        let mut encoded = Vec::new();
        let changed = self.rows.iter_mut().filter(|(_, row)| row.changed);
        for (key, BatchRow { row, gone, .. }) in changed {
            for sequence in gone.drain(..) {
                writes.delete_outcome(*key, sequence);
            }
            row.finish(outcomes, &mut |sequence, outcome| {
                writes.put_outcome(*key, sequence, outcome);
            });
            if *row == Row::default() {
                writes.delete_session(*key);
            } else {
                encoded.clear();
                encoded.reserve(ROW_BUFFER_BYTES);
                row.encode(&mut encoded).expect("a vector grows as needed");
                writes.put_session(*key, &encoded);
            }
        }
    }
}

/// The stored outcome of each command that has one. It holds one row at a time, and reads each once.
pub(super) fn recall(
    storage: &Storage,
    commands: &[Command],
    now_ms: u64,
) -> Result<Vec<Option<CommandOutcome>>, StorageError> {
    let key_of = |place: &usize| (Slot(commands[*place].slot), commands[*place].session);
    let mut places = Vec::from_iter(0..commands.len());
    places.sort_unstable_by_key(key_of);
    let mut outcomes = vec![None; commands.len()];
    for places in places.chunk_by(|one, next| key_of(one) == key_of(next)) {
        let key = key_of(&places[0]);
        let row = load(storage, key)?;
        for &place in places {
            outcomes[place] = match row.recall(&commands[place], now_ms) {
                Some(Admitted { is_apart: true, .. }) => {
                    let read = |outcome: Option<&[u8]>| outcome.map(decode_outcome);
                    storage.outcome(key, commands[place].sequence, read)?.transpose()?
                }
                Some(Admitted { what: Admission::Known(outcome), .. }) => Some(outcome),
                _ => None,
            };
        }
    }
    Ok(outcomes)
}

fn load(storage: &Storage, key: SessionKey) -> Result<Row, StorageError> {
    storage.session(key, |row| row.map_or_else(|| Ok(Row::default()), decode))?
}

#[cfg(test)]
mod tests;
