//! Checks the disks of the nodes that a user's operation would add replicas to.

use std::time::{Duration, Instant};

use raft_kv_controller::{Observed, reports_within};

use super::AdminFront;
use crate::{
    meta::Task,
    service::{ServiceError, agent::Tokio},
};

/// Time for the nodes to report on their disks and shards.
const REPORT_WITHIN: Duration = Duration::from_millis(500);

impl AdminFront {
    /// Refuses a new replica on a node that reports too little room for it. A silent node passes: the
    /// operation is rolled back if it turns out to be full.
    pub(super) async fn check_target_disk(&self, task: &Task) -> Result<(), ServiceError> {
        let copy = self.meta.copy().clone();
        let shard = copy.user_shards().find(|shard| shard.name == task.shard);
        // Meta refuses wrong names, and a second replica on one node.
        let is_new = shard.is_some_and(|shard| !shard.nodes.values().any(|on| *on == task.to));
        let mut targets: Vec<&String> =
            task.nodes.iter().chain(is_new.then_some(&task.to)).collect();
        targets.retain(|node| copy.nodes.contains_key(*node) && self.routing.is_reachable(node));
        if targets.is_empty() {
            return Ok(());
        }
        let now = Instant::now();
        let reports = reports_within(&*self.agent, &Tokio, REPORT_WITHIN).await;
        let mut observed = Observed::new(now);
        observed.note_reports(&reports, now);
        match targets.into_iter().find_map(|node| observed.why_no_room(&copy, node, shard, now)) {
            Some(why) => Err(ServiceError::Conflict { message: format!("{why}: make room first") }),
            None => Ok(()),
        }
    }
}
