//! Tells the runtime's user when a replica's standing changes, so that it need not poll.

use super::MultiRaft;
use crate::{
    shared::{GroupShared, Observer},
    types::{GroupId, NodeId},
};

impl MultiRaft {
    /// Has `notify` called after this node's replica of a group begins or ceases to lead, halts, comes
    /// or goes. It replaces the group's earlier observer, and stays for later replicas.
    ///
    /// `notify` runs on the thread that made the change: it must not block or call the runtime. A call
    /// may come without a change.
    pub fn observe(&self, group: GroupId, notify: impl Fn() + Send + Sync + 'static) {
        self.registry.observe(group, Observer::new(notify));
    }

    /// Whether this node's replica leads the group. Unlike [`MultiRaft::leads_settled`], this changes
    /// only with a call of the group's observer.
    pub fn leads(&self, group: GroupId) -> bool {
        self.registry.with(group, GroupShared::leads).unwrap_or(false)
    }

    /// Whether another node's heartbeats have been missing for an election timeout.
    #[doc(hidden)]
    pub fn is_silent(&self, node: NodeId) -> bool {
        self.liveness.is_silent(node)
    }
}
