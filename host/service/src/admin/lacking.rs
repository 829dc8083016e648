//! The words for replicas that wait for a module.

use std::collections::BTreeSet;

use raft_kv_proto::v1::ReplicaReport;
use raft_kv_storage::ShardDescriptor;
use raft_kv_topology::meta::{MetaState, PluginDescription};
use raft_lite::NodeId;

/// A version of a shard's plugin that a node lacks, and why. The running one comes first, but the replica
/// may need any other on its way there.
pub(super) fn lacking(copy: &MetaState, shard: &ShardDescriptor, node: &str) -> Option<String> {
    let running = copy.plugins.get(&shard.plugin)?;
    let versions = copy.plugins.iter().filter(|(id, entry)| {
        entry.description.name == running.description.name && !copy.has_plugin(node, id)
    });
    let (_, entry) = versions.max_by_key(|(id, it)| (**id == shard.plugin, it.uploaded_ms))?;
    let PluginDescription { name, version, .. } = &entry.description;
    let reason = entry.refusals.get(node).map_or("it is being fetched or compiled", String::as_str);
    Some(format!("plugin {name} {version}: {reason}"))
}

/// A warning for each node that is up, has not followed a switch of these shards, and lacks a version.
pub(super) fn warnings<'a>(
    copy: &MetaState,
    shards: impl Iterator<Item = (&'a ShardDescriptor, &'a [(NodeId, ReplicaReport)])>,
) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    for (shard, reports) in shards.filter(|(shard, _)| shard.activated_at > 0) {
        warnings.extend(reports.iter().filter_map(|(node, report)| {
            let own = ShardDescriptor::decode(&report.record).ok()?;
            let node = shard.nodes.get(node).filter(|_| own.activated_at < shard.activated_at)?;
            Some(format!("the replicas on {node} wait for {}", lacking(copy, shard, node)?))
        }));
    }
    warnings
}
