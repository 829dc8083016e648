//! Checks of a node's settings, before anything is touched.

use raft_kv_peer::{host_and_port, is_loopback};
use raft_kv_topology::MAX_KEYSPACE_SLOTS;

use super::{DEFAULT_SHARDS, DEFAULT_SLOTS, NodeConfig, NodeError, has_users};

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
    check_web(config)
}

/// Without users, a request without a token is an admin's. Such a node takes end users only for development.
fn check_web(config: &NodeConfig) -> Result<(), NodeError> {
    match web_exposure(config) {
        Some(reason) if config.auth.web_file.is_some() && !has_users(config) => {
            Err(NodeError::Config(reason.to_owned()))
        }
        _ => Ok(()),
    }
}

/// Why this node can take no web file without users, if so.
pub(super) fn web_exposure(config: &NodeConfig) -> Option<&'static str> {
    let listed = config.cluster.as_ref().and_then(|cluster| cluster.get(&config.node_id));
    let is_local = is_loopback(&host_and_port(&config.host, 1))
        && config.advertise.as_ref().is_none_or(|address| address.is_loopback())
        && listed.is_none_or(|address| is_loopback(address))
        && config.allowed_hosts.is_empty();
    (!is_local).then_some(
        "--web-file requires --auth-file on a node that other machines can reach (--host, \
         --advertise, --allowed-hosts): without users, every visitor could leave its token out and \
         be the cluster's admin (docs/operate/web.md); in a cluster that requires authentication, only a \
         node with an empty data folder needs the file, and an empty table [users] will do",
    )
}

fn check_node_id(option: &str, id: &str) -> Result<(), NodeError> {
    raft_kv_topology::meta::check_node_id(id)
        .map_err(|message| NodeError::Config(format!("{option} {message}")))
}
