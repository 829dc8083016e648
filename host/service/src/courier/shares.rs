//! Semaphores by key, which exist only while they are used.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

pub(super) struct Shares<K> {
    permits: usize,
    in_use: Mutex<BTreeMap<K, Weak<Semaphore>>>,
}

impl<K: Ord> Shares<K> {
    pub(super) fn new(permits: usize) -> Self {
        Shares { permits, in_use: Mutex::default() }
    }

    pub(super) fn of(&self, key: K) -> Arc<Semaphore> {
        let mut all = self.in_use.lock();
        all.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            all.retain(|_, share| share.strong_count() > 0);
            let share = Arc::new(Semaphore::new(self.permits));
            all.insert(key, Arc::downgrade(&share));
            share
        })
    }
}
