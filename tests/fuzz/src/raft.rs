//! raft-lite: log entries, messages between replicas, and the log store's own records.

use bytes::Bytes;
use raft_lite::{Entry, INITIAL_POSITION, fuzzing};

use crate::{
    Seeds,
    input::{check_round_trip, golden},
};

pub(crate) fn entry(input: &[u8]) {
    check_round_trip(input, |bytes| {
        Some(Entry::decode(INITIAL_POSITION, Bytes::copy_from_slice(bytes)).ok()?.encode())
    });
}

pub(crate) fn entry_seeds() -> Seeds {
    golden("stored", "entry")
}

pub(crate) fn message(input: &[u8]) {
    check_round_trip(input, fuzzing::recode_message);
    check_round_trip(input, fuzzing::recode_snapshot);
}

pub(crate) fn message_seeds() -> Seeds {
    golden("raft_messages", "")
}

/// A group's record, and the `WITNESS` file.
pub(crate) fn log_store(input: &[u8]) {
    check_round_trip(input, fuzzing::recode_record);
    assert!(fuzzing::recode_witness(input).is_none_or(|encoded| encoded == input));
}

pub(crate) fn log_store_seeds() -> Seeds {
    let mut seeds = golden("raft_log", "record");
    // A witness is a version and four numbers, as is the beginning of a record.
    seeds.push(seeds[0][..33].to_vec());
    seeds
}
