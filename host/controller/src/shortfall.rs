//! The warnings for a group that has too few replicas, or depends on one zone.

use raft_kv_topology::{Zones, meta::MetaState};

/// The warning for a new shard or keyspace on these nodes, if it needs one. `subject` names it.
pub fn creation_warning(
    copy: &MetaState,
    zones: &Zones,
    subject: &str,
    nodes: &[String],
) -> Option<String> {
    let (made, wanted) = (nodes.len(), copy.replicas_wanted());
    if made >= wanted {
        return zone_warning(zones, subject, nodes);
    }
    Some(format!(
        "{subject} has only {made} of {wanted} replicas, on {}; the balancer, if it is on, adds the \
         rest once other nodes are up and have room",
        nodes.join(", ")
    ))
}

/// The warning for a group on these voters, if it depends on one of several zones.
pub(crate) fn zone_warning(zones: &Zones, subject: &str, voters: &[String]) -> Option<String> {
    let fatal = Vec::from_iter(zones.fatal_among(voters)).join(" or ");
    (!fatal.is_empty() && zones.names().len() > 1).then(|| {
        format!(
            "{subject} would not survive the loss of zone {fatal}; the balancer, if it is on, spreads \
             it as far as the nodes allow"
        )
    })
}
