//! The rules for commands on a shard that is short of room. `docs/keyspaces.md` states them for users.
//!
//! Draining may need *steps* that add a little, such as the claim of a job. An append to a row looks the
//! same. So each method has an account of its own, and a producer can exhaust only that.

use std::time::Instant;

use raft_kv_storage::RowChanges;

use super::Shortage;

/// A step's growth for each row that it replaces or removes.
const STEP_BYTES_PER_ROW: i64 = 512;
/// The net growth by the steps of one method, and by all of a shard.
const METHOD_GROWTH_BYTES: i64 = 64 << 10;
const SHARD_GROWTH_BYTES: i64 = 1 << 20;
/// Only commands that differ from their trials reach this growth. No trial is believed then.
const DISTRUSTED_GROWTH_BYTES: i64 = 2 * SHARD_GROWTH_BYTES;

/// The bytes that one method, and all of a shard, may write to a nearly full disk.
const METHOD_WRITTEN_BYTES: i64 = 4 << 20;
const SHARD_WRITTEN_BYTES: i64 = 16 << 20;
/// Each freed byte allows this many more: taking a small item out of a heap rewrites many rows.
const WRITTEN_PER_FREED: i64 = 64;
/// So does time, because logs are trimmed and old values compacted. Polls and renewals live on this.
const WRITTEN_BYTES_PER_MS: i64 = 16;

/// The methods that may be in debt at once.
const MAX_METHODS: usize = 256;

/// A command, and its effect in a trial.
#[derive(Clone, Copy)]
pub(super) struct Tried {
    pub(super) method: u64,
    /// Its size in the log.
    pub(super) command_bytes: i64,
    pub(super) payload_bytes: i64,
    pub(super) answer_bytes: i64,
    pub(super) changes: RowChanges,
    pub(super) shortage: Shortage,
}

impl Tried {
    /// Whether it works on stored items, and brings no new one. New rows pass in place of removed ones, with
    /// an answer that is longer than they are, as when an item is handed out under a lease, or as a setting.
    fn is_step(&self) -> bool {
        let RowChanges { added_rows, removed_rows, changed_rows, .. } = self.changes;
        let own_bytes = self.changes.growth_bytes - self.changes.timer_key_bytes;
        if own_bytes <= STEP_BYTES_PER_ROW && self.method == (self.shortage.method_of)(b"configure")
        {
            return true;
        }
        changed_rows > 0
            && own_bytes <= STEP_BYTES_PER_ROW * changed_rows
            && (added_rows <= 2 * removed_rows
                || self.answer_bytes > own_bytes.max(self.payload_bytes))
    }

    /// Whether it hands something out or sets a timer, as a consumer's step does.
    fn is_claim(&self) -> bool {
        self.answer_bytes > self.payload_bytes || self.changes.timer_key_bytes > 0
    }

    fn written_bytes(&self) -> i64 {
        self.command_bytes + self.changes.written_bytes
    }
}

/// Bytes that methods owe, each with its method.
#[derive(Clone, Default)]
struct Debts(Vec<(i64, u64)>);

impl Debts {
    fn is_below(&self, method: u64, most_bytes: i64) -> bool {
        let own = self.0.iter().find(|(_, debtor)| *debtor == method);
        own.map_or(self.0.len() < MAX_METHODS, |(bytes, _)| *bytes < most_bytes)
    }

    fn total(&self) -> i64 {
        self.0.iter().map(|(bytes, _)| bytes).sum()
    }

    fn add(&mut self, method: u64, bytes: i64) {
        let own = self.0.iter().position(|(_, debtor)| *debtor == method);
        match own {
            _ if bytes <= 0 => {}
            None if self.0.len() < MAX_METHODS => self.0.push((bytes, method)),
            _ => self.0[own.unwrap_or(MAX_METHODS - 1)].0 += bytes,
        }
    }

    /// Repays the smallest debts first. Returns the bytes that are left.
    fn repay(&mut self, mut bytes: i64) -> i64 {
        self.0.sort_unstable();
        self.0.retain_mut(|(debt, _)| {
            let repaid = bytes.min(*debt);
            (bytes, *debt) = (bytes - repaid, *debt - repaid);
            *debt > 0
        });
        bytes
    }

    fn repay_evenly(&mut self, bytes: i64) {
        self.0.sort_unstable();
        let (mut left, mut debtors) = (bytes, self.0.len() as i64);
        for (debt, _) in &mut self.0 {
            let repaid = (left / debtors).min(*debt);
            (left, debtors, *debt) = (left - repaid, debtors - 1, *debt - repaid);
        }
        self.0.retain(|(debt, _)| *debt > 0);
    }
}

/// A shard's use of its headroom.
#[derive(Clone, Default)]
pub(super) struct Ledger {
    /// The growth by claims, which is repaid first, and by other steps.
    claimed: Debts,
    grown: Debts,
    written: Debts,
    /// The net growth so far, without `wake_bytes`, and its lowest value.
    net_bytes: i64,
    lowest_bytes: i64,
    /// The growth by wakes, which have their own bound.
    wake_bytes: i64,
    advanced: Option<Instant>,
}

impl Ledger {
    pub(super) fn admits(&self, tried: &Tried) -> bool {
        let RowChanges { growth_bytes, changed_rows, .. } = tried.changes;
        let debts = if tried.is_claim() { &self.claimed } else { &self.grown };
        let may_grow = match growth_bytes {
            ..0 => true,
            0 => !tried.shortage.has_deletes || changed_rows == 0,
            _ => {
                !tried.shortage.has_deletes
                    && tried.is_step()
                    && debts.is_below(tried.method, METHOD_GROWTH_BYTES)
                    && self.net_bytes + growth_bytes <= SHARD_GROWTH_BYTES
            }
        };
        let may_write = !tried.shortage.is_disk_full
            || self.net_bytes + growth_bytes + tried.written_bytes() <= self.lowest_bytes
            || (self.written.is_below(tried.method, METHOD_WRITTEN_BYTES)
                && self.written.total() < SHARD_WRITTEN_BYTES);
        may_grow && may_write && self.net_bytes < DISTRUSTED_GROWTH_BYTES
    }

    pub(super) fn advance(&mut self, now: Instant) {
        let last = self.advanced.get_or_insert(now);
        let passed_ms = now.duration_since(*last).as_millis() as i64;
        if passed_ms > 0 {
            *last = now;
            self.written.repay_evenly(passed_ms * WRITTEN_BYTES_PER_MS);
        }
    }

    /// A command takes space in the log even if it never runs.
    pub(super) fn note_proposed(&mut self, tried: &Tried) {
        if tried.shortage.is_disk_full {
            self.written.add(tried.method, tried.command_bytes);
        }
    }

    pub(super) fn note_applied(&mut self, tried: &Tried, real: RowChanges) {
        if tried.shortage.is_disk_full {
            self.written.add(tried.method, real.written_bytes);
        }
        if real.growth_bytes < 0 {
            return self.note_freed(-real.growth_bytes);
        }
        let debts = if tried.is_claim() { &mut self.claimed } else { &mut self.grown };
        debts.add(tried.method, real.growth_bytes);
        self.net_bytes += real.growth_bytes;
    }

    /// A wake that frees the rows of earlier wakes does not lower the net growth.
    pub(super) fn note_wake(&mut self, growth_bytes: i64) {
        let own_bytes = growth_bytes.max(-self.wake_bytes);
        self.wake_bytes += own_bytes;
        if growth_bytes < 0 {
            self.net_bytes -= own_bytes;
            self.note_freed(-growth_bytes);
        }
    }

    /// Only a new low allows more writes, so that adding and freeing in turn earns nothing.
    pub(super) fn note_freed(&mut self, bytes: i64) {
        self.grown.repay(self.claimed.repay(bytes));
        self.net_bytes -= bytes;
        if self.net_bytes < self.lowest_bytes {
            self.written.repay_evenly((self.lowest_bytes - self.net_bytes) * WRITTEN_PER_FREED);
            self.lowest_bytes = self.net_bytes;
        }
    }
}
