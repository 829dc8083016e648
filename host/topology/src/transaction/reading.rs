//! What a linearizable read makes of a lock in its snapshot.
//!
//! The read has already waited for the lock that it found after its barrier. This one is newer than the read,
//! which therefore takes effect just before that lock was taken.

use raft_lite::planted;

/// The time that a query sees. After its lock's time, a key could expire that the transaction renews.
#[inline]
pub fn time_of_read(shard_ms: u64, lock_ms: Option<u64>) -> u64 {
    lock_ms.filter(|_| !planted("read outlives a lock's time")).unwrap_or(shard_ms).min(shard_ms)
}

/// Whether a snapshot shows some slots at one moment, given which of them it has locked. A lock may be committed,
/// and another slot may hold a later write.
pub fn may_read_together(are_locked: impl IntoIterator<Item = bool>) -> bool {
    are_locked.into_iter().all(|is_locked| !is_locked || planted("joint read ignores a newer lock"))
}
