//! The records of the journal and of the files of marks.
//!
//! ```text
//! checksum of the rest (8 bytes) | length of the payload (4 bytes) | kind (1 byte) | payload
//! ```
//! Numbers are little-endian.

use std::{
    fs::File,
    io::{self, BufReader, ErrorKind, Read},
    mem,
};

use xxhash_rust::xxh3::xxh3_64;

const CHECKSUM_BYTES: usize = 8;
pub(super) const HEADER_BYTES: usize = 13;
/// [`read_only`] takes a longer record for damaged.
const MOST_READ_BYTES: u64 = 256 << 20;

/// The content of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordKind {
    /// The [changes](super::changes) of one atomic write.
    Writes = 1,
    /// A mark, which the storage does not read.
    Mark = 2,
    /// The events of the write before it, in [pieces](super::pieces).
    Events = 3,
}

/// A record whose checksum is right.
pub(super) struct Record<'a> {
    kind: u8,
    payload: &'a [u8],
}

impl<'a> Record<'a> {
    /// Its payload, if it is of this kind. Readers pass over the other kinds.
    pub(super) fn of_kind(&self, kind: RecordKind) -> Option<&'a [u8]> {
        (self.kind == kind as u8).then_some(self.payload)
    }

    /// The bytes that it takes in its file.
    pub(super) fn bytes(&self) -> u64 {
        (HEADER_BYTES + self.payload.len()) as u64
    }
}

/// Appends a record that still lacks its checksum, and returns its size. `fill` appends the payload.
#[inline]
pub(super) fn append(out: &mut Vec<u8>, kind: RecordKind, fill: impl FnOnce(&mut Vec<u8>)) -> u64 {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    fill(out);
    let record = &mut out[start..];
    let length = (record.len() - HEADER_BYTES) as u32;
    record[CHECKSUM_BYTES..HEADER_BYTES - 1].copy_from_slice(&length.to_le_bytes());
    record[HEADER_BYTES - 1] = kind as u8;
    record.len() as u64
}

/// [`append`], but a record without a payload is left out.
#[inline]
pub(super) fn append_unless_empty(
    out: &mut Vec<u8>,
    kind: RecordKind,
    fill: impl FnOnce(&mut Vec<u8>),
) {
    let start = out.len();
    if append(out, kind, fill) == HEADER_BYTES as u64 {
        out.truncate(start);
    }
}

/// Gives appended records their checksums.
pub(super) fn seal(mut records: &mut [u8]) {
    while let Some(length) = records.first_chunk().map(length_in) {
        let (record, rest) = mem::take(&mut records).split_at_mut(HEADER_BYTES + length as usize);
        let checksum = xxh3_64(&record[CHECKSUM_BYTES..]);
        record[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_le_bytes());
        records = rest;
    }
}

/// Reads the next record into `buffer`. It fails at the end of the file too.
pub(super) fn read<'a>(file: &mut impl Read, buffer: &'a mut Vec<u8>) -> io::Result<Record<'a>> {
    let mut header = [0; HEADER_BYTES];
    file.read_exact(&mut header)?;
    buffer.clear();
    buffer.extend_from_slice(&header);
    file.by_ref().take(length_in(&header).into()).read_to_end(buffer)?;
    if xxh3_64(&buffer[CHECKSUM_BYTES..]).to_le_bytes() != header[..CHECKSUM_BYTES] {
        return Err(io::Error::new(ErrorKind::InvalidData, "a record has a wrong checksum"));
    }
    Ok(Record { kind: header[HEADER_BYTES - 1], payload: &buffer[HEADER_BYTES..] })
}

/// Returns the size of the next record, which has to fit in `left` bytes, and its payload if it is of this kind.
/// Another record is passed over unchecked.
pub(super) fn read_only<'a>(
    kind: RecordKind,
    file: &mut BufReader<File>,
    left: u64,
    buffer: &'a mut Vec<u8>,
) -> io::Result<(u64, &'a [u8])> {
    let mut header = [0; HEADER_BYTES];
    file.read_exact(&mut header)?;
    let (length, found) = (length_in(&header), header[HEADER_BYTES - 1]);
    let bytes = HEADER_BYTES as u64 + u64::from(length);
    // A power failure may leave zeros.
    if bytes > left || found == 0 {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    if found != kind as u8 {
        file.seek_relative(length.into())?;
        return Ok((bytes, &buffer[..0]));
    }
    let mut whole = header.as_slice().chain(file.take(MOST_READ_BYTES));
    Ok((bytes, read(&mut whole, buffer)?.payload))
}

/// Returns the payload of the write of `bytes` that precedes the last `after` bytes read. The file's position stays.
pub(super) fn read_write_before<'a>(
    file: &mut BufReader<File>,
    bytes: u32,
    after: u64,
    buffer: &'a mut Vec<u8>,
) -> io::Result<&'a [u8]> {
    file.seek_relative(-(i64::from(bytes) + after as i64))?;
    let record = read(&mut file.by_ref().take(bytes.into()), buffer)?;
    file.seek_relative(after as i64)?;
    let payload = record.of_kind(RecordKind::Writes).filter(|_| record.bytes() == u64::from(bytes));
    payload.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "events follow no write"))
}

fn length_in(header: &[u8; HEADER_BYTES]) -> u32 {
    let [.., first, second, third, fourth, _kind] = *header;
    u32::from_le_bytes([first, second, third, fourth])
}
