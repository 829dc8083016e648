//! The effect on a node's replicas of changes outside their logs: a snapshot install, the creation
//! (*founding*) of a group, or a removal.
//!
//! Invariant: no two replicas on a node own the same slot. Each function maps the local records to
//! new ones. The caller applies the result at once, and then deletes the data of
//! [unowned](crate::unowned) slots.

use raft_lite::{GroupId, ReplicaId, planted};

use crate::{
    record::{ApplyState, Phase, ReplicaState, ShardDescriptor, ShardRecord},
    shard_change::first_state,
    slots::{SlotRange, normalized, overlap, without},
};

/// The effect of a snapshot install on a node's replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Installed {
    /// The replica that gets the snapshot's state.
    pub record: ShardRecord,
    /// Replicas of shards that were merged into this one; they get tombstones in the same step.
    pub buried: Vec<(GroupId, ReplicaId)>,
    /// The slots that all these had before.
    pub before: Vec<SlotRange>,
}

/// Installs a snapshot of a shard as `replica`. Local replicas of shards that it absorbed are
/// removed, regardless of which shard owns their slots now.
///
/// # Errors
/// If another replica here owns slots that the snapshot covers: it has to change first.
pub fn install<'a>(
    snapshot: ShardDescriptor,
    replica: ReplicaId,
    here: impl IntoIterator<Item = &'a ShardRecord>,
) -> Result<Installed, GroupId> {
    let was_taken_in = |other: &ShardRecord| {
        matches!(other.phase, Phase::Frozen(frozen) if frozen.target == snapshot.group)
            && snapshot.absorbed.contains(&other.group)
            && !planted("absorbed shard outlives a snapshot")
    };
    let (mut buried, mut before) = (Vec::new(), Vec::new());
    for other in here {
        if other.group == snapshot.group {
            before.extend_from_slice(&other.slots);
        } else if was_taken_in(other) {
            buried.push((other.group, other.local.replica));
            before.extend_from_slice(&other.slots);
        } else if overlap(&other.slots, &snapshot.slots) && !planted("two local owners") {
            return Err(other.group);
        }
    }
    let local = ReplicaState { replica, started: false, applied_by_snapshot: true };
    Ok(Installed { record: ShardRecord { shard: snapshot, local }, buried, before })
}

/// The local replica that blocks a shard's creation by owning some of its slots.
pub fn bars_founding<'a>(
    record: &ShardDescriptor,
    here: impl IntoIterator<Item = &'a ShardRecord>,
) -> Option<&'a ShardRecord> {
    here.into_iter().find(|other| overlap(&other.slots, &record.slots))
}

/// The result of creating a group from another group's replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refounded {
    /// The new group's replica.
    pub record: ShardRecord,
    /// Its state before its first entry.
    pub state: ApplyState,
    /// The other replica, without the slots.
    pub old: ShardRecord,
}

/// Founds a group with the state of a replica here that is out of service for good. Its time begins
/// at `now_ms`, unless the replica's is later. `None` if the replica does not own the slots.
pub fn refound(
    mut record: ShardRecord,
    old: &ShardRecord,
    state: &ApplyState,
    now_ms: u64,
) -> Option<Refounded> {
    if !without(&record.slots, &old.slots).is_empty() {
        return None;
    }
    let asked = record.shard;
    // The replica may have applied more since the group was described, such as an activation.
    record.shard = ShardDescriptor {
        group: asked.group,
        name: asked.name,
        epoch: asked.epoch,
        slots: asked.slots,
        membership: asked.membership,
        nodes: asked.nodes,
        phase: asked.phase,
        index_base: asked.index_base.max(old.shown_index(state.applied.index)),
        absorbed: asked.absorbed,
        rebuilt_from: asked.rebuilt_from,
        lineage: asked.lineage,
        // A recovery forgets a previous plugin whose module is lost.
        previous: if asked.plugin == old.plugin { asked.previous } else { old.previous },
        ..old.shard.clone()
    };
    let time_ms = state.time_ms.max(now_ms);
    let slots = without(&old.slots, &record.slots);
    Some(Refounded {
        state: ApplyState { time_ms, ..first_state(state, record.group) },
        old: old.with_shard(ShardDescriptor { slots, ..old.shard.clone() }),
        record,
    })
}

/// Returns a removed replica's slots to the replica that it was rebuilt from, if that is still
/// here. The rebuild may have been rolled back while the new group was opening, so this may be the
/// only copy of the data. Otherwise the old replica is removed later, and the data with it.
pub fn gets_back<'a>(
    going: &ShardRecord,
    here: impl IntoIterator<Item = &'a ShardRecord>,
) -> Option<ShardRecord> {
    let old = here.into_iter().find(|other| Some(other.group) == going.rebuilt_from)?;
    let slots = normalized(old.slots.iter().chain(&going.slots).copied());
    Some(old.with_shard(ShardDescriptor { slots, ..old.shard.clone() }))
}
