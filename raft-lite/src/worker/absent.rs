//! Replicas that are not in service: those that come by a snapshot, those whose
//! state is being replaced by one, and those that are being destroyed.
//!
//! The worker answers for them without making promises: it reports the replica alive, so that the
//! leader offers a snapshot and waits for the install. It acknowledges no entry, confirms no read,
//! and votes only for a replica that never existed here (`votes.rs`).
//!
//! A replica is created only as a learner, unless the node has never lost data: a missing voter has
//! forgotten its votes and acknowledgements, and must not come back. Nor must a destroyed replica.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;

use super::{Input, Slot, Worker};
use crate::{
    applier::ApplyTask,
    clock::BootTime,
    config::{Config, GroupDescriptor},
    log_store::{LogChange, LogState},
    message::RaftMessage,
    planted::planted,
    round::Round,
    shared::GroupShared,
    snapshot::SnapshotMeta,
    startup::first_hard_state,
    state_machine::ApplyError,
    types::{Epoch, GroupId, HardState, INITIAL_POSITION, Index, NodeId, ReplicaId},
};

/// The retry delay after making a snapshot failed. `raft` asks again with each heartbeat, and a
/// full disk stays full for a while.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(3);

/// A snapshot on its way into a replica.
struct Install {
    from: NodeId,
    /// The leader's offer, to be answered once the snapshot is installed.
    offer: RaftMessage,
    snapshot: SnapshotMeta,
}

/// A snapshot that an applier is installing.
struct Installing {
    install: Install,
    /// The hard state of the replica that it replaces.
    before: HardState,
    /// That replica, which resumes if the install is refused.
    replaced: Option<Slot>,
}

#[derive(Default)]
pub(super) struct Absentees {
    /// Snapshots whose data is being fetched.
    fetching: BTreeMap<GroupId, Install>,
    installing: BTreeMap<GroupId, Installing>,
    /// Groups for which making a snapshot failed recently, with the time of the retry.
    not_made: BTreeMap<GroupId, BootTime>,
    /// Replicas that an applier is removing.
    destroying: BTreeMap<GroupId, ReplicaId>,
    /// Work for the appliers and messages, for the next round.
    tasks: Vec<ApplyTask>,
    answers: Vec<(NodeId, RaftMessage)>,
}

impl Absentees {
    /// Adds the pending tasks and messages to the round.
    pub(super) fn collect(&mut self, round: &mut Round) {
        round.apply.append(&mut self.tasks);
        for (node, message) in self.answers.drain(..) {
            round.send(node, message);
        }
    }

    /// Sends messages in the next round.
    pub(super) fn ask(&mut self, messages: Vec<(NodeId, RaftMessage)>) {
        self.answers.extend(messages);
    }

    /// Answers a message to a halted replica with a halt notice.
    fn answer_of_halted(&mut self, shared: &GroupShared, from: NodeId, message: &RaftMessage) {
        if message.halted().is_none()
            && let Some(halted) = shared.last_words()
        {
            let answer =
                RaftMessage::of_halted(shared.group, shared.replica, message.from(), halted);
            self.answers.push((from, answer));
        }
    }

    /// Tells all others that a replica is out of service, if it is.
    pub(super) fn tell_of_halted(&mut self, shared: &GroupShared) {
        let Some(halted) = shared.last_words() else { return };
        let members = shared.status().membership.members();
        let others = members.into_iter().filter(|(replica, _)| *replica != shared.replica);
        for (replica, node) in others {
            let message =
                RaftMessage::of_halted(shared.group, shared.replica, replica, halted.clone());
            self.answers.push((node, message));
        }
    }

    /// No snapshot could be made of a group.
    fn note_not_made(&mut self, group: GroupId, now: BootTime) {
        self.not_made.retain(|_, again| now < *again);
        self.not_made.insert(group, now + TRY_AGAIN_AFTER);
    }

    /// Whether it is time to make a snapshot of a group.
    fn may_make(&self, group: GroupId, now: BootTime) -> bool {
        self.not_made.get(&group).is_none_or(|again| now >= *again)
    }

    /// Whether an applier is installing a snapshot into the group's replica, or removing it.
    pub(super) fn has(&self, group: GroupId) -> bool {
        self.installing.contains_key(&group) || self.destroying.contains_key(&group)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.tasks.is_empty() && self.answers.is_empty()
    }

    /// Index of the snapshot on its way into a replica; 0 if there is none.
    fn index_of(&self, group: GroupId) -> Index {
        let install =
            self.fetching.get(&group).or(self.installing.get(&group).map(|one| &one.install));
        install.map_or(Index(0), |install| install.snapshot.position.index)
    }
}

impl Worker {
    /// Takes in a message for a replica that is not in service here.
    pub(super) fn receive_for_absent(&mut self, from: NodeId, message: RaftMessage) {
        let (id, to) = (message.group(), message.to());
        if self.is_gone(id, to) || message.is_removal() {
            return;
        }
        // A halted replica is not recreated.
        let is_replaced = self.absent.installing.contains_key(&id);
        if !is_replaced && let Some(shared) = self.parts.registry.get(id) {
            // If its first snapshot failed it has no record, so its removal would go unnoticed.
            if shared.applied() == Index(0) && shared.replica < to && message.is_from_leader() {
                return self.destroy_halted(id, shared.replica);
            }
            return self.absent.answer_of_halted(&shared, from, &message);
        }
        let now = self.parts.clock.now();
        let timeout = self.parts.config.election_timeout();
        if message.asks_for_vote() && !is_replaced {
            if self.expected.is_overdue(id, now, timeout) && self.parts.state_machine.never_lost(id)
            {
                self.vote_for_absent(from, &message);
            }
            return self.expected.keep_vote(from, message, now);
        }
        if message.appends_after(INITIAL_POSITION.index)
            && !is_replaced
            && self.expected.may_be_born(id, now, timeout)
        {
            return;
        }
        let installing = self.absent.index_of(id);
        if let Some(answer) = message.answer_of_absent(installing.0) {
            let is_lost = installing == Index(0) && !self.parts.state_machine.never_lost(id);
            return self.absent.answers.push((from, answer.of_lost(is_lost)));
        }
        if let Some(snapshot) = message.snapshot()
            && !is_replaced
            && self.may_be_made(id, to, &snapshot)
        {
            self.fetch(from, message, snapshot);
        }
    }

    /// Whether a replica that is not here may be made by a snapshot.
    fn may_be_made(&self, id: GroupId, replica: ReplicaId, snapshot: &SnapshotMeta) -> bool {
        let members = &snapshot.membership;
        members.learners.contains_key(&replica)
            || (members.node_of(replica).is_some()
                && (self.parts.state_machine.never_lost(id) || planted("lost voter comes back")))
    }

    /// Whether the replica was here and was destroyed, or is being.
    pub(super) fn is_gone(&self, id: GroupId, replica: ReplicaId) -> bool {
        let destroyed = self.parts.state_machine.last_destroyed(id);
        destroyed.is_some_and(|last| replica <= last) || self.absent.destroying.contains_key(&id)
    }

    /// Fetches the data of a snapshot that the leader offers, one at a time.
    pub(super) fn fetch(&mut self, from: NodeId, offer: RaftMessage, snapshot: SnapshotMeta) {
        let id = offer.group();
        // The fetch would fail on a full disk; the leader repeats the offer.
        if self.absent.index_of(id) > Index(0)
            || self.parts.liveness.is_disk_full()
            || !self.parts.state_machine.admits_snapshot(id, offer.to(), &snapshot)
        {
            return;
        }
        tracing::info!(group = id.0, index = snapshot.position.index.0, "fetching a snapshot");
        if let Some(slot) = self.groups.get_mut(&id) {
            slot.group.set_installing(snapshot.position.index);
        }
        let inbox = Arc::clone(&self.parts.inbox);
        let reply = Box::new(move |fetched| inbox(id, Input::Fetched(id, fetched)));
        self.parts.transport.fetch_snapshot(from, id, snapshot.data.clone(), reply);
        self.absent.fetching.insert(id, Install { from, offer, snapshot });
    }

    /// Starts the install of a fetched snapshot, if it is still useful.
    pub(super) fn fetched(&mut self, id: GroupId, fetched: Result<Bytes, String>) {
        let Some(install) = self.absent.fetching.remove(&id) else { return };
        if let Some(slot) = self.groups.get_mut(&id) {
            slot.group.set_installing(Index(0));
        }
        let fetched = match fetched {
            Ok(fetched) => fetched,
            Err(reason) => {
                // The leader notices that the replica does not install it.
                tracing::warn!(group = id.0, "could not fetch a snapshot: {reason}");
                return;
            }
        };
        let replica = install.offer.to();
        let admits = self.parts.state_machine.admits_snapshot(id, replica, &install.snapshot);
        let hard_state = match self.groups.get(&id) {
            _ if !admits => None,
            Some(slot) if slot.group.shared().replica != replica => None,
            Some(slot) => {
                let hard_state = slot.group.written();
                let wanted = self.guarded(id, |group| group.replica.gains_by(&install.snapshot));
                (wanted == Some(true)).then_some(hard_state)
            }
            // It may have been destroyed while the data was on its way.
            None if self.is_gone(id, replica) || self.parts.registry.get(id).is_some() => None,
            None => Some(self.ballot(id)),
        };
        let Some(before) = hard_state else {
            return self.parts.upkeep.discard_fetched(fetched);
        };
        let replaced = self.take_out(id, "it is being given a snapshot");
        self.absent.tasks.push(ApplyTask::Install {
            group: id,
            replica,
            snapshot: install.snapshot.clone(),
            fetched,
        });
        self.absent.installing.insert(id, Installing { install, before, replaced });
    }

    /// After a durable install, resets the log to the snapshot and starts the replica. After a
    /// refused one, resumes the old replica.
    pub(super) fn installed(
        &mut self,
        id: GroupId,
        installed: Option<Result<GroupDescriptor, ApplyError>>,
    ) {
        let Some(Installing { install, before, replaced }) = self.absent.installing.remove(&id)
        else {
            return;
        };
        let Some(installed) = installed else { return self.put_back(id, replaced) };
        let halted =
            replaced.as_ref().and_then(|slot| slot.group.shared().halted().map(str::to_owned));
        let (replica, members) = (install.offer.to(), install.snapshot.membership.clone());
        let started = installed.map_err(|error| error.to_string()).and_then(|descriptor| {
            let start = descriptor.record.applied;
            let hard_state = first_hard_state(start, before);
            let log = LogState { hard_state, start, last: start };
            self.outside.create(id, start, hard_state);
            self.add_group(descriptor, log).map_err(|error| error.to_string())
        });
        match started {
            Ok(shared) => {
                if let Some(reason) = halted {
                    // It was halted meanwhile, and a halt is permanent.
                    return shared.halt(reason);
                }
                let now = self.parts.clock.now();
                // `raft` finds that it already has the snapshot, and acknowledges it.
                self.guarded(id, |group| group.step(install.from, install.offer, now));
            }
            Err(reason) => {
                // No retry: it would keep failing.
                let shared = self.parts.registry.get(id).unwrap_or_else(|| {
                    Arc::new(GroupShared::new(id, replica, Index(0), members, Epoch::default()))
                });
                shared.halt(format!("a snapshot could not be installed: {reason}"));
                self.parts.registry.insert(shared);
            }
        }
    }

    /// Resumes a replica after a refused install, or destroys it if its group was absorbed
    /// meanwhile.
    fn put_back(&mut self, id: GroupId, replaced: Option<Slot>) {
        let Some(mut slot) = replaced else { return };
        let shared = slot.group.shared();
        let is_gone = self.is_gone(id, shared.replica);
        if !is_gone && shared.halted().is_some() {
            return;
        }
        (slot.dirty, slot.is_ticked) = (false, false);
        // It may have missed the completion of a snapshot that it was making.
        slot.group.replica.snapshot_made(None);
        self.groups.insert(id, slot);
        self.touch(id);
        if is_gone {
            self.destroy(id, "its group was absorbed by another");
        }
    }

    /// Destroys a replica that no longer belongs to its group.
    pub(super) fn destroy(&mut self, id: GroupId, reason: &str) {
        let Some(slot) = self.groups.get(&id) else { return };
        let replica = slot.group.shared().replica;
        tracing::info!(group = id.0, replica = replica.0, "removing the replica: {reason}");
        if let Some(slot) = self.take_out(id, reason) {
            slot.discard(&self.parts.upkeep);
        }
        self.absent.destroying.insert(id, replica);
        self.absent.tasks.push(ApplyTask::Destroy { group: id, replica });
    }

    /// Destroys a halted replica that was removed from its group, so that it can be rebuilt.
    pub(super) fn destroy_halted(&mut self, id: GroupId, replica: ReplicaId) {
        let found = self.parts.registry.get(id);
        let is_halted =
            found.is_some_and(|shared| shared.replica == replica && shared.halted().is_some());
        // A replica that is installing a snapshot is handled after the install.
        if is_halted && !self.absent.has(id) {
            tracing::info!(group = id.0, replica = replica.0, "removing the replica, which failed");
            self.absent.destroying.insert(id, replica);
            self.absent.tasks.push(ApplyTask::Destroy { group: id, replica });
        }
    }

    /// Removes the log once the state machine has removed the replica.
    pub(super) fn destroyed(&mut self, id: GroupId, destroyed: Result<(), ApplyError>) {
        self.absent.destroying.remove(&id);
        match destroyed {
            Ok(()) => self.forget_replica(id),
            Err(error) => {
                if let Some(shared) = self.parts.registry.get(id) {
                    shared.halt(error.to_string());
                }
            }
        }
    }

    /// Removes a destroyed replica's log and registry entry.
    pub(super) fn forget_replica(&mut self, id: GroupId) {
        self.outside.write.push(id, LogChange::Clean);
        self.parts.registry.remove(id);
    }

    /// Starts making snapshots for those groups whose followers need one, within this worker's
    /// share of `most_snapshots`; the others wait. The state machine decides whether there is disk
    /// space: a node whose disk is nearly full must still be able to move its replicas away.
    pub(super) fn make_snapshots(&mut self, ids: &[GroupId]) {
        let Config { most_snapshots, workers, .. } = self.parts.config;
        let there = self.groups.values().filter(|slot| slot.group.replica.has_snapshot()).count();
        let mut more = most_snapshots.div_ceil(workers.max(1)).saturating_sub(there);
        let now = self.parts.clock.now();
        for &id in ids {
            let Some(slot) = self.groups.get_mut(&id).filter(|_| more > 0) else { continue };
            if self.absent.may_make(id, now) && slot.group.replica.take_wanted_snapshot() {
                more -= 1;
                let inbox = Arc::clone(&self.parts.inbox);
                let reply = Box::new(move |made| inbox(id, Input::SnapshotMade(id, made)));
                self.parts.state_machine.make_snapshot(id, reply);
            }
        }
    }

    pub(super) fn snapshot_made(&mut self, id: GroupId, made: Result<SnapshotMeta, ApplyError>) {
        if let Err(error) = &made {
            tracing::warn!(group = id.0, "cannot make a snapshot: {error}");
            self.absent.note_not_made(id, self.parts.clock.now());
        }
        let unused = match self.group(id) {
            Ok(group) => group.replica.snapshot_made(made.ok()),
            Err(_) => made.ok(),
        };
        if let Some(snapshot) = unused {
            self.parts.upkeep.release_snapshot(id, snapshot);
        }
    }

    /// Takes a replica out of service, and fails its pending requests.
    fn take_out(&mut self, id: GroupId, reason: &str) -> Option<Slot> {
        let mut slot = self.groups.remove(&id)?;
        slot.group.resign();
        slot.group.shared().retire();
        slot.group.abandon(reason);
        Some(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_that_could_not_be_made_is_tried_again_after_a_while() {
        let mut absent = Absentees::default();
        let (first, second) = (BootTime::from_secs(100), BootTime::from_secs(102));
        absent.note_not_made(GroupId(1), first);
        assert!(!absent.may_make(GroupId(1), second) && absent.may_make(GroupId(2), second));
        absent.note_not_made(GroupId(2), second);
        assert!(absent.may_make(GroupId(1), first + TRY_AGAIN_AFTER));
        absent.note_not_made(GroupId(3), second + TRY_AGAIN_AFTER);
        assert_eq!(absent.not_made.len(), 1, "what is over is forgotten");
    }
}
