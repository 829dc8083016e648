//! Tells a shard's courier of the letters that were stored, so that it need not scan for them.

use std::{collections::BTreeMap, mem, sync::Arc};

use parking_lot::Mutex;
use raft_kv_storage::Slot;
use raft_kv_topology::mail::split_letter_key;
use tokio::sync::Notify;

use crate::machine::Shard;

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
    /// For each slot, the first letter that no earlier courier can have had.
    fresh: Mutex<BTreeMap<Slot, u64>>,
}

impl Mailbox {
    /// Takes each stored batch, with its letters if it changed an outbox. `is_break`: it spans a change of term,
    /// or the shard is frozen, as in a restore.
    #[inline]
    pub(in crate::machine) fn note(&self, letters: Option<Keys>, is_break: bool) {
        if is_break {
            self.fresh.lock().clear();
        }
        let Some(mut letters) = letters else { return };
        if !is_break {
            self.note_fresh(&letters);
        }
        let mut unread = self.unread.lock();
        match unread.as_mut() {
            Some(keys) if keys.len() + letters.len() <= MOST_UNREAD => keys.append(&mut letters),
            _ => *unread = None,
        }
        drop(unread);
        self.notify();
    }

    fn note_fresh(&self, letters: &Keys) {
        let mut fresh = self.fresh.lock();
        for (slot, key) in letters {
            if let Some((_, number)) = split_letter_key(key) {
                fresh
                    .entry(*slot)
                    .and_modify(|first| *first = number.min(*first))
                    .or_insert(number);
            }
        }
    }

    /// Whether an earlier courier may have had a letter: of another leader, shard, cluster or subscription.
    pub fn is_inherited(&self, slot: Slot, number: u64) -> bool {
        self.fresh.lock().get(&slot).is_none_or(|first| number < *first)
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
        self.0.fresh.lock().clear();
    }
}

impl Shard {
    /// The news of its outboxes.
    pub fn mailbox(&self) -> &Arc<Mailbox> {
        &self.mailbox
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_topology::mail::letter_key;

    use super::*;

    #[test]
    fn a_letter_is_inherited_after_a_break_or_an_earlier_subscription() {
        let mailbox = Arc::new(Mailbox::default());
        let send = |number| mailbox.note(Some(vec![(Slot(1), letter_key(b"o", number))]), false);
        let first_fresh = || (1..9).find(|number| !mailbox.is_inherited(Slot(1), *number));
        send(2);
        let subscription = mailbox.subscribe();
        send(3);
        assert_eq!(first_fresh(), Some(2));
        drop(subscription);
        send(4);
        assert_eq!(first_fresh(), Some(4));
        mailbox.note(None, true);
        assert_eq!(first_fresh(), None);
    }
}
