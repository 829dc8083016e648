//! Adding a plugin: the nodes fetch and compile it by themselves, and the operation waits for them.

use raft_kv_topology::{
    PluginId,
    meta::{AddPlugin, MetaState},
};

use crate::{
    attempt::{Attempt, Next, ask, done, undone, wait},
    call::Call,
    exchange::Reply,
};

pub(crate) enum Stage {
    /// The upload is rolled back for this reason.
    Deleting(String),
}

pub(crate) fn begin(at: &Attempt<'_>, added: &AddPlugin) -> Next {
    let AddPlugin { plugin, version } = added;
    let staying = at.copy.nodes.iter().filter(|(_, node)| !node.draining);
    let nodes: Vec<&String> = staying.map(|(id, _)| id).collect();
    let give_up = |reason| {
        let delete = Call::DeletePlugin { name: plugin.clone(), version: version.clone() };
        ask(delete).resume(Stage::Deleting(reason))
    };
    spread(at, (plugin, version), &nodes, give_up, done())
}

pub(crate) fn resume(stage: Stage, reply: Reply) -> Next {
    let Stage::Deleting(reason) = stage;
    // The plugin stays if a replica needs it already.
    tracing::debug!("a plugin is given up: {:?}", reply.one().map(drop));
    undone(reason)
}

/// Goes on with `afterwards` once these nodes have a plugin. Gives up if one of them can not run it, or
/// if the operation is cancelled.
pub(crate) fn spread(
    at: &Attempt<'_>,
    (name, version): (&str, &str),
    nodes: &[&String],
    give_up: impl FnOnce(String) -> Next,
    afterwards: Next,
) -> Next {
    let (id, entry) = match at.copy.plugin_named(name, version) {
        Ok(found) => found,
        Err(gone) => return undone(gone.to_string()),
    };
    if let Some((node, reason)) = entry.refusals.iter().find(|(node, _)| nodes.contains(node)) {
        return give_up(format!("node {node}: {reason}"));
    }
    if at.operation.cancelled {
        return give_up("it was cancelled".to_owned());
    }
    why_missing(at.copy, nodes.iter().copied(), &id).map_or(afterwards, wait)
}

/// Names the nodes among these that lack a plugin, if any do.
pub(crate) fn why_missing<'a>(
    copy: &MetaState,
    nodes: impl Iterator<Item = &'a String>,
    plugin: &PluginId,
) -> Option<String> {
    let missing: Vec<&str> =
        nodes.filter(|node| !copy.has_plugin(node, plugin)).map(String::as_str).collect();
    (!missing.is_empty()).then(|| format!("not there yet: {}", missing.join(", ")))
}
