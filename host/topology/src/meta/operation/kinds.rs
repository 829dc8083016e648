//! The fields and steps of each kind of operation. A `step` is the one to take next; a kind without one
//! has a single step. A `shard` is the name of the shard in the request.

use std::collections::BTreeMap;

use raft_lite::{GroupId, Membership};

use super::Operation;
use crate::{
    Allowance, MergeId, Phase, PluginId, Previous, ShardChange, ShardDescriptor, SlotRange,
    first_replica,
    meta::{Activation, MetaState, Movement},
    node_number,
};

/// Creates a shard on the given nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Create {
    pub shard: String,
    pub nodes: Vec<String>,
    /// The group that it is split off, unless its slots had no owner.
    pub parent: Option<GroupId>,
    pub child: GroupId,
    pub slots: Vec<SlotRange>,
    pub step: CreateStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateStep {
    /// Splits the parent, or founds the first replica if there is no parent.
    Make,
    /// Opens the shard, and moves its replicas to their nodes.
    Move,
}

impl Create {
    /// Whether its next step founds the first replica.
    pub fn is_founding(&self) -> bool {
        self.step == CreateStep::Make && self.parent.is_none()
    }

    /// The new shard with its first replica on `node`. It is closed until it is opened.
    pub fn first_record(
        &self,
        state: &MetaState,
        creation: MergeId,
        node: &str,
        plugin: PluginId,
    ) -> ShardDescriptor {
        let (group, number) = (self.child, node_number(node));
        let epochs = state.shards.values().map(|shard| shard.epoch);
        ShardDescriptor {
            group,
            name: self.shard.clone(),
            epoch: epochs.fold(state.last_epoch, Ord::max).next(),
            slots: self.slots.clone(),
            membership: Membership::of_voters([(first_replica(group), number)].into()),
            nodes: [(number, node.to_owned())].into(),
            plugin,
            phase: Phase::Creating { creation },
            // Beyond the indexes that earlier owners of its slots have shown.
            index_base: state.last_index.saturating_add(1),
            ..ShardDescriptor::default()
        }
    }
}

/// Gives `slots` to a new shard on the same nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    pub shard: String,
    pub new_shard: String,
    pub parent: GroupId,
    pub child: GroupId,
    pub slots: Vec<SlotRange>,
}

/// Moves, adds or removes a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveReplica {
    pub shard: String,
    pub group: GroupId,
    pub movement: Movement,
}

/// Merges shards into a target, one after the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merge {
    pub shard: String,
    pub source_names: Vec<String>,
    pub target: GroupId,
    /// The groups that are still to be merged, the next one first.
    pub sources: Vec<GroupId>,
    /// The number of failed attempts with the next source.
    pub attempt: u64,
    pub step: MergeStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeStep {
    /// Moves the source's replicas to the target's nodes.
    Align,
    /// Bars other changes of the target.
    Prepare,
    /// Freezes the source, and has the target absorb it.
    Freeze,
    /// Cancels the attempt at the target, and unfreezes the source.
    RollBack,
}

/// Retires a shard and ends its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delete {
    pub shard: String,
    pub group: GroupId,
    /// Whether data may be lost.
    pub force: bool,
}

impl Delete {
    /// The change that its operation asks of the shard. After a cancellation, that change voids any
    /// `Retire` of a controller that lags behind.
    pub fn retirement(&self, operation: &Operation) -> ShardChange {
        match operation.cancelled {
            true => ShardChange::Unfreeze { merge: operation.merge() },
            false => ShardChange::Retire { deletion: operation.merge(), force: self.force },
        }
    }
}

/// Moves all replicas off a node, and removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoveNode {
    pub node: String,
    pub step: RemoveNodeStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoveNodeStep {
    Drain,
    Leave,
}

/// Brings a plugin to all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddPlugin {
    pub plugin: String,
    pub version: String,
}

/// Switches shards to a plugin, or back from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Activate {
    pub terms: Activation,
    pub direction: Direction,
    /// The slots of the shards that the request named.
    pub slots: Vec<SlotRange>,
    /// The groups that it has switched, or is about to.
    pub switched: BTreeMap<GroupId, Switch>,
    pub step: ActivateStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// An activation: shards switch to the plugin in the terms.
    Forward,
    /// A rollback: shards that run the plugin in the terms switch to their previous one.
    Back,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActivateStep {
    /// Waits until the shards' nodes have the plugin.
    Spread,
    /// Switches the next shard.
    Activate,
    /// Watches the canary until this time, in milliseconds since 1970.
    Watch { until_ms: u64 },
    /// Undoes the next switch.
    Revert,
}

/// The switch of one shard, with all that its undo needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Switch {
    pub from: PluginId,
    pub to: PluginId,
    /// The index at which it took effect, as plugins see indexes; `None` until then.
    pub index: Option<u64>,
    pub allowance_before: Allowance,
    /// The target of a rollback before the switch.
    pub previous_before: Previous,
    pub slots_before: Vec<SlotRange>,
    /// The shard was the canary, and passed without proving much: the reason.
    pub warning: Option<String>,
}

impl Switch {
    /// The switch of a shard, before it has taken effect.
    pub fn of(shard: &ShardDescriptor, to: PluginId) -> Self {
        Switch {
            from: shard.plugin,
            to,
            index: None,
            allowance_before: shard.allowance,
            previous_before: Previous {
                plugin: shard.previous,
                allowance: shard.previous_allowance,
            },
            slots_before: shard.slots.clone(),
            warning: None,
        }
    }

    /// Whether the switch or its undo needs a plugin.
    pub fn needs(&self, plugin: &PluginId) -> bool {
        [Some(self.from), Some(self.to), self.previous_before.plugin].contains(&Some(*plugin))
    }
}

/// Rebuilds a node's replica from the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebuild {
    pub shard: String,
    pub group: GroupId,
    pub node: String,
    pub step: RebuildStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebuildStep {
    /// Removes the node's replica.
    Expel,
    /// Adds a new one.
    Readmit,
}

/// Replaces the group of a shard that can have no leader by a new one, from the replica on `from`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuildShard {
    pub shard: String,
    pub group: GroupId,
    pub child: GroupId,
    pub from: String,
    /// Whether unreachable nodes count as gone for good.
    pub force: bool,
    /// The nodes of the old group.
    pub nodes: Vec<String>,
    pub step: RebuildShardStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebuildShardStep {
    /// Founds the new group, closed.
    Refound,
    /// Opens it, and brings it to the other nodes.
    Respread,
}
