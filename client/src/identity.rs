//! The numbers by which the cluster tells a retry from another request.

use rand::{Rng, TryRngCore, rngs::OsRng};

/// A number above 0. It comes from the system, because a forked process would repeat its parent's generator.
pub(crate) fn unique() -> u64 {
    OsRng.unwrap_err().random_range(1..=u64::MAX)
}

/// Makes a kept number differ in each process that inherits it.
pub(crate) fn in_this_process(number: u64) -> u64 {
    (number ^ u64::from(std::process::id())).max(1)
}
