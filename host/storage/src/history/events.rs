//! Reads the records of events in the journal. Their content is the caller's, and has to show what is missing.

use std::{
    fs::File,
    io::{self, BufReader, ErrorKind, Seek, SeekFrom},
    path::PathBuf,
};

use super::{
    History, pieces,
    records::{self, RecordKind},
};
use crate::StorageError;

const READ_BYTES: usize = 64 << 10;

/// The part of the journal that lies with one point. Only the newest one grows.
#[derive(Clone, Debug)]
pub struct JournalSegment {
    /// It names the segment until the process ends.
    pub id: u64,
    /// Its length when it was listed.
    pub bytes: u64,
    file: PathBuf,
}

/// Reads a segment up to the length at which it was listed.
pub struct EventRecords {
    file: BufReader<File>,
    offset: u64,
    end: u64,
    /// The last record, the write that it refers to, and its joined pieces.
    buffers: [Vec<u8>; 3],
}

impl History {
    /// The segments, the newest first, with all records so far. There are none until this node has finished the
    /// purge with the number `purges`. This waits for the disk.
    pub fn segments(&self, purges: u64) -> Result<Vec<JournalSegment>, StorageError> {
        if self.purge_progress().0 < purges {
            return Ok(Vec::new());
        }
        self.journal.write_out();
        let points = self.points()?;
        let segments = points.all().iter().rev().map(|point| JournalSegment {
            id: point.begin,
            bytes: point.journal_bytes(),
            file: point.journal(),
        });
        Ok(segments.collect())
    }
}

impl JournalSegment {
    /// A reader from an offset in the segment: 0, or one that a reader has given.
    pub fn events_from(&self, offset: u64) -> io::Result<EventRecords> {
        let mut file = File::open(&self.file)?;
        file.seek(SeekFrom::Start(offset))?;
        let file = BufReader::with_capacity(READ_BYTES, file);
        Ok(EventRecords { file, offset, end: self.bytes, buffers: Default::default() })
    }
}

impl EventRecords {
    /// The offset of the next record.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The events of the next record, which are empty for a record of another kind.
    ///
    /// # Errors
    /// At the end, and at a record that is incomplete or damaged, or refers to a damaged write. Read no further then.
    pub fn read(&mut self) -> io::Result<&[u8]> {
        let left = self.end.saturating_sub(self.offset);
        let (file, [own, before, joined]) = (&mut self.file, &mut self.buffers);
        let (bytes, payload) = records::read_only(RecordKind::Events, file, left, own)?;
        let (listed, write_bytes) = pieces::split(payload);
        let write: &[u8] = match write_bytes {
            Some(write_bytes) => records::read_write_before(file, write_bytes, bytes, before)?,
            None => &[],
        };
        let malformed = || io::Error::new(ErrorKind::InvalidData, "events are malformed");
        let events = pieces::join(listed, write, joined).ok_or_else(malformed)?;
        self.offset += bytes;
        Ok(events)
    }
}
