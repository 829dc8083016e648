//! The history of client operations, checked for linearizability.
//!
//! A slot's data is a list of writes, whichever groups own it, so each operation has a position
//! ("place"): a write has its index in the list, and a read the end of the list that it saw. A
//! history is linearizable if and only if this order agrees with real time: an operation that
//! begins after another was answered is ordered after it (Herlihy and Wing, 1990).

use std::collections::BTreeMap;

use raft_lite::{GroupId, NodeId};

use crate::{keyspaces::KeyspaceSlot, machine::Place};

/// How a read was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum How {
    /// By the leader within its lease.
    Lease,
    /// By the leader, after a quorum confirmed its leadership.
    Leader,
    /// By a follower, with the leader's read index.
    Follower,
}

/// A client operation: its slot, its route, and the position that it must be ordered after.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    pub(crate) slot: KeyspaceSlot,
    pub(crate) group: GroupId,
    pub(crate) node: NodeId,
    began: Place,
}

#[derive(Default)]
pub(crate) struct History {
    /// Commands acknowledged, by slot.
    pub(crate) acknowledged: BTreeMap<KeyspaceSlot, Vec<(u64, Place)>>,
    /// The highest number of an acknowledged command, by the group that it was first sent to.
    pub(crate) last_written: BTreeMap<GroupId, u64>,
    /// The highest place of an operation that was answered.
    answered: BTreeMap<KeyspaceSlot, Place>,
    pub(crate) reads: usize,
    pub(crate) lease_reads: usize,
    pub(crate) follower_reads: usize,
    pub(crate) refused: usize,
    pub(crate) last_refusal: Option<raft_lite::RequestError>,
    pub(crate) unanswered: usize,
    /// Commands rejected because their group did not own the slot or was frozen.
    pub(crate) rejected: usize,
}

impl History {
    /// An operation begins now.
    pub(crate) fn begin(&self, slot: KeyspaceSlot, group: GroupId, node: NodeId) -> Operation {
        let began = self.answered.get(&slot).copied().unwrap_or_default();
        Operation { slot, group, node, began }
    }

    pub(crate) fn wrote(&mut self, operation: Operation, number: u64, place: Place) {
        assert!(
            place > operation.began,
            "command {number} took effect at {place:?}, but began after an operation at a later \
             place was answered: {operation:?}"
        );
        self.acknowledged.entry(operation.slot).or_default().push((number, place));
        let last = self.last_written.entry(operation.group).or_default();
        *last = number.max(*last);
        self.answer(operation.slot, place);
    }

    pub(crate) fn read(&mut self, operation: Operation, how: How, place: Place) {
        assert!(
            place >= operation.began,
            "a read ({how:?}) saw {place:?}, but began after an operation at a later place was \
             answered: {operation:?}"
        );
        self.reads += 1;
        match how {
            How::Lease => self.lease_reads += 1,
            How::Follower => self.follower_reads += 1,
            How::Leader => {}
        }
        self.answer(operation.slot, place);
    }

    fn answer(&mut self, slot: KeyspaceSlot, place: Place) {
        let answered = self.answered.entry(slot).or_default();
        *answered = (*answered).max(place);
    }
}
