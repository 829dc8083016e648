//! What is on record of each replica beside its data.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use raft_kv_formats::stored;
use raft_lite::{
    Command, Epoch, GroupDescriptor, GroupId, INITIAL_POSITION, Index, LogPosition, Membership,
    MembershipChange, NodeId, Rejection, ReplicaId, ReplicaRecord, Term, planted,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::slots::{MAX_SLOTS, Slot, SlotRange, flattened};

/// A plugin module's name: the SHA-256 of its bytes.
pub type PluginId = [u8; 32];

/// What a command of a session came to is kept for no longer than this, in milliseconds: a year. Nodes
/// refuse what is more than an hour off, but can judge that only while their clocks agree.
const LONGEST_OPEN_MS: u64 = 366 * 24 * 3_600_000;

/// What a shard is and what this node's replica of it is. Changes only by
/// structural entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardRecord {
    /// The shard's Raft group.
    pub group: GroupId,
    /// The replica on this node.
    pub replica: ReplicaId,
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
    /// The plugin that gives its commands their meaning.
    pub plugin: PluginId,
    /// What each of its commands may use.
    pub allowance: Allowance,
    /// The plugin that did so before; none if there was no other.
    pub previous: Option<PluginId>,
    /// The allowance that the previous plugin had last; a rollback restores it.
    pub previous_allowance: Allowance,
    /// The index, as plugins see it, of the entry from which on the present one does.
    pub activated_at: u64,
    /// What it takes part in, if anything.
    pub phase: Phase,
    /// The newest merge that came to an end here, carried out or not: it, and any before, never
    /// begins again.
    pub last_merge: MergeId,
    /// The newest group that any of its slots ever belonged to beside this one: a split makes a newer
    /// one, so that none is made twice.
    pub last_group: GroupId,
    /// What is added to a log index before the plugin sees it: a slot's index never goes
    /// back, whatever shard it comes to belong to.
    pub index_base: u64,
    /// The shards that were merged into it lately, the last one last.
    pub absorbed: Vec<GroupId>,
    /// The group whose state it began with, if it was founded from a replica of one that could
    /// have no leader any more.
    pub rebuilt_from: Option<GroupId>,
    /// How far the time that sessions go by is ahead of the shard's, in milliseconds: it goes on
    /// from where it was when the shard's time is set back.
    pub session_ahead_ms: u64,
    /// The epoch since its time was last set: entries proposed before that do not move it.
    pub timed_since: Epoch,
    /// Its Raft log was created.
    pub started: bool,
    /// Its applied position came with a snapshot.
    pub applied_by_snapshot: bool,
}

/// What one command may use, where the shard says so; 0 for what every shard has unless it does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    /// Fuel.
    pub fuel: u64,
    /// Bytes of memory of an instance.
    pub memory_bytes: u64,
    /// Each runs on an instance of its own: slow, and nothing that a plugin remembers can reach it.
    pub fresh_instances: bool,
}

impl Allowance {
    /// Whether commands may use as much. Where they run does not count: the guard may change that at any
    /// time.
    pub fn has_limits_of(&self, other: &Allowance) -> bool {
        (self.fuel, self.memory_bytes) == (other.fuel, other.memory_bytes)
    }
}

/// What a shard takes part in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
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
    /// It takes nothing any more: it is being deleted.
    Retired,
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

impl Frozen {
    /// The group that a new shard waits for until it is opened: there is none.
    const NOBODY: GroupId = GroupId(u64::MAX);

    /// The state of a new shard that takes nothing until it is opened.
    pub fn closed(merge: MergeId) -> Self {
        Frozen {
            merge,
            target: Self::NOBODY,
            epoch: Epoch(0),
            index: Index(0),
            time_ms: 0,
            state_hash: 0,
        }
    }
}

/// An attempt to merge one shard into another; never used again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MergeId(pub u64);

impl MergeId {
    /// The number of an attempt to merge the next shard after so many, all within one operation.
    pub fn new(operation: u64, merged: u64, attempt: u64) -> Self {
        MergeId(operation << 32 | (merged & 0xff_ffff) << 8 | attempt & 0xff)
    }

    /// The operation that it is part of.
    pub fn operation(self) -> u64 {
        self.0 >> 32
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

impl ShardRecord {
    /// Whether the shard is about to be merged into another, or deleted.
    #[inline]
    pub fn is_frozen(&self) -> bool {
        matches!(self.phase, Phase::Frozen(_) | Phase::Retired)
    }

    /// Whether it is new and was not opened yet: it has taken no command.
    pub fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Frozen(frozen) if frozen.target == Frozen::NOBODY)
    }

    /// Whether its members and slots may change.
    pub fn may_change(&self) -> bool {
        self.phase == Phase::Serving || planted("shard changes during its merge")
    }

    /// Whether a change that was proposed at `epoch` counts: for the record that gave reason to it.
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

    /// The record of a replica that applies entries: such a replica has a log, and if that is
    /// missing later, it was lost; and what it has applied from then on came by the log.
    pub fn in_service(&self) -> Self {
        ShardRecord { started: true, applied_by_snapshot: false, ..self.clone() }
    }

    /// The record after a change of members; `None` if it is not allowed.
    pub fn with_members(&self, epoch: Epoch, change: &MembershipChange) -> Option<Self> {
        if !self.is_current(epoch) || !self.may_change() {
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
        Some(ShardRecord { epoch: self.epoch.next(), membership, nodes, ..self.clone() })
    }

    /// Checks a command before anything else is looked at, at `now_ms` by the sessions' time.
    #[inline]
    pub fn check(&self, command: &Command, now_ms: u64) -> Result<(), Rejection> {
        if !self.owns(Slot(command.slot)) {
            Err(Rejection::SlotNotOwned)
        } else if self.is_frozen() && !planted("frozen shard takes commands") {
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

    /// The index that the plugin is shown for one of the log.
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

    /// What raft-lite has to know of the replica, which applied its log up to
    /// `applied`.
    pub fn descriptor(&self, applied: LogPosition) -> GroupDescriptor {
        GroupDescriptor {
            group: self.group,
            replica: self.replica,
            membership: self.membership.clone(),
            epoch: self.epoch,
            record: ReplicaRecord {
                applied,
                started: self.started,
                applied_by_snapshot: self.applied_by_snapshot,
            },
            halted: None,
        }
    }
}

/// How far a replica got. Written with the data it belongs to.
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
        for (chunk, field) in bytes.chunks_exact_mut(8).zip(fields) {
            chunk.copy_from_slice(&field.to_le_bytes());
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

impl ShardRecord {
    /// The record as it is stored and sent.
    pub fn encode(&self) -> Vec<u8> {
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
            replica: self.replica.0,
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
            started: self.started,
            applied_by_snapshot: self.applied_by_snapshot,
        }
        .encode_to_vec()
    }

    /// Reads [`ShardRecord::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let stored = stored::ShardRecord::decode(bytes).map_err(|error| error.to_string())?;
        let plugin = stored.plugin.try_into().map_err(|_| "the plugin's hash is not 32 bytes")?;
        let slots = slots_from_stored(&stored.slots)?;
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
        Ok(ShardRecord {
            group: GroupId(stored.group),
            replica: ReplicaId(stored.replica),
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
            started: stored.started,
            applied_by_snapshot: stored.applied_by_snapshot,
        })
    }
}

/// Reads slot ranges: starts and ends, in turn. Whoever wrote them, keys can be made of all slots.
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
            Phase::Serving => (0, 0, None),
            Phase::Prepared { merge } => (1, merge.0, None),
            Phase::Frozen(Frozen { merge, target, epoch, index, time_ms, state_hash }) => {
                let (target, epoch, index) = (target.0, epoch.0, index.0);
                (2, merge.0, Some(stored::Frozen { target, index, time_ms, state_hash, epoch }))
            }
            Phase::Retired => (3, 0, None),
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
            (2, Some(stored::Frozen { target, index, time_ms, state_hash, epoch })) => {
                let (target, epoch, index) = (GroupId(target), Epoch(epoch), Index(index));
                Ok(Phase::Frozen(Frozen { merge, target, epoch, index, time_ms, state_hash }))
            }
            (3, None) => Ok(Phase::Retired),
            _ => Err("it is in no known phase"),
        }
    }
}

#[cfg(test)]
mod tests;
