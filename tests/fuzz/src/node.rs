//! The decoders in crates that link RocksDB: stored keys, session rows, and scan cursors.

use raft_kv::recode_scan_url;
use raft_kv_engine::row_after;
use raft_kv_storage::group_of;
use raft_lite::{Command, CommandOutcome};

use crate::{
    Seeds,
    input::{check_round_trip, golden, texts},
};

pub(crate) fn storage_key(input: &[u8]) {
    match group_of(input) {
        Some(group) => assert_eq!(input[3..], group.0.to_be_bytes()),
        None => assert_ne!(input.len(), 11),
    }
}

pub(crate) fn storage_key_seeds() -> Seeds {
    golden("keys", "")
}

/// A stored row takes commands, old and new, and can be stored again.
pub(crate) fn session_row(input: &[u8]) {
    let after = |row: &[u8], sequence: u64, now_ms: u64| {
        let command = Command { session: 1, sequence, not_after_ms: 20, ..Command::default() };
        row_after(row, &command, now_ms, CommandOutcome::Applied("answer".into()))
    };
    // An expired command leaves the row as it is.
    check_round_trip(input, |row| after(row, 1, 21));
    for (sequence, now_ms) in [(1, 0), (8, 0), (8, 10)] {
        let Some(row) = after(input, sequence, now_ms) else { return };
        assert!(after(&row, sequence, now_ms).is_some(), "a stored row cannot be read");
    }
}

pub(crate) fn session_row_seeds() -> Seeds {
    golden("sessions", "row")
}

pub(crate) fn scan_url(input: &[u8]) {
    check_round_trip(input, recode_scan_url);
}

pub(crate) fn scan_url_seeds() -> Seeds {
    texts(&["/kv", "/kv?limit=3&prefix=%ff%26+a&cursor=c1_a2V5"])
}
