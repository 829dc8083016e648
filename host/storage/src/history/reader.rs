//! Reads the journal between two offsets.

use std::{
    collections::VecDeque,
    fs::File,
    io::{BufReader, Seek, SeekFrom},
    ops::Range,
};

use super::{
    points::Points,
    records::{self, Record},
};
use crate::StorageError;

const READ_BYTES: usize = 256 << 10;

/// It has its files open, and so outlasts the removal of their points.
pub(super) struct JournalReader {
    file: BufReader<File>,
    /// The further files, each with the offset at which it begins.
    later: VecDeque<(u64, File)>,
    left: Range<u64>,
    buffer: Vec<u8>,
}

impl JournalReader {
    /// A reader of the records at these offsets. Both ends must be a point's or a stored mark's.
    pub(super) fn open(points: &Points, offsets: Range<u64>) -> Result<Self, StorageError> {
        let first = points.all().iter().rposition(|point| point.begin <= offsets.start);
        let first = first.ok_or_else(|| gap(offsets.start, "it is no longer kept"))?;
        let mut later = VecDeque::new();
        for point in &points.all()[first..] {
            if later.is_empty() || point.begin < offsets.end {
                let file = File::open(point.journal()).map_err(|error| gap(point.begin, error))?;
                later.push_back((point.begin, file));
            }
        }
        let (begin, mut file) = later.pop_front().expect("the first point was found");
        file.seek(SeekFrom::Start(offsets.start - begin)).map_err(|error| gap(begin, error))?;
        let file = BufReader::with_capacity(READ_BYTES, file);
        Ok(JournalReader { file, later, left: offsets, buffer: Vec::new() })
    }

    /// The bytes that are still to be read.
    pub(super) fn bytes_left(&self) -> u64 {
        self.left.end.saturating_sub(self.left.start)
    }

    /// The next record, of any kind; none after the last.
    ///
    /// # Errors
    /// If a record is missing or damaged.
    pub(super) fn read(&mut self) -> Result<Option<Record<'_>>, StorageError> {
        let offset = self.left.start;
        if self.left.is_empty() {
            return Ok(None);
        }
        if let Some((_, file)) = self.later.pop_front_if(|(begin, _)| *begin == offset) {
            self.file = BufReader::with_capacity(READ_BYTES, file);
        }
        let record = records::read(&mut self.file, &mut self.buffer);
        let record = record.map_err(|error| gap(offset, error))?;
        self.left.start += record.bytes();
        Ok(Some(record))
    }
}

fn gap(offset: u64, cause: impl std::fmt::Display) -> StorageError {
    StorageError::History(format!("the journal has a gap at offset {offset}: {cause}"))
}
