//! The buckets and rows of etcd 3.4 to 3.6.

use std::collections::BTreeMap;

use prost::{
    Message,
    bytes::{Buf, Bytes},
};
use raft_kv_plugin_etcd::protocol::{KeyValue, Position};

/// The length of the SHA-256 that ends a snapshot.
pub const CHECKSUM_BYTES: u64 = 32;
/// The name of the bucket of changes.
pub const HISTORY: &str = "key";
pub(crate) const LEASES: &str = "lease";
pub(crate) const USERS: &str = "authUsers";
pub(crate) const ROLES: &str = "authRoles";
pub(crate) const AUTH: &str = "auth";
pub(crate) const AUTH_ENABLED: &[u8] = b"authEnabled";
pub(crate) const AUTH_REVISION: &[u8] = b"authRevision";
pub(crate) const META: &str = "meta";
pub(crate) const COMPACTION_BEGUN: &[u8] = b"scheduledCompactRev";
pub(crate) const COMPACTION_DONE: &[u8] = b"finishedCompactRev";
/// These describe a cluster, and a restore makes a new one. It expects them to exist.
pub(crate) const EMPTY_BUCKETS: [&str; 4] = ["alarm", "cluster", "members", "members_removed"];

const POSITION_BYTES: usize = 17;
const TOMBSTONE: u8 = b't';

/// All of a file but its changes.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Contents {
    /// The greatest of the last change's revision, `compacted` and 1. It is not stored, so a writer ignores it.
    pub revision: i64,
    /// The revision of the last compaction; -1 before the first.
    pub compacted: i64,
    /// The TTL in seconds for each id.
    pub leases: BTreeMap<i64, i64>,
    /// Each is an encoded `authpb.User`.
    pub users: Vec<Bytes>,
    /// Each is an encoded `authpb.Role`.
    pub roles: Vec<Bytes>,
    /// Whether clients have to log in.
    pub is_auth_enabled: bool,
    /// Counts the changes of users and roles.
    pub auth_revision: u64,
}

#[derive(Message)]
pub(crate) struct Lease {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(int64, tag = "2")]
    pub ttl: i64,
}

/// A user or a role.
#[derive(Message)]
pub(crate) struct Named {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
}

pub(crate) fn position_key(Position { revision, ordinal }: Position) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &u64::from(ordinal).to_be_bytes()].concat()
}

pub(crate) fn position_of(key: &[u8]) -> Option<Position> {
    let mut key = key.get(..POSITION_BYTES)?;
    let (revision, separator, ordinal) = (key.get_i64(), key.get_u8(), key.get_u64());
    let position = Position { revision, ordinal: ordinal.try_into().ok()? };
    (revision >= 0 && separator == b'_').then_some(position)
}

/// The key and the value under which etcd stores a change. A deletion has version 0.
pub fn change_row(position: Position, pair: &KeyValue) -> (Vec<u8>, Vec<u8>) {
    let mut key = position_key(position);
    if pair.version > 0 {
        return (key, pair.encode_to_vec());
    }
    key.push(TOMBSTONE);
    (key, KeyValue { key: pair.key.clone(), ..KeyValue::default() }.encode_to_vec())
}

/// The inverse of [`change_row`].
pub(crate) fn change_of(key: &[u8], value: Bytes) -> Option<(Position, KeyValue)> {
    let position = position_of(key)?;
    let pair = KeyValue::decode(value).ok().filter(|pair| !pair.key.is_empty())?;
    let mod_revision = position.revision;
    let is_put = pair.mod_revision == mod_revision
        && pair.version > 0
        && (1..=mod_revision).contains(&pair.create_revision);
    match key[POSITION_BYTES..] {
        [] if is_put => Some((position, pair)),
        [TOMBSTONE] => {
            Some((position, KeyValue { key: pair.key, mod_revision, ..KeyValue::default() }))
        }
        _ => None,
    }
}
