//! Changes of a shard itself: split, merge, deletion. Each is one entry in a shard's
//! log, valid at exactly the epoch it was proposed at.
//!
//! Invariants:
//! - every change that takes effect raises the epoch, which voids changes proposed before it;
//! - of all shards that ever owned a slot, the one with the highest epoch owns it: a split's child
//!   begins at its parent's new epoch, and a merge's target exceeds both epochs;
//! - the target's log alone decides a merge: `Absorb` is valid only while `Prepare` stands,
//!   `Cancel` ends that permanently, and an ended merge never begins again;
//! - a deletion that was cancelled never takes effect;
//! - a split creates a group newer than all that its slots belonged to, so a stale proposer cannot
//!   recreate an ended shard;
//! - a shard that is new, frozen, prepared, closed or retired changes in no other way;
//! - no change moves a slot to another keyspace;
//! - session time never goes back, even if the shard's time is set back.

mod encoding;
mod scope;

use std::collections::BTreeSet;

use bytes::Bytes;
use raft_lite::{GroupId, Index, Membership, ReplicaId, planted};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    record::{
        Allowance, ApplyState, Frozen, MergeId, Phase, PluginId, ShardDescriptor, ShardRecord,
        first_replica,
    },
    replace::ReplaceStep,
    restore::{BackupId, RestoreStep},
    slots::{SlotRange, normalized, without},
};

/// The most absorbed groups that a shard remembers.
pub(super) const ABSORBED_KEPT: usize = 256;

/// A change of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardChange {
    /// Slots go to a new shard with replicas on the same nodes.
    Split {
        /// The new shard's group.
        child: GroupId,
        /// Its name.
        name: String,
        /// Its slots.
        slots: Vec<SlotRange>,
    },
    /// Another shard is about to be merged into this one.
    Prepare {
        /// The merge.
        merge: MergeId,
        /// The exact set of nodes on which both shards must have their replicas.
        nodes: BTreeSet<String>,
    },
    /// This shard is about to be merged into another.
    Freeze {
        /// The merge.
        merge: MergeId,
        /// The other shard.
        target: GroupId,
        /// As in `Prepare`.
        nodes: BTreeSet<String>,
    },
    /// Merges a shard, all of whose replicas are frozen, into this one.
    Absorb {
        /// The merge.
        merge: MergeId,
        /// The other shard.
        source: GroupId,
        /// Index of the entry that froze it.
        frozen_at: Index,
    },
    /// Ends a merge on the target's side, unless it is done.
    Cancel {
        /// The merge.
        merge: MergeId,
        /// The shard that was to be merged into this one.
        source: GroupId,
    },
    /// Ends a merge on the source's side, or opens a new or closed shard.
    Unfreeze {
        /// The merge.
        merge: MergeId,
    },
    /// Closes the shard if it is empty. Unlike `Retire` it can be undone.
    Close {
        /// As in `Retire`.
        deletion: MergeId,
    },
    /// Ends the shard.
    Retire {
        /// The deletion, numbered as merges are: an `Unfreeze` of this number cancels it for good.
        deletion: MergeId,
        /// Even if there is data in it.
        force: bool,
    },
    /// Switches the plugin for the commands after this entry.
    Activate {
        /// The plugin.
        plugin: PluginId,
        /// The new resource limits of each command.
        allowance: Allowance,
        /// The configuration from then on.
        config: Bytes,
        /// Even if the plugin does not migrate the existing data.
        force: bool,
        /// If this undoes an activation, the rollback target from before it. Otherwise the outgoing
        /// plugin becomes the rollback target.
        restores: Option<Previous>,
    },
    /// Sets the shard's time, forward or back.
    SetTime {
        /// Milliseconds since 1970.
        time_ms: u64,
    },
    /// A step of filling the shard from a backup.
    Restore { backup: BackupId, step: RestoreStep },
    /// A step of emptying it for a backup. Requires feature level 6.
    Replace(ReplaceStep),
    /// Ends its pause. Requires feature level 6.
    Resume,
}

/// The target of a shard's rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Previous {
    /// The plugin that it ran before, if any.
    pub plugin: Option<PluginId>,
    /// The limits that this plugin had.
    pub allowance: Allowance,
    /// Its configuration.
    pub config: Bytes,
}

/// Why a change has no effect; the same on all replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[repr(u32)]
pub enum Refusal {
    /// The shard takes part in a merge, or is being deleted.
    #[error("the shard takes part in a merge, or is being deleted")]
    Busy = 1,
    /// Its members are changing, or not all have a vote.
    #[error("the shard's replicas are changing")]
    Unsettled = 2,
    /// Its replicas are not on the expected nodes.
    #[error("the shard's replicas are on other nodes")]
    OtherNodes = 3,
    /// It does not own the slots, or would be left without any.
    #[error("the shard does not own these slots, or would be left without any")]
    WrongSlots = 4,
    /// The merge or deletion was cancelled, or is over.
    #[error("the change was cancelled")]
    Cancelled = 5,
    /// The merge is done.
    #[error("the merge is done")]
    Absorbed = 6,
    /// There is data in it.
    #[error("the shard is not empty")]
    NotEmpty = 7,
    /// It already runs this plugin with these settings.
    #[error("the shard runs this plugin already")]
    Active = 8,
    /// The state cannot be migrated.
    #[error("the shard's state can not be carried over")]
    Migration = 9,
    /// The merge's source has a different plugin, limits or configuration.
    #[error("the shards run different plugins")]
    OtherPlugin = 10,
    /// The split's child group is not new.
    #[error("the new shard was made before")]
    OldGroup = 11,
    /// The merge's source belongs to another keyspace.
    #[error("the shards belong to different keyspaces")]
    OtherKeyspace = 12,
}

impl Refusal {
    /// The reason that a number stands for.
    pub fn from_number(number: u32) -> Option<Self> {
        let all = [
            Refusal::Busy,
            Refusal::Unsettled,
            Refusal::OtherNodes,
            Refusal::WrongSlots,
            Refusal::Cancelled,
            Refusal::Absorbed,
            Refusal::NotEmpty,
            Refusal::Active,
            Refusal::Migration,
            Refusal::OtherPlugin,
            Refusal::OldGroup,
            Refusal::OtherKeyspace,
        ];
        all.into_iter().find(|refusal| *refusal as u32 == number)
    }
}

/// The effect of a change on a node's replicas. Only the data in `lost` is touched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed {
    /// The shard.
    pub record: ShardRecord,
    /// Its state.
    pub state: ApplyState,
    /// The replica here of the shard that a split made, and its state before its first entry.
    pub child: Option<(ShardRecord, ApplyState)>,
    /// The local replica of the absorbed shard, which is removed.
    pub absorbed: Option<(GroupId, ReplicaId)>,
    /// Slots that the change gave to no local replica. Their data is deleted unless another local
    /// replica owns them.
    pub lost: Vec<SlotRange>,
}

/// The node-local state that a change reads beyond its own shard.
pub trait Surroundings {
    /// The replica on this node of another shard.
    fn shard(&self, group: GroupId) -> Option<ShardRecord>;
    /// The newest replica of a group that was removed from this node.
    fn last_removed(&self, group: GroupId) -> Option<ReplicaId>;
    /// Whether the shard's slots hold no plugin data.
    fn is_empty(&self, record: &ShardDescriptor) -> Result<bool, String>;
}

impl ShardChange {
    /// Applies the change to a shard, whose `state` is that after the entry.
    ///
    /// # Errors
    /// The outer error halts the replica: an invariant that all replicas rely on is broken here.
    /// The inner one is the entry's outcome.
    pub fn applied_to(
        &self,
        record: &ShardRecord,
        mut state: ApplyState,
        around: &dyn Surroundings,
    ) -> Result<Result<Changed, Refusal>, String> {
        let mut after = ShardDescriptor { epoch: record.epoch.next(), ..record.shard.clone() };
        let (mut child, mut absorbed, mut lost) = (None, None, Vec::new());
        match self {
            ShardChange::Split { child: group, name, slots } => {
                if let Err(refusal) = check_settled(record, None) {
                    return Ok(Err(refusal));
                }
                if *group <= record.last_group.max(record.group) && !planted("shard is made twice")
                {
                    return Ok(Err(Refusal::OldGroup));
                }
                after.last_group = *group;
                after.slots = without(&record.slots, slots);
                let is_part = without(slots, &record.slots).is_empty() && !slots.is_empty();
                if !is_part || after.slots.is_empty() {
                    return Ok(Err(Refusal::WrongSlots));
                }
                let born = child_of(record, &state, *group, name, slots)?;
                // Before this replica applied the split, the child may have been removed here, or
                // created by a later snapshot that no longer has these slots.
                let was_here =
                    around.last_removed(*group).is_some_and(|last| born.local.replica <= last)
                        && !planted("removed child is born again");
                if was_here || around.shard(*group).is_some() {
                    lost = born.shard.slots;
                } else {
                    child = Some((born, first_state(&state, *group)));
                }
            }
            ShardChange::Prepare { merge, nodes } => {
                if let Err(refusal) = check_merge(record, *merge, nodes) {
                    return Ok(Err(refusal));
                }
                after.phase = Phase::Prepared { merge: *merge };
            }
            ShardChange::Freeze { merge, target, nodes } => {
                if let Err(refusal) = check_merge(record, *merge, nodes) {
                    return Ok(Err(refusal));
                }
                after.phase = Phase::Frozen(Frozen {
                    merge: *merge,
                    target: *target,
                    epoch: after.epoch,
                    index: state.applied.index,
                    time_ms: state.time_ms,
                    state_hash: state.state_hash,
                });
            }
            ShardChange::Absorb { merge, source, frozen_at } => {
                let is_prepared = record.phase == (Phase::Prepared { merge: *merge });
                if !is_prepared && !planted("absorb after cancel") {
                    return Ok(Err(match record.absorbed.contains(source) {
                        true => Refusal::Absorbed,
                        false => Refusal::Cancelled,
                    }));
                }
                let taken = frozen_source(around, *source, *merge, *frozen_at)?;
                if !taken.0.shares_keyspace(record) {
                    return Ok(Err(Refusal::OtherKeyspace));
                }
                if !taken.0.runs_like(record) {
                    return Ok(Err(Refusal::OtherPlugin));
                }
                take_in(&mut after, &mut state, &taken);
                after.end(*merge);
                absorbed = Some((*source, taken.0.local.replica));
            }
            // A serving shard also records the merge as ended, which voids a pending or late
            // `Prepare` or `Freeze`. Other phases refuse those anyway.
            ShardChange::Cancel { merge, source } => match record.phase {
                _ if record.absorbed.contains(source) => return Ok(Err(Refusal::Absorbed)),
                Phase::Prepared { merge: prepared } if prepared == *merge => after.end(*merge),
                Phase::Serving => after.end(*merge),
                _ => return Ok(Err(Refusal::Busy)),
            },
            ShardChange::Unfreeze { merge } => match record.phase {
                Phase::Creating { creation: held }
                | Phase::Closed { deletion: held }
                | Phase::Frozen(Frozen { merge: held, .. })
                    if held == *merge || planted("another merge unfreezes") =>
                {
                    after.end(*merge);
                }
                Phase::Serving => after.end(*merge),
                _ => return Ok(Err(Refusal::Busy)),
            },
            ShardChange::Close { deletion } => match check_end(record, *deletion, false, around)? {
                Ok(()) => after.phase = Phase::Closed { deletion: *deletion },
                Err(refusal) => return Ok(Err(refusal)),
            },
            ShardChange::Retire { deletion, force } => {
                match check_end(record, *deletion, *force, around)? {
                    Ok(()) => after.phase = Phase::Retired,
                    Err(refusal) => return Ok(Err(refusal)),
                }
            }
            ShardChange::Activate { plugin, allowance, config, restores, .. } => {
                if let Err(refusal) =
                    after.activate(*plugin, *allowance, config, state.applied.index)
                {
                    return Ok(Err(refusal));
                }
                if let Some(previous) = restores {
                    after.previous = previous.plugin;
                    after.previous_allowance = previous.allowance;
                    after.previous_config = previous.config.clone();
                }
            }
            ShardChange::SetTime { time_ms } => {
                if !record.may_change() {
                    return Ok(Err(Refusal::Busy));
                }
                let of_sessions = record.session_time(state.time_ms);
                if !planted("time of sessions goes back") {
                    after.session_ahead_ms = of_sessions.saturating_sub(*time_ms);
                }
                after.timed_since = after.epoch;
                state.time_ms = *time_ms;
            }
            ShardChange::Restore { backup, step } => {
                if let Err(refusal) = step.take(*backup, &mut after, &mut state, around)? {
                    return Ok(Err(refusal));
                }
            }
            ShardChange::Replace(step) => {
                if let Err(refusal) = step.take(&mut after, &mut state) {
                    return Ok(Err(refusal));
                }
            }
            // All replicas of a merge's target have to find the same source.
            ShardChange::Resume if !record.may_change() => return Ok(Err(Refusal::Busy)),
            ShardChange::Resume => after.is_paused = false,
        }
        Ok(Ok(Changed { record: record.with_shard(after), state, child, absorbed, lost }))
    }

    /// The plugin whose module a replica needs for the change.
    pub fn plugin(&self) -> Option<PluginId> {
        match self {
            ShardChange::Activate { plugin, .. } => Some(*plugin),
            ShardChange::Replace(ReplaceStep::Clear(clearing)) => Some(clearing.terms.plugin),
            _ => None,
        }
    }
}

impl ShardDescriptor {
    /// The shard runs a plugin within an allowance after the entry at `index`.
    fn activate(
        &mut self,
        plugin: PluginId,
        allowance: Allowance,
        config: &Bytes,
        index: Index,
    ) -> Result<(), Refusal> {
        if !self.may_change() {
            return Err(Refusal::Busy);
        }
        if self.plugin != plugin {
            (self.previous, self.previous_allowance) = (Some(self.plugin), self.allowance);
            self.previous_config = std::mem::replace(&mut self.config, config.clone());
            // It rises in an undo too: it shows which replicas may still find a module in their logs.
            self.activated_at = self.shown_index(index);
            (self.plugin, self.allowance) = (plugin, allowance);
            return Ok(());
        }
        // Other limits do not make a plugin deterministic.
        let fresh_instances = allowance.fresh_instances || self.allowance.fresh_instances;
        let allowance = Allowance { fresh_instances, ..allowance };
        if self.allowance == allowance && self.config == config {
            return Err(Refusal::Active);
        }
        (self.allowance, self.config) = (allowance, config.clone());
        Ok(())
    }

    /// Ends a merge here, and resumes serving.
    fn end(&mut self, merge: MergeId) {
        self.phase = Phase::Serving;
        self.last_merge = self.last_merge.max(merge);
    }
}

/// Whether a shard can be closed or retired. The errors are those of [`ShardChange::applied_to`].
fn check_end(
    record: &ShardDescriptor,
    deletion: MergeId,
    force: bool,
    around: &dyn Surroundings,
) -> Result<Result<(), Refusal>, String> {
    if deletion <= record.last_merge && !planted("cancelled deletion takes effect") {
        return Ok(Err(Refusal::Cancelled));
    }
    Ok(match record.check_deletion(force) {
        Ok(()) if !force && !around.is_empty(record)? => Err(Refusal::NotEmpty),
        checked => checked,
    })
}

/// Whether a shard can take part in a merge with another one on these nodes.
fn check_merge(
    record: &ShardDescriptor,
    merge: MergeId,
    nodes: &BTreeSet<String>,
) -> Result<(), Refusal> {
    if merge <= record.last_merge && !planted("merge begins again") {
        return Err(Refusal::Cancelled);
    }
    check_settled(record, Some(nodes))
}

/// Whether a shard serves, with voters only, on these nodes if any are named.
pub(crate) fn check_settled(
    record: &ShardDescriptor,
    nodes: Option<&BTreeSet<String>>,
) -> Result<(), Refusal> {
    if !record.may_change() {
        return Err(Refusal::Busy);
    }
    let settled = record.settled_nodes().ok_or(Refusal::Unsettled)?;
    let is_there = |nodes: &BTreeSet<String>| settled.iter().copied().eq(nodes.iter());
    match nodes.is_none_or(is_there) {
        true => Ok(()),
        false => Err(Refusal::OtherNodes),
    }
}

/// The local replica of a split's child. Its log is new, but the index that the plugin sees
/// continues from the parent's.
fn child_of(
    parent: &ShardRecord,
    state: &ApplyState,
    group: GroupId,
    name: &str,
    slots: &[SlotRange],
) -> Result<ShardRecord, String> {
    let nodes = parent.membership.voters.values().copied();
    let ids = (first_replica(group).0..).map(ReplicaId);
    let membership = Membership::of_voters(ids.zip(nodes).collect());
    let node = parent.membership.node_of(parent.local.replica);
    let replica = node.and_then(|node| membership.replica_on(node));
    let replica = replica.ok_or("a split's child has no replica here")?;
    let child = ShardDescriptor {
        group,
        name: name.to_owned(),
        epoch: parent.epoch.after(u64::from(!planted("child is no newer than its parent"))),
        slots: slots.to_vec(),
        membership,
        nodes: parent.nodes.clone(),
        plugin: parent.plugin,
        allowance: parent.allowance,
        previous: parent.previous,
        previous_allowance: parent.previous_allowance,
        activated_at: parent.activated_at,
        index_base: match planted("index goes back in a split") {
            true => 0,
            false => parent.shown_index(state.applied.index),
        },
        session_ahead_ms: parent.session_ahead_ms,
        lineage: parent.lineage,
        keyspace: parent.keyspace,
        config: parent.config.clone(),
        previous_config: parent.previous_config.clone(),
        is_paused: parent.is_paused,
        ..ShardDescriptor::default()
    };
    Ok(child.into_record(replica))
}

/// A child's state before its first entry.
pub(crate) fn first_state(parent: &ApplyState, child: GroupId) -> ApplyState {
    let state_hash = xxh3_64_with_seed(&child.0.to_le_bytes(), parent.state_hash);
    ApplyState { time_ms: parent.time_ms, state_hash, ..ApplyState::INITIAL }
}

/// The replica of a merge's source that is on this node: every node reported it frozen,
/// and it can not have changed since.
fn frozen_source(
    around: &dyn Surroundings,
    source: GroupId,
    merge: MergeId,
    frozen_at: Index,
) -> Result<(ShardRecord, Frozen), String> {
    let record = around.shard(source).ok_or_else(|| format!("group {source} is not here"))?;
    match record.phase {
        Phase::Frozen(frozen) if frozen.merge == merge && frozen.index == frozen_at => {
            Ok((record, frozen))
        }
        phase => Err(format!("group {source}, which is to be taken in, is {phase:?}")),
    }
}

fn take_in(
    target: &mut ShardDescriptor,
    state: &mut ApplyState,
    (source, frozen): &(ShardRecord, Frozen),
) {
    target.slots = normalized(target.slots.iter().chain(&source.slots).copied());
    // Use the source's epoch at the freeze: its current one may differ between nodes.
    if !planted("absorb stays behind the source's epoch") {
        target.epoch = target.epoch.max(frozen.epoch.next());
    }
    target.last_group = target.last_group.max(source.last_group).max(source.group);
    target.allowance.fresh_instances |= source.allowance.fresh_instances;
    target.lineage = target.lineage.merged_with(source.lineage);
    target.is_paused |= source.is_paused;
    target.absorbed.push(source.group);
    let surplus = target.absorbed.len().saturating_sub(ABSORBED_KEPT);
    target.absorbed.drain(..surplus);
    let shown = source.shown_index(frozen.index);
    target.index_base = target.index_base.max(shown.saturating_sub(state.applied.index.0));
    let of_sessions = target.session_time(state.time_ms).max(source.session_time(frozen.time_ms));
    state.time_ms = state.time_ms.max(frozen.time_ms);
    target.session_ahead_ms = of_sessions - state.time_ms;
    state.state_hash = xxh3_64_with_seed(&frozen.state_hash.to_le_bytes(), state.state_hash);
}

#[cfg(test)]
mod tests;
