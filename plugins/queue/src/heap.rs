//! The ids of the messages by the time they become visible: a binary min-heap in storage.
//!
//! A sorted index would keep a tombstone at the deadline of every acknowledged message, and a scan for
//! the next message would have to skip them. The heap reads rows only by key. In exchange, a change
//! writes up to two rows for each level.
//!
//! The entries are at positions 1 to [`len`]. The entry at `n` is less than those at `2n` and `2n + 1`.

use raft_kv_sdk::{Context, Failure};

use crate::rows::{Row, Rows};

/// The time at which a message becomes visible, and its id.
type Entry = (u64, u64);

pub(crate) fn len(rows: &Rows<'_, '_>) -> Result<u64, Failure> {
    Ok(rows.get(Row::Count)?.unwrap_or(0))
}

/// The least entry.
pub(crate) fn first(rows: &Rows<'_, '_>) -> Result<Option<Entry>, Failure> {
    rows.get(Row::Heap(1))
}

/// The entry whose removal moves no other.
pub(crate) fn last(rows: &Rows<'_, '_>) -> Result<Option<Entry>, Failure> {
    rows.get(Row::Heap(len(rows)?))
}

/// Adds an id, or changes its time.
pub(crate) fn set(context: &Context<'_>, rows: &Rows<'_, '_>, entry: Entry) -> Result<(), Failure> {
    if let Some(position) = rows.get(Row::Position(entry.1))? {
        return sift(context, rows, position, entry);
    }
    let last = len(rows)? + 1;
    rows.put(context, Row::Count, &last);
    sift(context, rows, last, entry)
}

/// Removes an id. The last entry fills the gap.
pub(crate) fn remove(context: &Context<'_>, rows: &Rows<'_, '_>, id: u64) -> Result<(), Failure> {
    let Some(position) = rows.get(Row::Position(id))? else { return Ok(()) };
    let last = len(rows)?;
    rows.put(context, Row::Count, &(last - 1));
    if position != last {
        sift(context, rows, position, get(rows, last)?)?;
    }
    rows.delete(context, Row::Heap(last));
    rows.delete(context, Row::Position(id));
    Ok(())
}

/// Moves a gap up or down until `entry` is in order there, and puts it in.
fn sift(
    context: &Context<'_>,
    rows: &Rows<'_, '_>,
    mut gap: u64,
    entry: Entry,
) -> Result<(), Failure> {
    while gap > 1 {
        let parent = get(rows, gap / 2)?;
        if parent < entry {
            break;
        }
        put(context, rows, gap, parent);
        gap /= 2;
    }
    let last = len(rows)?;
    while 2 * gap <= last {
        let (left, right) = (2 * gap, last.min(2 * gap + 1));
        let (child, position) = (get(rows, left)?, left).min((get(rows, right)?, right));
        if entry < child {
            break;
        }
        put(context, rows, gap, child);
        gap = position;
    }
    put(context, rows, gap, entry);
    Ok(())
}

fn get(rows: &Rows<'_, '_>, position: u64) -> Result<Entry, Failure> {
    Ok(rows.get(Row::Heap(position))?.expect("every position up to the last has an entry"))
}

fn put(context: &Context<'_>, rows: &Rows<'_, '_>, position: u64, entry: Entry) {
    rows.put(context, Row::Heap(position), &entry);
    rows.put(context, Row::Position(entry.1), &position);
}
