//! The changes of one command or wake.
//!
//! Invariants:
//! - a revision's changes have the ordinals 0, 1, 2 and so on;
//! - every revision above `compacted` has a change;
//! - a revision is never given out twice, not even after acknowledged writes were lost.

use prost::{Message, bytes::Bytes};
use raft_kv_sdk::{Context, Failure, QueryContext};

use super::{
    config::Config,
    history, leases, reads,
    rows::{self, State, Version},
};
use crate::protocol::{KeyValue, Position, PutRequest, Refusal};

/// The least distance that the revision skips in a new generation.
const LEAST_SKIP: i64 = 1 << 32;
/// A new generation's log index is above that of every earlier one, by at least 4 for each millisecond. This
/// factor makes room for a million revisions a second, and keeps them below 2^53.
const REVISIONS_PER_INDEX: u64 = 256;
/// Upper bounds on fuel: for changing a key, and for each of its bytes. Leases store sums of them.
const KEY_FUEL: u64 = 8_000;
const KEY_BYTE_FUEL: u64 = 12;
/// The same for a byte of a value, and for only looking at a key.
pub(super) const VALUE_BYTE_FUEL: u64 = 4;
pub(super) const VISIT_FUEL: u64 = 1_000;
/// A longer step would hold up reads and renewals.
const MOST_STEP_FUEL: u64 = 25_000_000;

pub(super) fn fuel_of(key: &[u8]) -> u64 {
    KEY_FUEL + KEY_BYTE_FUEL * key.len() as u64
}

/// The fuel for one step of long work.
pub(super) fn step_fuel(context: &QueryContext<'_>) -> u64 {
    (context.fuel_limit() / 4).min(MOST_STEP_FUEL)
}

pub(super) struct Store<'c, 'h> {
    pub context: &'c Context<'h>,
    pub state: State,
    /// The state as it is stored.
    saved: Option<State>,
    /// The changes that the revision in progress has so far.
    pub changes: u32,
    /// Long work pauses when this estimate reaches 0.
    pub fuel: u64,
}

impl<'c, 'h> Store<'c, 'h> {
    pub fn open(context: &'c Context<'h>) -> Result<Self, Failure> {
        let (saved, generation) = (State::load(context), context.generation());
        let state = match &saved {
            Some(saved) => saved.clone(),
            None => State { generation, ..State::new(&Config::parse(&context.config())?) },
        };
        let mut store = Store { context, state, saved, changes: 0, fuel: step_fuel(context) };
        // A job or an import has to end at its own revision first.
        if store.state.generation != generation && store.state.job == 0 && !store.state.is_importing
        {
            let by_index = (context.log_index() * REVISIONS_PER_INDEX).cast_signed();
            store.skip_to(by_index.max(store.state.revision + LEAST_SKIP));
            store.state.generation = generation;
            store.state.resumed_ms = context.time_ms();
        }
        Ok(store)
    }

    /// Applies the configuration. Each configuration change is followed by a wake.
    pub fn configure(&mut self) {
        // The query for the status reports an invalid one.
        let Ok(config) = Config::parse(&self.context.config()) else { return };
        self.state.keep_revisions = config.keep_revisions;
        if config.min_revision > self.state.revision {
            self.skip_to(config.min_revision);
        }
    }

    fn skip_to(&mut self, revision: i64) {
        (self.state.revision, self.state.compacted) = (revision, revision);
        history::raise_floor(&mut self.state, revision);
        self.context.wake_at(self.context.time_ms());
    }

    /// The position of the next change.
    pub fn position(&self) -> Position {
        Position { revision: self.state.revision + 1, ordinal: self.changes }
    }

    /// The revision, counting the one in progress.
    pub fn revision(&self) -> i64 {
        self.state.revision + i64::from(self.changes > 0)
    }

    /// Ends the revision in progress, if it has changes.
    pub fn commit(&mut self) {
        (self.state.revision, self.changes) = (self.revision(), 0);
    }

    pub fn save(self) -> State {
        debug_assert_eq!(self.changes, 0, "the revision is committed");
        if self.saved.as_ref() != Some(&self.state) {
            self.state.save(self.context);
        }
        self.state
    }

    pub fn put(&mut self, put: &PutRequest) -> Result<(), Refusal> {
        let (context, revision) = (self.context, self.position().revision);
        let old = reads::newest(context, &put.key);
        let kept = || old.ok_or(Refusal::KeyNotFound);
        let new = KeyValue {
            key: put.key.clone(),
            create_revision: old.map_or(revision, |old| old.create_revision),
            mod_revision: revision,
            version: old.map_or(1, |old| old.version + 1),
            value: if put.ignore_value {
                kept()?.with_value(context).value
            } else {
                put.value.clone()
            },
            lease: if put.ignore_lease { kept()?.lease } else { put.lease },
        };
        let old_lease = old.map_or(0, |old| old.lease);
        if new.lease != old_lease {
            leases::detach(context, old_lease, &put.key);
            leases::attach(context, new.lease, &put.key)?;
        }
        self.record(&new, old);
        Ok(())
    }

    /// Deletes the keys of a range while there is fuel. Returns the key at which to continue, if any.
    pub fn delete_range(&mut self, key: &[u8], range_end: &[u8]) -> Option<Bytes> {
        let mut next = None;
        reads::visit_heads(self.context, key, range_end, |key, head| {
            if self.fuel == 0 {
                next = Some(Bytes::copy_from_slice(key));
            } else if head.is_live() {
                leases::detach(self.context, head.lease, key);
                self.delete(key, head);
            } else {
                self.spend(VISIT_FUEL + key.len() as u64);
            }
            next.is_none()
        });
        next
    }

    pub fn spend(&mut self, fuel: u64) {
        self.fuel = self.fuel.saturating_sub(fuel);
    }

    /// Deletes a key that is already detached from its lease.
    pub fn delete(&mut self, key: &[u8], old: Version) {
        let (key, mod_revision) = (Bytes::copy_from_slice(key), self.position().revision);
        self.record(&KeyValue { key, mod_revision, ..KeyValue::default() }, Some(old));
    }

    fn record(&mut self, new: &KeyValue, old: Option<Version>) {
        self.record_at(self.position(), new, old);
        self.spend(fuel_of(&new.key) + VALUE_BYTE_FUEL * new.value.len() as u64);
        self.changes += 1;
    }

    /// Stores a change as its key's newest. `old` is the live version that it replaces.
    pub fn record_at(&mut self, position: Position, new: &KeyValue, old: Option<Version>) {
        let row = new.encode_to_vec();
        let KeyValue { create_revision, version, lease, .. } = *new;
        let head = Version { position, create_revision, version, lease, bytes: row.len() as u64 };
        self.context.put(&rows::change_key(position), &row);
        head.save(self.context, &rows::head_key(&new.key));
        if let Some(old) = old {
            old.save(self.context, &rows::replaced_key(&new.key, position));
        }
        self.state.bytes += head.bytes;
    }
}
