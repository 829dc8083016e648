//! The numbers by which the cluster tells a retry from another request.

use rand::{Rng, TryRngCore, rngs::OsRng};

/// A number above 0. It comes from the system, because a forked process would repeat its parent's generator.
pub(crate) fn unique() -> u64 {
    OsRng.unwrap_err().random_range(1..=u64::MAX)
}

/// A number that differs in each copy of a process, like [`unique`].
pub(crate) fn nonce() -> u32 {
    OsRng.unwrap_err().random()
}
