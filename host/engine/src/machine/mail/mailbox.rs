//! Tells a shard's courier of the letters that were stored, so that it need not scan for them.

use std::{mem, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{
    machine::Shard,
    storage::{ApplyState, Slot},
};

/// A subscription ends if it falls this many letters behind.
const MOST_UNREAD: usize = 100_000;

/// The slots and keys of letters.
type Keys = Vec<(Slot, Vec<u8>)>;

/// It belongs to a replica for as long as that keeps its slots and installs no snapshot.
#[derive(Default)]
pub struct Mailbox {
    /// None without a subscription.
    unread: Mutex<Option<Keys>>,
    changed: Notify,
    /// The shard's time when the present term began, or else this mailbox. None before its first batch.
    began_ms: Mutex<Option<u64>>,
}

impl Mailbox {
    /// Takes the letters of a stored batch that changed an outbox.
    pub(in crate::machine) fn note(&self, mut letters: Keys) {
        let mut unread = self.unread.lock();
        match unread.as_mut() {
            Some(keys) if keys.len() + letters.len() <= MOST_UNREAD => keys.append(&mut letters),
            _ => *unread = None,
        }
        drop(unread);
        self.notify();
    }

    /// Takes the states around each stored batch.
    pub(in crate::machine) fn note_applied(&self, before: &ApplyState, after: &ApplyState) {
        let mut began_ms = self.began_ms.lock();
        *began_ms = match before.applied.term == after.applied.term {
            true => began_ms.or(Some(before.time_ms)),
            false => Some(after.time_ms),
        };
    }

    /// Whether an earlier leader, or that of another shard, may have had a letter of this time.
    pub fn is_inherited(&self, sent_ms: u64) -> bool {
        self.began_ms.lock().is_none_or(|began_ms| sent_ms <= began_ms)
    }

    /// Ends the present or the next wait in [`Mailbox::changed`].
    pub fn notify(&self) {
        self.changed.notify_one();
    }

    /// Waits until an outbox or the shard's record has changed. There is one waiter.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Begins to collect letters. There is one subscriber.
    pub fn subscribe(self: &Arc<Self>) -> Subscription {
        *self.unread.lock() = Some(Vec::new());
        Subscription(Arc::clone(self))
    }
}

/// See [`Mailbox::subscribe`].
pub struct Subscription(Arc<Mailbox>);

impl Subscription {
    /// The letters since the last call, those of each channel in order. None once any was missed.
    pub fn take(&self) -> Option<Vec<(Slot, Vec<u8>)>> {
        self.0.unread.lock().as_mut().map(mem::take)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        *self.0.unread.lock() = None;
    }
}

impl Shard {
    /// The news of its outboxes.
    pub fn mailbox(&self) -> &Arc<Mailbox> {
        &self.mailbox
    }
}
