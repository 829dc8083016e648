//! A leader's answers to its followers' reads.
//!
//! The index in an answer has two bounds:
//! - It covers all that a read at the leader may have seen. The state machine stores entries before their
//!   index is published, so that can be more than the applied index.
//! - It is applied at the leader. The follower takes it as committed, and must not get ahead of a leader
//!   that reads its own state without waiting.
//!
//! No index meets both between the storing and the publishing, so the answer waits for that time.

use std::sync::atomic::{Ordering, fence};

use raft::eraftpb::{self, MessageType};

use super::Replica;
use crate::{
    clock::BootTime, planted::planted, shared::GroupShared, state_machine::StateMachine,
    types::ReplicaId,
};

/// Answers that may wait. Further ones are dropped, and their followers ask again.
const MOST_WAITING: usize = 4096;

#[derive(Default)]
pub(super) struct FollowerReads {
    /// Each has the index that must be applied before it leaves.
    waiting: Vec<eraftpb::Message>,
    /// The last commit that was announced by a message of its own.
    announced: u64,
    /// The commit that is announced once it is applied.
    unannounced: Option<u64>,
}

impl FollowerReads {
    /// Takes the new answers from `raft`'s messages, and gives those that may leave now.
    pub(super) fn take_due(
        &mut self,
        replica: &mut Replica,
        state_machine: &dyn StateMachine,
    ) -> Vec<eraftpb::Message> {
        let may_answer = replica.is_leader() && !replica.is_suspended();
        let (shared, raft) = (&replica.shared, &mut replica.node.raft);
        let (term, applied) = (raft.term, raft.raft_log.applied);
        let is_answer = |it: &mut eraftpb::Message| it.msg_type == MessageType::MsgReadIndexResp;
        for mut answer in raft.msgs.extract_if(.., is_answer) {
            let visible = match planted("read index below stored state") {
                true => applied,
                false => state_machine.visible_index(shared.group).0,
            };
            // Reads at earlier leaders may have seen all that precedes this term.
            answer.index = answer.index.min(visible.max(shared.lead_start().0));
            if may_answer && answer.term == term && self.waiting.len() < MOST_WAITING {
                self.waiting.push(answer);
            }
        }
        let mut due: Vec<_> = self.waiting.extract_if(.., |it| it.index <= applied).collect();
        for answer in &mut due {
            // The envelope has the state hash at this index.
            answer.index = applied;
            // The follower may lack the entry yet, and then has to hear again that it is committed.
            if raft.prs().get(answer.to).is_some_and(|known| known.committed_index < applied) {
                raft.send_append(answer.to);
            }
        }
        due
    }

    /// Tells followers with watchers of the log's last commit. Earlier commits travel with later entries.
    pub(super) fn announce_commit(
        &mut self,
        replica: &mut Replica,
        state_machine: &dyn StateMachine,
    ) {
        let log = &replica.node.raft.raft_log;
        let is_wanted = replica.is_leader()
            && state_machine.announces_commits(replica.group())
            && !replica.is_suspended()
            && log.committed > self.announced
            && log.committed == log.last_index();
        self.unannounced = is_wanted.then_some(log.committed);
        if let Some(index) = self.unannounced.take_if(|index| *index <= log.applied) {
            self.announced = index;
            replica.node.raft.bcast_append();
        }
    }

    /// Has the applier wake the group if an answer waits. [`FollowerReads::has_due`] must follow: the
    /// applier publishes its index before it looks at the flag, so one of the two sees the other.
    pub(super) fn ask_for_wake(&self, shared: &GroupShared) {
        if !self.waiting.is_empty() || self.unannounced.is_some() {
            shared.wants_wake.store(true, Ordering::SeqCst);
            fence(Ordering::SeqCst);
        }
    }

    pub(super) fn has_due(&self, shared: &GroupShared) -> bool {
        let answers = self.waiting.iter().map(|answer| answer.index);
        answers.chain(self.unannounced).any(|index| index <= shared.applied().0)
    }
}

/// Confirms a follower's read without asking the others, if that is safe. Returns whether it did.
///
/// It is safe within the lease. It is also safe if the follower and the leader are a quorum, because a
/// follower that has voted in a later term ignores the answer. A leader that uses leases asks all the same,
/// which renews its lease.
pub(super) fn answer_at_once(
    replica: &mut Replica,
    question: &eraftpb::Message,
    uses_leases: bool,
    now: BootTime,
) -> bool {
    if !replica.is_leader() || !replica.node.raft.commit_to_current_term() {
        return false;
    }
    let pair = [replica.shared.replica, ReplicaId(question.from)];
    let is_safe = replica.shared.lease_holds(now)
        || (!uses_leases && replica.membership().is_quorum(|voter| pair.contains(&voter)));
    if !is_safe && !planted("follower read without lease") {
        return false;
    }
    let raft = &mut replica.node.raft;
    let answer = eraftpb::Message {
        msg_type: MessageType::MsgReadIndexResp,
        to: question.from,
        from: raft.id,
        term: raft.term,
        index: raft.raft_log.committed,
        entries: question.entries.clone(),
        ..Default::default()
    };
    raft.msgs.push(answer);
    true
}
