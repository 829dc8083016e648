//! The totals of all outboxes, as the couriers of the shards' leaders know them.
//!
//! The types here are messages between nodes, so their tags must not change.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use prost::Message;
use raft_kv_proto::v1::{BacklogOrder, BacklogsResponse, FailedRuns, KeyspaceBacklog};
use raft_kv_topology::{KeyspaceId, meta::Grantee};

use super::{HeldRuns, OutboxFront};
use crate::{MetaWatch, part::part};

/// The most warnings of each kind for one keyspace.
const MAX_WARNINGS: usize = 4;

#[derive(Message)]
struct NodeBacklog {
    #[prost(message, repeated, tag = "1")]
    shards: Vec<ShardBacklog>,
    /// The granted endpoints that the node lacks.
    #[prost(string, repeated, tag = "2")]
    lacks: Vec<String>,
}

#[derive(Message)]
struct ShardBacklog {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    keyspace: u64,
    #[prost(uint64, tag = "3")]
    waiting: u64,
    #[prost(uint64, tag = "4")]
    dead: u64,
    #[prost(uint64, tag = "5")]
    oldest_age_ms: u64,
    #[prost(string, repeated, tag = "6")]
    troubles: Vec<String>,
    #[prost(uint64, tag = "7")]
    held_runs: u64,
    #[prost(uint64, tag = "8")]
    failed_runs: u64,
    #[prost(uint64, tag = "9")]
    ended_runs: u64,
}

impl OutboxFront {
    /// The keyspaces that have messages, held runs or warnings. Asks all nodes: not for a hot path.
    pub async fn backlogs(&self) -> BacklogsResponse {
        let mut response = BacklogsResponse::default();
        let (nodes, missing) = self.orders.ask_all::<NodeBacklog>(BacklogOrder {}).await;
        response.missing_nodes = missing.into_keys().collect();
        // An old and a new leader may both report a shard.
        let shards = nodes.values().flat_map(|node| &node.shards);
        let shards = BTreeMap::from_iter(shards.map(|shard| (shard.group, shard)));
        let mut runs = BTreeMap::<u64, FailedRuns>::new();
        for shard in shards.values() {
            let total = runs.entry(shard.keyspace).or_default();
            total.failed += shard.failed_runs;
            total.ended += shard.ended_runs;
        }
        let mut totals = totals(shards.into_values());
        for space in self.routing.table().keyspaces() {
            let mut total = totals.remove(&space.keyspace.id).unwrap_or_default();
            let granted = granted_endpoints(&self.meta, space.keyspace.id);
            let warnings = granted.iter().filter_map(|name| lack_warning(name, &nodes));
            total.warnings.extend(warnings.take(MAX_WARNINGS));
            if total != KeyspaceBacklog::default() {
                total.keyspace = space.name.to_string();
                response.keyspaces.push(total);
            }
            if let Some(mut runs) = runs.remove(&space.keyspace.id.0).filter(|it| it.failed > 0) {
                runs.keyspace = space.name.to_string();
                response.failed_runs.push(runs);
            }
        }
        response.keyspaces.sort_by(|one, other| one.keyspace.cmp(&other.keyspace));
        response.failed_runs.sort_by(|one, other| one.keyspace.cmp(&other.keyspace));
        response
    }
}

part! {
    /// The totals of the shards that this node leads.
    pub(crate) struct Backlogs {
        uses raft, machine, meta, routing, endpoints, couriers;
        takes held_runs: Arc<HeldRuns>;
    }
}

impl Backlogs {
    /// The totals of the shards that this node leads.
    pub(crate) fn own_backlogs(&self) -> BTreeMap<KeyspaceId, KeyspaceBacklog> {
        totals(self.shard_backlogs().iter())
    }

    /// Reads from the disk.
    pub(in crate::agent) fn backlog_here(&self) -> Bytes {
        let table = self.routing.table();
        let granted =
            table.keyspaces().flat_map(|space| granted_endpoints(&self.meta, space.keyspace.id));
        let lacks = BTreeSet::from_iter(granted.filter(|name| !self.endpoints.has(name)));
        let lacks = lacks.into_iter().collect();
        NodeBacklog { shards: self.shard_backlogs(), lacks }.encode_to_vec().into()
    }

    fn shard_backlogs(&self) -> Vec<ShardBacklog> {
        let table = self.routing.table();
        let shards = self.couriers.backlogs().into_iter().filter_map(|backlog| {
            let route = table.group(backlog.group)?;
            let age_ms = |sent_ms| self.routing.time_of(route).saturating_sub(sent_ms);
            Some(ShardBacklog {
                group: route.group.0,
                keyspace: backlog.keyspace.0,
                waiting: backlog.waiting,
                dead: backlog.dead,
                oldest_age_ms: backlog.oldest_ms.map_or(0, age_ms),
                troubles: backlog.troubles.into_iter().take(MAX_WARNINGS + 1).collect(),
                ..ShardBacklog::default()
            })
        });
        let mut shards = BTreeMap::from_iter(shards.map(|shard| (shard.group, shard)));
        let held = self.held_runs.counts();
        for (group, held_runs) in held.into_iter().filter(|(group, _)| self.raft.leads(*group)) {
            let Some(route) = table.group(group) else { continue };
            let shard = shards.entry(group.0).or_default();
            (shard.group, shard.keyspace, shard.held_runs) = (group.0, route.keyspace.0, held_runs);
            let runs = self.machine.shard(group).map(|shard| shard.tally().failed_runs());
            (shard.failed_runs, shard.ended_runs) = runs.unwrap_or_default();
        }
        shards.into_values().collect()
    }
}

fn granted_endpoints(meta: &MetaWatch, keyspace: KeyspaceId) -> Vec<String> {
    let copy = meta.copy().clone();
    let names = copy.grants().of(keyspace).filter_map(|grantee| match grantee {
        Grantee::Endpoint(name) => Some(name.clone()),
        _ => None,
    });
    names.collect()
}

fn totals<'a>(
    shards: impl Iterator<Item = &'a ShardBacklog>,
) -> BTreeMap<KeyspaceId, KeyspaceBacklog> {
    let mut totals = BTreeMap::<_, KeyspaceBacklog>::new();
    for shard in shards {
        let total = totals.entry(KeyspaceId(shard.keyspace)).or_default();
        total.waiting += shard.waiting;
        total.dead += shard.dead;
        total.held_runs += shard.held_runs;
        total.oldest_age_ms = total.oldest_age_ms.max(shard.oldest_age_ms);
        for trouble in &shard.troubles {
            match total.warnings.len() {
                _ if total.warnings.contains(trouble) => {}
                ..MAX_WARNINGS => total.warnings.push(trouble.clone()),
                MAX_WARNINGS => total.warnings.push("`outbox list` shows further reasons".into()),
                _ => {}
            }
        }
    }
    totals
}

fn lack_warning(endpoint: &str, nodes: &BTreeMap<String, NodeBacklog>) -> Option<String> {
    let lacking = nodes.iter().filter(|(_, node)| node.lacks.iter().any(|name| name == endpoint));
    let names = Vec::from_iter(lacking.map(|(name, _)| name.as_str())).join(", ");
    (!names.is_empty()).then(|| {
        format!(
            "the granted endpoint {endpoint} is missing on {names}: add it to the endpoints file, or see the log if that was not loaded"
        )
    })
}
