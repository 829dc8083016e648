//! The layout of stored keys.
//!
//! ```text
//! slot (2 bytes, big endian, below 0xFE00) | space (1 byte) | the plugin's key
//! 0xFE00 | 6 | a row of a key index, which is a cache (`key_index`)
//! 0xFFFF | kind (1 byte) | group (8 bytes, big endian)
//! 0xFFFF | 'm' | 0 (8 bytes) | the key of a row of the cluster's state
//! ```
//! A slot's keys are contiguous, so that a shard's are a few contiguous ranges.
//! Space 0 holds the plugin's data. The others hold the host's per-slot data, which moves with the
//! slot.

use raft_kv_topology::{Slot, SlotRange};
use raft_lite::GroupId;

/// The space of the plugin's own keys.
const DATA_SPACE: u8 = 0;
/// The space of the clients' sessions.
const SESSION_SPACE: u8 = 1;
/// The space of outcomes that are too long for their session's row.
const OUTCOME_SPACE: u8 = 2;
/// The space of the slot's wake time, which is its only row.
const WAKE_SPACE: u8 = 3;
/// The space of the outbox, dead letters and marks.
const MAIL_SPACE: u8 = 4;
/// The space of the slot's lock, and of the transactions that it has decided.
const TRANSACTION_SPACE: u8 = 5;
/// The prefix of per-group keys, which sorts after every slot.
const GROUP_PREFIX: [u8; 2] = [0xff, 0xff];
const RECORD_KIND: u8 = b'r';
const APPLIED_KIND: u8 = b'a';
const TOMBSTONE_KIND: u8 = b't';
const FOUNDED_KIND: u8 = b'f';
const META_KIND: u8 = b'm';
const FENCE_KIND: u8 = b'h';

/// Bytes in front of the space.
pub(super) const SLOT_LEN: usize = 2;
/// Bytes in front of the plugin's key.
pub(super) const DATA_PREFIX_LEN: usize = 3;

/// The stored key of a plugin's key.
pub fn data_key(slot: Slot, key: &[u8]) -> Vec<u8> {
    let mut stored = Vec::with_capacity(DATA_PREFIX_LEN + key.len());
    stored.extend_from_slice(&data_prefix(slot));
    stored.extend_from_slice(key);
    stored
}

/// The key prefix of a slot's plugin data.
#[inline]
pub(super) fn data_prefix(slot: Slot) -> [u8; DATA_PREFIX_LEN] {
    let [high, low] = (slot.0 as u16).to_be_bytes();
    [high, low, DATA_SPACE]
}

/// Whether a stored key is a plugin's. The kinds of the groups' keys are letters.
#[inline]
pub(super) fn is_data(key: &[u8]) -> bool {
    key.get(2) == Some(&DATA_SPACE)
}

/// Whether a stored key lies in a slot.
#[inline]
pub(super) fn is_in_slot(key: &[u8]) -> bool {
    !key.starts_with(&GROUP_PREFIX)
}

/// Whether a stored key is one that commands write: a row of a slot, or an apply state.
#[inline]
pub(super) fn is_written_by_commands(key: &[u8]) -> bool {
    is_in_slot(key) || key.get(2) == Some(&APPLIED_KIND)
}

/// Whether a stored key is a replica's record or apply state.
pub(super) fn describes_replica(key: &[u8]) -> bool {
    !is_in_slot(key) && matches!(key.get(2), Some(&(RECORD_KIND | APPLIED_KIND)))
}

/// The bounds of everything that is stored in a slot.
pub(super) fn slot_bounds(slot: Slot) -> [[u8; 2]; 2] {
    let number = slot.0 as u16;
    [number.to_be_bytes(), (number + 1).to_be_bytes()]
}

/// A client's session in a slot.
pub type SessionKey = (Slot, u64);

/// The key prefix of a slot's sessions.
#[inline]
pub(super) fn session_prefix(slot: Slot) -> [u8; DATA_PREFIX_LEN] {
    let [high, low] = (slot.0 as u16).to_be_bytes();
    [high, low, SESSION_SPACE]
}

#[inline]
pub(super) fn session_key((slot, session): SessionKey) -> [u8; 11] {
    let mut key = [0; 11];
    key[..3].copy_from_slice(&session_prefix(slot));
    key[3..].copy_from_slice(&session.to_be_bytes());
    key
}

/// The first stored key after all sessions in a slot.
pub(super) fn sessions_end(slot: Slot) -> [u8; 3] {
    let [high, low, space] = session_prefix(slot);
    [high, low, space + 1]
}

/// The bounds of a slot's sessions and of their separately stored outcomes.
pub(super) fn session_and_outcome_bounds(slot: Slot) -> [[u8; 3]; 2] {
    let [high, low, _] = data_prefix(slot);
    [[high, low, SESSION_SPACE], [high, low, OUTCOME_SPACE + 1]]
}

/// Whether a stored key is a session's, or a separately stored outcome's.
pub(super) fn is_session_or_outcome(key: &[u8]) -> bool {
    matches!(key.get(2), Some(&(SESSION_SPACE | OUTCOME_SPACE)))
}

/// The key of a separately stored outcome.
pub(super) fn outcome_key(session: SessionKey, sequence: u64) -> [u8; 19] {
    let mut key = [0; 19];
    key[..11].copy_from_slice(&session_key(session));
    key[2] = OUTCOME_SPACE;
    key[11..].copy_from_slice(&sequence.to_be_bytes());
    key
}

/// The key of a slot's wake time.
#[inline]
pub(super) fn wake_key(slot: Slot) -> [u8; 3] {
    let [high, low, _] = data_prefix(slot);
    [high, low, WAKE_SPACE]
}

/// The stored key of a mail row.
pub(super) fn mail_key(slot: Slot, key: &[u8]) -> Vec<u8> {
    let [high, low, _] = data_prefix(slot);
    [&[high, low, MAIL_SPACE], key].concat()
}

/// The first stored key after a slot's mail rows.
pub(super) fn mail_end(slot: Slot) -> [u8; 3] {
    let [high, low, _] = data_prefix(slot);
    [high, low, MAIL_SPACE + 1]
}

/// Whether a stored key is a mail row's.
#[inline]
pub(super) fn is_mail(key: &[u8]) -> bool {
    key.get(2) == Some(&MAIL_SPACE)
}

/// The stored key of a row of transactions.
pub(super) fn transaction_key(slot: Slot, key: &[u8]) -> Vec<u8> {
    let [high, low, _] = data_prefix(slot);
    [&[high, low, TRANSACTION_SPACE], key].concat()
}

/// The slot of a stored key that is in one.
#[inline]
pub(super) fn slot_in(key: &[u8]) -> Slot {
    Slot(u16::from_be_bytes([key[0], key[1]]).into())
}

/// The first stored key after a slot's plugin data.
pub(super) fn data_end(slot: Slot) -> [u8; DATA_PREFIX_LEN] {
    let [high, low, space] = data_prefix(slot);
    [high, low, space + 1]
}

fn group_key(kind: u8, group: GroupId) -> [u8; 11] {
    let mut key = [0; 11];
    key[..2].copy_from_slice(&GROUP_PREFIX);
    key[2] = kind;
    key[3..].copy_from_slice(&group.0.to_be_bytes());
    key
}

pub(super) fn record_key(group: GroupId) -> [u8; 11] {
    group_key(RECORD_KIND, group)
}

/// The key of a group's apply state.
pub(super) fn applied_key(group: GroupId) -> [u8; 11] {
    group_key(APPLIED_KIND, group)
}

/// The key that records the group's newest replica removed from this node.
pub(super) fn tombstone_key(group: GroupId) -> [u8; 11] {
    group_key(TOMBSTONE_KIND, group)
}

/// The key that marks a group's replica as quarantined.
pub(super) fn fence_key(group: GroupId) -> [u8; 11] {
    group_key(FENCE_KIND, group)
}

/// The key that marks the cluster's initial shards as created.
pub(super) fn founded_key() -> [u8; 11] {
    group_key(FOUNDED_KIND, GroupId(0))
}

/// The stored key of a row of the meta state.
pub(super) fn meta_key(row: &[u8]) -> Vec<u8> {
    [group_key(META_KIND, GroupId(0)).as_slice(), row].concat()
}

/// The bounds of all rows of the cluster's state.
pub(super) fn meta_bounds() -> [[u8; 3]; 2] {
    kind_bounds(META_KIND)
}

/// The bounds of all groups' records.
pub(super) fn record_bounds() -> [[u8; 3]; 2] {
    kind_bounds(RECORD_KIND)
}

/// The bounds of all groups' tombstones.
pub(super) fn tombstone_bounds() -> [[u8; 3]; 2] {
    kind_bounds(TOMBSTONE_KIND)
}

fn kind_bounds(kind: u8) -> [[u8; 3]; 2] {
    let [high, low] = GROUP_PREFIX;
    [[high, low, kind], [high, low, kind + 1]]
}

/// The group that a key belongs to.
#[doc(hidden)]
pub fn group_of(key: &[u8]) -> Option<GroupId> {
    let group = key.get(3..)?.try_into().ok()?;
    Some(GroupId(u64::from_be_bytes(group)))
}

/// The bounds of everything that is stored in a range of slots.
pub(super) fn range_bounds(range: SlotRange) -> [[u8; 2]; 2] {
    [range.start, range.end].map(|slot| (slot.0 as u16).to_be_bytes())
}

#[cfg(test)]
mod tests {
    use raft_kv_topology::MAX_SLOTS;

    use super::*;

    #[test]
    fn a_slots_keys_are_contiguous_and_below_the_records() {
        let last = Slot(MAX_SLOTS - 1);
        assert!(data_key(Slot(1), b"\xff\xff") < data_end(Slot(1)).to_vec());
        assert!(data_end(Slot(1)).to_vec() < data_key(Slot(2), b""));
        assert!(data_key(last, &[0xff; 100]) < record_key(GroupId(0)).to_vec());
        let [low, high] = record_bounds();
        let key = record_key(GroupId(u64::MAX));
        assert!(low.as_slice() < key.as_slice() && key.as_slice() < high.as_slice());
    }

    #[test]
    fn the_bytes_of_keys_stay_as_they_are() {
        let (slot, group) = (Slot(258), GroupId(3));
        let samples = [
            ("data", data_key(slot, b"k")),
            ("session", session_key((slot, 4)).to_vec()),
            ("outcome", outcome_key((slot, 4), 5).to_vec()),
            ("wake", wake_key(slot).to_vec()),
            ("record", record_key(group).to_vec()),
            ("apply state", applied_key(group).to_vec()),
            ("tombstone", tombstone_key(group).to_vec()),
            ("fence", fence_key(group).to_vec()),
            ("founded", founded_key().to_vec()),
            ("meta", meta_key(&[])),
        ];
        raft_kv_golden::check_stored("keys", &samples.into());
    }
}
