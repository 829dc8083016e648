//! The state in rows, and the difference between two states.
//!
//! A row's value is the encoding of a state that has nothing but that row. Protobuf merges messages
//! that follow each other, so [`MetaState::decode`] reads the values of any rows, joined in any order.
//!
//! A row's key is one byte for its kind and then its id; numbers are big endian. The header, which has
//! the version and the other single values, has the empty key.

use std::{collections::BTreeMap, sync::Arc};

use prost::Message;
use raft_lite::GroupId;

use super::{StoredGrant, StoredKeyspace, StoredNode, StoredOperation, StoredState};
use crate::{
    KeyspaceId, PluginId,
    meta::{
        findings::Findings,
        operation::OperationId,
        state::MetaState,
        table::{diff, is_same},
        users::Users,
    },
};

const NODE: u8 = b'n';
const SHARD: u8 = b's';
const UNBORN: u8 = b'u';
const OPERATION: u8 = b'o';
const PLUGIN: u8 = b'p';
const SPLIT_OFF: u8 = b'c';
const JOIN_TOKEN: u8 = b'j';
const REMOVED_NODE: u8 = b'g';
const RECEIPT: u8 = b'r';
const KEYSPACE: u8 = b'k';
const REPORT: u8 = b'f';
const LEFTOVERS: u8 = b'l';
const USER: u8 = b'w';
const USED_NAME: u8 = b'x';
/// Its id is its encoding.
const GRANT: u8 = b'a';

/// The rows in which a state differs from an earlier one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangedRows {
    /// The values of new and changed rows, by their keys. The header is always among them.
    pub put: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The keys of removed rows.
    pub removed: Vec<Vec<u8>>,
}

impl ChangedRows {
    /// Notes a row that `fill` puts into an empty state, or that is removed if there is none.
    fn note<V>(
        &mut self,
        (kind, id): (u8, &[u8]),
        row: Option<V>,
        fill: impl FnOnce(&mut StoredState, V),
    ) {
        let key = [&[kind], id].concat();
        let Some(row) = row else { return self.removed.push(key) };
        let mut stored = StoredState::default();
        fill(&mut stored, row);
        self.put.insert(key, stored.encode_to_vec());
    }

    fn note_users(&mut self, before: &Users, after: &Users) {
        after.diff(before, |name, row| {
            self.note((USER, name.as_bytes()), row, |stored, row| {
                stored.users.insert(name.clone(), row.clone());
            });
        });
        if !Arc::ptr_eq(&before.used_names, &after.used_names) {
            diff(&before.used_names, &after.used_names, PartialEq::eq, |name, row| {
                self.note((USED_NAME, name.as_bytes()), row, |stored, row| {
                    stored.used_names.insert(name.clone(), *row);
                });
            });
        }
    }

    fn note_findings(&mut self, before: &Findings, after: &Findings) {
        diff(&before.reports, &after.reports, is_same, |id, row| {
            self.note((REPORT, &id.to_be_bytes()), row, |stored, row| {
                stored.reports.insert(*id, row.as_ref().clone());
            });
        });
        diff(&before.leftovers, &after.leftovers, is_same, |id, row| {
            self.note((LEFTOVERS, &id.to_be_bytes()), row, |stored, row| {
                stored.leftovers.insert(*id, row.as_ref().clone());
            });
        });
    }
}

/// [`ChangedRows`] as they are sent.
#[derive(Clone, PartialEq, Message)]
struct StoredDelta {
    /// The version that it applies to.
    #[prost(uint64, tag = "1")]
    base: u64,
    /// The values of the rows that are put, joined.
    #[prost(bytes = "vec", tag = "2")]
    put: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    removed: Vec<Vec<u8>>,
}

impl MetaState {
    /// The values of all rows, by their keys.
    pub fn rows(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        self.rows_changed_since(&MetaState::default()).put
    }

    /// The rows to write where those of `before` are stored. Only these are encoded.
    pub fn rows_changed_since(&self, before: &MetaState) -> ChangedRows {
        let mut rows = ChangedRows::default();
        rows.put.insert(Vec::new(), StoredState::header_of(self).encode_to_vec());
        diff(&before.nodes, &self.nodes, PartialEq::eq, |id, node| {
            rows.note((NODE, id.as_bytes()), node, |stored, node| {
                stored.nodes.insert(id.clone(), StoredNode::of(node));
            });
        });
        self.shards.diff(&before.shards, |group, shard| {
            rows.note((SHARD, &group.0.to_be_bytes()), shard, |stored, shard| {
                stored.shards.push(shard.encode());
            });
        });
        for group in self.unborn.symmetric_difference(&before.unborn) {
            rows.note((UNBORN, &group.0.to_be_bytes()), self.unborn.get(group), |stored, group| {
                stored.unborn.push(group.0);
            });
        }
        self.operations.diff(&before.operations, |id, operation| {
            rows.note((OPERATION, &id.0.to_be_bytes()), operation, |stored, operation| {
                stored.operations.push(StoredOperation::in_state(self, operation));
            });
        });
        diff(&before.plugins, &self.plugins, PartialEq::eq, |id, plugin| {
            rows.note((PLUGIN, id), plugin, |stored, plugin| stored.plugins.push(plugin.clone()));
        });
        diff(&before.split_off, &self.split_off, PartialEq::eq, |child, parent| {
            rows.note((SPLIT_OFF, &child.0.to_be_bytes()), parent, |stored, parent| {
                stored.split_off.insert(child.0, parent.0);
            });
        });
        diff(&before.join_tokens, &self.join_tokens, PartialEq::eq, |id, token| {
            rows.note((JOIN_TOKEN, id.as_bytes()), token, |stored, token| {
                stored.join_tokens.insert(id.clone(), token.clone());
            });
        });
        diff(&before.removed_nodes, &self.removed_nodes, PartialEq::eq, |id, version| {
            rows.note((REMOVED_NODE, id.as_bytes()), version, |stored, version| {
                stored.removed_nodes.insert(id.clone(), *version);
            });
        });
        self.receipts.diff(&before.receipts, |id, receipt| {
            rows.note((RECEIPT, &id.to_be_bytes()), receipt, |stored, receipt| {
                stored.receipts.push(receipt.clone());
            });
        });
        self.keyspaces.diff(&before.keyspaces, |id, row| {
            rows.note((KEYSPACE, &id.0.to_be_bytes()), row, |stored, row| {
                stored.keyspaces.push(StoredKeyspace::of(row));
            });
        });
        self.grants().diff(before.grants(), |grant, is_granted| {
            let grant = StoredGrant::of(grant);
            let id = grant.encode_to_vec();
            rows.note((GRANT, &id), is_granted.then_some(grant), |stored, grant| {
                stored.grants.push(grant);
            });
        });
        rows.note_users(before.users(), self.users());
        rows.note_findings(before.findings(), self.findings());
        rows
    }

    /// The encoded delta from `base` to this state.
    pub fn delta_since(&self, base: &MetaState) -> Vec<u8> {
        let ChangedRows { put, removed } = self.rows_changed_since(base);
        let put = put.into_values().flatten().collect();
        StoredDelta { base: base.version, put, removed }.encode_to_vec()
    }

    /// The state after a [`MetaState::delta_since`]. It shares the unchanged rows with this one.
    ///
    /// # Errors
    /// If the delta is malformed, or has another base version.
    pub fn with_delta(&self, delta: &[u8]) -> Result<MetaState, String> {
        let delta = StoredDelta::decode(delta).map_err(|error| error.to_string())?;
        let put = MetaState::decode(&delta.put)?;
        if delta.base != self.version || put.version <= delta.base {
            let (from, to, own) = (delta.base, put.version, self.version);
            return Err(format!("a delta from version {from} to {to} does not apply to {own}"));
        }
        let MetaState {
            nodes,
            shards,
            unborn,
            operations,
            plugins,
            split_off,
            join_tokens,
            removed_nodes,
            receipts,
            keyspaces,
            ..
        } = self.clone();
        let mut next = MetaState {
            nodes,
            shards,
            unborn,
            operations,
            plugins,
            split_off,
            join_tokens,
            removed_nodes,
            receipts,
            keyspaces,
            ..put
        };
        for key in &delta.removed {
            remove_row(&mut next, key).ok_or("a delta removes a row with a malformed key")?;
        }
        next.nodes.extend(put.nodes);
        next.shards.insert_all(&put.shards);
        next.unborn.extend(put.unborn);
        next.operations.insert_all(&put.operations);
        next.findings_mut().reports.extend(put.operations.findings.reports.clone());
        next.findings_mut().leftovers.extend(put.operations.findings.leftovers.clone());
        next.plugins.extend(put.plugins);
        next.split_off.extend(put.split_off);
        next.join_tokens.extend(put.join_tokens);
        next.removed_nodes.extend(put.removed_nodes);
        next.receipts.insert_all(&put.receipts);
        next.keyspaces.insert_all(&put.keyspaces);
        for grant in put.keyspaces.grants.iter() {
            next.keyspaces.grants.set(grant.clone(), true);
        }
        next.keyspaces.cluster_users.merge(&put.keyspaces.cluster_users);
        next.keyspaces.access_change = put.keyspaces.access_change;
        Ok(next)
    }
}

/// Returns none if the key is malformed.
fn remove_row(state: &mut MetaState, key: &[u8]) -> Option<()> {
    let (kind, id) = key.split_first()?;
    let number = || id.try_into().ok().map(u64::from_be_bytes);
    match *kind {
        NODE => _ = state.nodes.remove(str::from_utf8(id).ok()?),
        SHARD => _ = state.shards.remove(&GroupId(number()?)),
        UNBORN => _ = state.unborn.remove(&GroupId(number()?)),
        OPERATION => _ = state.operations.remove(&OperationId(number()?)),
        PLUGIN => _ = state.plugins.remove(&PluginId::try_from(id).ok()?),
        SPLIT_OFF => _ = state.split_off.remove(&GroupId(number()?)),
        JOIN_TOKEN => _ = state.join_tokens.remove(str::from_utf8(id).ok()?),
        REMOVED_NODE => _ = state.removed_nodes.remove(str::from_utf8(id).ok()?),
        RECEIPT => _ = state.receipts.remove(&number()?),
        KEYSPACE => _ = state.keyspaces.remove(&KeyspaceId(number()?)),
        REPORT => _ = state.findings_mut().reports.remove(&number()?),
        LEFTOVERS => _ = state.findings_mut().leftovers.remove(&number()?),
        GRANT => state.keyspaces.grants.set(StoredGrant::decode(id).ok()?.read(), false),
        USER => state.keyspaces.cluster_users.drop_row(str::from_utf8(id).ok()?),
        USED_NAME => state.keyspaces.cluster_users.drop_used_name(str::from_utf8(id).ok()?),
        _ => return None,
    }
    Some(())
}
