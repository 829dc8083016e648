//! The time and the random numbers that a workflow sees, which are the same in each replay.
//!
//! Every plugin has this code, since `Utc::now` and `getrandom` ask it.

use std::cell::Cell;

thread_local! {
    /// Set while a workflow's function runs.
    pub(super) static MOMENT: Cell<Option<Moment>> = const { Cell::new(None) };
}

#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub(super) time_ms: u64,
    pub(super) seed: [u64; 4],
    /// The outcomes so far in its upper half, and the draws since the last one in its lower half.
    pub(super) stream: u64,
    pub(super) is_replaying: bool,
    pub(super) lets_bugs_pass: bool,
}

pub(crate) fn time_ms() -> Option<u64> {
    MOMENT.get().map(|moment| moment.time_ms)
}

/// Whether a workflow is running code that an earlier command has run.
pub fn is_replaying() -> bool {
    MOMENT.get().is_some_and(|moment| moment.is_replaying)
}

/// Whether an older SDK may have recorded what follows from a bug in a workflow's running code.
pub fn lets_bugs_pass() -> bool {
    MOMENT.get().is_some_and(|moment| moment.lets_bugs_pass)
}

/// Draws a workflow's random bytes. Outside of one it gives `false`.
pub fn fill_random(bytes: &mut [u8]) -> bool {
    let Some(moment) = MOMENT.get() else { return false };
    let mut seed = moment.seed;
    seed[3] ^= super::keys::use_salt();
    crate::entropy::fill(super::keys::bytes(seed), moment.stream, bytes);
    MOMENT.set(Some(Moment { stream: moment.stream + 1, ..moment }));
    true
}
