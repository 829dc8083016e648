//! Counts the plugin's data and the mail rows in some slots by reading it, a part at a time.

use std::time::{Duration, Instant};

use raft_kv_topology::SlotRange;

use super::{OwnedSnapshot, ScanBounds, StorageError, iterator::bounded, keys};

/// A count of keys and values, uncompressed. It holds no snapshot between its parts.
#[derive(Debug, Default)]
pub struct ByteCount {
    bytes: u64,
    /// Bytes of the rows with blob-sized values, and of all other rows.
    stored_bytes: (u64, u64),
    /// The stored key at which the count resumes.
    next: Vec<u8>,
}

impl ByteCount {
    /// Continues for about `time`, and at least one row. Returns the total once it is complete.
    /// Each call must pass the same `ranges`, in ascending order.
    pub fn advance(
        &mut self,
        snapshot: &OwnedSnapshot,
        ranges: &[SlotRange],
        time: Duration,
    ) -> Result<Option<u64>, StorageError> {
        let (mut began, blob_bytes) = (None, snapshot.storage().shares.lock().blob_bytes);
        for range in ranges {
            let mut bounds = ScanBounds::whole_range(*range);
            bounds.start = bounds.start.max(self.next.clone());
            if bounds.start >= bounds.end {
                continue;
            }
            let mut options = bounded([&bounds.start, &bounds.end]);
            options.fill_cache(false);
            let mut rows = snapshot.iterate(&bounds, options);
            while let Some((key, value)) = rows.row()? {
                match began {
                    None => began = Some(Instant::now()),
                    Some(began) if began.elapsed() < time => {}
                    Some(_) => {
                        self.next = key.to_vec();
                        return Ok(None);
                    }
                }
                if keys::is_data(key) || keys::is_mail(key) {
                    self.bytes += (key.len() - keys::DATA_PREFIX_LEN + value.len()) as u64;
                }
                let (large, small) = &mut self.stored_bytes;
                *if value.len() >= blob_bytes { large } else { small } +=
                    (key.len() + value.len()) as u64;
                rows.advance();
            }
        }
        Ok(Some(self.bytes))
    }

    /// The bytes of the large rows so far, and of the small ones. Sessions count too.
    pub(super) fn stored_bytes(&self) -> (u64, u64) {
        self.stored_bytes
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{MAX_SLOTS, Slot, Storage, StorageOptions, WriteSet};

    #[test]
    fn a_count_in_parts_has_each_row_of_its_slots_once_and_no_session() {
        let folder = tempfile::tempdir().unwrap();
        let storage = Arc::new(Storage::open(folder.path(), StorageOptions::default()).unwrap());
        for slot in [1, 2, 3, MAX_SLOTS - 1].map(Slot) {
            storage.flush().unwrap();
            let mut writes = WriteSet::new();
            writes.put_row(slot, b"key", &[0; 57]);
            writes.put_mail_row(slot, b"h", &[0; 39]);
            writes.put_session((slot, 7), b"session");
            storage.write(writes).unwrap();
        }
        let ranges = [(1, 3), (4, MAX_SLOTS)]
            .map(|(start, end)| SlotRange { start: Slot(start), end: Slot(end) });
        let (snapshot, mut count) = (OwnedSnapshot::new(storage), ByteCount::default());
        let parts = [(); 9].map(|()| count.advance(&snapshot, &ranges, Duration::ZERO).unwrap());
        assert_eq!(parts, [None, None, None, None, None, None, None, None, Some(300)]);
    }
}
