//! The events that plugins emitted. They are in memory and in the journal of history, and outside the state hash.
//!
//! Each applied batch records a [`Stretch`]: in these slots, between these two positions, exactly these
//! events happened. That stays true whatever becomes of the replica. A change that records nothing, such as
//! a snapshot or a migration, leaves a gap that no reader can cross.

mod emitted;
mod history;
mod page;
mod span;
mod store;
mod stored;
mod summary;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, mem};

use raft_kv_sandbox::{Events, Protocol};
use raft_kv_storage::{Phase, ShardDescriptor, SlotRange};
use raft_kv_topology::KeyspaceId;
use raft_lite::{GroupId, Index};

use super::{Machine, apply::Progress};
use emitted::Emitted;

pub use page::{EventFilter, EventPage, EventRead, Position};
pub use store::{DEFAULT_EVENT_BYTES, EventStore};
pub(super) use stored::StoredEvents;
pub use stored::StoredRead;

/// A part of some slots' history.
#[derive(Clone, Copy, Debug)]
pub struct Stretch<'a> {
    /// The keyspace of the slots.
    pub keyspace: KeyspaceId,
    /// Slots that shared one log during it.
    pub slots: &'a [SlotRange],
    /// Its beginning.
    pub from: Position,
    /// Its end, exclusive.
    pub to: Position,
    /// Whether the key-value store emitted its events.
    pub is_kv: bool,
    /// Whether its events have all their data.
    pub has_data: bool,
    /// Whether it was read from another node.
    pub is_copy: bool,
}

/// The end of a replica's event history.
#[derive(Clone, Copy, Debug)]
pub struct EventHead {
    /// No later command of its slots has a lower position, in whichever shard it runs.
    pub position: Position,
    /// Whether its plugin emits events.
    pub emits: bool,
}

/// The position after the entry at `applied`; none if the shard's slots have no history there.
fn head_of(shard: &ShardDescriptor, applied: Index) -> Option<Position> {
    let last = match shard.phase {
        // Its log may grow, but the merge's target continues from the freeze.
        Phase::Frozen(frozen) => frozen.index,
        Phase::Serving | Phase::Prepared { .. } | Phase::Closed { .. } | Phase::Held => applied,
        Phase::Creating { .. } | Phase::Restoring { .. } | Phase::Retired => return None,
    };
    Some(Position::before_entry(shard.shown_index(last).saturating_add(1)))
}

impl Machine {
    /// The node's recent events.
    pub fn events(&self) -> &EventStore {
        &self.events
    }

    /// The head of a replica, if it serves all these slots. Events below it are in the store, in the journal, or lost.
    pub fn event_head(&self, group: GroupId, slots: SlotRange) -> Option<EventHead> {
        loop {
            let shard = self.shard(group)?;
            let applied = shard.applied().applied.index;
            if shard.is_outdated() {
                continue;
            }
            shard
                .record
                .slots
                .iter()
                .find(|own| own.start <= slots.start && slots.end <= own.end)?;
            let emits = shard.module()?.info().emits;
            return Some(EventHead { position: head_of(&shard.record, applied)?, emits });
        }
    }

    /// The next page of a read from the journal, which counts as empty until the purge with the number `purges` is
    /// finished here. This waits for the disk.
    pub fn read_stored_events(&self, read: &EventRead, purges: u64) -> StoredRead {
        self.stored_events.read(self.storage.history(), read, purges)
    }

    /// Takes the events out of a batch that is about to be stored.
    pub(super) fn take_events(&self, batch: &mut [Progress]) -> Vec<Emitted> {
        let mut emitted = Vec::new();
        batch.iter_mut().for_each(|progress| self.add_stretches(progress, &mut emitted));
        emitted
    }

    /// Gives readers the events of a stored batch. It must precede the batch's publication.
    pub(super) fn publish_events(&self, emitted: Vec<Emitted>) {
        for mut one in emitted {
            let events = mem::take(&mut one.events);
            self.events.append(&one.stretch(), events);
            self.events.signal(one.group);
        }
    }

    fn add_stretches(&self, progress: &mut Progress, emitted: &mut Vec<Emitted>) {
        let shard = &progress.shard;
        let Some(module) = shard.module() else { return };
        let info = module.info();
        let next = progress.plugin.as_ref().map(|plugin| plugin.module.info());
        let is_replaced =
            next.is_some_and(|next| !next.emits || next.manifest.name != info.manifest.name);
        if !info.emits || is_replaced || progress.has_migrated {
            return;
        }
        let is_kv = module.declared().protocol == Some(Protocol::Kv);
        let group = shard.record.group;
        let mut record = |of: &ShardDescriptor, from, to, events: Events| {
            let (Some(from), Some(to)) = (from, to) else { return };
            let (keyspace, slots) = (of.keyspace.id, &of.slots[..]);
            let mut stretch =
                Stretch { keyspace, slots, from, to, is_kv, has_data: true, is_copy: false };
            let Some(events) = self.events.reduce(&mut stretch, Cow::Owned(events)) else { return };
            let (slots, has_data) = (slots.to_vec(), stretch.has_data);
            emitted.push(Emitted { group, keyspace, slots, from, to, is_kv, has_data, events });
        };
        let after = progress.record.as_deref().unwrap_or(&shard.record);
        let from = head_of(&shard.record, shard.applied().applied.index);
        let to = head_of(after, progress.state.applied.index);
        record(&shard.record, from, to, mem::take(&mut progress.events));
        // Slots that change their log skip some indexes.
        if let Some(child) = &progress.child {
            let first = head_of(&child.record, child.applied().applied.index);
            record(&child.record, to, first, Events::default());
        }
        if let Some(source) = progress.absorbed.and_then(|(group, _)| self.shard(group)) {
            let last = head_of(&source.record, source.applied().applied.index);
            record(&source.record, last, to, Events::default());
        }
    }
}
