//! The groups that would not survive the loss of each zone.
//!
//! Only placement counts. Nodes that are down are reported as such, and as under-replicated shards.

use std::collections::{BTreeMap, BTreeSet};

use raft_kv_topology::{
    Zones,
    meta::{META_GROUP, MetaState},
};

use super::ZoneView;
use crate::view::keyspace_name;

/// The zones of the cluster's nodes, in the order of their names.
pub(crate) fn zone_views(copy: &MetaState, zones: &Zones) -> Vec<ZoneView> {
    let mut views = BTreeMap::new();
    for node in copy.nodes.keys() {
        let Some(zone) = zones.of(node) else { continue };
        let view = views.entry(zone).or_insert_with(|| ZoneView {
            zone: zone.to_owned(),
            nodes: Vec::new(),
            shards_at_risk: Vec::new(),
            meta_at_risk: false,
            preferred_by: Vec::new(),
        });
        view.nodes.push(node.clone());
    }
    if views.is_empty() {
        return Vec::new();
    }
    for shard in copy.shards.values() {
        for zone in zones.fatal_to(shard) {
            match views.get_mut(zone) {
                Some(view) if shard.group == META_GROUP => view.meta_at_risk = true,
                Some(view) => view.shards_at_risk.push(shard.name.clone()),
                None => {}
            }
        }
    }
    let keyspaces: BTreeSet<_> = copy.user_shards().map(|shard| shard.keyspace.id).collect();
    for keyspace in keyspaces {
        if let Some(view) = zones.leader_zone(keyspace).and_then(|zone| views.get_mut(zone)) {
            view.preferred_by.push(keyspace_name(copy, keyspace));
        }
    }
    views.into_values().collect()
}
