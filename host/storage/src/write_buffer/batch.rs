//! The rows of one atomic write, on their way into the write buffer or past it.
//!
//! A RocksDB `WriteBatch` is built only for a write that bypasses the buffer.

use rocksdb::WriteBatch;

use super::{MOST_BYTES, Place, Write};

/// Holds the rows of one usual command.
const FIRST_BYTES: usize = 1 << 10;

/// A row of this size bypasses the buffer, which would copy it twice more to save one insert.
const LARGE_ROW_BYTES: usize = 32 << 10;

/// Changes in the order in which they take effect.
pub(crate) enum Batch {
    /// It may be buffered.
    Small(SmallBatch),
    /// It bypasses the buffer.
    Direct(WriteBatch),
}

/// Puts and deletes of single keys, of at most [`MOST_BYTES`].
#[derive(Default)]
pub(crate) struct SmallBatch {
    pub(super) bytes: Vec<u8>,
    pub(super) places: Vec<Place>,
}

impl SmallBatch {
    /// Its changes, in order.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (&[u8], Write<'_>)> {
        self.places.iter().map(|place| (place.key(&self.bytes), place.write(&self.bytes)))
    }
}

impl Default for Batch {
    fn default() -> Self {
        Batch::Small(SmallBatch::default())
    }
}

impl Batch {
    /// Adds a put or a delete.
    pub(crate) fn push(&mut self, key: &[u8], write: Write<'_>) {
        let row_bytes = key.len() + write.map_or(0, <[u8]>::len);
        match self {
            Batch::Small(small) if row_bytes >= LARGE_ROW_BYTES => {
                // More such rows usually follow, and growing would copy them all.
                let room = row_bytes.max(MOST_BYTES);
                let mut batch = to_write_batch(&small.bytes, &small.places, room);
                push_to(&mut batch, key, write);
                *self = Batch::Direct(batch);
            }
            Batch::Small(small) if small.bytes.len() + row_bytes <= MOST_BYTES => {
                if small.places.is_empty() {
                    small.bytes.reserve(row_bytes.max(FIRST_BYTES));
                }
                small.places.push(Place::append(&mut small.bytes, key, write));
            }
            _ => push_to(self.bypass(), key, write),
        }
    }

    /// Makes it bypass the buffer.
    pub(crate) fn bypass(&mut self) -> &mut WriteBatch {
        match self {
            Batch::Direct(batch) => batch,
            Batch::Small(small) => {
                *self = Batch::Direct(to_write_batch(&small.bytes, &small.places, 0));
                self.bypass()
            }
        }
    }

    /// The number of its changes.
    pub(crate) fn len(&self) -> usize {
        match self {
            Batch::Small(small) => small.places.len(),
            Batch::Direct(batch) => batch.len(),
        }
    }
}

/// RocksDB's batch of the rows at these places, in their order, with room for more bytes.
pub(super) fn to_write_batch(bytes: &[u8], places: &[Place], room: usize) -> WriteBatch {
    // RocksDB adds a header of 12 bytes, and to each row a tag and two lengths of up to 3.
    let mut batch =
        WriteBatch::with_capacity_bytes(12 + bytes.len() + 7 * (places.len() + 1) + room);
    for place in places {
        push_to(&mut batch, place.key(bytes), place.write(bytes));
    }
    batch
}

pub(crate) fn push_to(batch: &mut WriteBatch, key: &[u8], write: Write<'_>) {
    match write {
        Some(value) => batch.put(key, value),
        None => batch.delete(key),
    }
}
