//! The ids of the messages by the time they become visible: a binary min-heap in storage.
//!
//! A sorted index would keep a tombstone at the deadline of every acknowledged message, and a scan for
//! the next message would have to skip them. The heap reads rows only by key. In exchange, a change
//! writes up to two rows for each level.

use raft_kv_sdk::storage::{Counter, Map};
use raft_kv_sdk::{Context, Failure, QueryContext};

/// The time at which a message becomes visible, and its id.
type Entry = (u64, u64);

/// The entries at positions 1 to `LEN`. The entry at `n` is less than those at `2n` and `2n + 1`.
const ENTRIES: Map<u64, Entry> = Map::per_key("heap");
/// The position of each id in `ENTRIES`.
const POSITIONS: Map<u64, u64> = Map::per_key("positions");
const LEN: Counter = Counter::per_key("count");

pub(crate) fn len(context: &QueryContext<'_>) -> Result<u64, Failure> {
    LEN.get(context)
}

/// The least entry.
pub(crate) fn first(context: &QueryContext<'_>) -> Result<Option<Entry>, Failure> {
    ENTRIES.get(context, &1_u64)
}

/// Adds an id, or changes its time.
pub(crate) fn set(context: &Context<'_>, entry: Entry) -> Result<(), Failure> {
    let position = match POSITIONS.get(context, &entry.1)? {
        Some(position) => position,
        None => LEN.add(context, 1)?,
    };
    sift(context, position, entry)
}

/// Removes an id. The last entry fills the gap.
pub(crate) fn remove(context: &Context<'_>, id: u64) -> Result<(), Failure> {
    let Some(position) = POSITIONS.get(context, &id)? else { return Ok(()) };
    let last = LEN.subtract(context, 1)? + 1;
    if position != last {
        sift(context, position, get(context, last)?)?;
    }
    ENTRIES.remove(context, &last)?;
    POSITIONS.remove(context, &id)
}

/// Moves a gap up or down until `entry` is in order there, and puts it in.
fn sift(context: &Context<'_>, mut gap: u64, entry: Entry) -> Result<(), Failure> {
    while gap > 1 {
        let parent = get(context, gap / 2)?;
        if parent < entry {
            break;
        }
        put(context, gap, parent)?;
        gap /= 2;
    }
    let last = LEN.get(context)?;
    while 2 * gap <= last {
        let (left, right) = (2 * gap, last.min(2 * gap + 1));
        let (child, position) = (get(context, left)?, left).min((get(context, right)?, right));
        if entry < child {
            break;
        }
        put(context, gap, child)?;
        gap = position;
    }
    put(context, gap, entry)
}

fn get(context: &QueryContext<'_>, position: u64) -> Result<Entry, Failure> {
    Ok(ENTRIES.get(context, &position)?.expect("every position up to the last has an entry"))
}

fn put(context: &Context<'_>, position: u64, entry: Entry) -> Result<(), Failure> {
    ENTRIES.put(context, &position, &entry)?;
    POSITIONS.put(context, &entry.1, &position)
}
