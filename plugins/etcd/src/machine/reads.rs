//! Keys and ranges, in the newest state or an earlier one. Counting reads no value.

use prost::bytes::Bytes;
use raft_kv_sdk::{Failure, QueryContext};

use super::rows::{self, HEADS, State, Version};
use crate::protocol::{
    MAX_KEY_BYTES, NO_END, Page, Position, Read, Refusal,
    lists::{Entry, Fetch, Fetched, Survey, Surveyed},
};

/// A pair's bytes in a page, beside its key and value.
const PAIR_BYTES: u64 = 32;
/// The work of visiting a key, beside its length, and that of looking for an earlier version.
const VISIT_WORK: u64 = 1_000;
const SEEK_WORK: u64 = 5_000;
/// The work of loading and encoding a pair, beside its length.
const PAIR_WORK: u64 = 3_000;

/// A page with a limit counts this many further keys. Its reader may know how many follow, and else asks for them.
const COUNTED_BEYOND: u64 = 256;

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

    /// The first pages of a transaction are short, since a reader drops them if its response is long.
    pub fn of_query(context: &QueryContext<'_>) -> Self {
        Budget::within_fuel(context, 256 << 10)
    }

    /// A further page stays below the 1 MiB from which the node paces a read.
    fn of_page(context: &QueryContext<'_>) -> Self {
        Budget::within_fuel(context, 960 << 10)
    }

    fn within_fuel(context: &QueryContext<'_>, bytes: u64) -> Self {
        let fuel = context.fuel_limit();
        Budget { bytes: (fuel / 32).min(bytes), work: (fuel / 4).min(10_000_000), is_first: true }
    }

    pub fn is_spent(&self) -> bool {
        self.bytes == 0 || self.work == 0
    }

    fn take(&mut self, bytes: u64) -> bool {
        let fits = std::mem::take(&mut self.is_first) || bytes <= self.bytes;
        self.bytes = self.bytes.saturating_sub(bytes);
        self.work = self.work.saturating_sub(PAIR_WORK);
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
    let mut kvs = Vec::new();
    let page = walk(context, read, budget, |key, version| {
        kvs.push(match read.with_values {
            true => version.with_value(context),
            false => version.without_value(key),
        });
    });
    Page { kvs, ..page }
}

/// Gives the pairs of a page to `take`, and returns the page without them.
fn walk(
    context: &QueryContext<'_>,
    read: &Read,
    budget: &mut Budget,
    mut take: impl FnMut(&[u8], Version),
) -> Page {
    let mut page = Page::default();
    visit_heads(context, &read.key, &read.range_end, |key, head| {
        let has_changed = head.position >= read.at;
        let version = match has_changed {
            true => earlier(context, key, read.at),
            false => Some(head).filter(Version::is_live),
        };
        let taken = version.filter(|_| page.count.unsigned_abs() < read.take);
        let bytes = |one: Version| if read.with_values { one.bytes } else { key.len() as u64 };
        let beyond = page.count.unsigned_abs().saturating_sub(read.take);
        if budget.work == 0
            || (read.take > 0 && beyond == COUNTED_BEYOND)
            || taken.is_some_and(|one| !budget.take(bytes(one) + PAIR_BYTES))
        {
            page.next = Bytes::copy_from_slice(key);
            return false;
        }
        let work = VISIT_WORK + key.len() as u64 + u64::from(has_changed) * SEEK_WORK;
        budget.work = budget.work.saturating_sub(work);
        page.count += i64::from(version.is_some());
        if let Some(version) = taken {
            take(key, version);
        }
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
    check_read(state, read)?;
    Ok(page(context, read, &mut Budget::of_page(context)))
}

pub(super) fn survey(
    context: &QueryContext<'_>,
    state: &State,
    call: Survey,
) -> Result<Surveyed, Failure> {
    let (read, mut entries) = (Read { with_values: false, ..call.read }, Vec::new());
    check_read(state, &read)?;
    let page = walk(context, &read, &mut Budget::of_page(context), |key, version| {
        let (ordinal, bytes) = (version.position.ordinal, version.bytes as u32);
        entries.push(Entry { kv: version.without_value(key), ordinal, bytes });
    });
    Ok(Surveyed { entries, count: page.count, next: page.next })
}

pub(super) fn fetch(
    context: &QueryContext<'_>,
    state: &State,
    mut call: Fetch,
) -> Result<Fetched, Failure> {
    check_state(state, call.at)?;
    let (mut pairs, mut budget) = (Vec::new(), Budget::of_page(context));
    while let Some(position) = call.next_position() {
        let row = context.get(&rows::change_key(position)).filter(|_| position < call.at);
        let row = row.ok_or(Refusal::KeyNotFound)?;
        if budget.work == 0 || !budget.take(row.len() as u64) {
            break;
        }
        pairs.push(Bytes::copy_from_slice(&row));
    }
    Ok(Fetched { pairs })
}

fn check_read(state: &State, read: &Read) -> Result<(), Refusal> {
    if read.key.len().max(read.range_end.len()) > MAX_KEY_BYTES {
        return Err(Refusal::KeyTooLong);
    }
    check_state(state, read.at)
}

fn check_state(state: &State, at: Position) -> Result<(), Refusal> {
    if at.revision <= state.floor {
        Err(Refusal::Compacted)
    } else if at > Position::after(state.revision) {
        Err(Refusal::FutureRevision)
    } else {
        Ok(())
    }
}
