//! The numbers by which the cluster tells a retry from another request.

use rand::{RngExt, rand_core::UnwrapErr, rngs::SysRng};

/// A number above 0. It comes from the system, because a forked process would repeat its parent's generator.
pub(crate) fn unique() -> u64 {
    UnwrapErr(SysRng).random_range(1..=u64::MAX)
}

/// A number that differs in each copy of a process, like [`unique`].
pub(crate) fn nonce() -> u32 {
    UnwrapErr(SysRng).random()
}
