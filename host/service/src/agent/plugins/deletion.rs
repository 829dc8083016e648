//! Refuses to delete a plugin while a replica needs it.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use raft_kv_storage::{PluginId, ShardDescriptor, overlap};
use raft_kv_topology::meta::Change;
use raft_lite::{Epoch, GroupId};
use tokio::time::sleep;

use crate::{MetaWatch, ServiceError, agent::Orders};

/// The time for healthy followers to apply a change that their leader has just answered.
const FOLLOWERS_WITHIN: Duration = Duration::from_millis(500);

/// Returns the meta command that deletes a plugin.
///
/// # Errors
/// If there is no such plugin, a shard runs it or ran it before, or a replica may still have to.
pub(crate) async fn check_plugin_deletion(
    orders: &Orders,
    meta: &MetaWatch,
    name: &str,
    version: &str,
) -> Result<Change, ServiceError> {
    let checked = check_unneeded(orders, meta, name, version).await;
    if !matches!(checked, Err(ServiceError::Conflict { .. })) {
        return checked;
    }
    sleep(FOLLOWERS_WITHIN).await;
    check_unneeded(orders, meta, name, version).await
}

async fn check_unneeded(
    orders: &Orders,
    meta: &MetaWatch,
    name: &str,
    version: &str,
) -> Result<Change, ServiceError> {
    let copy = meta.copy().clone();
    let (id, _) = copy.plugin_named(name, version)?;
    let mut running = orders.reports().await;
    let mut replicas = Vec::new();
    for node in copy.nodes.keys() {
        let Some(report) = running.remove(node) else {
            let message = format!(
                "node {node} does not say whether a replica there needs it: try again when \
                     the node is back, or removed"
            );
            return Err(ServiceError::Conflict { message });
        };
        let records =
            report.replicas.iter().map(|replica| ShardDescriptor::decode(&replica.record));
        replicas.extend(records.flatten().map(|record| (Some(node.as_str()), record)));
    }
    replicas.extend(copy.user_shards().map(|record| (None, record.clone())));
    if let Some(message) = why_needed(&id, &replicas) {
        return Err(ServiceError::Conflict { message });
    }
    Ok(Change::DropPlugin(Bytes::copy_from_slice(&id)))
}

/// The reason why a plugin cannot be deleted, if any. `replicas` holds each node's shard records,
/// and meta's with `None` as the node. A replica that has not applied its shard's latest change
/// may still need other plugins, for its own log or that of a child it has yet to split off. A switch
/// that was refused needs its plugin too, and only the epoch of its undo shows it.
fn why_needed(plugin: &PluginId, replicas: &[(Option<&str>, ShardDescriptor)]) -> Option<String> {
    let mut newest: BTreeMap<GroupId, (Epoch, u64)> = BTreeMap::new();
    for (_, record) in replicas {
        let at = newest.entry(record.group).or_default();
        *at = (record.epoch, record.activated_at).max(*at);
    }
    let has_child_ahead = |parent: &ShardDescriptor| {
        replicas.iter().any(|(_, child)| {
            child.keyspace.id == parent.keyspace.id
                && child.group > parent.group
                && child.epoch > parent.epoch
                && child.activated_at > parent.activated_at
                && overlap(&child.slots, &parent.slots)
        })
    };
    replicas.iter().find_map(|(node, record)| {
        let (node, name) = ((*node)?, &record.name);
        if record.plugin == *plugin {
            Some(format!("the replica of shard {name} on node {node} runs it"))
        } else if (record.epoch, record.activated_at) < newest[&record.group]
            || has_child_ahead(record)
        {
            Some(format!(
                "the replica of shard {name} on node {node} lags, and may need it to catch up: try \
                 again when it has"
            ))
        } else {
            None
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugin_stays_as_long_as_a_replica_may_find_it_in_its_log() {
        let record = |group, plugin: u8, activated_at| ShardDescriptor {
            group: GroupId(group),
            name: format!("shard_{group}"),
            plugin: [plugin; 32],
            activated_at,
            ..ShardDescriptor::default()
        };
        // The shard ran plugins 1, 2, 3 and 4; node b is at the first one still.
        let mut replicas = vec![
            (Some("a"), record(1, 4, 30)),
            (Some("b"), record(1, 1, 0)),
            (Some("b"), record(2, 4, 9)),
        ];
        for plugin in [1, 2, 3, 4] {
            assert!(why_needed(&[plugin; 32], &replicas).is_some(), "{plugin}");
        }
        replicas[1].1 = record(1, 4, 30);
        for (plugin, is_needed) in [(1, false), (2, false), (3, false), (4, true)] {
            assert_eq!(why_needed(&[plugin; 32], &replicas).is_some(), is_needed, "{plugin}");
        }
        // Meta knows of a change that neither node has applied.
        replicas.push((None, record(1, 5, 40)));
        assert!(why_needed(&[3; 32], &replicas).is_some());
    }

    #[test]
    fn a_module_stays_while_a_replica_has_yet_to_refuse_the_switch_to_it() {
        let at = |epoch| ShardDescriptor { epoch: Epoch(epoch), ..ShardDescriptor::default() };
        assert!(why_needed(&[9; 32], &[(Some("a"), at(2)), (Some("b"), at(1))]).is_some());
        assert!(why_needed(&[9; 32], &[(Some("a"), at(2)), (Some("b"), at(2))]).is_none());
    }

    #[test]
    fn a_module_stays_while_a_replica_has_yet_to_split_off_a_shard_that_was_switched() {
        use raft_kv_storage::{Slot, SlotRange};
        let record = |group, epoch, (start, end), activated_at| ShardDescriptor {
            group: GroupId(group),
            epoch: Epoch(epoch),
            slots: vec![SlotRange { start: Slot(start), end: Slot(end) }],
            activated_at,
            ..ShardDescriptor::default()
        };
        let is_needed_beside = |parent: ShardDescriptor| {
            why_needed(&[9; 32], &[(Some("node1"), parent), (None, record(2, 4, (4, 8), 30))])
                .is_some()
        };
        assert!(is_needed_beside(record(1, 1, (0, 8), 0)));
        assert!(!is_needed_beside(record(1, 2, (0, 4), 0)));
    }
}
