//! Adding a plugin: the nodes fetch and compile it by themselves, and the operation waits for those that
//! can. A majority of meta's voters must be among them, so that the module is as durable as its record.

use raft_kv_topology::meta::{AddPlugin, META_GROUP};

use crate::{
    attempt::{Attempt, Next, ask, done_with, undone},
    call::Call,
    exchange::Reply,
    holders::{Holders, Lack},
};

pub(crate) enum Stage {
    /// The upload is rolled back for this reason.
    Deleting(String),
}

pub(crate) fn begin(at: &Attempt<'_>, added: &AddPlugin) -> Next {
    let AddPlugin { plugin, version } = added;
    let staying = || at.copy.nodes.iter().filter(|(_, node)| !node.draining).map(|(id, _)| id);
    let give_up = |reason| {
        let delete = Call::DeletePlugin { name: plugin.clone(), version: version.clone() };
        ask(delete).resume(Stage::Deleting(reason))
    };
    once_held(at, (plugin, version), give_up, |holders| {
        holders.check_arrived(staying())?;
        let nodes = Vec::from_iter(staying().cloned());
        match at.copy.shards.get(&META_GROUP) {
            Some(meta) => holders.check_voters(meta)?,
            None => holders.check_majority("the nodes", &nodes)?,
        }
        holders.check_few_refuse(&nodes)?;
        Ok(done_with(holders.warning(staying()).unwrap_or_default()))
    })
}

pub(crate) fn resume(stage: Stage, reply: Reply) -> Next {
    let Stage::Deleting(reason) = stage;
    // The plugin stays if a replica needs it already, or may do so on a node that is down.
    tracing::debug!("a plugin is given up: {:?}", reply.one().map(drop));
    undone(reason)
}

/// Goes on with `afterwards` once enough of the nodes of a new group have a plugin.
pub(crate) fn spread(
    at: &Attempt<'_>,
    plugin: (&str, &str),
    nodes: &[&String],
    give_up: impl FnOnce(String) -> Next,
    afterwards: Next,
) -> Next {
    once_held(at, plugin, give_up, |holders| {
        let nodes = Vec::from_iter(nodes.iter().copied().cloned());
        if at.copy.report_of(at.operation.id).is_none() {
            // A creation that began below feature level 5 needs each of its nodes.
            holders.check_unrefused(&nodes)?;
        }
        holders.check_arrived(nodes.iter())?;
        holders.check_majority("its nodes", &nodes)?;
        Ok(afterwards)
    })
}

/// Goes on as `check` says. Gives up if that finds a lasting lack, or if the operation is cancelled.
pub(crate) fn once_held(
    at: &Attempt<'_>,
    (name, version): (&str, &str),
    give_up: impl FnOnce(String) -> Next,
    check: impl FnOnce(&Holders<'_>) -> Result<Next, Lack>,
) -> Next {
    match at.copy.plugin_named(name, version) {
        Err(gone) => undone(gone.to_string()),
        Ok(_) if at.operation.cancelled => give_up("it was cancelled".to_owned()),
        Ok((id, _)) => check(&Holders::of(at, id)).unwrap_or_else(|lack| lack.wait_or(give_up)),
    }
}
