//! Wakes in the test host, sent as a shard's leader sends them.

use super::TestHost;
use crate::record::Entry;
use crate::wake::AFTER_FAILURE;
use crate::{Failure, StateMachine, Wake};

/// The pause after a failed wake.
const RETRY_MS: u64 = 100;
/// More wakes than this at one time are taken for an endless loop.
const MAX_WAKES_AT_ONCE: u32 = 100_000;

impl<M: StateMachine + Wake> TestHost<M> {
    /// The time for which the slot in use has asked for a wake.
    #[must_use]
    pub fn wake_time_ms(&self) -> Option<u64> {
        self.wake_times.get(&self.slot).copied()
    }

    /// Sends one wake to the slot in use, due or not, as a node may.
    pub fn wake(&mut self) -> Result<(), Failure> {
        let payload = self.retry_times.remove(&self.slot).map_or(&[][..], |_| AFTER_FAILURE);
        self.send_wake(payload)
    }

    /// Converts the next four rows back by 1 to 16 layouts, as a node does before it rolls a large shard back.
    pub fn retreat(&mut self, layouts: u8) -> Result<(), Failure> {
        self.send_wake(&[0x90 | (layouts.clamp(1, 16) - 1)])
    }

    fn send_wake(&mut self, payload: &[u8]) -> Result<(), Failure> {
        self.log_index += 1;
        let layout = self.layout;
        let result =
            self.run(Entry::Wake, 0, payload, |context| layout.wake::<M>(context, payload));
        if result.is_err() {
            self.retry_times.insert(self.slot, self.time_ms.saturating_add(RETRY_MS));
        }
        result.map(drop)
    }

    /// Lets `ms` milliseconds pass, and sends the wakes of all slots, each at its time. With 0 it sends
    /// those that are due, which also finishes a [gradual step](crate::Step::gradual).
    /// Meanwhile it [delivers](Self::deliver) messages, and retries requests after the pauses of a node.
    ///
    /// # Errors
    /// The first failure of a wake, or of a new dead letter. All the time passes even so, and a failed wake
    /// is retried after 100 ms.
    ///
    /// # Panics
    /// After 100,000 wakes at one time.
    pub fn run_for_ms(&mut self, ms: u64) -> Result<(), Failure> {
        self.pass_time(ms, Self::deliver_due)
    }

    pub(super) fn pass_time(
        &mut self,
        ms: u64,
        deliver: fn(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (slot_in_use, end_ms) = (self.slot, self.time_ms.saturating_add(ms));
        let (mut result, mut at_once) = (deliver(self), 0);
        loop {
            let wake = self.next_wake().filter(|(time_ms, _)| *time_ms <= end_ms);
            let until_ms = wake.map_or(end_ms, |(time_ms, _)| time_ms);
            let is_first =
                |due_ms: &u64| *due_ms < until_ms || (wake.is_none() && *due_ms == end_ms);
            if let Some(due_ms) = self.next_call_ms().filter(is_first) {
                self.time_ms = due_ms;
                result = result.and(deliver(self));
                continue;
            }
            let Some((time_ms, slot)) = wake else { break };
            at_once = if time_ms > self.time_ms { 0 } else { at_once + 1 };
            assert!(
                at_once <= MAX_WAKES_AT_ONCE,
                "slot {slot} keeps asking for a wake at {time_ms} ms"
            );
            (self.slot, self.time_ms) = (slot, self.time_ms.max(time_ms));
            result = result.and(self.wake()).and(deliver(self));
        }
        (self.slot, self.time_ms) = (slot_in_use, end_ms);
        result.and(deliver(self))
    }

    fn next_wake(&self) -> Option<(u64, u32)> {
        let retry_ms = |slot| self.retry_times.get(slot).copied().unwrap_or(0);
        self.wake_times.iter().map(|(slot, time_ms)| (retry_ms(slot).max(*time_ms), *slot)).min()
    }
}
