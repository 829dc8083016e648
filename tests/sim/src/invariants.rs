//! The invariants that are checked after every step, one per file.

use raft_lite::{GroupId, NodeId};

use crate::{
    machine::{Event, SimMachine},
    node::{BY_FAILURE, SimNode},
};

mod ballots;
mod cancel_is_final;
mod committed_stays;
mod election_safety;
mod keys_are_given;
mod keyspaces_stay_apart;
mod leader_completeness;
mod lease_exclusivity;
mod local_ownership;
mod log_matching;
mod newest_owner;
mod no_resurrection;
mod one_change_an_epoch;
mod one_merge_at_a_time;
mod serving_exclusivity;
mod slot_agreement;
mod snapshots_take_nothing;
mod source_goes_with_target;
mod state_machine_safety;
mod time_is_agreed;
mod time_stays_set;
mod voters_hold_the_log;

pub(crate) use ballots::Ballots;
pub(crate) use cancel_is_final::CancelIsFinal;
pub(crate) use committed_stays::CommittedStays;
pub(crate) use election_safety::ElectionSafety;
pub(crate) use keyspaces_stay_apart::KeyspacesStayApart;
pub(crate) use lease_exclusivity::LeaseExclusivity;
pub(crate) use local_ownership::check_local_ownership;
pub(crate) use log_matching::LogMatching;
pub(crate) use newest_owner::NewestOwner;
pub(crate) use no_resurrection::NoResurrection;
pub(crate) use one_change_an_epoch::OneChangeAnEpoch;
pub(crate) use one_merge_at_a_time::OneMergeAtATime;
pub(crate) use serving_exclusivity::ServingExclusivity;
pub(crate) use slot_agreement::SlotAgreement;
pub(crate) use snapshots_take_nothing::check_replaced;
pub(crate) use state_machine_safety::StateMachineSafety;
pub(crate) use time_is_agreed::check_time;
pub(crate) use time_stays_set::TimeStaysSet;
pub(crate) use voters_hold_the_log::check_promoted;

/// The state of all invariant checkers.
#[derive(Default)]
pub(crate) struct Invariants {
    pub(crate) elections: ElectionSafety,
    pub(crate) logs: LogMatching,
    pub(crate) committed: CommittedStays,
    pub(crate) applied: StateMachineSafety,
    pub(crate) ballots: Ballots,
    pub(crate) leases: LeaseExclusivity,
    pub(crate) destroyed: NoResurrection,
    pub(crate) changes: OneChangeAnEpoch,
    pub(crate) parts: OneMergeAtATime,
    pub(crate) times: TimeStaysSet,
    pub(crate) owners: NewestOwner,
    pub(crate) merges: CancelIsFinal,
    pub(crate) serving: ServingExclusivity,
    pub(crate) slots: SlotAgreement,
    pub(crate) keyspaces: KeyspacesStayApart,
}

impl Invariants {
    /// Checks an event from a node's state machine.
    pub(crate) fn check_event(&mut self, node: (NodeId, &SimMachine), event: Event) {
        match event {
            Event::Applied(entry, state) => {
                if let Some(before) = self.applied.before(entry) {
                    self.times.check(entry, before.time_ms, state.time_ms);
                }
                self.applied.check(node.0, entry.group, state);
            }
            Event::Wrote { slot, place, number, shown, lacked_key } => {
                keys_are_given::check_key_given(number, lacked_key);
                self.keyspaces.check_write(number, slot.0);
                self.slots.check(slot, place, (number, shown));
            }
            Event::Changed(entry, change) => {
                self.changes.check(entry);
                self.parts.check(entry, Some(&change));
                self.times.note(entry, &change);
                self.owners.note(entry, &change);
                self.merges.check(entry.index, &change);
            }
            Event::Moved(entry, _) => {
                self.changes.check(entry);
                self.parts.check(entry, None);
            }
            Event::WentWithSnapshot => {}
            Event::Destroyed(record) => self.merges.check_destroyed(node, &record),
        }
    }

    /// Checks a running replica. Returns whether it is a newly seen leader.
    pub(crate) fn check_running(&mut self, id: NodeId, node: &SimNode, group: GroupId) -> bool {
        let Some((status, reads_locally)) = node.status(group) else {
            return false;
        };
        if let Some(reason) = &status.halted {
            assert_eq!(reason, BY_FAILURE, "node {id} halted a replica of group {group}");
            return false;
        }
        assert_eq!(status.suspended, None, "node {id} suspended a replica of group {group}");
        self.committed.check(id, &status, &node.log);
        let is_new = self.elections.check(id, &status);
        if is_new {
            self.committed.check_leader(id, &status, &node.log);
        }
        self.leases.note(id, &status, reads_locally);
        if reads_locally
            && let Some(record) = node.machine.record(group)
            && !record.is_frozen()
        {
            self.serving.note(id, &record);
        }
        is_new
    }
}
