//! The memory and log usage of a node's groups, and each group's fair share of a budget.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// Bytes that a node's Raft groups take up, as last summed up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Log entries in memory.
    pub cached_bytes: u64,
    /// Entries that are committed and not applied yet.
    pub unapplied_bytes: u64,
    /// Retained log entries.
    pub log_bytes: u64,
}

/// One worker's published footprint, and the resulting limit for each group.
#[derive(Debug)]
pub(crate) struct Usage {
    cached: AtomicU64,
    unapplied: AtomicU64,
    log: AtomicU64,
    /// Bytes of committed entries that one group may have on their way to be applied.
    apply_share: AtomicU64,
}

impl Default for Usage {
    fn default() -> Self {
        let (cached, unapplied, log) = Default::default();
        Usage { cached, unapplied, log, apply_share: AtomicU64::new(u64::MAX) }
    }
}

impl Usage {
    pub(crate) fn set_cached(&self, bytes: u64) {
        self.cached.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn set_log(&self, bytes: u64) {
        self.log.store(bytes, Ordering::Relaxed);
    }

    /// Records the unapplied bytes, and each group's limit on its apply backlog.
    pub(crate) fn set_unapplied(&self, bytes: u64, share: u64) {
        self.unapplied.store(bytes, Ordering::Relaxed);
        self.apply_share.store(share, Ordering::Relaxed);
    }

    pub(crate) fn apply_share(&self) -> usize {
        usize::try_from(self.apply_share.load(Ordering::Relaxed)).unwrap_or(usize::MAX)
    }

    /// The footprint of all workers.
    pub(crate) fn sum<'a>(workers: impl IntoIterator<Item = &'a Arc<Usage>>) -> Footprint {
        let mut sum = Footprint::default();
        for usage in workers {
            sum.cached_bytes += usage.cached.load(Ordering::Relaxed);
            sum.unapplied_bytes += usage.unapplied.load(Ordering::Relaxed);
            sum.log_bytes += usage.log.load(Ordering::Relaxed);
        }
        sum
    }
}

/// The max-min fair limit that keeps the total within `budget`: holders below their share leave the
/// rest to the others.
pub(crate) fn fair_share(mut held: Vec<u64>, budget: u64) -> u64 {
    held.sort_unstable();
    let mut left = budget;
    let count = held.len() as u64;
    for (place, bytes) in held.into_iter().enumerate() {
        let share = left / (count - place as u64);
        if bytes > share {
            return share;
        }
        left -= bytes;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_has_little_leaves_the_rest_to_the_others() {
        assert_eq!(fair_share(vec![1, 2, 3], 6), u64::MAX);
        assert_eq!(fair_share(vec![100, 10, 100], 110), 50);
        assert_eq!(fair_share(vec![100; 10], 50), 5);
        assert_eq!(fair_share(Vec::new(), 0), u64::MAX);
        let held: Vec<u64> = (0..10_000).collect();
        let share = fair_share(held.clone(), 1 << 20);
        let sum: u64 = held.iter().map(|bytes| bytes.min(&share)).sum();
        assert!(((1 << 20) - 10_000..=1 << 20).contains(&sum), "{sum}");
    }
}
