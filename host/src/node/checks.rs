//! Checks of a node's settings, before anything is touched.

use raft_kv_topology::MAX_KEYSPACE_SLOTS;

use super::{DEFAULT_SHARDS, DEFAULT_SLOTS, NodeConfig, NodeError};

/// Runs the checks that have no side effects.
///
/// # Errors
/// If [`Node::start`](super::Node::start) would refuse these settings.
pub fn check(config: &NodeConfig) -> Result<(), NodeError> {
    let fail = |message: String| Err(NodeError::Config(message));
    let id = &config.node_id;
    check_node_id("--node-id", id)?;
    if config.join.through.is_some()
        && (config.cluster.is_some()
            || config.initial.shards.is_some()
            || config.initial.slots.is_some())
    {
        return fail("--join: a cluster that is running has its nodes, shards and slots; leave --cluster, --shards and --slots out".to_owned());
    }
    if let Some(cluster) = &config.cluster {
        for node in cluster.keys() {
            check_node_id("--cluster", node)?;
        }
        if !cluster.contains_key(id) {
            return fail(format!("--cluster: this node, {id}, is not in the list"));
        }
    }
    let slots = config.initial.slots.unwrap_or(DEFAULT_SLOTS);
    if !(1..=MAX_KEYSPACE_SLOTS).contains(&slots) {
        return fail(format!("--slots {slots}: must be 1 to {MAX_KEYSPACE_SLOTS}"));
    }
    let shards = config.initial.shards.unwrap_or(DEFAULT_SHARDS.min(slots));
    if !(1..=slots).contains(&shards) {
        return fail(format!("--shards {shards}: must be 1 to the number of slots, {slots}"));
    }
    Ok(())
}

fn check_node_id(option: &str, id: &str) -> Result<(), NodeError> {
    crate::meta::check_node_id(id)
        .map_err(|message| NodeError::Config(format!("{option} {message}")))
}
