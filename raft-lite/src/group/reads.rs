//! Linearizable reads, until the leader is known to lead and their index is applied.
//!
//! Invariants:
//! - a read waits for the leader's confirmation under a context never used before, and is
//!   asked again when no answer comes;
//! - a read is answered only once the confirmed index is applied here, and never while the replica is
//!   suspended.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use super::{Handover, Replica};
use crate::{
    applier::ApplyTask,
    clock::BootTime,
    planted::forgotten_by,
    proposal::{PendingRead, RequestError},
    round::Round,
    shared::GroupShared,
    types::Index,
};

/// Reads that wait for the leader's confirmation.
struct UnconfirmedReads {
    asked: BootTime,
    reads: Vec<PendingRead>,
}

pub(super) struct Reads {
    new_reads: Vec<PendingRead>,
    unconfirmed: BTreeMap<u64, UnconfirmedReads>,
    next_read_context: u64,
    /// Confirmed reads at an index that was not handed to the applier yet.
    confirmed: Vec<(Index, Vec<PendingRead>)>,
}

impl Reads {
    /// The first context is random, so that responses from before a restart are not mistaken for
    /// current ones.
    pub(super) fn new(first_context: u64) -> Self {
        Reads {
            new_reads: Vec::new(),
            unconfirmed: BTreeMap::new(),
            next_read_context: first_context,
            confirmed: Vec::new(),
        }
    }

    pub(super) fn accept(&mut self, read: PendingRead) {
        self.new_reads.push(read);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.new_reads.is_empty() && self.unconfirmed.is_empty() && self.confirmed.is_empty()
    }

    pub(super) fn has_confirmed(&self) -> bool {
        !self.confirmed.is_empty()
    }

    /// Whether a read index request can be sent now.
    pub(super) fn has_to_send(&self, replica: &Replica) -> bool {
        !self.new_reads.is_empty()
            && (!replica.is_leader() || replica.node.raft.commit_to_current_term())
    }

    /// Asks the leader's confirmation for the reads that wait.
    pub(super) fn ask(&mut self, replica: &mut Replica, now: BootTime) {
        if self.new_reads.is_empty() {
            return;
        }
        if replica.node.raft.leader_id == raft::INVALID_ID || replica.is_removed() {
            let error = replica.not_leader();
            for read in self.new_reads.drain(..) {
                read.send(Err(error.clone()));
            }
            return;
        }
        // Before the first commit of its term a leader drops reads silently: they
        // wait here until then. A follower's are asked again after a while.
        if replica.is_leader() && !replica.node.raft.commit_to_current_term() {
            return;
        }
        let context = self.next_read_context;
        self.next_read_context = self.next_read_context.wrapping_add(1);
        let reads = mem::take(&mut self.new_reads);
        self.unconfirmed.insert(context, UnconfirmedReads { asked: now, reads });
        replica.node.read_index(context.to_be_bytes().to_vec());
    }

    /// Retries reads that were not confirmed in time, under a new context: the message may have
    /// been lost.
    pub(super) fn retry_stale(&mut self, timeout: Duration, now: BootTime) {
        if self.unconfirmed.is_empty() {
            return;
        }
        let stale = self.unconfirmed.extract_if(.., |_, waiting| now >= waiting.asked + timeout);
        let stale: Vec<_> = stale.flat_map(|(_, waiting)| waiting.reads).collect();
        self.new_reads.extend(forgotten_by("stale read forgotten", stale));
    }

    pub(super) fn confirm(&mut self, index: Index, context: &[u8]) {
        let Ok(context) = context.try_into().map(u64::from_be_bytes) else {
            return;
        };
        if let Some(waiting) = self.unconfirmed.remove(&context) {
            self.confirmed.push((index, waiting.reads));
        }
    }

    /// Answers confirmed reads, or lets the applier answer them in its order.
    pub(super) fn hand_over(
        &mut self,
        shared: &Arc<GroupShared>,
        handover: &Handover,
        round: &mut Round,
    ) {
        let applied = shared.applied();
        for (index, reads) in mem::take(&mut self.confirmed) {
            if index <= applied {
                for read in reads {
                    read.send(shared.read_result());
                }
            } else if handover.is_queued(index, shared) {
                let group = Arc::clone(shared);
                round.apply.push(ApplyTask::Reads { group, reads });
            } else {
                self.confirmed.push((index, reads));
            }
        }
    }

    /// Answers the reads that wait for a confirmation which will not come.
    pub(super) fn fail_unconfirmed(&mut self, error: &RequestError) {
        let unconfirmed = mem::take(&mut self.unconfirmed);
        for read in unconfirmed.into_values().flat_map(|waiting| waiting.reads) {
            read.send(Err(error.clone()));
        }
    }

    /// Answers all other reads.
    pub(super) fn fail_waiting(&mut self, reason: &str) {
        let confirmed = mem::take(&mut self.confirmed).into_iter().flat_map(|(_, reads)| reads);
        let reads = mem::take(&mut self.new_reads).into_iter().chain(confirmed).collect();
        for read in forgotten_by("read forgotten with replica", reads) {
            read.send(Err(RequestError::Unavailable(reason.to_owned())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        group::fixtures::{follower, read},
        types::INITIAL_POSITION,
    };

    #[test]
    fn a_read_is_answered_once_its_latest_question_is_confirmed_and_that_index_applied() {
        let (mut replica, mut reads) = (follower(), Reads::new(u64::MAX));
        replica.node.raft.become_follower(6, 2);
        let handover = Handover::new(INITIAL_POSITION, 1, Arc::default());
        let (mut round, timeout) = (Round::new(BootTime::ZERO), Duration::from_secs(1));
        let (read, answer) = read();
        reads.accept(read);
        reads.ask(&mut replica, BootTime::ZERO);
        reads.retry_stale(timeout, timeout);
        reads.ask(&mut replica, timeout);
        reads.confirm(Index(9), &u64::MAX.to_be_bytes());
        assert!(!reads.has_confirmed(), "that question was taken back");
        reads.confirm(Index(10), &0u64.to_be_bytes());
        replica.shared.state.advance(Index(9), &[]);
        reads.hand_over(&replica.shared, &handover, &mut round);
        assert!(answer.try_recv().is_err());
        replica.shared.state.advance(Index(10), &[]);
        reads.hand_over(&replica.shared, &handover, &mut round);
        assert_eq!(answer.try_recv(), Ok(Ok(Index(10))));
        assert!(reads.is_empty());
    }

    #[test]
    fn a_read_is_refused_while_no_leader_is_known() {
        let (mut reads, (read, answer)) = (Reads::new(0), read());
        reads.accept(read);
        reads.ask(&mut follower(), BootTime::ZERO);
        assert_eq!(answer.try_recv(), Ok(Err(RequestError::NotLeader { leader: None })));
    }
}
