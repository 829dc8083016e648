//! A shard's descriptor, and what is on record of each replica beside its data.

mod encoding;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
};

use bytes::Bytes;
use raft_lite::{
    Command, Epoch, GroupDescriptor, GroupId, INITIAL_POSITION, Index, LogPosition, Membership,
    MembershipChange, NodeId, Rejection, ReplicaId, ReplicaRecord, Term, planted,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    keyspace::Keyspace,
    lineage::Lineage,
    meta::OperationId,
    restore::BackupId,
    slots::{Slot, SlotRange},
};

/// A plugin module's name: the SHA-256 of its bytes.
pub type PluginId = [u8; 32];

/// The longest retention of a session's outcome, in milliseconds: a year. Nodes refuse deadlines
/// more than an hour away, but can check that only while their clocks agree.
pub(super) const LONGEST_OPEN_MS: u64 = 366 * 24 * 3_600_000;

/// A replica's stored metadata. It dereferences to the shard's descriptor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardRecord {
    pub shard: ShardDescriptor,
    pub local: ReplicaState,
}

/// The part of a record that differs between the replicas of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaState {
    /// The replica on this node.
    pub replica: ReplicaId,
    /// Its Raft log was created.
    pub started: bool,
    /// Its applied position came with a snapshot.
    pub applied_by_snapshot: bool,
}

/// A shard, as the whole cluster knows it. Only changes of members and structural entries change
/// it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardDescriptor {
    /// The shard's Raft group.
    pub group: GroupId,
    /// The shard's name.
    pub name: String,
    /// Version of the shard's slots and replicas.
    pub epoch: Epoch,
    /// Its slots.
    pub slots: Vec<SlotRange>,
    /// Its replicas.
    pub membership: Membership,
    /// The ids of their nodes.
    pub nodes: BTreeMap<NodeId, String>,
    /// The plugin that executes its commands.
    pub plugin: PluginId,
    /// The resource limits of each command.
    pub allowance: Allowance,
    /// The previous plugin, if any.
    pub previous: Option<PluginId>,
    /// The allowance that the previous plugin had last; a rollback restores it.
    pub previous_allowance: Allowance,
    /// The index, as plugins see it, at which the current plugin was activated.
    pub activated_at: u64,
    pub phase: Phase,
    /// The newest merge that ended here, done or not. It and all earlier ones can never begin
    /// again.
    pub last_merge: MergeId,
    /// The newest other group that any of its slots ever belonged to. A split must create a newer
    /// one, so that no group is created twice.
    pub last_group: GroupId,
    /// The offset added to log indexes for the plugin, so that a slot's index never decreases when
    /// it moves to another shard.
    pub index_base: u64,
    /// The shards recently merged into it, oldest first.
    pub absorbed: Vec<GroupId>,
    /// The group that it was rebuilt from, after that group could no longer elect a leader.
    pub rebuilt_from: Option<GroupId>,
    /// How far session time is ahead of the shard's time, in milliseconds. It keeps session time
    /// monotonic when the shard's time is set back.
    pub session_ahead_ms: u64,
    /// The epoch since its time was last set: entries proposed before that do not move it.
    pub timed_since: Epoch,
    /// Where its data come from.
    pub lineage: Lineage,
    /// Its keyspace, which never changes.
    pub keyspace: Keyspace,
    /// The configuration that its plugin can read.
    pub config: Bytes,
    /// The configuration that the previous plugin had last; a rollback restores it.
    pub previous_config: Bytes,
    /// Whether its timers and messages wait for an operator after a restore. A split passes this on, and a merge
    /// keeps it if either shard has it.
    pub is_paused: bool,
}

/// A shard's resource limits for one command; 0 means the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    /// Fuel.
    pub fuel: u64,
    /// Bytes of memory of an instance.
    pub memory_bytes: u64,
    /// Each command runs on a fresh instance: slow, but no plugin memory carries over.
    pub fresh_instances: bool,
}

impl Allowance {
    /// Whether fuel and memory are equal. `fresh_instances` is ignored: the guard may change it at
    /// any time.
    pub fn has_limits_of(&self, other: &Allowance) -> bool {
        (self.fuel, self.memory_bytes) == (other.fuel, other.memory_bytes)
    }
}

/// A shard's lifecycle state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// It is new, and takes nothing until it is opened.
    Creating {
        /// The creation, numbered as merges are: an `Unfreeze` of this number opens the shard.
        creation: MergeId,
    },
    /// It serves.
    #[default]
    Serving,
    /// It serves, and its members and slots stay as they are: another shard is about to
    /// be merged into it.
    Prepared {
        /// The merge.
        merge: MergeId,
    },
    /// It takes no writes, no reads that must be fresh and no changes: it is about to be
    /// merged into another shard.
    Frozen(Frozen),
    /// It is empty, and takes nothing while the other shards of its keyspace are checked for data.
    Closed {
        /// The keyspace's deletion, numbered as merges are: an `Unfreeze` of this number opens the shard.
        deletion: MergeId,
    },
    /// It takes nothing any more: it is being deleted.
    Retired,
    /// It takes the rows of a backup and changes of its members, and nothing from clients.
    Restoring {
        /// The backup.
        backup: BackupId,
        /// It has all rows, and waits to be opened.
        is_sealed: bool,
    },
    /// Its rows are about to be saved and replaced. It takes changes of its members and the orders that end
    /// transactions, and nothing from clients.
    Held,
}

/// The state in which a shard waits to be merged into another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frozen {
    /// The merge.
    pub merge: MergeId,
    /// The shard it is to be merged into.
    pub target: GroupId,
    /// The shard's epoch from then on.
    pub epoch: Epoch,
    /// Index of the entry that froze it.
    pub index: Index,
    /// Replicated time then.
    pub time_ms: u64,
    /// The state hash then.
    pub state_hash: u64,
}

/// The id of one attempt to merge a shard into another; never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MergeId(pub u64);

impl MergeId {
    /// The id of an attempt in an operation that has already merged `merged` sources.
    pub fn new(operation: OperationId, merged: u64, attempt: u64) -> Self {
        MergeId(operation.0 << 32 | (merged & 0xff_ffff) << 8 | attempt & 0xff)
    }

    /// The operation that it is part of.
    pub fn operation(self) -> OperationId {
        OperationId(self.0 >> 32)
    }
}

/// The number that raft-lite knows a node by, given its id.
pub fn node_number(node: &str) -> NodeId {
    NodeId(xxh3_64(node.as_bytes()))
}

/// The id of a group's first replica; those that follow have the next ones. Groups share
/// none, as long as their members change less than 65,536 times.
pub fn first_replica(group: GroupId) -> ReplicaId {
    ReplicaId(group.0.saturating_add(1) << 16)
}

impl ShardDescriptor {
    /// The record of a replica of the shard that has no log yet.
    pub fn into_record(self, replica: ReplicaId) -> ShardRecord {
        ShardRecord { shard: self, local: ReplicaState { replica, ..ReplicaState::default() } }
    }

    /// Whether the shard takes no commands: it is new, being restored, or about to be merged into
    /// another or deleted.
    #[inline]
    pub fn is_frozen(&self) -> bool {
        !matches!(self.phase, Phase::Serving | Phase::Prepared { .. })
    }

    /// Whether it is new and was not opened yet: it has taken no command.
    pub fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Creating { .. })
    }

    /// Whether it has the plugin, the limits and the configuration of another shard.
    pub fn runs_like(&self, other: &ShardDescriptor) -> bool {
        self.plugin == other.plugin
            && self.allowance.has_limits_of(&other.allowance)
            && self.config == other.config
    }

    /// Whether both belong to one keyspace, as a merge requires.
    pub(crate) fn shares_keyspace(&self, other: &ShardDescriptor) -> bool {
        self.keyspace == other.keyspace || planted("merge crosses keyspaces")
    }

    /// Whether its members and slots may change.
    pub fn may_change(&self) -> bool {
        self.phase == Phase::Serving || planted("shard changes during its merge")
    }

    /// Whether a change proposed at `epoch` is still valid.
    pub fn is_current(&self, epoch: Epoch) -> bool {
        epoch == self.epoch || planted("change of an old epoch counts")
    }

    /// The ids of all nodes with a replica, if every replica has a vote and no change of
    /// them is under way.
    pub fn settled_nodes(&self) -> Option<BTreeSet<&str>> {
        let Membership { outgoing, learners, .. } = &self.membership;
        let is_settled = outgoing.is_empty() && learners.is_empty();
        is_settled.then(|| self.nodes.values().map(String::as_str).collect())
    }

    /// The shard after a change of members; `None` if it is not allowed.
    pub fn with_members(&self, epoch: Epoch, change: &MembershipChange) -> Option<Self> {
        if !self.is_current(epoch) || !(self.may_change() || self.is_restoring()) {
            return None;
        }
        let membership = self.membership.after(change).ok()?;
        let mut nodes = self.nodes.clone();
        for new in &change.add {
            let id = String::from_utf8(new.context.to_vec()).ok()?;
            if node_number(&id) != NodeId(new.node) {
                return None;
            }
            nodes.insert(NodeId(new.node), id);
        }
        let members = membership.members();
        nodes.retain(|node, _| members.values().any(|member| member == node));
        Some(ShardDescriptor { epoch: self.epoch.next(), membership, nodes, ..self.clone() })
    }

    /// The first checks of a command, at session time `now_ms`.
    #[inline]
    pub fn check(&self, command: &Command, now_ms: u64) -> Result<(), Rejection> {
        if !self.owns(Slot(command.slot)) {
            Err(Rejection::SlotNotOwned)
        } else if self.is_frozen()
            && !self.ends_transaction_by(command)
            && !planted("frozen shard takes commands")
        {
            Err(Rejection::Frozen)
        } else if command.not_after_ms != 0 && now_ms > command.not_after_ms {
            Err(Rejection::Expired)
        } else if command.session != 0
            && command.not_after_ms > now_ms.saturating_add(LONGEST_OPEN_MS)
        {
            Err(Rejection::TooFarOff)
        } else {
            Ok(())
        }
    }

    /// Converts a log index to the index that the plugin sees.
    #[inline]
    pub fn shown_index(&self, index: Index) -> u64 {
        self.index_base.saturating_add(index.0)
    }

    /// The time after an entry that was proposed at `epoch` and carries `entry_ms`.
    #[inline]
    pub fn time_after(&self, time_ms: u64, epoch: Epoch, entry_ms: u64) -> u64 {
        let is_stale = epoch < self.timed_since && !planted("old entry moves a time that was set");
        if is_stale { time_ms } else { time_ms.max(entry_ms) }
    }

    /// The time that `not_after` of a command is compared with; it never goes back. Else a write
    /// whose outcome was forgotten could take effect again.
    #[inline]
    pub fn session_time(&self, time_ms: u64) -> u64 {
        time_ms.saturating_add(self.session_ahead_ms)
    }

    /// Whether the shard owns `slot`.
    #[inline]
    pub fn owns(&self, slot: Slot) -> bool {
        self.slots.iter().any(|range| range.contains(slot))
    }

    /// The id of the node that a member lives on.
    pub fn node_of(&self, replica: ReplicaId) -> Option<&str> {
        self.nodes.get(&self.membership.node_of(replica)?).map(String::as_str)
    }

    /// The ids of the nodes of these members.
    pub fn node_ids(&self, members: &BTreeMap<ReplicaId, NodeId>) -> Vec<String> {
        members.keys().filter_map(|replica| self.node_of(*replica)).map(str::to_owned).collect()
    }
}

impl Deref for ShardRecord {
    type Target = ShardDescriptor;

    #[inline]
    fn deref(&self) -> &ShardDescriptor {
        &self.shard
    }
}

impl ShardRecord {
    /// The same replica, with another descriptor.
    pub fn with_shard(&self, shard: ShardDescriptor) -> Self {
        ShardRecord { shard, local: self.local }
    }

    /// The record once the replica applies entries: a missing log then means data loss, and the
    /// applied position no longer comes from a snapshot.
    pub fn in_service(&self) -> Self {
        let local = ReplicaState { started: true, applied_by_snapshot: false, ..self.local };
        ShardRecord { shard: self.shard.clone(), local }
    }

    /// The replica's descriptor for raft-lite, with this applied position.
    pub fn group_descriptor(&self, applied: LogPosition) -> GroupDescriptor {
        GroupDescriptor {
            group: self.group,
            replica: self.local.replica,
            membership: self.membership.clone(),
            epoch: self.epoch,
            record: ReplicaRecord {
                applied,
                started: self.local.started,
                applied_by_snapshot: self.local.applied_by_snapshot,
            },
            halted: None,
        }
    }
}

/// A replica's apply progress, written atomically with its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyState {
    /// Position of the last entry applied.
    pub applied: LogPosition,
    /// Replicated time after it, milliseconds since 1970.
    pub time_ms: u64,
    /// Rolling hash over everything applied: indexes, write sets, responses.
    pub state_hash: u64,
}

impl ApplyState {
    /// A group's state before its first entry.
    pub const INITIAL: ApplyState =
        ApplyState { applied: INITIAL_POSITION, time_ms: 0, state_hash: 0 };

    const LEN: usize = 32;

    /// Fixed-size encoding: four little-endian numbers.
    pub fn encode(&self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        let fields = [self.applied.index.0, self.applied.term.0, self.time_ms, self.state_hash];
        for (chunk, field) in bytes.as_chunks_mut().0.iter_mut().zip(fields) {
            *chunk = field.to_le_bytes();
        }
        bytes
    }

    /// Reads [`ApplyState::encode`].
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; Self::LEN] = bytes.try_into().ok()?;
        let mut fields = bytes.as_chunks::<8>().0.iter().map(|chunk| u64::from_le_bytes(*chunk));
        let mut next = || fields.next().unwrap_or_default();
        let applied = LogPosition { index: Index(next()), term: Term(next()) };
        Some(ApplyState { applied, time_ms: next(), state_hash: next() })
    }
}

#[cfg(test)]
mod tests;
