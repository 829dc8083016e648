//! Requests for operations. A request names shards and nodes; `begin` checks it and gives it groups.

use std::fmt;

use super::{begin::invalid, command::MetaError};
use crate::Allowance;

/// The most fuel that shards can give each command: forty times the default, a few seconds.
const MAX_FUEL_PER_COMMAND: u64 = 4_000_000_000;
/// The most memory that shards can give an instance: sixteen times the default.
const MAX_INSTANCE_BYTES: u64 = 1 << 30;

/// A request for an operation. It is displayed as the operation's description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Creates a shard in slots without an owner, or else in half of another shard's.
    Create { shard: String, nodes: Vec<String> },
    /// Gives half of a shard's slots to a new shard.
    Split { shard: String, new_shard: String },
    /// Moves, adds or removes a replica.
    Move { shard: String, movement: Movement },
    /// Merges shards into `shard`.
    Merge { shard: String, sources: Vec<String> },
    /// Deletes a shard. One with data requires `force`.
    Delete { shard: String, force: bool },
    /// Moves all replicas off a node, and removes it.
    RemoveNode { node: String },
    /// Brings a plugin to all nodes.
    AddPlugin { plugin: String, version: String },
    /// Switches shards to a plugin.
    ActivatePlugin(Activation),
    /// Switches shards that run `plugin` back to their previous one. No shards means all.
    RollBackPlugin { plugin: String, shards: Vec<String>, force: bool },
    /// Rebuilds a node's replica from the others.
    Rebuild { shard: String, node: String },
    /// Rebuilds a shard that can have no leader from its replica on `from`.
    RebuildShard { shard: String, from: String, force: bool },
}

/// The node that loses a replica, the node that gets one, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Movement {
    Migrate { from: String, to: String },
    Add { to: String },
    Remove { from: String },
}

/// The terms of a switch of plugins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Activation {
    pub plugin: String,
    pub version: String,
    /// No shards means all.
    pub shards: Vec<String>,
    pub canary: Option<Canary>,
    /// Fuel for each command; 0 for the default.
    pub fuel: u64,
    /// Bytes of memory of an instance; 0 for the default.
    pub memory_bytes: u64,
    /// Whether data that the plugin does not migrate may be lost.
    pub force: bool,
}

/// The shard that runs a plugin first, and alone for a while.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Canary {
    pub shard: String,
    pub watch_ms: u64,
}

impl Request {
    /// The name of its kind, for people and programs.
    pub fn name(&self) -> &'static str {
        match self {
            Request::Create { .. } => "create",
            Request::Split { .. } => "split",
            Request::Move { movement: Movement::Migrate { .. }, .. } => "migrate",
            Request::Move { movement: Movement::Add { .. }, .. } => "add_replica",
            Request::Move { movement: Movement::Remove { .. }, .. } => "remove_replica",
            Request::Merge { .. } => "merge",
            Request::Delete { .. } => "delete",
            Request::RemoveNode { .. } => "remove_node",
            Request::AddPlugin { .. } => "add_plugin",
            Request::ActivatePlugin(_) => "activate_plugin",
            Request::RollBackPlugin { .. } => "roll_back_plugin",
            Request::Rebuild { .. } => "rebuild",
            Request::RebuildShard { .. } => "rebuild_shard",
        }
    }

    /// The one existing shard that it changes: for a merge, the target.
    pub fn shard(&self) -> Option<&str> {
        match self {
            Request::Split { shard, .. }
            | Request::Move { shard, .. }
            | Request::Merge { shard, .. }
            | Request::Delete { shard, .. }
            | Request::Rebuild { shard, .. }
            | Request::RebuildShard { shard, .. } => Some(shard),
            Request::Create { .. }
            | Request::RemoveNode { .. }
            | Request::AddPlugin { .. }
            | Request::ActivatePlugin(_)
            | Request::RollBackPlugin { .. } => None,
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let on = |shards: &[String]| match shards {
            [] => "all shards".to_owned(),
            some => some.join(", "),
        };
        match self {
            Request::Create { shard, nodes } => write!(f, "create {shard} on {}", nodes.join(", ")),
            Request::Split { shard, new_shard } => {
                write!(f, "split {shard} into {shard} and {new_shard}")
            }
            Request::Move { shard, movement } => match movement {
                Movement::Migrate { from, to } => write!(f, "migrate {shard} from {from} to {to}"),
                Movement::Add { to } => write!(f, "add a replica of {shard} on {to}"),
                Movement::Remove { from } => write!(f, "remove the replica of {shard} on {from}"),
            },
            Request::Merge { shard, sources } => {
                write!(f, "merge {} into {shard}", sources.join(", "))
            }
            Request::Delete { shard, force: true } => write!(f, "delete {shard} with its data"),
            Request::Delete { shard, force: false } => write!(f, "delete {shard}"),
            Request::RemoveNode { node } => write!(f, "remove {node}"),
            Request::AddPlugin { plugin, version } => write!(f, "add plugin {plugin} {version}"),
            Request::ActivatePlugin(Activation { plugin, version, shards, .. }) => {
                write!(f, "activate plugin {plugin} {version} on {}", on(shards))
            }
            Request::RollBackPlugin { plugin, shards, .. } => {
                write!(f, "roll back plugin {plugin} on {}", on(shards))
            }
            Request::Rebuild { shard, node } => {
                write!(f, "rebuild the replica of {shard} on {node}")
            }
            Request::RebuildShard { shard, from, .. } => {
                write!(f, "rebuild {shard} from its replica on {from}")
            }
        }
    }
}

impl Movement {
    /// The node that loses its replica.
    pub fn from(&self) -> Option<&str> {
        match self {
            Movement::Migrate { from, .. } | Movement::Remove { from } => Some(from),
            Movement::Add { .. } => None,
        }
    }

    /// The node that gets a replica.
    pub fn to(&self) -> Option<&str> {
        match self {
            Movement::Migrate { to, .. } | Movement::Add { to } => Some(to),
            Movement::Remove { .. } => None,
        }
    }
}

impl Activation {
    /// The limits that it gives each command.
    pub fn allowance(&self) -> Allowance {
        Allowance { fuel: self.fuel, memory_bytes: self.memory_bytes, ..Allowance::default() }
    }

    /// Checks its fuel and memory.
    ///
    /// # Errors
    /// If one of them is above its ceiling.
    pub fn check_limits(&self) -> Result<(), MetaError> {
        // Other shards wait while a command runs, and nothing but its fuel ends it.
        let limits = [
            ("fuel", self.fuel, MAX_FUEL_PER_COMMAND),
            ("memory_bytes", self.memory_bytes, MAX_INSTANCE_BYTES),
        ];
        if let Some((field, asked, most)) = limits.into_iter().find(|(_, n, most)| n > most) {
            return invalid(field, format!("{field} is {asked}, and can be at most {most}"));
        }
        Ok(())
    }
}
