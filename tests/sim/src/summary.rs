//! Event counts, which reveal a run that exercised nothing.

use std::{fmt, ops::AddAssign};

use raft_kv_topology::ShardChange;
use raft_lite::MembershipChange;

/// Declares the counts, which are added up and printed alike.
macro_rules! counts {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// The event counts of the fault and recovery phases.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Summary { $($(#[$doc])* pub $name: u64,)* }

        impl AddAssign for Summary {
            fn add_assign(&mut self, other: Self) {
                $(self.$name += other.$name;)*
            }
        }

        impl Summary {
            fn counts(&self) -> impl Iterator<Item = (String, u64)> {
                let counts = [$((stringify!($name), self.$name),)*];
                counts.into_iter().map(|(name, count)| (name.replace('_', " "), count))
            }
        }
    };
}

counts! {
    /// Seeds that ran to their end.
    seeds,
    /// Steps, those of the peace included.
    steps,
    /// Commands acknowledged.
    acknowledged,
    /// Commands rejected because the shard lacked the slot or was frozen, or the deadline had
    /// passed.
    rejected,
    /// Reads answered.
    reads,
    /// Reads that a leader answered by its lease.
    lease_reads,
    /// Reads for which a leader's node asked its peers about their terms.
    checked_reads,
    /// Reads that a follower answered.
    follower_reads,
    /// Leaders elected.
    elections,
    /// Nodes that crashed.
    crashes,
    /// Nodes that stayed faulty until each shard had taken a write.
    lasting_faults,
    /// Disks with voters on them that were lost.
    wiped_disks,
    /// Replicas that failed permanently.
    failures,
    /// Replicas added.
    joined,
    /// Replicas removed.
    left,
    /// Snapshots installed.
    snapshots,
    /// Replicas founded.
    creations,
    /// Shards deleted.
    deletions,
    /// Shards split.
    splits,
    /// Shards merged.
    merges,
    /// Merges begun and cancelled.
    cancelled,
    /// Replicas of merge sources that a snapshot of the target removed.
    went_with_snapshot,
    /// Plugins activated.
    activations,
    /// Shards whose time was set.
    times_set,
    /// Empty shards closed for the deletion of their keyspace.
    closings,
    /// Keyspaces that took writes in the slots of an earlier one with data.
    reused_ranges,
    /// Messages that clients sent. This and the next counts are those of `mail.rs`.
    messages,
    full_outboxes,
    holds,
    mended_letters,
    merged_outboxes,
    orders_over_quota,
    orders_of_deposed_couriers,
    orders_for_deleted_keyspaces,
    restored_cuts,
    losses_of_writes,
    /// The counts from here on are those of `transactions.rs`.
    committed_transactions,
    commits_across_shards,
    aborted_transactions,
    fenced_attempts,
    dead_coordinators,
    recovered_locks,
    splits_under_locks,
    merges_under_locks,
    lost_fences,
    reads_behind_locks,
    reads_under_newer_locks,
    joint_reads,
    accepted_cuts,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown: Vec<String> =
            self.counts().map(|(name, count)| format!("{count} {name}")).collect();
        f.write_str(&shown.join(", "))
    }
}

impl Summary {
    /// The events that never happened. `went_with_snapshot` is exempt: it occurs in one seed of a
    /// thousand, and has its own test.
    pub(crate) fn missing(&self) -> Vec<String> {
        let usual = Summary { went_with_snapshot: 1, ..*self };
        usual.counts().filter(|(_, count)| *count == 0).map(|(name, _)| name).collect()
    }

    pub(crate) fn count(&mut self, change: &ShardChange) {
        let count = match change {
            ShardChange::Split { .. } => &mut self.splits,
            ShardChange::Absorb { .. } => &mut self.merges,
            ShardChange::Cancel { .. } => &mut self.cancelled,
            ShardChange::Close { .. } => &mut self.closings,
            ShardChange::Retire { .. } => &mut self.deletions,
            ShardChange::Activate { .. } => &mut self.activations,
            ShardChange::SetTime { .. } => &mut self.times_set,
            ShardChange::Prepare { .. }
            | ShardChange::Freeze { .. }
            | ShardChange::Restore { .. }
            | ShardChange::Replace(_)
            | ShardChange::Resume
            | ShardChange::Unfreeze { .. } => return,
        };
        *count += 1;
    }

    pub(crate) fn count_move(&mut self, change: &MembershipChange) {
        self.joined += change.promote.len() as u64;
        self.left += change.remove.len() as u64;
    }
}
