//! Whether enough nodes have a module to go on: all that can get it, and at least a majority.
//!
//! A replica that is left behind waits at the switch in its log until its node has the module.

use std::{collections::BTreeSet, time::Duration};

use raft_kv_topology::{PluginId, ShardDescriptor};

use crate::attempt::{Attempt, Next, wait};

/// A node that reconnects sooner is waited for.
const AWAY_AFTER: Duration = Duration::from_secs(2);
/// A message names at most this many nodes with their reasons.
const MOST_NAMED: usize = 5;

/// The reason not to go on.
pub(crate) enum Lack {
    Passing(String),
    /// A node that the majority needs has tried to get the module, and has failed.
    Lasting(String),
}

impl Lack {
    pub(crate) fn wait_or(self, give_up: impl FnOnce(String) -> Next) -> Next {
        match self {
            Lack::Passing(reason) => wait(reason),
            Lack::Lasting(reason) => give_up(reason),
        }
    }
}

pub(crate) struct Holders<'a> {
    at: &'a Attempt<'a>,
    plugin: PluginId,
}

impl<'a> Holders<'a> {
    pub(crate) fn of(at: &'a Attempt<'a>, plugin: PluginId) -> Self {
        Holders { at, plugin }
    }

    fn has(&self, node: &str) -> bool {
        self.at.copy.has_plugin(node, &self.plugin)
    }

    fn is_away(&self, node: &str) -> bool {
        self.at.cx.observed.silence(node, self.at.cx.now) >= AWAY_AFTER
    }

    fn refusal(&self, node: &str) -> Option<&String> {
        self.at.copy.plugins.get(&self.plugin)?.refusals.get(node)
    }

    /// Why a node is not waited for.
    fn excuse(&self, node: &str) -> Option<String> {
        match self.is_away(node) {
            true => Some(format!("node {node} is down")),
            false => self.refusal(node).map(|reason| format!("node {node}: {reason}")),
        }
    }

    fn excuses<'n>(&self, nodes: impl Iterator<Item = &'n String>) -> String {
        Vec::from_iter(nodes.filter_map(|node| self.excuse(node)).take(MOST_NAMED)).join("; ")
    }

    /// Fails while one of these nodes is getting the module.
    pub(crate) fn check_arrived<'n>(
        &self,
        nodes: impl Iterator<Item = &'n String>,
    ) -> Result<(), Lack> {
        let coming = nodes.filter(|node| !self.has(node) && self.excuse(node).is_none());
        match Vec::from_iter(coming.map(String::as_str)).as_slice() {
            [] => Ok(()),
            coming => Err(Lack::Passing(format!("not there yet: {}", coming.join(", ")))),
        }
    }

    /// Fails if one of these nodes has failed to get the module.
    pub(crate) fn check_unrefused(&self, nodes: &[String]) -> Result<(), Lack> {
        let refusals = self.excuses(nodes.iter().filter(|node| self.refusal(node).is_some()));
        if refusals.is_empty() { Ok(()) } else { Err(Lack::Lasting(refusals)) }
    }

    /// Fails unless those of these nodes that have failed to get the module are a minority.
    pub(crate) fn check_few_refuse(&self, nodes: &[String]) -> Result<(), Lack> {
        let refusing = nodes.iter().filter(|node| self.refusal(node).is_some());
        if 2 * refusing.count() < nodes.len() { Ok(()) } else { self.check_unrefused(nodes) }
    }

    /// Fails unless all of these voters have the module, or a majority that is up.
    pub(crate) fn check_majority(&self, subject: &str, voters: &[String]) -> Result<(), Lack> {
        let able = voters.iter().filter(|node| self.has(node) && !self.is_away(node));
        if 2 * able.count() > voters.len() || voters.iter().all(|node| self.has(node)) {
            return Ok(());
        }
        self.check_arrived(voters.iter())?;
        let excuses = self.excuses(voters.iter());
        let reason = format!("{excuses}; so no majority of {subject} can run the module");
        let has_failed = |node: &String| self.refusal(node).is_some() && !self.is_away(node);
        Err(match voters.iter().any(has_failed) {
            true => Lack::Lasting(reason),
            false => Lack::Passing(reason),
        })
    }

    /// [`Self::check_majority`] for a group, in both halves of a joint configuration.
    pub(crate) fn check_voters(&self, shard: &ShardDescriptor) -> Result<(), Lack> {
        let subject = format!("the replicas of {}", shard.name);
        let mut halves = shard.membership.halves();
        halves.try_for_each(|half| self.check_majority(&subject, &shard.node_ids(half)))
    }

    /// Fails unless a shard may switch to the module.
    pub(crate) fn check_shard(&self, shard: &ShardDescriptor) -> Result<(), Lack> {
        self.check_arrived(shard.nodes.values())?;
        self.check_voters(shard)
    }

    /// Names those of these nodes that were left behind, if any were.
    pub(crate) fn warning<'n>(&self, nodes: impl Iterator<Item = &'n String>) -> Option<String> {
        let lacking = BTreeSet::from_iter(nodes.filter(|node| !self.has(node)));
        let excuses = self.excuses(lacking.into_iter());
        (!excuses.is_empty()).then(|| format!("not every node has the module yet: {excuses}"))
    }
}
