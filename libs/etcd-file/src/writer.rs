//! Makes a file from a history and its [`Contents`].

use std::collections::BTreeMap;

use prost::{Message, bytes::Bytes};
use raft_kv_plugin_etcd::protocol::{KeyValue, Position};
use sha2::{Digest, Sha256};

use crate::{
    bolt::{Pages, Tree},
    schema::*,
};

/// A file is the head, all that was taken, the tail, and the SHA-256 of these.
///
/// The head is known last. The same input gives the same bytes, so a caller that cannot seek writes twice.
#[derive(Default)]
pub struct Writer {
    pages: Pages,
    history: Tree,
}

/// The parts of a file around those that were [taken](Writer::take).
#[derive(PartialEq)]
#[non_exhaustive]
pub struct Ends {
    /// The first pages.
    pub head: Vec<u8>,
    /// The last pages.
    pub tail: Vec<u8>,
}

impl Writer {
    /// Adds a change. Positions have to ascend.
    pub fn push(&mut self, position: Position, pair: &KeyValue) {
        self.history.push(&mut self.pages, change_row(position, pair));
    }

    /// The pages that were completed since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.pages.bytes)
    }

    /// Adds everything but the changes.
    ///
    /// # Panics
    ///
    /// If a user or a role is not an encoded message.
    pub fn finish(mut self, contents: &Contents) -> Ends {
        let mut buckets = vec![(HISTORY, self.history.finish(&mut self.pages))];
        let mut add = |name, rows: BTreeMap<Vec<u8>, Vec<u8>>| {
            let mut tree = Tree::default();
            rows.into_iter().for_each(|row| tree.push(&mut self.pages, row));
            buckets.push((name, tree.finish(&mut self.pages)));
        };
        let lease = |(&id, &ttl)| (i64::to_be_bytes(id).into(), Lease { id, ttl }.encode_to_vec());
        add(LEASES, contents.leases.iter().map(lease).collect());
        let named = |row: &Bytes| (Named::decode(&row[..]).expect("a message").name, row.to_vec());
        add(USERS, contents.users.iter().map(named).collect());
        add(ROLES, contents.roles.iter().map(named).collect());
        let enabled = (AUTH_ENABLED.into(), vec![contents.is_auth_enabled.into()]);
        let revision = (AUTH_REVISION.into(), contents.auth_revision.to_be_bytes().into());
        add(AUTH, [enabled, revision].into());
        let compacted = position_key(Position::start_of(contents.compacted));
        let marks = [COMPACTION_BEGUN, COMPACTION_DONE].map(|key| (key.into(), compacted.clone()));
        add(META, if contents.compacted > 0 { marks.into() } else { BTreeMap::new() });
        for name in EMPTY_BUCKETS {
            add(name, BTreeMap::new());
        }
        Ends { head: self.pages.finish(&buckets), tail: self.take() }
    }
}

/// A whole file in memory.
pub fn to_vec(
    changes: impl IntoIterator<Item = (Position, KeyValue)>,
    contents: &Contents,
) -> Vec<u8> {
    let mut writer = Writer::default();
    changes.into_iter().for_each(|(position, pair)| writer.push(position, &pair));
    let Ends { head: mut file, tail } = writer.finish(contents);
    file.extend(tail);
    file.extend(Sha256::digest(&file));
    file
}
