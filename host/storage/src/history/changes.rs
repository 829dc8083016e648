//! The changes of one write, as the journal holds them.
//!
//! The encoding is that of RocksDB's batches without their header, so that one is copied as it is: a tag, and one or
//! two byte strings, each behind its length as a varint. RocksDB keeps it stable for its write-ahead log.

use crate::{StorageError, write_buffer::Batch};

const BATCH_HEADER_BYTES: usize = 12;
const DELETE: u8 = 0;
const PUT: u8 = 1;
const DELETE_RANGE: u8 = 0xf;

/// A change of stored keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change<'a> {
    /// A key is set to a value, or deleted.
    Row(&'a [u8], Option<&'a [u8]>),
    /// The keys from the first on, and below the second, are deleted.
    Range(&'a [u8], &'a [u8]),
}

/// Appends the changes of a batch.
pub(super) fn encode(batch: &Batch, out: &mut Vec<u8>) {
    match batch {
        Batch::Direct(batch) => out.extend_from_slice(&batch.data()[BATCH_HEADER_BYTES..]),
        Batch::Small(small) => {
            for (key, value) in small.rows() {
                out.push(if value.is_some() { PUT } else { DELETE });
                push_string(key, out);
                if let Some(value) = value {
                    push_string(value, out);
                }
            }
        }
    }
}

#[inline]
pub(super) fn push_string(bytes: &[u8], out: &mut Vec<u8>) {
    push_number(bytes.len(), out);
    out.extend_from_slice(bytes);
}

#[inline]
pub(super) fn push_number(mut number: usize, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Offers the changes in a record's payload, in order.
pub(super) fn decode<'a>(
    mut payload: &'a [u8],
    mut each: impl FnMut(Change<'a>),
) -> Result<(), StorageError> {
    let malformed = || StorageError::History("the journal has a malformed write".to_owned());
    while !payload.is_empty() {
        each(take_change(&mut payload).ok_or_else(malformed)?);
    }
    Ok(())
}

pub(super) fn take_change<'a>(rest: &mut &'a [u8]) -> Option<Change<'a>> {
    let (tag, key) = (*rest.split_off_first()?, take_string(rest)?);
    match tag {
        DELETE => Some(Change::Row(key, None)),
        PUT => Some(Change::Row(key, Some(take_string(rest)?))),
        DELETE_RANGE => Some(Change::Range(key, take_string(rest)?)),
        _ => None,
    }
}

pub(super) fn take_string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_number(rest)?;
    rest.split_off(..length)
}

pub(super) fn take_number(rest: &mut &[u8]) -> Option<usize> {
    let mut number = 0_usize;
    for shift in [0, 7, 14, 21, 28] {
        let byte = *rest.split_off_first()?;
        number |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}
