//! Settings of the runtime.

use std::time::Duration;

use crate::{
    entropy::Entropy,
    membership::Membership,
    shared::GroupShared,
    startup::ReplicaRecord,
    types::{Epoch, GroupId, ReplicaId},
};

/// Settings that hold for all groups of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// Threads that run the groups' Raft rounds; a group belongs to one.
    pub workers: usize,
    /// Threads that apply committed entries; a group belongs to one.
    pub appliers: usize,
    /// Random bytes for the entries that this node proposes.
    pub entropy: Entropy,
    /// Time between two ticks.
    pub tick_interval: Duration,
    /// The minimum election timeout in ticks; the maximum is twice this.
    pub election_ticks: usize,
    /// Ticks between two heartbeats.
    pub heartbeat_ticks: usize,
    /// Inputs that may wait at one worker.
    pub inbox_capacity: usize,
    /// Bytes of commands that may be accepted and not yet answered.
    pub proposal_budget_bytes: usize,
    /// Bytes of commands merged into one entry, unless a single proposal has more.
    pub max_entry_bytes: usize,
    /// Expected output bytes of the commands merged into one entry, unless a single proposal has
    /// more.
    pub max_entry_output_bytes: usize,
    /// Bytes of a group's committed entries that may wait to be applied.
    pub apply_backlog_bytes: usize,
    /// Bytes of a group's log cached in memory until they are applied and replicated; the rest is
    /// read from disk.
    pub log_cache_bytes: u64,
    /// A leader with unapplied entries transfers leadership after this long without progress. So
    /// does one whose commits lag by this much, if the other voters are a majority.
    pub apply_patience: Duration,
    /// Entries that must have become unnecessary before a log is truncated.
    pub compact_threshold_entries: u64,
    /// Ticks between two checks for log truncation.
    pub compact_interval_ticks: u64,
    /// Bytes appended to a worker's logs after which the state machine is asked to bring
    /// its state to the disk: bounds how much log has to be kept, and replayed after a
    /// crash.
    pub flush_after_bytes: usize,
    /// Time between two attempts to give the space of truncated logs back.
    pub reclaim_interval: Duration,
    /// Bytes of entries in one message, unless a single one has more.
    pub max_message_bytes: u64,
    /// Bytes of entries that may be under way to a follower of a group, unless a single
    /// message has more.
    pub max_in_flight_bytes: u64,
    /// Bytes of a group's entries that may wait to be committed. Further proposals are refused with
    /// [`RequestError::Overloaded`].
    ///
    /// [`RequestError::Overloaded`]: crate::RequestError::Overloaded
    pub max_uncommitted_bytes: u64,
    /// Bytes of a group's log that are kept for replicas which lag behind; those
    /// further behind are given a snapshot.
    pub log_bytes_for_laggards: usize,
    /// Bytes of a group's log that are kept while a snapshot is being made or sent: its receiver
    /// has to catch up from the log afterwards.
    pub log_bytes_for_snapshots: usize,
    /// The most snapshots that may be on offer or in preparation at a time.
    pub most_snapshots: usize,
    /// Bytes of the logs of all groups together. An entry is kept for lagging replicas until the
    /// node has appended half of this after it. Beyond the bound, entries kept for them are
    /// dropped, the largest backlog first.
    pub node_log_bytes: u64,
    /// Bytes of log entries in memory, of all groups together. Others are read back from
    /// the log when they are needed.
    pub node_cache_bytes: u64,
    /// Bytes of committed entries that may wait to be applied, of all groups together. A
    /// follower that has as much again in its log takes no more in. It also sizes the queue of
    /// other nodes' messages.
    pub node_apply_backlog_bytes: u64,
    /// Entries that a learner may lag behind and be made a voter.
    pub promotion_lag_entries: u64,
    /// Idle ticks after which a group quiesces; 0 for never.
    pub quiesce_after_ticks: usize,
    /// How far a node's wall clock may be from the median of all before it counts as
    /// wrong, and how far clocks may be apart that agree.
    pub clock_tolerance: Duration,
    /// Whether a leader serves reads without asking a quorum while its lease holds. Such a read can be
    /// stale if boot time pauses, as with live migration.
    pub lease_reads: bool,
    /// Seed of everything that is drawn at random.
    pub seed: u64,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            workers: 1,
            appliers: 1,
            entropy: Entropy::default(),
            tick_interval: Duration::from_millis(50),
            election_ticks: 10,
            heartbeat_ticks: 2,
            inbox_capacity: 65_536,
            proposal_budget_bytes: 256 << 20,
            max_entry_bytes: 1 << 20,
            max_entry_output_bytes: 16 << 20,
            apply_backlog_bytes: 32 << 20,
            log_cache_bytes: 16 << 20,
            apply_patience: Duration::from_secs(10),
            compact_threshold_entries: 1024,
            compact_interval_ticks: 64,
            flush_after_bytes: 128 << 20,
            reclaim_interval: Duration::from_secs(5),
            max_message_bytes: 1 << 20,
            max_in_flight_bytes: 32 << 20,
            max_uncommitted_bytes: 64 << 20,
            log_bytes_for_laggards: 64 << 20,
            log_bytes_for_snapshots: 1 << 30,
            most_snapshots: 32,
            node_log_bytes: 1 << 30,
            node_cache_bytes: 256 << 20,
            node_apply_backlog_bytes: 256 << 20,
            promotion_lag_entries: 1024,
            quiesce_after_ticks: 60,
            clock_tolerance: Duration::from_millis(500),
            lease_reads: false,
            seed: 0,
        }
    }
}

impl Config {
    /// The least time without a leader after which a follower may stand for
    /// election, and for which a vote is withheld after contact with a leader.
    pub fn election_timeout(&self) -> Duration {
        self.tick_interval * self.election_ticks as u32
    }
}

/// A replica that the state machine has on record.
#[derive(Clone, Debug)]
pub struct GroupDescriptor {
    /// The group.
    pub group: GroupId,
    /// The replica on this node.
    pub replica: ReplicaId,
    /// The group's members, this one among them.
    pub membership: Membership,
    /// The shard's epoch, written into every entry this replica proposes.
    pub epoch: Epoch,
    /// The replica's recorded progress.
    pub record: ReplicaRecord,
    /// Why it was taken out of service for good, if it was; see
    /// [`MultiRaft::halt`](crate::MultiRaft::halt).
    pub halted: Option<String>,
}

impl GroupDescriptor {
    /// The replica's initial shared state.
    pub(crate) fn shared(&self) -> GroupShared {
        let applied = self.record.applied.index;
        GroupShared::new(self.group, self.replica, applied, self.membership.clone(), self.epoch)
    }
}
