//! A replica's inputs: ticks, and messages, which are screened before they reach `raft`.

use std::collections::BTreeMap;

use raft::eraftpb::{self, MessageType};

use super::{
    Group, GroupError, agreement::check_agreement, follower_reads::answer_at_once,
    quiescence::Heartbeat,
};
use crate::{
    clock::BootTime,
    message::{Envelope, Halted, RaftMessage},
    planted::planted,
    types::{Index, NodeId, ReplicaId},
};

impl Group {
    /// Steps a message from another replica.
    pub(crate) fn step(
        &mut self,
        from: NodeId,
        message: RaftMessage,
        now: BootTime,
    ) -> Result<(), GroupError> {
        self.now = now;
        if !self.admit_sender(from, &message) {
            return Ok(());
        }
        if message.is_inquiry() {
            self.quiescence.rouse(&mut self.replica);
            return Ok(());
        }
        if let Some(halted) = message.halted() {
            return self.hear_halted(message.from(), halted);
        }
        let envelope = message.envelope();
        let votes = |half: &BTreeMap<ReplicaId, NodeId>| half.contains_key(&message.from());
        if envelope.is_lost && self.replica.membership().halves().any(votes) {
            // The sender cannot take a snapshot and must be replaced: treat it as silent.
            return Ok(());
        }
        let message = match message.into_raft() {
            Ok(message) => message,
            Err(error) => {
                tracing::warn!(group = self.replica.group().0, "dropped a Raft message: {error}");
                return Ok(());
            }
        };
        self.sync_applied()?;
        check_agreement(&self.replica, &message)?;
        if !self.quiescence.wake_by(&mut self.replica, &message, &envelope) {
            return Ok(());
        }
        let kind = message.get_msg_type();
        let Some(message) = self.screen(message, now)? else { return Ok(()) };
        if kind == MessageType::MsgReadIndex
            && answer_at_once(&mut self.replica, &message, self.lease_reads, now)
        {
            return Ok(());
        }
        let (term, from) = (message.term, message.from);
        if kind == MessageType::MsgAppendResponse && !message.reject {
            self.flow.limit_burst(&mut self.replica, from, message.index);
        }
        let heartbeat = (kind == MessageType::MsgHeartbeat).then_some(Heartbeat {
            from,
            commit: message.commit,
            round: envelope.round,
            asks_to_sleep: envelope.asleep,
            sleeps_without: envelope.sleeps_without.iter().copied().map(ReplicaId).collect(),
        });
        self.replica.step(message)?;
        if kind == MessageType::MsgRequestPreVote
            && self.elections.follow_pre_vote(&mut self.replica, ReplicaId(from), now)
        {
            self.campaign()?;
        }
        if term == self.replica.node.raft.term {
            self.hear(kind, ReplicaId(from), &envelope, now);
        }
        self.after_step();
        if let Some(heartbeat) = heartbeat {
            let seen_round = self.elections.seen_round(self.replica.node.raft.term);
            let nobody_waits = self.installing == Index(0) && self.nobody_waits();
            self.quiescence.follow_into_sleep(
                &mut self.replica,
                &heartbeat,
                seen_round,
                nobody_waits,
            );
        }
        Ok(())
    }

    /// Whether a message may come from `from`; remembers where its sender lives. A
    /// sender that was removed is told so.
    pub(crate) fn admit_sender(&mut self, from: NodeId, message: &RaftMessage) -> bool {
        let sender = message.from();
        if self.replica.membership().was_removed(sender) {
            self.farewell.tell_removed(&self.replica, sender, from);
            return false;
        }
        self.replica.admit(sender, from)
    }

    /// Drops, defers or adjusts a message before `raft` sees it.
    fn screen(
        &mut self,
        mut message: eraftpb::Message,
        now: BootTime,
    ) -> Result<Option<eraftpb::Message>, GroupError> {
        let replica = &self.replica;
        match message.get_msg_type() {
            _ if self.elections.withholds_vote(replica, &message, now) => return Ok(None),
            MessageType::MsgTimeoutNow if self.handover.awaits_members(replica)? => {
                self.elections.put_off_summons(message, now);
                return Ok(None);
            }
            // A learner's full disk does not stop writes, and no quorum needs the learner.
            MessageType::MsgAppend
                if !message.entries.is_empty()
                    && replica.liveness.is_disk_full()
                    && replica.membership().learners.contains_key(&replica.shared.replica) =>
            {
                return Ok(None);
            }
            MessageType::MsgHeartbeat if message.term >= replica.node.raft.term => {
                let (commit, last) = (Index(message.commit), replica.last_index());
                if commit > last {
                    return Err(GroupError::CommitBeyondLog { commit, last });
                }
            }
            // Replication resumes once the apply backlog shrinks.
            MessageType::MsgAppend if self.handover.is_overfed(self.retention.log_size()) => {
                message.entries.clear()
            }
            MessageType::MsgAppendResponse if message.reject => {
                // raft-rs 0.7.0 may move the next index back to the matched one
                // (fixed by tikv/raft-rs#557): what is matched is never asked again.
                if let Some(progress) = replica.node.raft.prs().get(message.from) {
                    if message.index <= progress.matched {
                        return Ok(None);
                    }
                    message.reject_hint = message.reject_hint.max(progress.matched);
                }
            }
            _ => {}
        }
        Ok(Some(message))
    }

    /// Takes in the envelope of a message of the present term.
    fn hear(&mut self, kind: MessageType, from: ReplicaId, envelope: &Envelope, now: BootTime) {
        match envelope.state {
            Some(result) if is_echo(kind) && self.replica.is_leader() => {
                self.followers.comparisons.hear(&self.replica, from, result);
            }
            Some(leaders) if tells_state(kind) => {
                self.replica.shared.state.expect(self.replica.node.raft.term, leaders);
                self.replica.shared.hear_applied(Index(leaders.index), now);
            }
            _ => {}
        }
        if is_leader_contact(kind) {
            let term = self.replica.node.raft.term;
            // A reordered message carries a stale time.
            if envelope.round >= self.elections.seen_round(term) {
                self.time.hear(envelope.time_ms, &self.replica.shared, now);
            }
            self.elections.hear_leader(from, term, envelope.round, now);
            self.retention.note_replicated(Index(envelope.replicated_by_all));
        } else if is_echo(kind) && self.replica.is_leader() {
            if planted("lease from acknowledgement") {
                self.lease.count_from(now);
            }
            self.lease.echo(from, envelope.round);
            self.followers.hear(&mut self.replica, from, envelope, now);
            if kind == MessageType::MsgHeartbeatResponse {
                let nobody_waits = self.nobody_waits();
                self.quiescence.note_asleep(&mut self.replica, from, envelope, nobody_waits);
            }
        }
    }

    /// Handles a member's halt. Conflicting logs stop this replica too; a halted leader calls for
    /// an election.
    fn hear_halted(&mut self, from: ReplicaId, halted: Halted) -> Result<(), GroupError> {
        if let Some(reason) = halted.dispute
            && self.replica.membership().node_of(from).is_some()
        {
            return Err(GroupError::Stopped(reason));
        }
        if self.replica.node.raft.leader_id == from.0 {
            self.quiescence.rouse(&mut self.replica);
            self.replica.step_down();
            let raft = &mut self.replica.node.raft;
            raft.election_elapsed = raft.election_timeout();
            self.after_step();
        }
        Ok(())
    }

    /// One tick of the logical clock. Returns whether there may be work to do.
    pub(crate) fn tick(&mut self, now: BootTime) -> Result<bool, GroupError> {
        self.now = now;
        if !self.may_read_by_lease() {
            self.replica.shared.set_lease_end(None);
        }
        self.reads.retry_stale(self.elections.timeout(), now);
        self.sync_applied()?;
        self.leave_joint(now);
        self.followers.forget_silent_installers(&mut self.replica, now);
        self.farewell.inquire(&self.replica, self.elections.last_contact(), now);
        let next = self.standstill.successor(&self.replica, &self.followers, &self.retention, now);
        if let Some(next) = next {
            // This replica leads, so the transfer fails only if the target has just gone.
            let _ = self.transfer(next);
        }
        self.elections.take_turn(&mut self.replica, now);
        if self.elections.puts_off(&self.replica, &self.handover, now)? {
            // `raft` ignores vote requests until this clock reaches the election timeout, so it
            // must not stop one tick short.
            let raft = &mut self.replica.node.raft;
            raft.election_elapsed = raft.election_elapsed.max(raft.election_timeout());
            return Ok(self.has_more());
        }
        let nobody_waits = self.nobody_waits();
        self.quiescence.tick(&mut self.replica, self.lease.round(), nobody_waits);
        if self.is_asleep() {
            return Ok(false);
        }
        let are_marked = self.quiescence.marks_heartbeats();
        let ticked = self.followers.heartbeats.tick(&mut self.replica, are_marked, now);
        self.after_step();
        self.succeed_itself()?;
        let has_work = self.replica.hard_state() != self.written
            || self.handover.holds_back()
            || self.reads.has_confirmed()
            || self.proposals.has_waiting();
        Ok(ticked || has_work || self.has_more())
    }

    /// Whether no request and no message waits here.
    fn nobody_waits(&self) -> bool {
        self.proposals.is_empty() && self.reads.is_empty() && !self.farewell.has_to_send()
    }

    pub(crate) fn is_asleep(&self) -> bool {
        self.quiescence.is_asleep()
    }

    /// The liveness of a node changed. Returns whether that woke this replica.
    pub(crate) fn wake_for(&mut self, node: NodeId) -> bool {
        self.quiescence.wake_for(&mut self.replica, node)
    }
}

/// Whether a message of this kind shows that its sender heard its leader.
pub(super) fn is_echo(kind: MessageType) -> bool {
    matches!(kind, MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse)
}

/// Whether a message of this kind comes from a leader and resets the vote gate.
pub(super) fn is_leader_contact(kind: MessageType) -> bool {
    matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot)
}

/// Whether a message of this kind carries its leader's state hash.
pub(super) fn tells_state(kind: MessageType) -> bool {
    is_leader_contact(kind) || kind == MessageType::MsgReadIndexResp
}
