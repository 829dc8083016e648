//! Transactions in the test host: their calls share a log entry, and a failure undoes them all.

use std::fmt;
use std::mem::{replace, take};

use super::TestHost;
use crate::Failure;

/// A node's limits for one transaction.
const MAX_CALLS: u32 = 128;
const MAX_BYTES: usize = 8 << 20;

/// Why a transaction of a test was rolled back.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Aborted<E = Failure> {
    /// The position of the first call that failed, from 0; `None` if the error is the test's own.
    pub call: Option<usize>,
    /// That call's error.
    pub error: E,
}

impl<E: fmt::Display> fmt::Display for Aborted<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.call {
            Some(call) => write!(f, "the call at position {call} failed: {}", self.error),
            None => self.error.fmt(f),
        }
    }
}

impl<E: fmt::Display + fmt::Debug> std::error::Error for Aborted<E> {}

/// A transaction under way.
#[derive(Default)]
pub(super) struct Open {
    pub(super) log_index: u64,
    calls: u32,
    bytes: usize,
    failed: Option<(u32, Failure)>,
}

impl Open {
    /// Counts a call, and gives its position.
    pub(super) fn admit(&mut self, bytes: usize) -> u32 {
        (self.calls, self.bytes) = (self.calls + 1, self.bytes + bytes);
        assert!(
            self.calls <= MAX_CALLS && self.bytes <= MAX_BYTES,
            "a transaction has at most {MAX_CALLS} calls and {MAX_BYTES} bytes"
        );
        self.calls - 1
    }

    pub(super) fn fail(&mut self, position: u32, failure: &Failure) {
        self.failed.get_or_insert_with(|| (position, failure.clone()));
    }
}

impl<M> TestHost<M> {
    /// Runs the commands and queries of `calls`, on any keys and slots, as one transaction. A client sends all
    /// calls at once, so none should depend on another's answer.
    ///
    /// # Errors
    /// If a call fails, even one whose failure `calls` ignores, or if `calls` returns an error. Rows, events,
    /// messages and wakes are then as before.
    ///
    /// # Panics
    /// After 128 calls or 8 MiB, or if `calls` delivers messages, wakes, migrates or begins a transaction.
    pub fn transact<T>(
        &mut self,
        calls: impl FnOnce(&mut Self) -> Result<T, Failure>,
    ) -> Result<T, Aborted> {
        run(self, |host| host, calls)
    }

    pub(super) fn check_no_transaction(&self) {
        assert!(
            self.transaction.is_none(),
            "a transaction has only a client's commands and queries"
        );
    }
}

/// Runs a transaction on a test host, or on a wrapper of one.
pub(super) fn run<W, M, T, E: From<Failure>>(
    wrapper: &mut W,
    host_of: fn(&mut W) -> &mut TestHost<M>,
    calls: impl FnOnce(&mut W) -> Result<T, E>,
) -> Result<T, Aborted<E>> {
    let host = host_of(wrapper);
    host.check_no_transaction();
    host.transaction = Some(Open { log_index: host.log_index + 1, ..Open::default() });
    let before = (host.slots.clone(), host.outbox.clone(), host.wake_times.clone());
    let earlier_events = take(&mut host.events);
    let result = calls(wrapper);
    let host = host_of(wrapper);
    let events = replace(&mut host.events, earlier_events);
    let result = match host.transaction.take().and_then(|open| open.failed) {
        Some((call, failure)) => Err(Aborted { call: Some(call as usize), error: failure.into() }),
        None => result.map_err(|error| Aborted { call: None, error }),
    };
    match result {
        Ok(_) => host.events.extend(events),
        Err(_) => (host.slots, host.outbox, host.wake_times) = before,
    }
    result
}
