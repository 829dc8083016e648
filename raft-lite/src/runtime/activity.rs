//! How busy the runtime is, for monitoring.

use std::time::Duration;

use super::{MultiRaft, inbox::Inbox};
use crate::{shared::Elections, types::GroupId, work::Work};

/// How full a bounded queue is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fill {
    /// The amount in the queue.
    pub used: usize,
    /// The amount at which it refuses more.
    pub limit: usize,
}

/// The runtime's queues, and the elections and rounds since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// Elections of all groups, including replicas that were removed since.
    pub elections: Elections,
    /// The workers' counters.
    pub work: Work,
    /// Bytes of proposals and reads that are not answered yet.
    pub proposal_bytes: Fill,
    /// Bytes of messages from other nodes that wait for a worker.
    pub message_bytes: Fill,
    /// Items in the fullest of the workers' inboxes.
    pub inbox_items: Fill,
}

impl MultiRaft {
    /// For how long this node's replica of a group has lacked an entry that its leader has applied.
    pub fn lag(&self, group: GroupId) -> Duration {
        self.registry.with(group, |shared| shared.lag(self.clock.now())).unwrap_or_default()
    }

    /// Whether this node's replica of a group has yet to apply what it missed before its start.
    pub fn is_catching_up(&self, group: GroupId) -> bool {
        self.registry.with(group, |shared| shared.is_catching_up()).unwrap_or(false)
    }

    /// The replicas whose [lag](MultiRaft::lag) is at least `least`. Visits every group: not for a hot path.
    pub fn lags(&self, least: Duration) -> Vec<(GroupId, Duration)> {
        let now = self.clock.now();
        self.registry.find_all(|it| Some((it.group, it.lag(now))).filter(|(_, lag)| *lag >= least))
    }

    /// The runtime's queues and elections. Visits every group: not for a hot path.
    pub fn activity(&self) -> Activity {
        let fills = self.inboxes.iter().map(Inbox::fill);
        Activity {
            elections: self.registry.elections(),
            work: *self.work.lock(),
            proposal_bytes: self.budget.fill(),
            message_bytes: self.message_budget.fill(),
            inbox_items: fills.max_by_key(|fill| fill.used).unwrap_or_default(),
        }
    }
}
