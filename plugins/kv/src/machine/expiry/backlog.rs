//! Puts with a TTL take over some of the wakes' work once those fall behind.
//!
//! Wakes have a fixed share of a node's time, so clients could otherwise add values faster than
//! they are reclaimed.

use raft_kv_sdk::{Context, Failure};

use super::{
    Index,
    head::Census,
    rows::FIRST_KEY,
    sweep::{Budget, LAST_DEADLINE_MS, ROW_FUEL, Stop},
};

/// Puts start removing values once the first deadline is this far overdue.
const OVERDUE_MS: u64 = 2_000;
/// More than the one entry that a put adds.
const ROWS_PER_PUT: usize = 2;

/// The estimate for a byte of a command or its response.
const BYTE_FUEL: u64 = 8;
/// Each byte of an event is estimated at [`BYTE_FUEL`] or more, so this keeps the events below 12 MiB.
const MAX_COMMAND_FUEL: u64 = 12_000_000 * BYTE_FUEL;
/// A walk exceeds its budget by at most one row, which may have the longest key and value.
const RESERVED_FUEL: u64 = 3_000_000;

impl Index {
    /// Checks rows with half of the fuel that a command of this size should have left.
    pub(super) fn catch_up(
        &mut self,
        context: &Context<'_>,
        operations: usize,
        bytes: usize,
    ) -> Result<(), Failure> {
        let now_ms = context.time_ms().min(LAST_DEADLINE_MS);
        let is_census = self.head.census == Census::Running;
        if !is_census && now_ms.saturating_sub(self.head.next().0) < OVERDUE_MS {
            return Ok(());
        }
        let used = RESERVED_FUEL + ROW_FUEL * operations as u64 + BYTE_FUEL * bytes as u64;
        let Some(left) = context.fuel_limit().min(MAX_COMMAND_FUEL).checked_sub(used) else {
            return Ok(());
        };
        let budget = Budget { fuel: left / 2, rows: ROWS_PER_PUT * self.puts };
        if is_census {
            return self.advance_census(context, budget);
        }
        if self.walk(context, now_ms, budget)? == Stop::End {
            self.move_to((now_ms, FIRST_KEY));
        }
        Ok(())
    }
}
