//! The stored rows. Values are protocol buffers, except for a [`Version`]. A later release can add fields to all.
//!
//! | key | value |
//! |---|---|
//! | `s` | the [`State`] |
//! | `h`, key | the key's newest [`Version`]; a tombstone stays until it is compacted |
//! | `c`, position | the `KeyValue` of that change: the only copy of its value |
//! | `v`, key's length, key, position | the live [`Version`] that this change replaced |
//! | `l`, id | a [`LeaseRow`] |
//! | `k`, id, key | nothing: the key has this lease |
//! | `j`, and `q` | the running job's progress, and its transaction |
//! | `a` | etcd's users and roles, and the key of their tokens |
//! | `i` | the progress of an import |
//! | `r`, id | the outcome of a job |
//!
//! The deadlines of leases and outcomes are agendas of the SDK.

use prost::{Message, bytes::Bytes};
use raft_kv_sdk::{Buffer, Context, QueryContext};

use super::config::Config;
use crate::protocol::{KeyValue, Position};

const STATE: &[u8] = b"s";
pub(super) const HEADS: &[u8] = b"h";
pub(super) const LEASES: &[u8] = b"l";
pub(super) const JOB: &[u8] = b"j";
pub(super) const JOB_REQUEST: &[u8] = b"q";
/// A longer change keeps its buffer: a transaction has no fuel to copy 128 of the largest values.
const LONGEST_COPIED: usize = 16 << 10;

#[derive(Clone, PartialEq, Message)]
pub(super) struct State {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// Requests for earlier revisions are refused.
    #[prost(sint64, tag = "2")]
    pub compacted: i64,
    /// The shard's generation at the last command.
    #[prost(uint64, tag = "3")]
    pub generation: u64,
    /// The size of the changes that are kept.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    #[prost(int64, tag = "5")]
    pub keep_revisions: i64,
    /// Earlier revisions may be gone. It follows `compacted` with a delay.
    #[prost(int64, tag = "6")]
    pub floor: i64,
    /// The floor rises to this at `next_floor_ms`.
    #[prost(int64, tag = "7")]
    pub next_floor: i64,
    #[prost(uint64, tag = "8")]
    pub next_floor_ms: u64,
    /// The next change that the sweep visits.
    #[prost(message, required, tag = "9")]
    pub swept: Position,
    /// The time of the last wake.
    #[prost(uint64, tag = "10")]
    pub woken_ms: u64,
    /// Wakes come each second until this time, so that an outage shows.
    #[prost(uint64, tag = "11")]
    pub alert_until_ms: u64,
    /// The end of the last outage.
    #[prost(uint64, tag = "12")]
    pub resumed_ms: u64,
    /// The members for which an operator has raised an alarm.
    #[prost(uint64, repeated, tag = "13")]
    pub alarms: Vec<u64>,
    /// The revision of etcd's users and roles; 0 while they are disabled.
    #[prost(uint64, tag = "14")]
    pub access: u64,
    /// Whether an import has begun and not ended.
    #[prost(bool, tag = "15")]
    pub is_importing: bool,
    /// The id of the running job, or 0.
    #[prost(uint64, tag = "16")]
    pub job: u64,
    /// The lease that this job ends, or 0.
    #[prost(int64, tag = "17")]
    pub ending_lease: i64,
    #[prost(message, repeated, tag = "18")]
    pub holds: Vec<Held>,
}

/// The floor does not rise above this revision before this time.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Held {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    #[prost(uint64, tag = "2")]
    pub until_ms: u64,
}

impl State {
    /// The state of an empty store.
    pub fn new(config: &Config) -> Self {
        State {
            revision: config.min_revision.max(1),
            compacted: if config.min_revision > 1 { config.min_revision } else { -1 },
            floor: config.min_revision,
            keep_revisions: config.keep_revisions,
            ..State::default()
        }
    }

    pub fn load(context: &QueryContext<'_>) -> Option<Self> {
        load(context, STATE)
    }

    pub fn save(&self, context: &Context<'_>) {
        save(context, STATE, self);
    }
}

/// A version of a key, without its value. Ranges and range deletes handle one for each key, so its row is
/// plain: six numbers of 8 bytes, little endian. Further bytes are ignored.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Version {
    pub position: Position,
    pub create_revision: i64,
    /// 0 for a tombstone.
    pub version: i64,
    pub lease: i64,
    /// The length of its change's row.
    pub bytes: u64,
}

impl Version {
    pub fn decode(row: &[u8]) -> Self {
        let numbers: &[[u8; 8]; 6] = row.as_chunks().0.first_chunk().expect("a version is whole");
        let [revision, ordinal, create_revision, version, lease, bytes] =
            numbers.map(i64::from_le_bytes);
        let position = Position { revision, ordinal: ordinal as u32 };
        Version { position, create_revision, version, lease, bytes: bytes.cast_unsigned() }
    }

    pub fn load(context: &QueryContext<'_>, key: &[u8]) -> Option<Self> {
        context.get(key).map(|row| Version::decode(&row))
    }

    pub fn save(&self, context: &Context<'_>, key: &[u8]) {
        let Version { position, create_revision, version, lease, bytes } = *self;
        let (ordinal, bytes) = (position.ordinal.into(), bytes.cast_signed());
        let numbers = [position.revision, ordinal, create_revision, version, lease, bytes];
        context.put(key, numbers.map(i64::to_le_bytes).as_flattened());
    }

    pub fn is_live(&self) -> bool {
        self.version > 0
    }

    pub fn without_value(&self, key: &[u8]) -> KeyValue {
        KeyValue {
            key: Bytes::copy_from_slice(key),
            create_revision: self.create_revision,
            mod_revision: self.position.revision,
            version: self.version,
            value: Bytes::new(),
            lease: self.lease,
        }
    }

    pub fn with_value(&self, context: &QueryContext<'_>) -> KeyValue {
        load_change(context, self.position).expect("a change is kept as long as its version")
    }
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct LeaseRow {
    /// In seconds.
    #[prost(int64, tag = "1")]
    pub ttl: i64,
    #[prost(uint64, tag = "2")]
    pub deadline_ms: u64,
    /// Its time in the agenda, which a renewal does not move.
    #[prost(uint64, tag = "3")]
    pub due_ms: u64,
    /// An upper bound on the fuel that deleting its keys takes.
    #[prost(uint64, tag = "4")]
    pub fuel: u64,
    /// How often an outage has moved its deadline since its last renewal.
    #[prost(uint32, tag = "5")]
    pub prolongations: u32,
}

/// A key in one of the SDK's buffers, which are reused.
fn join<const N: usize>(parts: [&[u8]; N]) -> Buffer {
    let mut key = Buffer::new();
    parts.iter().for_each(|part| key.extend_from_slice(part));
    key
}

pub(super) fn head_key(key: &[u8]) -> Buffer {
    join([HEADS, key])
}

pub(super) fn change_key(Position { revision, ordinal }: Position) -> [u8; 13] {
    let mut key = [b'c'; 13];
    key[1..9].copy_from_slice(&revision.to_be_bytes());
    key[9..].copy_from_slice(&ordinal.to_be_bytes());
    key
}

/// The inverse of [`change_key`].
pub(super) fn position_of(key: &[u8]) -> Position {
    let revision = key[1..9].try_into().expect("a revision has 8 bytes");
    let ordinal = key[9..].try_into().expect("an ordinal has 4 bytes");
    Position { revision: i64::from_be_bytes(revision), ordinal: u32::from_be_bytes(ordinal) }
}

pub(super) fn replaced_key(key: &[u8], by: Position) -> Buffer {
    join([b"v", &(key.len() as u32).to_be_bytes()[..], key, &change_key(by)[1..]])
}

pub(super) fn lease_key(id: i64) -> Buffer {
    join([LEASES, &id.to_be_bytes()])
}

pub(super) fn outcome_key(job: u64) -> Buffer {
    join([b"r", &job.to_be_bytes()[..]])
}

pub(super) fn attachment_key(id: i64, key: &[u8]) -> Buffer {
    join([b"k", &id.to_be_bytes()[..], key])
}

pub(super) fn decode<M: Message + Default>(row: &[u8]) -> M {
    M::decode(row).expect("the plugin reads the rows that it wrote")
}

pub(super) fn load<M: Message + Default>(context: &QueryContext<'_>, key: &[u8]) -> Option<M> {
    context.get(key).map(|row| decode(&row))
}

pub(super) fn load_change(context: &QueryContext<'_>, position: Position) -> Option<KeyValue> {
    let mut row = context.get(&change_key(position))?;
    if row.len() <= LONGEST_COPIED {
        return Some(decode(&row));
    }
    let shared = Bytes::from(std::mem::take::<Vec<u8>>(&mut row));
    Some(KeyValue::decode(shared).expect("the plugin reads the rows that it wrote"))
}

pub(super) fn save(context: &Context<'_>, key: &[u8], row: &impl Message) {
    context.put(key, &row.encode_to_vec());
}
