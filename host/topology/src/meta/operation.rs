//! Operations: changes of the cluster that take several steps. This module has the parts that all
//! operations share; `kinds` has the fields and steps of each kind.

mod kinds;

use std::fmt;

use raft_lite::GroupId;

use super::request::Request;
use crate::{MergeId, SlotRange};

pub use kinds::{
    Activate, ActivateStep, AddPlugin, Create, CreateStep, Delete, Direction, Merge, MergeStep,
    MoveReplica, Rebuild, RebuildShard, RebuildShardStep, RebuildStep, RemoveNode, RemoveNodeStep,
    Split, Switch,
};

/// An operation on record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub id: u64,
    /// The caller's number for the request, or 0. A request with the same number begins nothing.
    pub request_id: u64,
    pub origin: Origin,
    pub kind: OperationKind,
    /// The number of steps taken.
    pub steps: u64,
    /// Its state, for people.
    pub message: String,
    /// Milliseconds since 1970.
    pub started_ms: u64,
    /// Milliseconds since 1970; 0 while it runs.
    pub ended_ms: u64,
    pub outcome: Outcome,
    /// An operator has asked for its rollback.
    pub cancelled: bool,
    /// The reason for which the controller rolls it back.
    pub fault: Option<String>,
}

/// The kinds of operation, each with its own fields and its next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperationKind {
    Create(Create),
    Split(Split),
    Move(MoveReplica),
    Merge(Merge),
    Delete(Delete),
    RemoveNode(RemoveNode),
    AddPlugin(AddPlugin),
    Activate(Activate),
    Rebuild(Rebuild),
    RebuildShard(RebuildShard),
}

/// The party that began an operation. It is displayed as the operation's reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    Operator,
    /// The balancer, for this reason.
    Balancer(String),
    /// The guard, for a replica that is out of service for this reason.
    Guard(String),
    /// The removal of this node.
    Removal(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Operator => write!(f, "user"),
            Origin::Balancer(reason) => write!(f, "balancer: {reason}"),
            Origin::Guard(reason) => write!(f, "guard: {reason}"),
            Origin::Removal(node) => write!(f, "node {node} is to be removed"),
        }
    }
}

/// Whether an operation has ended, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Running,
    Done,
    RolledBack,
}

impl Outcome {
    /// Its name, for people and programs.
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Running => "running",
            Outcome::Done => "done",
            Outcome::RolledBack => "rolled_back",
        }
    }
}

impl Operation {
    /// An operation before its first step, without a request id or a time.
    pub fn new(id: u64, kind: OperationKind, origin: Origin) -> Self {
        Operation {
            id,
            request_id: 0,
            origin,
            kind,
            steps: 0,
            message: String::new(),
            started_ms: 0,
            ended_ms: 0,
            outcome: Outcome::Running,
            cancelled: false,
            fault: None,
        }
    }

    pub fn is_running(&self) -> bool {
        self.outcome == Outcome::Running
    }

    /// Whether the balancer began it.
    pub fn is_automatic(&self) -> bool {
        matches!(self.origin, Origin::Balancer(_))
    }

    /// Whether it is to be rolled back.
    pub fn is_undone(&self) -> bool {
        self.cancelled || self.fault.is_some()
    }

    /// The reason for its rollback.
    pub fn why_undone(&self) -> &str {
        self.fault.as_deref().unwrap_or("it was cancelled")
    }

    /// The number under which it freezes, closes or retires a shard. In a merge each source and each
    /// attempt has a number of its own, higher than those before.
    pub fn merge(&self) -> MergeId {
        match &self.kind {
            OperationKind::Merge(merge) => {
                let merged = merge.source_names.len().saturating_sub(merge.sources.len());
                MergeId::new(self.id, merged as u64, merge.attempt)
            }
            _ => MergeId::new(self.id, 0, 0),
        }
    }

    /// Its purpose, in a few words.
    pub fn description(&self) -> String {
        self.kind.request().to_string()
    }
}

impl OperationKind {
    /// The request that began it.
    pub fn request(&self) -> Request {
        match self {
            Self::Create(Create { shard, nodes, .. }) => {
                Request::Create { shard: shard.clone(), nodes: nodes.clone() }
            }
            Self::Split(Split { shard, new_shard, .. }) => {
                Request::Split { shard: shard.clone(), new_shard: new_shard.clone() }
            }
            Self::Move(MoveReplica { shard, movement, .. }) => {
                Request::Move { shard: shard.clone(), movement: movement.clone() }
            }
            Self::Merge(Merge { shard, source_names, .. }) => {
                Request::Merge { shard: shard.clone(), sources: source_names.clone() }
            }
            Self::Delete(Delete { shard, force, .. }) => {
                Request::Delete { shard: shard.clone(), force: *force }
            }
            Self::RemoveNode(RemoveNode { node, .. }) => Request::RemoveNode { node: node.clone() },
            Self::AddPlugin(AddPlugin { plugin, version }) => {
                Request::AddPlugin { plugin: plugin.clone(), version: version.clone() }
            }
            Self::Activate(Activate { terms, direction: Direction::Forward, .. }) => {
                Request::ActivatePlugin(terms.clone())
            }
            Self::Activate(Activate { terms, direction: Direction::Back, .. }) => {
                let (plugin, shards) = (terms.plugin.clone(), terms.shards.clone());
                Request::RollBackPlugin { plugin, shards, force: terms.force }
            }
            Self::Rebuild(Rebuild { shard, node, .. }) => {
                Request::Rebuild { shard: shard.clone(), node: node.clone() }
            }
            Self::RebuildShard(RebuildShard { shard, from, force, .. }) => {
                Request::RebuildShard { shard: shard.clone(), from: from.clone(), force: *force }
            }
        }
    }

    /// The name of its next step, for people. The steps of one kind have different names.
    pub fn step_name(&self) -> &'static str {
        match self {
            Self::Create(create) => match (create.step, create.parent) {
                (CreateStep::Make, None) => "found",
                (CreateStep::Make, Some(_)) => "split",
                (CreateStep::Move, _) => "move",
            },
            Self::Split(_) => "split",
            Self::Move(_) => "move",
            Self::Merge(merge) => match merge.step {
                MergeStep::Align => "align",
                MergeStep::Prepare => "prepare",
                MergeStep::Freeze => "freeze",
                MergeStep::RollBack => "roll back",
            },
            Self::Delete(_) => "retire",
            Self::RemoveNode(removal) => match removal.step {
                RemoveNodeStep::Drain => "drain",
                RemoveNodeStep::Leave => "leave",
            },
            Self::AddPlugin(_) => "spread",
            Self::Activate(activate) => match activate.step {
                ActivateStep::Spread => "spread",
                ActivateStep::Activate => "activate",
                ActivateStep::Watch { .. } => "watch",
                ActivateStep::Revert => "revert",
            },
            Self::Rebuild(rebuild) => match rebuild.step {
                RebuildStep::Expel => "expel",
                RebuildStep::Readmit => "readmit",
            },
            Self::RebuildShard(rebuild) => match rebuild.step {
                RebuildShardStep::Refound => "found anew",
                RebuildShardStep::Respread => "spread",
            },
        }
    }

    /// The one existing group that it changes: for a merge, the target.
    pub fn group(&self) -> Option<GroupId> {
        match self {
            Self::Create(create) => create.parent,
            Self::Split(Split { parent: group, .. })
            | Self::Move(MoveReplica { group, .. })
            | Self::Merge(Merge { target: group, .. })
            | Self::Delete(Delete { group, .. })
            | Self::Rebuild(Rebuild { group, .. })
            | Self::RebuildShard(RebuildShard { group, .. }) => Some(*group),
            Self::RemoveNode(_) | Self::AddPlugin(_) | Self::Activate(_) => None,
        }
    }

    /// The group that it creates.
    pub fn child(&self) -> Option<GroupId> {
        match self {
            Self::Create(Create { child, .. })
            | Self::Split(Split { child, .. })
            | Self::RebuildShard(RebuildShard { child, .. }) => Some(*child),
            _ => None,
        }
    }

    /// The groups that no other operation may touch meanwhile. An operation on plugins holds none:
    /// each of its changes is valid at one epoch.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        let sources = match self {
            Self::Merge(merge) => merge.sources.as_slice(),
            _ => &[],
        };
        self.group().into_iter().chain(self.child()).chain(sources.iter().copied())
    }

    /// The name and the slots of the shard that it adds.
    pub fn new_shard(&self) -> Option<(&str, &[SlotRange])> {
        match self {
            Self::Create(Create { shard: name, slots, .. })
            | Self::Split(Split { new_shard: name, slots, .. }) => Some((name, slots)),
            _ => None,
        }
    }

    /// The node whose replicas it removes, rebuilds, or rebuilds a shard from.
    pub fn source_node(&self) -> Option<&str> {
        match self {
            Self::Move(moved) => moved.movement.from(),
            Self::RemoveNode(RemoveNode { node, .. })
            | Self::Rebuild(Rebuild { node, .. })
            | Self::RebuildShard(RebuildShard { from: node, .. }) => Some(node),
            _ => None,
        }
    }

    /// The group of which it moves or adds a replica to this node.
    pub fn brings_to(&self, node: &str) -> Option<GroupId> {
        match self {
            Self::Move(moved) if moved.movement.to() == Some(node) => Some(moved.group),
            _ => None,
        }
    }

    /// Takes over the fields that a step may change. False, with no effect, if `after` is of another
    /// kind.
    pub(super) fn advance(&mut self, after: Self) -> bool {
        match (self, after) {
            (Self::Create(own), Self::Create(after)) => own.step = after.step,
            (Self::Merge(own), Self::Merge(after)) => {
                (own.step, own.sources, own.attempt) = (after.step, after.sources, after.attempt);
            }
            (Self::RemoveNode(own), Self::RemoveNode(after)) => own.step = after.step,
            (Self::Activate(own), Self::Activate(after)) => {
                (own.step, own.switched) = (after.step, after.switched);
            }
            (Self::Rebuild(own), Self::Rebuild(after)) => own.step = after.step,
            (Self::RebuildShard(own), Self::RebuildShard(after)) => own.step = after.step,
            (Self::Split(_), Self::Split(_))
            | (Self::Move(_), Self::Move(_))
            | (Self::Delete(_), Self::Delete(_))
            | (Self::AddPlugin(_), Self::AddPlugin(_)) => {}
            _ => return false,
        }
        true
    }
}
