//! Keys and ranges, in the newest state or an earlier one. Counting reads no value.

use prost::bytes::Bytes;
use raft_kv_sdk::QueryContext;

use super::rows::{self, HEADS, State, Version};
use crate::protocol::{MAX_KEY_BYTES, NO_END, Page, Position, Read, Refusal};

/// A pair's bytes in a page, beside its key and value.
const PAIR_BYTES: u64 = 32;
/// The work of visiting a key, beside its length, and that of looking for an earlier version.
const VISIT_WORK: u64 = 1_000;
const SEEK_WORK: u64 = 5_000;

/// The bounds of the pages in one reply.
pub(super) struct Budget {
    bytes: u64,
    /// In units of roughly one fuel.
    work: u64,
    /// Whether the next pair is accepted at any size, so that a reader always makes progress.
    is_first: bool,
}

impl Budget {
    /// Sessions keep 16 KiB of a reply for retries.
    pub const COMMAND: Self = Budget { bytes: 12 << 10, work: 200_000, is_first: false };

    /// A full page counts as a heavy read in the node. Less fuel makes pages shorter.
    pub fn of_query(context: &QueryContext<'_>) -> Self {
        let fuel = context.fuel_limit();
        Budget { bytes: (fuel / 32).min(2 << 20), work: (fuel / 4).min(10_000_000), is_first: true }
    }

    pub fn is_spent(&self) -> bool {
        self.bytes == 0 || self.work == 0
    }

    fn take(&mut self, bytes: u64) -> bool {
        let fits = std::mem::take(&mut self.is_first) || bytes <= self.bytes;
        self.bytes = self.bytes.saturating_sub(bytes);
        fits
    }
}

/// A key's newest version, unless it is deleted.
pub(super) fn newest(context: &QueryContext<'_>, key: &[u8]) -> Option<Version> {
    Version::load(context, &rows::head_key(key)).filter(Version::is_live)
}

/// The version that a key had before a position, if it has changed there or later.
pub(super) fn earlier(context: &QueryContext<'_>, key: &[u8], at: Position) -> Option<Version> {
    let last = Position::start_of(i64::MAX);
    let scan = context.scan().start(&rows::replaced_key(key, at));
    let mut replaced = scan.end(&rows::replaced_key(key, last)).expect_rows(1).rows();
    Some(Version::decode(replaced.next_row()?.value)).filter(|old| old.position < at)
}

/// Shows `visit` the newest version of each key in a range, tombstones included, until it returns false.
pub(super) fn visit_heads(
    context: &QueryContext<'_>,
    key: &[u8],
    range_end: &[u8],
    mut visit: impl FnMut(&[u8], Version) -> bool,
) {
    if range_end.is_empty() {
        if let Some(head) = Version::load(context, &rows::head_key(key)) {
            visit(key, head);
        }
        return;
    }
    let scan = context.scan().prefix(HEADS).start(&rows::head_key(key));
    let scan = if range_end == NO_END { scan } else { scan.end(&rows::head_key(range_end)) };
    let mut heads = scan.rows();
    while let Some(row) = heads.next_row() {
        if !visit(&row.key[HEADS.len()..], Version::decode(row.value)) {
            break;
        }
    }
}

/// The beginning of a range, as far as the budget goes.
pub(super) fn page(context: &QueryContext<'_>, read: &Read, budget: &mut Budget) -> Page {
    let mut page = Page::default();
    visit_heads(context, &read.key, &read.range_end, |key, head| {
        let has_changed = head.position >= read.at;
        let version = match has_changed {
            true => earlier(context, key, read.at),
            false => Some(head).filter(Version::is_live),
        };
        let taken = version.filter(|_| (page.kvs.len() as u64) < read.take);
        let bytes = |one: Version| if read.with_values { one.bytes } else { key.len() as u64 };
        if budget.work == 0 || taken.is_some_and(|one| !budget.take(bytes(one) + PAIR_BYTES)) {
            page.next = Bytes::copy_from_slice(key);
            return false;
        }
        let work = VISIT_WORK + key.len() as u64 + u64::from(has_changed) * SEEK_WORK;
        budget.work = budget.work.saturating_sub(work);
        page.count += i64::from(version.is_some());
        page.kvs.extend(taken.map(|one| match read.with_values {
            true => one.with_value(context),
            false => one.without_value(key),
        }));
        true
    });
    page
}

/// Continues a read that was allowed to begin. It outlasts a compaction until the floor rises.
pub(super) fn further_page(
    context: &QueryContext<'_>,
    state: &State,
    read: &Read,
) -> Result<Page, Refusal> {
    if read.key.len().max(read.range_end.len()) > MAX_KEY_BYTES {
        Err(Refusal::KeyTooLong)
    } else if read.at.revision <= state.floor {
        Err(Refusal::Compacted)
    } else if read.at > Position::after(state.revision) {
        Err(Refusal::FutureRevision)
    } else {
        Ok(page(context, read, &mut Budget::of_query(context)))
    }
}
