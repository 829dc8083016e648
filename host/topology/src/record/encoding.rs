//! Records and descriptors as they are stored and sent: one message serves both.

use std::collections::BTreeMap;

use prost::Message;
use raft_kv_formats::stored;
use raft_lite::{Epoch, GroupId, Index, Membership, NodeId, ReplicaId};

use super::{
    Allowance, Frozen, MergeId, Phase, ReplicaState, ShardDescriptor, ShardRecord, node_number,
};
use crate::{
    keyspace::Keyspace,
    lineage::{Generation, Lineage},
    restore::BackupId,
    slots::{MAX_SLOTS, Slot, SlotRange, flattened},
};

/// [`Phase::Creating`] is stored as this freeze. No real one has epoch 0.
const CREATING: stored::Frozen =
    stored::Frozen { target: u64::MAX, epoch: 0, index: 0, time_ms: 0, state_hash: 0 };

impl ShardRecord {
    /// The record as it is stored and sent.
    pub fn encode(&self) -> Vec<u8> {
        self.shard.to_stored(self.local).encode_to_vec()
    }

    /// Reads [`ShardRecord::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let stored = stored::ShardRecord::decode(bytes).map_err(|error| error.to_string())?;
        let local = ReplicaState {
            replica: ReplicaId(stored.replica),
            started: stored.started,
            applied_by_snapshot: stored.applied_by_snapshot,
        };
        Ok(ShardRecord { shard: ShardDescriptor::from_stored(stored)?, local })
    }
}

impl ShardDescriptor {
    /// The descriptor as it is stored and sent: a record without the replica's fields.
    pub fn encode(&self) -> Vec<u8> {
        self.to_stored(ReplicaState::default()).encode_to_vec()
    }

    /// Reads [`ShardDescriptor::encode`], or the descriptor in [`ShardRecord::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        ShardRecord::decode(bytes).map(|record| record.shard)
    }

    fn to_stored(&self, local: ReplicaState) -> stored::ShardRecord {
        let (phase, merge, frozen) = self.phase.to_stored();
        let members = |part: &BTreeMap<ReplicaId, NodeId>| {
            let member = |(replica, node): (&ReplicaId, &NodeId)| stored::Member {
                replica: replica.0,
                node: self.nodes.get(node).cloned().unwrap_or_default(),
            };
            part.iter().map(member).collect()
        };
        stored::ShardRecord {
            group: self.group.0,
            replica: local.replica.0,
            name: self.name.clone(),
            epoch: self.epoch.0,
            slots: flattened(&self.slots),
            voters: members(&self.membership.voters),
            outgoing: members(&self.membership.outgoing),
            learners: members(&self.membership.learners),
            next_replica: self.membership.next_replica.0,
            plugin: self.plugin.to_vec(),
            phase,
            merge,
            frozen,
            last_merge: self.last_merge.0,
            last_group: self.last_group.0,
            index_base: self.index_base,
            absorbed: self.absorbed.iter().map(|group| group.0).collect(),
            fuel: self.allowance.fuel,
            memory_bytes: self.allowance.memory_bytes,
            fresh_instances: self.allowance.fresh_instances,
            previous: self.previous.map(Vec::from).unwrap_or_default(),
            previous_fuel: self.previous_allowance.fuel,
            previous_memory_bytes: self.previous_allowance.memory_bytes,
            previous_fresh_instances: self.previous_allowance.fresh_instances,
            activated_at: self.activated_at,
            rebuilt_from: self.rebuilt_from.map_or(0, |group| group.0),
            session_ahead_ms: self.session_ahead_ms,
            timed_since: self.timed_since.0,
            restored_from: self.lineage.restored_from.map(|backup| backup.0),
            generation: self.lineage.generation.0,
            keyspace: self.keyspace.id.0,
            keyspace_first_slot: self.keyspace.first.0,
            keyspace_slots: self.keyspace.slots,
            config: self.config.to_vec(),
            previous_config: self.previous_config.to_vec(),
            is_paused: self.is_paused,
            started: local.started,
            applied_by_snapshot: local.applied_by_snapshot,
        }
    }

    fn from_stored(stored: stored::ShardRecord) -> Result<Self, String> {
        let plugin = stored.plugin.try_into().map_err(|_| "the plugin's hash is not 32 bytes")?;
        let slots = slots_from_stored(&stored.slots)?;
        let keyspace = Keyspace::from_stored(
            stored.keyspace,
            stored.keyspace_first_slot,
            stored.keyspace_slots,
        )?;
        if !keyspace.or_slots(MAX_SLOTS).covers(&slots) {
            return Err(format!(
                "its slots are not within {}, those of its keyspace",
                keyspace.range()
            ));
        }
        let mut nodes = BTreeMap::new();
        let mut members = |part: Vec<stored::Member>| -> BTreeMap<ReplicaId, NodeId> {
            part.into_iter()
                .map(|member| {
                    let number = node_number(&member.node);
                    nodes.insert(number, member.node);
                    (ReplicaId(member.replica), number)
                })
                .collect()
        };
        let mut membership = Membership {
            voters: members(stored.voters),
            outgoing: members(stored.outgoing),
            learners: members(stored.learners),
            next_replica: ReplicaId(stored.next_replica),
        };
        if stored.next_replica == 0 {
            // Written before members could change.
            membership = Membership::of_voters(membership.voters);
        }
        Ok(ShardDescriptor {
            group: GroupId(stored.group),
            name: stored.name,
            epoch: Epoch(stored.epoch),
            slots,
            membership,
            nodes,
            plugin,
            phase: Phase::from_stored(stored.phase, stored.merge, stored.frozen)?,
            last_merge: MergeId(stored.last_merge),
            last_group: GroupId(stored.last_group),
            index_base: stored.index_base,
            absorbed: stored.absorbed.into_iter().map(GroupId).collect(),
            allowance: Allowance {
                fuel: stored.fuel,
                memory_bytes: stored.memory_bytes,
                fresh_instances: stored.fresh_instances,
            },
            // None is written as no bytes.
            previous: stored.previous.try_into().ok(),
            previous_allowance: Allowance {
                fuel: stored.previous_fuel,
                memory_bytes: stored.previous_memory_bytes,
                fresh_instances: stored.previous_fresh_instances,
            },
            activated_at: stored.activated_at,
            rebuilt_from: Some(stored.rebuilt_from).filter(|group| *group != 0).map(GroupId),
            session_ahead_ms: stored.session_ahead_ms,
            timed_since: Epoch(stored.timed_since),
            keyspace,
            config: stored.config.into(),
            previous_config: stored.previous_config.into(),
            is_paused: stored.is_paused,
            lineage: Lineage {
                generation: Generation(stored.generation),
                restored_from: stored.restored_from.map(BackupId),
            },
        })
    }
}

/// Reads alternating starts and ends, and validates them so that every slot fits a storage key.
fn slots_from_stored(stored: &[u32]) -> Result<Vec<SlotRange>, String> {
    let (pairs, rest) = stored.as_chunks::<2>();
    if !rest.is_empty() {
        return Err("a slot range has no end".to_owned());
    }
    let mut least = 0;
    for [start, end] in pairs {
        let is_valid = least <= *start && start < end && *end <= MAX_SLOTS;
        if !is_valid {
            return Err(format!("its slots {start}..{end} are out of order or out of range"));
        }
        least = *end;
    }
    let range = |[start, end]: &[u32; 2]| SlotRange { start: Slot(*start), end: Slot(*end) };
    Ok(pairs.iter().map(range).collect())
}

impl Phase {
    fn to_stored(self) -> (u32, u64, Option<stored::Frozen>) {
        match self {
            Phase::Creating { creation } => (2, creation.0, Some(CREATING)),
            Phase::Serving => (0, 0, None),
            Phase::Prepared { merge } => (1, merge.0, None),
            Phase::Frozen(Frozen { merge, target, epoch, index, time_ms, state_hash }) => {
                let (target, epoch, index) = (target.0, epoch.0, index.0);
                (2, merge.0, Some(stored::Frozen { target, index, time_ms, state_hash, epoch }))
            }
            Phase::Closed { deletion } => (6, deletion.0, None),
            Phase::Retired => (3, 0, None),
            Phase::Held => (7, 0, None),
            Phase::Restoring { backup, is_sealed } => (4 + u32::from(is_sealed), backup.0, None),
        }
    }

    fn from_stored(
        phase: u32,
        merge: u64,
        frozen: Option<stored::Frozen>,
    ) -> Result<Self, &'static str> {
        let merge = MergeId(merge);
        match (phase, frozen) {
            (0, None) => Ok(Phase::Serving),
            (1, None) => Ok(Phase::Prepared { merge }),
            (2, Some(frozen)) if frozen == CREATING => Ok(Phase::Creating { creation: merge }),
            (2, Some(stored::Frozen { target, index, time_ms, state_hash, epoch })) => {
                let (target, epoch, index) = (GroupId(target), Epoch(epoch), Index(index));
                Ok(Phase::Frozen(Frozen { merge, target, epoch, index, time_ms, state_hash }))
            }
            (3, None) => Ok(Phase::Retired),
            (4 | 5, None) => {
                Ok(Phase::Restoring { backup: BackupId(merge.0), is_sealed: phase == 5 })
            }
            (6, None) => Ok(Phase::Closed { deletion: merge }),
            (7, None) => Ok(Phase::Held),
            _ => Err("it is in no known phase"),
        }
    }
}
