//! The stretches of a batch on their way to the journal and to memory, and their encoding in the journal.
//!
//! ```text
//! keyspace, first index, end index, flags, number of ranges, bytes of events (8 bytes each)
//! start and end of each range of slots (4 bytes each) | packed events
//! ```
//! Numbers are little-endian. A record has the stretches of one batch, one after the other.

use raft_kv_sandbox::{Event, Events};
use raft_kv_storage::{EventWriter, Slot, SlotRange};
use raft_kv_topology::KeyspaceId;
use raft_lite::GroupId;

use super::{Position, Stretch};

const IS_KV: u64 = 1;
const HAS_DATA: u64 = 2;

/// A stretch of whole entries that a replica here has applied, with as much of its events as the keyspace keeps.
pub(in crate::machine) struct Emitted {
    pub(super) group: GroupId,
    pub(super) keyspace: KeyspaceId,
    pub(super) slots: Vec<SlotRange>,
    pub(super) from: Position,
    pub(super) to: Position,
    pub(super) is_kv: bool,
    pub(super) has_data: bool,
    pub(super) events: Events,
}

impl Emitted {
    pub(super) fn stretch(&self) -> Stretch<'_> {
        let Emitted { keyspace, from, to, is_kv, has_data, .. } = *self;
        Stretch { keyspace, slots: &self.slots, from, to, is_kv, has_data, is_copy: false }
    }

    /// Appends it to a record of the journal. Data that repeats the row named by its topic is not copied.
    #[inline]
    pub(in crate::machine) fn encode(&self, out: &mut EventWriter<'_>) {
        let packed = self.events.as_bytes();
        let flag = |is_set: bool, bit: u64| if is_set { bit } else { 0 };
        let flags = flag(self.is_kv, IS_KV) | flag(self.has_data, HAS_DATA);
        let (ranges, bytes) = (self.slots.len() as u64, packed.len() as u64);
        let numbers = [self.keyspace.0, self.from.index, self.to.index, flags, ranges, bytes];
        out.copy(numbers.map(u64::to_le_bytes).as_flattened());
        for range in &self.slots {
            let ends = [range.start.0, range.end.0];
            out.copy(ends.map(u32::to_le_bytes).as_flattened());
        }
        let (mut rest, mut done) = (packed, 0);
        while let Some(event) = Event::take(&mut rest) {
            if let Some(place) = out.find_end(event.topic, event.data) {
                // A packed event ends with its data.
                let end = packed.len() - rest.len();
                out.copy(&packed[done..end - place.len()]);
                out.refer(place);
                done = end;
            }
        }
        out.copy(&packed[done..]);
    }
}

/// Removes the first stretch from a record, and returns it with its packed events. It lists its slots in `slots`.
pub(super) fn take<'a, 'b>(
    record: &mut &'a [u8],
    slots: &'b mut Vec<SlotRange>,
) -> Option<(Stretch<'b>, &'a [u8])> {
    let mut numbers = [0; 6];
    for number in &mut numbers {
        *number = u64::from_le_bytes(take_bytes(record)?);
    }
    let [keyspace, from, to, flags, ranges, bytes] = numbers;
    slots.clear();
    for _ in 0..ranges {
        let start = Slot(u32::from_le_bytes(take_bytes(record)?));
        slots.push(SlotRange { start, end: Slot(u32::from_le_bytes(take_bytes(record)?)) });
    }
    let stretch = Stretch {
        keyspace: KeyspaceId(keyspace),
        slots: slots.as_slice(),
        from: Position::before_entry(from),
        to: Position::before_entry(to),
        is_kv: flags & IS_KV != 0,
        has_data: flags & HAS_DATA != 0,
        is_copy: false,
    };
    Some((stretch, record.split_off(..usize::try_from(bytes).ok()?)?))
}

fn take_bytes<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (bytes, after) = rest.split_first_chunk::<N>()?;
    *rest = after;
    Some(*bytes)
}
