//! The changes of one command or wake.
//!
//! Invariants:
//! - a revision's changes have the ordinals 0, 1, 2 and so on;
//! - every revision above `compacted` has a change;
//! - a revision is never given out twice, not even after acknowledged writes were lost.

use prost::{Message, bytes::Bytes};
use raft_kv_sdk::{Context, Failure};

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

pub(super) struct Store<'c, 'h> {
    pub context: &'c Context<'h>,
    pub state: State,
    /// The state as it is stored.
    saved: Option<State>,
    /// The changes that the revision in progress has so far.
    changes: u32,
}

impl<'c, 'h> Store<'c, 'h> {
    pub fn open(context: &'c Context<'h>) -> Result<Self, Failure> {
        let (saved, generation) = (State::load(context), context.generation());
        let state = match &saved {
            Some(saved) => saved.clone(),
            None => State { generation, ..State::new(&Config::parse(&context.config())?) },
        };
        let mut store = Store { context, state, saved, changes: 0 };
        if store.state.generation != generation {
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

    /// Deletes the keys of a range, and counts them.
    pub fn delete_range(&mut self, key: &[u8], range_end: &[u8]) -> i64 {
        let before = self.changes;
        reads::visit_heads(self.context, key, range_end, |key, head| {
            if head.is_live() {
                leases::detach(self.context, head.lease, key);
                self.delete(key, head);
            }
            true
        });
        (self.changes - before).into()
    }

    /// Deletes a key that is already detached from its lease.
    pub fn delete(&mut self, key: &[u8], old: Version) {
        let (key, mod_revision) = (Bytes::copy_from_slice(key), self.position().revision);
        self.record(&KeyValue { key, mod_revision, ..KeyValue::default() }, Some(old));
    }

    fn record(&mut self, new: &KeyValue, old: Option<Version>) {
        let (position, row) = (self.position(), new.encode_to_vec());
        let KeyValue { create_revision, version, lease, .. } = *new;
        let head = Version { position, create_revision, version, lease, bytes: row.len() as u64 };
        self.context.put(&rows::change_key(position), &row);
        head.save(self.context, &rows::head_key(&new.key));
        if let Some(old) = old {
            old.save(self.context, &rows::replaced_key(&new.key, position));
        }
        self.state.bytes += head.bytes;
        self.changes += 1;
    }
}
