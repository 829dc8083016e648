//! Clients that write and read.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use raft_lite::{
    Command, CommandOutcome, GroupId, Index, NodeId, PendingReply, Proposal, ReadReply, Rejection,
    RequestError, Role, planted,
};
use rand::RngExt;

use crate::{
    Sim,
    history::{History, How, Operation},
    keyspaces::KeyspaceSlot,
    machine::{Place, takes_key},
    pick,
};

#[derive(Default)]
pub(crate) struct Clients {
    pub(crate) history: Arc<Mutex<History>>,
    looks: Arc<Mutex<Vec<Look>>>,
    /// Commands to resend at a given true time, regardless of their outcome.
    again: Vec<(Duration, Write)>,
    /// Commands that were rejected for lack of their keys, and are sent again with them.
    keyless: Arc<Mutex<Vec<Write>>>,
    next_command: u64,
    /// The slot of the last read.
    last_read: Option<KeyspaceSlot>,
}

impl Clients {
    /// The number of the newest command.
    pub(crate) fn last_command(&self) -> u64 {
        self.next_command
    }

    /// Whether no request or retry is pending.
    pub(crate) fn are_idle(&self) -> bool {
        self.again.is_empty()
            && self.keyless.lock().is_empty()
            && self.history.lock().unanswered == 0
    }
}

/// A read in progress.
struct Look {
    operation: Operation,
    /// The node's start count when the read began.
    start: u64,
    how: How,
    /// The result, if only the lease check remains; `None` if the state is still to be read.
    place: Option<Place>,
}

/// A command in flight.
#[derive(Clone, Copy)]
struct Write {
    number: u64,
    operation: Operation,
    /// The deadline in the shard's time; 0 for a command that is never retried.
    not_after_ms: u64,
    /// Whether it carries its key, whatever the node knows of the plugin.
    needs_key: bool,
}

impl Sim {
    pub(crate) fn random_group(&mut self) -> GroupId {
        if self.groups.is_empty() {
            // The last one was deleted, and its successor is not there yet.
            return GroupId(self.rng.random_range(1..self.meta.next_group.0));
        }
        *pick(&mut self.rng, &self.groups)
    }

    /// The slot's owner according to some node; it may be stale.
    fn believed_owner(&mut self, slot: KeyspaceSlot) -> GroupId {
        let owners = self.nodes.values().filter_map(|node| node.machine.owner(slot.1));
        let owners: BTreeSet<GroupId> = owners.collect();
        if owners.is_empty() || self.chance(0.02) {
            return self.random_group();
        }
        *pick(&mut self.rng, &owners.into_iter().collect::<Vec<_>>())
    }

    /// Whether a node would route a request to its replica of a group: it compares the keyspaces at every
    /// attempt. Without a replica, only a request for `default` goes on, whose slots are never reused.
    fn routes(&self, node: NodeId, group: GroupId, (keyspace, _): KeyspaceSlot) -> bool {
        let record = self.nodes[&node].machine.record(group);
        record.map(|record| record.keyspace.id).unwrap_or_default() == keyspace
    }

    /// Chooses the group and node for a command, usually the leader.
    fn address(&mut self, slot: KeyspaceSlot) -> (GroupId, NodeId) {
        let group = self.believed_owner(slot);
        match self.leader(group) {
            Some((leader, _)) if self.rng.random_bool(0.8) => (group, leader),
            _ => (group, self.random_node()),
        }
    }

    /// Proposes a uniquely numbered command. Some commands get a deadline and are retried.
    pub(crate) fn propose(&mut self) {
        let slot = self.random_slot();
        let (group, node) = self.address(slot);
        let mut write = self.new_write(slot, group, node);
        if self.chance(self.climate.send_again)
            && let Some(record) = self.nodes[&node].machine.record(group)
        {
            let now_ms = record.session_time(self.nodes[&node].machine.applied(group).time_ms);
            write.not_after_ms = now_ms + self.rng.random_range(1..1500);
            let again = self.now + Duration::from_millis(self.rng.random_range(1..2500));
            self.clients.again.push((again, write));
        }
        self.write(group, node, write);
    }

    pub(crate) fn send_again(&mut self) {
        let now = self.now;
        let due: Vec<_> = self.clients.again.extract_if(.., |(at, _)| *at <= now).collect();
        let keyless = std::mem::take(&mut *self.clients.keyless.lock());
        for write in due.into_iter().map(|(_, write)| write).chain(keyless) {
            let (group, node) = self.address(write.operation.slot);
            self.write(group, node, write);
        }
    }

    /// Proposes a command at a node, for a slot that its group owns there.
    pub(crate) fn write_to(&mut self, group: GroupId, node: NodeId) {
        let record = self.nodes[&node].machine.record(group).unwrap();
        let ranges = record.slots.iter().flat_map(raft_kv_topology::SlotRange::slots);
        let slot = pick(&mut self.rng, &ranges.collect::<Vec<_>>()).0;
        let write = self.new_write((record.keyspace.id, slot), group, node);
        self.write(group, node, write);
    }

    fn new_write(&mut self, slot: KeyspaceSlot, group: GroupId, node: NodeId) -> Write {
        self.clients.next_command += 1;
        self.invariants.keyspaces.note_command(self.clients.next_command, slot.0);
        let operation = self.clients.history.lock().begin(slot, group, node);
        Write { number: self.clients.next_command, operation, not_after_ms: 0, needs_key: false }
    }

    fn write(&mut self, group: GroupId, node: NodeId, write: Write) {
        let is_routed =
            self.routes(node, group, write.operation.slot) || planted("retry ignores the keyspace");
        if !self.nodes[&node].is_at_work() || !is_routed {
            return;
        }
        let Write { number, operation, not_after_ms, needs_key } = write;
        let record = self.nodes[&node].machine.record(group);
        let has_key = needs_key || record.is_some_and(|record| takes_key(&record));
        let keyless = Arc::clone(&self.clients.keyless);
        let history = Arc::clone(&self.clients.history);
        history.lock().unanswered += 1;
        let reply = Box::new(move |result: Result<Vec<CommandOutcome>, RequestError>| {
            let mut history = history.lock();
            history.unanswered -= 1;
            match result.as_deref() {
                Ok([CommandOutcome::Applied(place)]) => {
                    history.wrote(operation, number, Place::decode(place.clone()));
                }
                Ok([CommandOutcome::Rejected(Rejection::KeyMissing)]) => {
                    assert!(!has_key, "command {number} had its key");
                    history.rejected += 1;
                    keyless.lock().push(Write { needs_key: true, ..write });
                }
                Ok([CommandOutcome::Rejected(_)]) => history.rejected += 1,
                Ok(other) => panic!("command {number} had the outcomes {other:?}"),
                Err(error) => {
                    history.refused += 1;
                    history.last_refusal = Some(error.clone());
                }
            }
        });
        let command = Command {
            slot: operation.slot.1,
            payload: Bytes::copy_from_slice(&number.to_be_bytes()),
            session: u64::from(not_after_ms != 0),
            sequence: number,
            not_after_ms,
            key: has_key.then(|| Bytes::from_static(b"key")),
            ..Default::default()
        };
        let commands = vec![command];
        let reply = PendingReply::new(reply);
        let proposal = Proposal { group, commands, makes_room: false, output_bytes: 0, reply };
        self.with_raft(node, |raft| raft.propose(proposal));
    }

    /// Asks for a linearizable read at some node.
    pub(crate) fn read(&mut self) {
        // Only the next read of the same slot shows whether a read saw more than others can.
        let again =
            self.clients.last_read.filter(|_| self.climate.slow_publish > 0.0 && self.chance(0.9));
        let (slot, id) = (again.unwrap_or_else(|| self.random_slot()), self.random_node());
        self.clients.last_read = Some(slot);
        let group = self.believed_owner(slot);
        let node = &self.nodes[&id];
        if !node.is_at_work() || !self.routes(id, group, slot) {
            return;
        }
        let operation = self.clients.history.lock().begin(slot, group, id);
        let Some((status, reads_locally)) = node.status(group) else { return };
        let start = node.starts;
        if reads_locally {
            // Reads the state first, and checks the lease in a later step.
            if let Some(place) = node.machine.look(group, slot.1, false) {
                let look = Look { operation, start, how: How::Lease, place: Some(place) };
                self.clients.looks.lock().push(look);
            }
            return;
        }
        let how = if status.role == Role::Leader { How::Leader } else { How::Follower };
        let looks = Arc::clone(&self.clients.looks);
        let history = Arc::clone(&self.clients.history);
        history.lock().unanswered += 1;
        let reply = Box::new(move |result: Result<Index, RequestError>| {
            history.lock().unanswered -= 1;
            if result.is_ok() {
                looks.lock().push(Look { operation, start, how, place: None });
            }
        });
        let mut is_checked = false;
        self.with_raft(id, |raft| is_checked = raft.confirm_read(group, reply));
        self.summary.checked_reads += u64::from(is_checked);
    }

    /// Requests a read index from a node.
    pub(crate) fn ask(&mut self, group: GroupId, node: NodeId, reply: ReadReply) {
        if !self.nodes[&node].is_at_work() {
            return;
        }
        let history = Arc::clone(&self.clients.history);
        history.lock().unanswered += 1;
        let reply = Box::new(move |result| {
            history.lock().unanswered -= 1;
            reply(result);
        });
        self.with_raft(node, |raft| raft.read(group, reply));
    }

    /// Continues some of the pending reads, by checking the lease or reading the state.
    pub(crate) fn look(&mut self) {
        let looks = std::mem::take(&mut *self.clients.looks.lock());
        for look in looks {
            let (operation, node) = (look.operation, &self.nodes[&look.operation.node]);
            if node.starts != look.start {
                continue;
            }
            if !node.is_at_work() || self.rng.random_bool(0.3) {
                self.clients.looks.lock().push(look);
                continue;
            }
            let place = match look.how {
                How::Lease => {
                    let is_valid = node.status(operation.group).is_some_and(|(_, can)| can);
                    look.place.filter(|_| is_valid)
                }
                How::Leader | How::Follower => {
                    node.machine.look(operation.group, operation.slot.1, true)
                }
            };
            if let Some(place) = place {
                self.clients.history.lock().read(operation, look.how, place);
            }
        }
    }
}
