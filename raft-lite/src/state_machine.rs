//! The state machine that groups replicate: what raft-lite asks of its user.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{
    config::GroupDescriptor,
    entry::Entry,
    snapshot::SnapshotMeta,
    types::{Epoch, GroupId, Index, ReplicaId, Tenant},
};

/// Committed entries of one group, contiguous and in order.
#[derive(Clone, Debug)]
pub struct GroupEntries {
    /// The group.
    pub group: GroupId,
    /// The entries, never empty.
    pub entries: Vec<Entry>,
}

/// The outcome of one command. It is replicated state, the same on every replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandOutcome {
    /// The plugin's response.
    Applied(Bytes),
    /// The plugin failed the command; its writes were dropped.
    Failed(CommandFailure),
    /// The command was not given to the plugin.
    Rejected(Rejection),
}

/// How a plugin failed a command. `kind` and `code` are the state machine's own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandFailure {
    /// The kind of failure.
    pub kind: u32,
    /// The plugin's code.
    pub code: u32,
    /// A human-readable description.
    pub message: String,
}

/// Why a command was not given to the plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The shard does not own the command's slot (any more).
    SlotNotOwned,
    /// The shard is frozen: it is being merged into another.
    Frozen,
    /// The command's `not_after` had passed.
    Expired,
    /// The client has already acknowledged this sequence number.
    Answered,
    /// The shard or its members changed since this change was proposed.
    StaleEpoch,
    /// Earlier commands in its log entry reached the entry's limit.
    EntryFull,
    /// The session already used this sequence number for a different command.
    OtherCommand,
    /// It is a retry of a command that took effect, but whose response was too large to keep.
    AnswerNotKept,
    /// The session has reached its limit of unacknowledged results in the slot.
    SessionFull,
    /// The command's `not_after` is so far off that its outcome would be kept for good.
    TooFarOff,
    /// The state machine needs the routing key, and the command was proposed without it.
    KeyMissing,
    /// The state machine needs the caller, and the command was proposed without it.
    CallerMissing,
    /// The payload is in a protocol that the state machine does not speak (any more).
    OtherProtocol,
}

impl Rejection {
    const ALL: [Rejection; 13] = [
        Rejection::SlotNotOwned,
        Rejection::Frozen,
        Rejection::Expired,
        Rejection::Answered,
        Rejection::StaleEpoch,
        Rejection::EntryFull,
        Rejection::OtherCommand,
        Rejection::AnswerNotKept,
        Rejection::SessionFull,
        Rejection::TooFarOff,
        Rejection::KeyMissing,
        Rejection::CallerMissing,
        Rejection::OtherProtocol,
    ];

    /// A number that stands for the reason, on the wire and in hashes.
    pub fn number(self) -> u32 {
        self as u32
    }

    /// The reason that a number stands for.
    pub fn from_number(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|rejection| rejection.number() == number)
    }
}

/// The results and side effects of applying a batch.
#[derive(Debug, Default)]
pub struct Effects {
    /// One for each command in order, and one for each structural entry or change of
    /// members ([`Entry::outcomes`]).
    pub outcomes: Vec<CommandOutcome>,
    /// The epochs of groups after changes that took effect; one for every group whose
    /// epoch changed in the batch.
    pub epochs: BTreeMap<GroupId, Epoch>,
    /// Replicas that a split created on this node. Their records are durable.
    pub born: Vec<GroupDescriptor>,
    /// Replicas removed because their group was absorbed. Durable tombstones replace their records.
    pub gone: Vec<(GroupId, ReplicaId)>,
    /// For each group in the order of the batch, its [state hash](StateMachine::state_hash) after each
    /// entry that was applied; empty if it has none.
    pub state_hashes: Vec<Vec<u64>>,
    /// Where it stopped, if not at the end of the batch.
    pub stopped: Option<Stopped>,
    /// The batch was written. An error after that, such as a failed flush, fails all its groups;
    /// after an earlier one the other groups are applied again.
    pub is_written: bool,
}

/// The groups that a change involves. Changes that involve no common group may share a batch, and
/// so a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeScope {
    /// Its own group only.
    Own,
    /// Also this group, whose replica here it reads, makes or removes.
    With(GroupId),
    /// It gets a batch of its own, for example because it may take long.
    Alone,
}

/// A place within a batch: all groups before `group` were applied, of that one the first
/// `entries`, at least one, and nothing behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopped {
    /// The group's place in the batch.
    pub group: usize,
    /// How many of its entries were applied.
    pub entries: usize,
}

/// A host failure while applying: disk, memory, damaged state. The replica must
/// not go on, and nothing may be acknowledged.
#[derive(Debug, thiserror::Error)]
#[error("cannot apply log entries of group {group}: {message}")]
pub struct ApplyError {
    /// The group whose entries were being applied.
    pub group: GroupId,
    /// The cause.
    pub message: String,
}

/// The state of many groups, changed only by their logs.
///
/// Contract:
/// - `apply` is called for each group with contiguous entries, in order, by one
///   thread at a time; different groups may be applied by different threads.
/// - Results depend only on the group's entries so far: not on how they were
///   batched, on time, on randomness or on other groups.
/// - An `apply` that returned is visible to reads, and data and applied position
///   reach the disk together: what survives a crash is the state after some
///   prefix of the log.
pub trait StateMachine: Send + Sync {
    /// Applies entries of several groups, and adds the results to `effects`.
    ///
    /// A change takes effect, with [`CommandOutcome::Applied`], only if its epoch is
    /// the shard's, which it raises; that of members also only if
    /// [`Membership::after`](crate::Membership::after) allows it. Changes that took
    /// effect are on disk when this returns, with the replicas that they made or
    /// removed on this node. A change is its group's only entry in the batch, and shares
    /// the batch only with changes that [`change_scope`](StateMachine::change_scope) allows.
    /// Such batches come one after the other on the whole node.
    ///
    /// It may stop after any entry ([`Effects::stopped`]), so that the outcomes so far are
    /// delivered and freed. It is then called with the rest at once.
    fn apply(&self, batch: &[GroupEntries], effects: &mut Effects) -> Result<(), ApplyError>;

    /// The groups that a structural entry or a change of members involves. Does not block.
    fn change_scope(&self, _change: &Entry) -> ChangeScope {
        ChangeScope::Alone
    }

    /// A missing prerequisite of a change that may still arrive, such as a plugin that is being
    /// compiled. The check is retried soon; only this group's later entries wait. Does not block.
    fn change_lacks(&self, _group: GroupId, _change: &Entry) -> Option<String> {
        None
    }

    /// Like `change_lacks`, for the install of a fetched snapshot.
    fn snapshot_lacks(
        &self,
        _group: GroupId,
        _snapshot: &SnapshotMeta,
        _fetched: &Bytes,
    ) -> Option<String> {
        None
    }

    /// Asks for the applied state to be flushed soon, so that logs can be truncated. It may block:
    /// no worker waits for it.
    fn request_flush(&self);

    /// The applied index that would be found after a crash right now: the log up
    /// to it is not needed any more.
    fn persisted_index(&self, group: GroupId) -> Result<Index, ApplyError>;

    /// The applied replicated time, milliseconds since 1970: that of the newest entry, or later if
    /// the group absorbed another; 0 before the first entry. A structural entry may set it back;
    /// entries proposed at an earlier epoch must then not advance it again.
    fn time_ms(&self, group: GroupId) -> u64;

    /// A rolling hash over all that a group has applied. Replicas whose hashes differ at an index stop
    /// serving until a majority agrees. None if the group's states are not compared.
    fn state_hash(&self, _group: GroupId) -> Option<u64> {
        None
    }

    /// An index beyond which no read of a group here has seen anything: that of the last entry which is
    /// stored or being stored. Reads at followers wait until the leader has applied it, or all that is
    /// committed if that is less. Does not block.
    fn visible_index(&self, _group: GroupId) -> Index {
        Index(u64::MAX)
    }

    /// Whether the node acts on a group's state without a read. Its followers then apply each entry at
    /// once, and not in batches of some milliseconds.
    fn is_watched(&self, _group: GroupId) -> bool {
        false
    }

    /// Whether a follower of a group that is led here acts on its state without a read. It then hears of
    /// each commit at once, and not with the next entry or heartbeat. Does not block.
    fn announces_commits(&self, _group: GroupId) -> bool {
        false
    }

    /// The tenant of a group, which never changes. Asked when its replica starts. All tenants but the
    /// default one share [`TENANT_THREADS`](crate::TENANT_THREADS) more threads for each applier.
    fn tenant(&self, _group: GroupId) -> Tenant {
        Tenant::DEFAULT
    }

    /// The groups whose recent commands took long. Those of the default tenant are applied apart from
    /// its other groups. Another tenant with such a group is applied one entry at a time.
    /// Replicas need not agree on this. Called for each batch, so it must be quick.
    fn expensive_groups(&self) -> Vec<GroupId> {
        Vec::new()
    }

    /// Makes a snapshot of a group's state as it is now or a little later. Does not
    /// block.
    fn make_snapshot(&self, group: GroupId, reply: SnapshotReply);

    /// A snapshot that was made is not needed any more.
    fn release_snapshot(&self, group: GroupId, snapshot: &SnapshotMeta);

    /// Whether a snapshot may be installed here now: false as long as another replica
    /// here owns what it covers. Asked before its data is fetched, before the replica is
    /// taken out of service, and once more right before [`install_snapshot`]; if it must
    /// not be, the leader offers it again.
    ///
    /// [`install_snapshot`]: StateMachine::install_snapshot
    fn admits_snapshot(&self, group: GroupId, replica: ReplicaId, snapshot: &SnapshotMeta) -> bool;

    /// Whether this node has never lost data of a group. If so, an absent *voter* never existed
    /// here: a split created it elsewhere, and the local parent skipped that split through a
    /// snapshot. A snapshot may create such a voter. Otherwise replicas are created only as
    /// learners.
    fn never_lost(&self, group: GroupId) -> bool;

    /// Replaces a group's state by a snapshot whose data was fetched, or makes a new
    /// replica of it. All of it is on disk when this returns: after a crash the
    /// state is that before, or the snapshot. `fetched` is what the fetch gave. Called
    /// in the order of the group's entries, and never while a change is being applied.
    ///
    /// Local replicas of groups that this group had absorbed get tombstones in the same step, which
    /// [`last_destroyed`](StateMachine::last_destroyed) reports.
    fn install_snapshot(
        &self,
        group: GroupId,
        replica: ReplicaId,
        snapshot: &SnapshotMeta,
        fetched: &Bytes,
    ) -> Result<GroupDescriptor, ApplyError>;

    /// Discards fetched data that will not be installed.
    fn discard_fetched(&self, fetched: &Bytes);

    /// Removes a replica and its state, after writing a permanent, durable tombstone. Called in the
    /// order of the group's entries.
    fn destroy_replica(&self, group: GroupId, replica: ReplicaId) -> Result<(), ApplyError>;

    /// The newest replica of a group that was ever removed from this node.
    fn last_destroyed(&self, group: GroupId) -> Option<ReplicaId>;
}

/// Called exactly once, from any thread.
pub type SnapshotReply = Box<dyn FnOnce(Result<SnapshotMeta, ApplyError>) + Send>;
