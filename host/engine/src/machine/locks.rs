//! A shard's locks and commits in memory, so that neither reads nor commands look for their rows.
//!
//! Invariants:
//! - They are loaded before a record serves or applies anything.
//! - They change together with the applied index: a reader that has seen one sees the other.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Instant,
};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::{DecodeError, Message};
use raft_kv_storage::{ReadView, ShardDescriptor, Slot, Storage, StorageError, WriteSet};
use raft_kv_topology::transaction::{HOME_KEY, Home, LOCK_KEY, Lock, LockId};
use raft_lite::{GroupId, Index};
use tokio::sync::Notify;

use super::{Machine, Shard};

/// A slot's lock.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Mark {
    /// Its row, without the changes.
    pub lock: Lock,
    /// When this replica applied or loaded it.
    pub since: Instant,
}

/// The locks and commits of a shard's slots.
#[derive(Default)]
pub struct Locks {
    /// Shared by a replica's records for as long as it keeps its slots.
    shared: Arc<Shared>,
    /// Set once its record is replaced.
    has_ended: AtomicBool,
}

#[derive(Default)]
struct Shared {
    has_locks: AtomicBool,
    has_commits: AtomicBool,
    /// The index of the last batch that changed them, set before it is stored.
    changed_at: AtomicU64,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    locks: BTreeMap<Slot, (Mark, Arc<Notify>)>,
    homes: BTreeSet<Slot>,
}

/// The rows of transactions that an entry has written.
#[derive(Default)]
pub(super) struct LockChanges {
    locks: BTreeMap<Slot, Option<Lock>>,
    /// Whether each has commits.
    homes: BTreeMap<Slot, bool>,
}

impl LockChanges {
    pub(super) fn note(
        &mut self,
        slot: Slot,
        key: &[u8],
        row: Option<&[u8]>,
    ) -> Result<(), DecodeError> {
        if key == LOCK_KEY {
            let mut lock = row.map(Lock::decode).transpose()?;
            if let Some(lock) = &mut lock {
                lock.changes = Bytes::new();
            }
            self.locks.insert(slot, lock);
        } else {
            self.homes.insert(slot, !Home::decode(row.unwrap_or_default())?.commits.is_empty());
        }
        Ok(())
    }

    /// None if the slot's lock is unchanged.
    pub(super) fn is_locked(&self, slot: Slot) -> Option<bool> {
        self.locks.get(&slot).map(Option::is_some)
    }
}

impl Locks {
    /// Reads two rows of each slot. No entry of these slots may be applied meanwhile.
    pub(super) fn load(
        shard: &ShardDescriptor,
        storage: &Arc<Storage>,
    ) -> Result<Self, StorageError> {
        let view = ReadView::Latest(Arc::clone(storage));
        let (locks, mut found) = (Locks::default(), LockChanges::default());
        for slot in shard.slots.iter().flat_map(|range| range.slots()) {
            for key in [LOCK_KEY, HOME_KEY] {
                if let Some(row) = view.transaction_row(slot, key)? {
                    let noted = found.note(slot, key, Some(&row));
                    noted.map_err(|error| damaged(shard.group, slot, &error))?;
                }
            }
        }
        locks.change(found, || ());
        Ok(locks)
    }

    /// Those of the next record, which has the same slots.
    pub(super) fn successor(&self) -> Self {
        Locks { shared: Arc::clone(&self.shared), has_ended: AtomicBool::new(false) }
    }

    /// Whether no slot is locked.
    #[inline]
    pub fn is_empty(&self) -> bool {
        !self.shared.has_locks.load(Ordering::Acquire)
    }

    /// Call before a batch with changes is stored.
    pub(super) fn announce_change(&self, index: Index) {
        self.shared.changed_at.store(index.0, Ordering::Release);
    }

    /// Whether a snapshot that was taken before this call may have other locks than the state at `index`.
    pub(super) fn has_changed_after(&self, index: Index) -> bool {
        self.shared.changed_at.load(Ordering::Acquire) > index.0
    }

    /// Whether there is neither a lock nor a commit.
    fn is_settled(&self) -> bool {
        self.is_empty() && !self.shared.has_commits.load(Ordering::Acquire)
    }

    /// A slot's lock.
    #[inline]
    pub fn of(&self, slot: Slot) -> Option<Mark> {
        if self.is_empty() {
            return None;
        }
        self.shared.table.lock().locks.get(&slot).map(|(mark, _)| mark.clone())
    }

    /// All locks, in the order of their slots.
    pub fn all(&self) -> Vec<Mark> {
        self.shared.table.lock().locks.values().map(|(mark, _)| mark.clone()).collect()
    }

    /// The slots that have commits.
    pub fn homes(&self) -> Vec<Slot> {
        self.shared.table.lock().homes.iter().copied().collect()
    }

    /// Waits until this lock is released, or the shard's record is replaced.
    pub async fn released(&self, id: &LockId) {
        loop {
            let woken = match self.shared.table.lock().locks.get(&Slot(id.slot)) {
                Some((mark, waiters))
                    if mark.lock.id == *id && !self.has_ended.load(Ordering::Acquire) =>
                {
                    Arc::clone(waiters).notified_owned()
                }
                _ => return,
            };
            woken.await;
        }
    }

    /// Deletes the rows of all locks.
    pub(super) fn remove_all(&self, writes: &mut WriteSet) -> Box<LockChanges> {
        let mut changes = Box::<LockChanges>::default();
        for slot in self.shared.table.lock().locks.keys() {
            writes.delete_transaction_row(*slot, LOCK_KEY);
            changes.locks.insert(*slot, None);
        }
        changes
    }

    /// Ends all waits, after the record was replaced.
    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
        self.shared.table.lock().locks.values().for_each(|(_, waiters)| waiters.notify_waiters());
    }

    /// Takes over a stored entry's changes, at the moment at which `publish` publishes its index.
    pub(super) fn change<T>(&self, changes: LockChanges, publish: impl FnOnce() -> T) -> T {
        let (mut table, since) = (self.shared.table.lock(), Instant::now());
        if !changes.locks.is_empty() {
            self.shared.has_locks.store(true, Ordering::Release);
        }
        let published = publish();
        for (slot, lock) in changes.locks {
            if let Some((_, waiters)) = table.locks.remove(&slot) {
                waiters.notify_waiters();
            }
            table.locks.extend(lock.map(|lock| (slot, (Mark { lock, since }, Arc::default()))));
        }
        for (slot, has_commits) in changes.homes {
            match has_commits {
                true => table.homes.insert(slot),
                false => table.homes.remove(&slot),
            };
        }
        self.shared.has_locks.store(!table.locks.is_empty(), Ordering::Release);
        self.shared.has_commits.store(!table.homes.is_empty(), Ordering::Release);
        published
    }
}

pub(super) fn damaged(group: GroupId, slot: Slot, error: &DecodeError) -> StorageError {
    let reason = format!("a row of transactions in slot {}: {error}", slot.0);
    StorageError::Damaged { group, reason }
}

impl Shard {
    /// The locks and commits of its slots.
    #[inline]
    pub fn locks(&self) -> &Locks {
        &self.locks
    }
}

impl Machine {
    /// The fence and the commits of a slot, as last stored here.
    pub fn home(&self, slot: Slot) -> Result<Home, StorageError> {
        let row = ReadView::Latest(Arc::clone(&self.storage)).transaction_row(slot, HOME_KEY)?;
        Home::decode(row.unwrap_or_default()).map_err(|error| {
            let owner = self.replicas.matching(|shard| shard.record.owns(slot)).pop();
            damaged(owner.map_or(GroupId(0), |shard| shard.record.group), slot, &error)
        })
    }

    /// The replicas that have locks or commits.
    pub fn shards_in_transactions(&self) -> Vec<Arc<Shard>> {
        self.replicas.matching(|shard| !shard.locks.is_settled())
    }
}
