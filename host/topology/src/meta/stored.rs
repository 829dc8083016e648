//! The state's encoding.

mod keyspace;
mod messages;
mod operation;
mod rows;

use std::{collections::BTreeMap, sync::Arc};

use prost::Message;
use raft_kv_formats::FeatureLevel;
use raft_lite::{Epoch, GroupId};

use super::{
    findings::{Findings, Report},
    grant::StoredGrant,
    join_token::JoinToken,
    leftovers::Leftovers,
    node::{FolderId, NodeEntry},
    operation::OperationId,
    plugin::PluginEntry,
    receipt::Receipt,
    state::MetaState,
    table::Table,
    users::{AccessChange, AuthSettings, UsedName, UserRow, Users},
};
use crate::{KeyspaceId, ShardDescriptor};

use keyspace::StoredKeyspace;
pub use messages::{StoredOperation, StoredOrigin, StoredRequest, StoredSwitch};
pub(super) use operation::{ranges, text};
pub use rows::ChangedRows;

/// [`MetaState`] as it is stored and sent.
#[derive(Clone, PartialEq, Message)]
struct StoredState {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(uint32, tag = "2")]
    slots: u32,
    #[prost(uint64, tag = "3")]
    next_group: u64,
    #[prost(uint64, tag = "4")]
    next_operation: u64,
    #[prost(bool, tag = "5")]
    balancer_off: bool,
    #[prost(btree_map = "string, message", tag = "6")]
    nodes: BTreeMap<String, StoredNode>,
    #[prost(bytes = "vec", repeated, tag = "7")]
    shards: Vec<Vec<u8>>,
    #[prost(uint64, repeated, tag = "8")]
    unborn: Vec<u64>,
    #[prost(uint64, tag = "9")]
    last_index: u64,
    #[prost(message, repeated, tag = "10")]
    operations: Vec<StoredOperation>,
    #[prost(message, repeated, tag = "11")]
    plugins: Vec<PluginEntry>,
    #[prost(btree_map = "uint64, uint64", tag = "12")]
    split_off: BTreeMap<u64, u64>,
    #[prost(btree_map = "string, message", tag = "20")]
    join_tokens: BTreeMap<String, JoinToken>,
    #[prost(btree_map = "string, uint64", tag = "25")]
    removed_nodes: BTreeMap<String, u64>,
    #[prost(uint64, tag = "13")]
    last_epoch: u64,
    #[prost(uint32, tag = "14")]
    level: u32,
    #[prost(message, repeated, tag = "40")]
    receipts: Vec<Receipt>,
    #[prost(message, repeated, tag = "41")]
    keyspaces: Vec<StoredKeyspace>,
    #[prost(uint64, tag = "42")]
    last_keyspace: u64,
    #[prost(message, repeated, tag = "60")]
    grants: Vec<StoredGrant>,
    #[prost(btree_map = "uint64, message", tag = "61")]
    reports: BTreeMap<u64, Report>,
    #[prost(btree_map = "uint64, message", tag = "62")]
    leftovers: BTreeMap<u64, Leftovers>,
    #[prost(btree_map = "string, message", tag = "70")]
    users: BTreeMap<String, UserRow>,
    #[prost(uint64, tag = "71")]
    users_version: u64,
    /// None until the users are first changed.
    #[prost(message, optional, tag = "72")]
    auth_settings: Option<AuthSettings>,
    #[prost(message, optional, tag = "73")]
    access_change: Option<AccessChange>,
    #[prost(btree_map = "string, message", tag = "74")]
    used_names: BTreeMap<String, UsedName>,
    #[prost(uint64, tag = "91")]
    history_purges: u64,
}

/// [`NodeEntry`] as it is stored and sent.
#[derive(Clone, PartialEq, Message)]
struct StoredNode {
    #[prost(string, tag = "1")]
    address: String,
    #[prost(uint64, tag = "2")]
    folder: u64,
    #[prost(bool, tag = "3")]
    draining: bool,
    #[prost(uint64, tag = "4")]
    fresh_from: u64,
}

impl StoredNode {
    fn of(entry: &NodeEntry) -> Self {
        StoredNode {
            address: entry.address.clone(),
            folder: FolderId::to_wire(entry.folder),
            draining: entry.draining,
            fresh_from: entry.fresh_from.0,
        }
    }

    fn into_entry(self) -> NodeEntry {
        NodeEntry {
            address: self.address,
            folder: FolderId::from_wire(self.folder),
            draining: self.draining,
            fresh_from: GroupId(self.fresh_from),
        }
    }
}

impl StoredState {
    /// The single values, without any row.
    fn header_of(state: &MetaState) -> Self {
        StoredState {
            version: state.version,
            level: state.level.to_wire(),
            slots: state.slots,
            next_group: state.next_group.0,
            next_operation: state.next_operation.0,
            balancer_off: !state.balancer,
            last_index: state.last_index,
            last_epoch: state.last_epoch.0,
            last_keyspace: state.last_keyspace.0,
            history_purges: state.history_purges,
            users_version: state.users().version,
            auth_settings: (state.users().version > 0).then_some(state.users().settings),
            access_change: Some(state.last_access_change()).filter(|change| change.version > 0),
            ..StoredState::default()
        }
    }
}

impl MetaState {
    /// The whole state: for a snapshot, a watcher's first copy, and the copy in the data folder.
    pub fn encode(&self) -> Vec<u8> {
        StoredState {
            nodes: self.nodes.iter().map(|(id, node)| (id.clone(), StoredNode::of(node))).collect(),
            shards: self.shards.values().map(ShardDescriptor::encode).collect(),
            operations: self
                .operations
                .values()
                .map(|one| StoredOperation::in_state(self, one))
                .collect(),
            plugins: self.plugins.values().cloned().collect(),
            unborn: self.unborn.iter().map(|group| group.0).collect(),
            split_off: self.split_off.iter().map(|(child, of)| (child.0, of.0)).collect(),
            join_tokens: self.join_tokens.clone(),
            removed_nodes: self.removed_nodes.clone(),
            receipts: self.receipts.values().cloned().collect(),
            keyspaces: self.keyspaces.values().map(StoredKeyspace::of).collect(),
            grants: self.grants().iter().map(StoredGrant::of).collect(),
            reports: copied(&self.findings().reports),
            leftovers: copied(&self.findings().leftovers),
            users: self.users().stored(),
            used_names: BTreeMap::clone(&self.users().used_names),
            ..StoredState::header_of(self)
        }
        .encode_to_vec()
    }

    /// Reads [`MetaState::encode`], or the joined values of [`MetaState::rows`].
    ///
    /// # Errors
    /// If the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let stored = StoredState::decode(bytes).map_err(|error| error.to_string())?;
        let mut shards = Table::default();
        for shard in stored.shards {
            let record = ShardDescriptor::decode(&shard)?;
            shards.insert(record.group, record);
        }
        let mut operations = Table::default();
        for operation in stored.operations {
            let user = operation.origin.user();
            operations.insert_by(OperationId(operation.id), operation.read()?, user);
        }
        let (reports, leftovers) = (shared(stored.reports), shared(stored.leftovers));
        operations.findings = Arc::new(Findings { reports, leftovers });
        let mut keyspaces = Table::default();
        for row in stored.keyspaces {
            let row = row.read()?;
            keyspaces.insert(row.keyspace.id, row);
        }
        for grant in stored.grants {
            keyspaces.grants.set(grant.read(), true);
        }
        let settings = stored.auth_settings.unwrap_or_default();
        keyspaces.cluster_users = Users::from_stored(stored.users_version, settings, stored.users);
        keyspaces.cluster_users.used_names = Arc::new(stored.used_names);
        keyspaces.access_change = stored.access_change.unwrap_or_default();
        Ok(MetaState {
            version: stored.version,
            level: FeatureLevel::from_wire(stored.level),
            slots: stored.slots,
            next_group: GroupId(stored.next_group),
            next_operation: OperationId(stored.next_operation),
            balancer: !stored.balancer_off,
            nodes: stored.nodes.into_iter().map(|(id, node)| (id, node.into_entry())).collect(),
            shards,
            unborn: stored.unborn.into_iter().map(GroupId).collect(),
            last_index: stored.last_index,
            last_epoch: Epoch(stored.last_epoch),
            operations,
            keyspaces,
            last_keyspace: KeyspaceId(stored.last_keyspace),
            history_purges: stored.history_purges,
            join_tokens: stored.join_tokens,
            removed_nodes: stored.removed_nodes,
            receipts: stored.receipts.into_iter().map(|receipt| (receipt.id, receipt)).collect(),
            plugins: stored.plugins.into_iter().map(|plugin| (plugin.id(), plugin)).collect(),
            split_off: stored
                .split_off
                .into_iter()
                .map(|(child, of)| (GroupId(child), GroupId(of)))
                .collect(),
        })
    }
}

fn copied<V: Clone>(rows: &BTreeMap<u64, Arc<V>>) -> BTreeMap<u64, V> {
    rows.iter().map(|(id, row)| (*id, V::clone(row))).collect()
}

fn shared<V>(rows: BTreeMap<u64, V>) -> BTreeMap<u64, Arc<V>> {
    rows.into_iter().map(|(id, row)| (id, Arc::new(row))).collect()
}
