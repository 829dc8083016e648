//! Splitting a shard: one entry in the parent's log gives slots to a child on the same nodes.
//!
//! A node has the child only once it has applied that entry, and may drop its replica of the parent before
//! that if the parent is deleted or moved. So a split holds the parent until the child has committed an entry.

use raft_kv_topology::{
    Refusal, ShardChange, ShardDescriptor, SlotRange,
    meta::{Create, Split},
    without,
};
use raft_lite::GroupId;

use super::migrate::settle;
use crate::{
    attempt::{Attempt, Next, ask, flush, stop_changes, undone, wait},
    call::{Call, ChangeOutcome},
    exchange::Reply,
};

/// A split, by itself or as part of a creation.
pub(crate) struct Cut {
    pub(crate) parent: GroupId,
    pub(crate) child: GroupId,
    pub(crate) name: String,
    pub(crate) slots: Vec<SlotRange>,
}

impl From<&Split> for Cut {
    fn from(split: &Split) -> Self {
        let (name, slots) = (split.new_shard.clone(), split.slots.clone());
        Cut { parent: split.parent, child: split.child, name, slots }
    }
}

impl Cut {
    pub(crate) fn of_creation(create: &Create) -> Option<Self> {
        let (name, slots) = (create.shard.clone(), create.slots.clone());
        Some(Cut { parent: create.parent?, child: create.child, name, slots })
    }
}

pub(crate) enum Stage {
    Looking(Cut),
    Splitting,
    Voiding,
}

/// Goes on with `afterwards` once meta knows the child, and a majority has it.
pub(crate) fn begin(at: &Attempt<'_>, cut: Cut, afterwards: Next) -> Next {
    if at.copy.shards.contains_key(&cut.child) {
        return once_on_majority(cut.child, afterwards);
    }
    look(cut)
}

/// Goes on with `afterwards` if a majority of a child's voters have their replica.
pub(super) fn once_on_majority(child: GroupId, afterwards: Next) -> Next {
    ask(Call::MoveTimeOn(child)).before(afterwards)
}

/// Begins an attempt of a split whose child meta does not know.
pub(super) fn look(cut: Cut) -> Next {
    ask(Call::look(cut.parent)).resume(Stage::Looking(cut))
}

pub(crate) fn resume(at: &Attempt<'_>, stage: Stage, reply: Reply) -> Next {
    match stage {
        Stage::Looking(cut) => split(at, cut, &reply.look()?.record),
        Stage::Splitting => match reply.outcome()? {
            ChangeOutcome::Applied(_) => wait("the new shard is coming into service"),
            ChangeOutcome::StaleEpoch => wait("the shard changed meanwhile"),
            // These refusals are final.
            ChangeOutcome::Refused(refusal @ (Refusal::WrongSlots | Refusal::OldGroup), _) => {
                undone(refusal.to_string())
            }
            ChangeOutcome::Refused(refusal, _) => wait(refusal.to_string()),
        },
        Stage::Voiding => match reply.outcome()? {
            ChangeOutcome::StaleEpoch => wait("the shard changed meanwhile"),
            _ => undone("it was cancelled"),
        },
    }
}

fn split(at: &Attempt<'_>, cut: Cut, parent: &ShardDescriptor) -> Next {
    let Cut { child, name, slots, .. } = cut;
    if parent.last_group >= child {
        // It is split, and its leader is about to tell meta.
        return wait("the new shard is coming into service");
    }
    if at.copy.shards.get(&parent.group).is_some_and(|known| known.epoch > parent.epoch) {
        // A deposed leader has answered. It may not know of a merge that brought the slots.
        return wait("the shard changed meanwhile");
    }
    if !without(&slots, &parent.slots).is_empty() {
        // A split that was rolled back has taken effect late, and has taken the slots.
        return undone("the shard does not own these slots any more");
    }
    if at.operation.cancelled {
        return ask(stop_changes(parent)).resume(Stage::Voiding);
    }
    at.check_child_known(parent)?;
    if parent.settled_nodes().is_none() {
        return settle(at, parent.group);
    }
    let split = Call::change(parent, ShardChange::Split { child, name, slots });
    ask(flush(at, parent)).then(Call::Failpoint("split")).then(split).resume(Stage::Splitting)
}
