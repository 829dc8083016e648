//! Loads a group's state into the processor's cache ahead of its use.
//!
//! Among many groups, each has left the cache by the time it is used again, and a step waits for
//! one cache miss after the other. Loads that depend on nothing overlap, so the worker makes them
//! for several groups at once (`worker/prefetch.rs`). They are plain reads, because the prefetch
//! instruction requires `unsafe`. They change nothing: a field that is missing here only costs time.

use std::hint::black_box;

use super::Group;

/// Reads a field or two of each part that steps, ticks and turns use.
pub(crate) fn prefetch_fields(group: &Group) {
    let raft = &group.replica.node.raft;
    let log = &raft.raft_log;
    black_box((raft.term, raft.leader_id, raft.election_elapsed, raft.state));
    black_box((raft.msgs.len(), raft.read_states.len(), raft.lead_transferee));
    black_box((raft.prs().iter().len(), raft.election_timeout()));
    black_box((log.committed, log.unstable.entries.len(), log.unstable.snapshot.is_some()));
    black_box((log.store.last(), log.store.has_snapshot()));
    black_box((group.replica.membership().is_joint(), group.replica.is_removed()));
    black_box((group.elections.last_contact(), group.lease.round()));
    black_box((group.proposals.is_empty(), group.reads.is_empty(), group.handover.holds_back()));
    black_box((group.farewell.has_to_send(), group.farewell.is_complete(), group.is_asleep()));
    black_box((group.retention.replicated_by_all(), group.written, group.now));
}

/// Reads what those fields point to. It follows [`prefetch_fields`].
pub(crate) fn prefetch_heap(group: &Group) {
    let (replica, shared) = (&group.replica, &group.replica.shared);
    black_box((shared.replica, shared.applied(), shared.apply_backlog()));
    black_box((shared.has_changes(), shared.halted().is_some(), shared.lead_start()));
    black_box(replica.membership().voters.first_key_value().map(|(id, node)| (*id, *node)));
    black_box((replica.cached_bytes(), replica.node.has_ready()));
    if replica.is_leader() {
        for (_, progress) in replica.node.raft.prs().iter() {
            black_box((progress.matched, progress.state, progress.ins.count()));
        }
        group.lease.prefetch();
        group.followers.prefetch();
    } else {
        let raft = &replica.node.raft;
        black_box(raft.prs().get(raft.leader_id).is_some());
    }
}
