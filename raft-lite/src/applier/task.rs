//! The tasks that workers hand to appliers.

use std::sync::Arc;

use bytes::Bytes;

use super::refuse;
use crate::{
    entry::Entry,
    log_store::LogEntry,
    proposal::{PendingRead, PendingReply},
    shared::GroupShared,
    snapshot::SnapshotMeta,
    types::{GroupId, Index, ReplicaId},
};

/// The pending replies for one entry's commands.
pub(crate) struct EntryReplies {
    pub(crate) index: Index,
    /// Each with the number of its commands, in the entry's order.
    pub(crate) replies: Vec<(PendingReply, usize)>,
}

/// Work for an applier.
pub(crate) enum ApplyTask {
    /// Apply these entries, which follow the group's last ones.
    Entries {
        group: Arc<GroupShared>,
        entries: Vec<LogEntry>,
        replies: Vec<EntryReplies>,
        /// Their share of the group's backlog.
        bytes: usize,
        /// It is one structural entry, or the first that this replica applies.
        structural: bool,
    },
    /// Answer these reads: all entries they must see are ahead in the queue.
    Reads { group: Arc<GroupShared>, reads: Vec<PendingRead> },
    /// Replace the replica's state by a snapshot, or make a replica of it.
    Install { group: GroupId, replica: ReplicaId, snapshot: SnapshotMeta, fetched: Bytes },
    /// Remove the replica and its state.
    Destroy { group: GroupId, replica: ReplicaId },
}

impl ApplyTask {
    /// Bytes of entries to be applied.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            ApplyTask::Entries { bytes, .. } => *bytes,
            ApplyTask::Reads { .. } | ApplyTask::Install { .. } | ApplyTask::Destroy { .. } => 0,
        }
    }

    /// Takes the first of several entries off, as a task of its own.
    pub(crate) fn split_first(&mut self) -> Option<ApplyTask> {
        let ApplyTask::Entries { group, entries, replies, bytes, .. } = self else { return None };
        let first = (entries.len() > 1).then(|| entries.remove(0))?;
        let answered = replies.partition_point(|waiting| waiting.index <= first.index());
        *bytes -= first.size();
        Some(ApplyTask::Entries {
            group: Arc::clone(group),
            replies: replies.drain(..answered).collect(),
            bytes: first.size(),
            entries: vec![first],
            structural: false,
        })
    }

    /// Whether it may take so long that it must not hold up other groups.
    pub(crate) fn is_long(&self) -> bool {
        match self {
            ApplyTask::Entries { structural, .. } => *structural,
            ApplyTask::Reads { .. } => false,
            ApplyTask::Install { .. } | ApplyTask::Destroy { .. } => true,
        }
    }

    /// Whether it is a replica's first entry and no change of the group.
    pub(crate) fn is_first(&self) -> bool {
        match self {
            ApplyTask::Entries { entries, structural, .. } => {
                *structural && !entries.iter().any(LogEntry::is_structural)
            }
            _ => false,
        }
    }

    /// The change of the group among its entries. One that can not be read fails when it is applied.
    pub(super) fn change(&self) -> Option<Entry> {
        let ApplyTask::Entries { entries, .. } = self else { return None };
        let decode =
            |entry: &LogEntry| Entry::decode(entry.position(), entry.payload().clone()).ok();
        entries.iter().filter_map(decode).find(Entry::is_change)
    }

    /// Fails the replies of entries that will not be applied here.
    pub(crate) fn refuse(self, reason: &str) {
        if let ApplyTask::Entries { replies, .. } = self {
            refuse(replies, reason);
        }
    }

    pub(crate) fn group(&self) -> GroupId {
        match self {
            ApplyTask::Entries { group, .. } | ApplyTask::Reads { group, .. } => group.group,
            ApplyTask::Install { group, .. } | ApplyTask::Destroy { group, .. } => *group,
        }
    }
}
