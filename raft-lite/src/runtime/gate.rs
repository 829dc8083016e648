//! Lets the runtime's user decide when a proposal goes on to its worker.

use std::sync::Arc;

use super::{MultiRaft, holding::Holds, inbox::Inbox, index_of};
use crate::{
    proposal::Proposal, registry::Registry, shared::GroupShared, types::GroupId, worker::Input,
};

pub(super) type Gate = Box<dyn Fn(Proposal) -> Option<Proposal> + Send + Sync>;

/// The way from a gate to the workers. It does not keep the runtime alive.
pub struct GateExit {
    inboxes: Vec<Inbox>,
    holds: Arc<Holds>,
    registry: Arc<Registry>,
}

impl MultiRaft {
    /// Passes all later proposals through `gate`, on their proposers' threads. It gives a proposal back, or
    /// keeps it for a [`GateExit`], with its share of the budget. Only the first gate counts.
    pub fn set_gate(&self, gate: impl Fn(Proposal) -> Option<Proposal> + Send + Sync + 'static) {
        self.gate.get_or_init(|| Box::new(gate));
    }

    /// See [`MultiRaft::set_gate`].
    pub fn gate_exit(&self) -> GateExit {
        GateExit {
            inboxes: self.inboxes.clone(),
            holds: Arc::clone(&self.holds),
            registry: Arc::clone(&self.registry),
        }
    }
}

impl GateExit {
    /// Sends proposals of one group on, in order. It answers none, so its caller may hold a lock.
    #[must_use = "these found no room, and are to be answered"]
    pub fn send(&self, proposals: Vec<Proposal>) -> Vec<Proposal> {
        let free = Vec::from_iter(proposals.into_iter().filter_map(|one| self.holds.pass(one)));
        let Some(first) = free.first() else { return free };
        let inbox = &self.inboxes[index_of(first.group, self.inboxes.len())];
        match inbox.try_send(Input::ProposeAll(free)).err().map(|error| error.into_inner()) {
            Some(Input::ProposeAll(unsent)) => unsent,
            _ => Vec::new(),
        }
    }

    /// See [`MultiRaft::leads`].
    pub fn leads(&self, group: GroupId) -> bool {
        self.registry.with(group, GroupShared::leads).unwrap_or(false)
    }
}
