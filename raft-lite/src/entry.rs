//! The payload of a log entry: client commands, or one structural change.
//!
//! The first byte is the format's version, the rest a protobuf message whose
//! byte fields are shared with the buffer they were decoded from. An entry with
//! no payload at all is the one a new leader appends.
//!
//! Commands go in a raft entry's data. A change of the group goes in its context, so that it can be
//! recognised without decoding; for a membership change, the data is `raft`'s own description.

use bytes::{Buf, Bytes};
use prost::{
    Message,
    encoding::{self, DecodeContext, decode_key, fixed64, int32, message, skip_field, uint64},
};

use crate::{membership::MembershipChange, types::LogPosition};

/// Version of the entry format.
const FORMAT_VERSION: u8 = 1;
/// The most that the version, kind, epoch, time and entropy take, with the tag and length of a structural change.
const HEAD_BYTES: usize = 1 + 4 * 11 + 2 * 9;

/// The kind of change that an entry makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum EntryKind {
    /// Commands of clients for the plugin.
    Commands = 0,
    /// A change to the shard itself: its slots, its replicas, its plugin.
    Structural = 1,
    /// A change to the group's members.
    Membership = 2,
}

/// A log entry, decoded. The comments give the fields' Protobuf tags.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Entry {
    /// Where it is in its group's log, once it is committed. It is no part of the payload.
    pub position: LogPosition,
    /// It is the entry of a new leader, which has no payload and changes nothing but the applied
    /// position. The fields below are empty.
    pub is_noop: bool,
    /// 1: an [`EntryKind`], or a kind of a newer version.
    pub kind: i32,
    /// 2: the shard's epoch when the entry was proposed. Structural entries, and changes
    /// of members, are valid at exactly this epoch.
    pub epoch: u64,
    /// 3: the group's time when it was proposed, milliseconds since 1970. Replicated time
    /// after the entry is the larger of this and the time before it.
    pub time_ms: u64,
    /// 4: the commands, in the order they take effect. Empty in structural entries.
    pub commands: Vec<Command>,
    /// 5: the structural change, encoded by the state machine that defines it.
    pub structural: Bytes,
    /// 6: the change of members.
    pub membership: Option<MembershipChange>,
    /// 7 and 8, half each: random bytes from the leader.
    pub entropy: Option<[u8; 16]>,
}

/// One command of a client.
#[derive(Clone, PartialEq, Message)]
pub struct Command {
    /// The slot the command's routing key falls into; it sees that slot only.
    #[prost(uint32, tag = "1")]
    pub slot: u32,
    /// The client's session, or 0 for none.
    #[prost(uint64, tag = "2")]
    pub session: u64,
    /// The command's number within its session.
    #[prost(uint64, tag = "3")]
    pub sequence: u64,
    /// Replicated time, in milliseconds, after which the command must not take
    /// effect any more; 0 for never.
    #[prost(uint64, tag = "4")]
    pub not_after_ms: u64,
    /// The client has the results of all its commands below this sequence.
    #[prost(uint64, tag = "5")]
    pub acked_below: u64,
    /// The plugin's input.
    #[prost(bytes = "bytes", tag = "6")]
    pub payload: Bytes,
    /// Distinguishes commands with the same sequence number. The first byte identifies the method;
    /// 0 for none.
    #[prost(fixed32, tag = "7")]
    pub fingerprint: u32,
    /// The routing key, only if the state machine needs it.
    #[prost(bytes = "bytes", optional, tag = "8")]
    pub key: Option<Bytes>,
    /// The name of the user who sent it, only if the state machine needs it. Empty if no user did.
    #[prost(bytes = "bytes", optional, tag = "9")]
    pub caller: Option<Bytes>,
    /// The protocol in which a node encoded the payload, numbered by the state machine; 0 if the
    /// payload is the client's own.
    #[prost(uint32, tag = "10")]
    pub protocol: u32,
}

/// A log entry's payload that can not be read.
#[derive(Debug, thiserror::Error)]
pub enum PayloadError {
    /// The entry was written by a program with another format.
    #[error("entry has format version {0}, this program knows {FORMAT_VERSION}")]
    UnknownVersion(u8),
    /// The bytes are not a valid entry.
    #[error("entry is malformed: {0}")]
    Malformed(#[from] prost::DecodeError),
}

impl Entry {
    /// Encodes the payload for the log. Fields with default values are left out, as Protobuf does.
    pub fn encode(&self) -> Vec<u8> {
        if self.is_noop {
            return Vec::new();
        }
        let length = message::encoded_len_repeated(4, &self.commands) + self.structural.len();
        let mut buffer = Vec::with_capacity(HEAD_BYTES + length);
        buffer.push(FORMAT_VERSION);
        if self.kind != 0 {
            int32::encode(1, &self.kind, &mut buffer);
        }
        if self.epoch != 0 {
            uint64::encode(2, &self.epoch, &mut buffer);
        }
        if self.time_ms != 0 {
            uint64::encode(3, &self.time_ms, &mut buffer);
        }
        message::encode_repeated(4, &self.commands, &mut buffer);
        if !self.structural.is_empty() {
            encoding::bytes::encode(5, &self.structural, &mut buffer);
        }
        if let Some(change) = &self.membership {
            message::encode(6, change, &mut buffer);
        }
        if let Some(entropy) = &self.entropy {
            for (tag, half) in (7..).zip(entropy.as_chunks().0) {
                fixed64::encode(tag, &u64::from_le_bytes(*half), &mut buffer);
            }
        }
        buffer
    }

    /// Decodes the payload that the log has at `position`. Unknown fields are skipped.
    pub fn decode(position: LogPosition, mut payload: Bytes) -> Result<Entry, PayloadError> {
        let mut entry = Entry { position, is_noop: payload.is_empty(), ..Entry::default() };
        match payload.first() {
            None => {}
            Some(&FORMAT_VERSION) => payload.advance(1),
            Some(&other) => return Err(PayloadError::UnknownVersion(other)),
        }
        let rest = &mut payload;
        while !rest.is_empty() {
            let (tag, wire) = decode_key(rest)?;
            let context = DecodeContext::default();
            match tag {
                1 => int32::merge(wire, &mut entry.kind, rest, context),
                2 => uint64::merge(wire, &mut entry.epoch, rest, context),
                3 => uint64::merge(wire, &mut entry.time_ms, rest, context),
                4 => message::merge_repeated(wire, &mut entry.commands, rest, context),
                5 => encoding::bytes::merge(wire, &mut entry.structural, rest, context),
                6 => message::merge(wire, entry.membership.get_or_insert_default(), rest, context),
                7 | 8 => {
                    let (halves, _) = entry.entropy.get_or_insert_default().as_chunks_mut();
                    let mut half = 0;
                    fixed64::merge(wire, &mut half, rest, context)?;
                    halves[tag as usize - 7] = half.to_le_bytes();
                    Ok(())
                }
                _ => skip_field(wire, tag, rest, context),
            }?;
        }
        Ok(entry)
    }

    /// Whether it changes the group itself or its members.
    pub(crate) fn is_change(&self) -> bool {
        self.kind != EntryKind::Commands as i32
    }

    /// How many outcomes the state machine gives for it: one for each command, or
    /// one for a change of the shard or its members.
    pub fn outcomes(&self) -> usize {
        if self.is_change() { 1 } else { self.commands.len() }
    }
}

impl Command {
    /// Bytes the command takes up in an entry, at most.
    pub fn size(&self) -> usize {
        let optional = |field: &Option<Bytes>| field.as_ref().map_or(0, |bytes| bytes.len() + 4);
        self.payload.len() + optional(&self.key) + optional(&self.caller) + 64
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    use super::*;
    use crate::types::INITIAL_POSITION;

    fn decode(payload: impl Into<Bytes>) -> Result<Entry, PayloadError> {
        Entry::decode(INITIAL_POSITION, payload.into())
    }

    #[test]
    fn a_payload_survives_the_log() {
        let entry = Entry {
            position: INITIAL_POSITION,
            is_noop: false,
            kind: EntryKind::Structural as i32,
            epoch: 3,
            time_ms: 1_700_000_000_000,
            commands: vec![Command {
                slot: 255,
                session: 1,
                sequence: 2,
                not_after_ms: 3,
                acked_below: 4,
                payload: Bytes::from_static(b"\x00\xff"),
                fingerprint: 5,
                key: Some(Bytes::from_static(b"key")),
                caller: Some(Bytes::new()),
                protocol: 1,
            }],
            structural: Bytes::from_static(b"change"),
            membership: Some(MembershipChange::leave_joint()),
            entropy: Some(*b"0123456789abcdef"),
        };
        let mut encoded = entry.encode();
        assert_eq!(decode(encoded.clone()).unwrap(), entry);
        uint64::encode(15, &1, &mut encoded);
        assert_eq!(decode(encoded).unwrap(), entry, "an unknown field is skipped");
    }

    #[test]
    fn an_empty_payload_is_not_an_empty_entry() {
        let empty = Entry { position: INITIAL_POSITION, ..Entry::default() };
        assert_eq!(empty.encode(), [FORMAT_VERSION]);
        assert_eq!(decode(empty.encode()).unwrap(), empty);
        let noop = Entry { is_noop: true, ..empty };
        assert!(noop.encode().is_empty());
        assert_eq!(decode(Bytes::new()).unwrap(), noop);
    }

    #[test]
    fn random_bytes_are_no_panic() {
        let mut rng = SmallRng::seed_from_u64(1);
        for _ in 0..20_000 {
            let mut bytes = vec![0; rng.random_range(1..64)];
            rng.fill(&mut bytes[..]);
            bytes[0] = FORMAT_VERSION;
            // Any result is fine, as long as it does not panic.
            let _ = decode(bytes);
        }
    }

    #[test]
    fn foreign_and_damaged_entries_are_refused() {
        let foreign = decode(Bytes::from_static(&[9]));
        assert!(matches!(foreign, Err(PayloadError::UnknownVersion(9))));
        let damaged = decode(Bytes::from_static(&[1, 0xff]));
        assert!(matches!(damaged, Err(PayloadError::Malformed(_))));
    }
}
