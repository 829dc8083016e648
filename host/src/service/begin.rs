//! Begins a user's operation in meta, also across a change of meta's leader.

use std::time::{Duration, Instant};

use raft_kv_controller::{Observed, reports_within};
use tokio::time::{sleep, timeout_at};

use super::{Service, ServiceError, caller, port::Tokio};
use crate::meta::{Begin, Change, Task};

/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(50);
/// Time for the nodes to report on their disks and shards.
const REPORT_WITHIN: Duration = Duration::from_millis(500);

impl Service {
    /// Refuses a new replica on a node that reports too little room for it. A silent node passes: the
    /// operation is rolled back if it turns out to be full.
    pub(super) async fn check_target_disk(&self, task: &Task) -> Result<(), ServiceError> {
        let copy = self.copy.borrow().clone();
        let shard = copy.user_shards().find(|shard| shard.name == task.shard);
        // Meta refuses wrong names, and a second replica on one node.
        let is_new = shard.is_some_and(|shard| !shard.nodes.values().any(|on| *on == task.to));
        let mut targets: Vec<&String> =
            task.nodes.iter().chain(is_new.then_some(&task.to)).collect();
        targets.retain(|node| copy.nodes.contains_key(*node) && self.is_reachable(node));
        if targets.is_empty() {
            return Ok(());
        }
        let now = Instant::now();
        let reports = reports_within(self, &Tokio, REPORT_WITHIN).await;
        let mut observed = Observed::new(now);
        observed.note_reports(&reports, now);
        match targets.into_iter().find_map(|node| observed.why_no_room(&copy, node, shard, now)) {
            Some(why) => Err(ServiceError::Conflict { message: format!("{why}: make room first") }),
            None => Ok(()),
        }
    }

    /// Gives the operation's id. Meta recognises a repeated request by its id, unless that is 0.
    pub(super) async fn begin_in_meta(&self, begin: Begin) -> Result<u64, ServiceError> {
        let deadline = match begin.request_id {
            0 => Instant::now(),
            _ => self.deadline(caller::options()),
        };
        let mut result = self.tell_meta(Change::Begin(begin.clone())).await;
        while is_worth_repeating(result.as_ref().err(), deadline) {
            sleep(PAUSE).await;
            match timeout_at(deadline.into(), self.tell_meta(Change::Begin(begin.clone()))).await {
                Ok(again @ (Ok(_) | Err(ServiceError::OutcomeUnknown { .. }))) => result = again,
                // A refusal of this attempt does not settle the earlier one.
                _ => break,
            }
        }
        Ok(result?.operation)
    }
}

fn is_worth_repeating(error: Option<&ServiceError>, deadline: Instant) -> bool {
    matches!(error, Some(ServiceError::OutcomeUnknown { .. })) && Instant::now() + PAUSE < deadline
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_begin_in_doubt_is_repeated_and_only_before_the_deadline() {
        let later = Instant::now() + Duration::from_secs(600);
        let unknown = ServiceError::OutcomeUnknown { reason: String::new() };
        let refused = ServiceError::Conflict { message: String::new() };
        assert!(is_worth_repeating(Some(&unknown), later));
        assert!(!is_worth_repeating(Some(&unknown), Instant::now()));
        assert!(!is_worth_repeating(Some(&refused), later));
        assert!(!is_worth_repeating(None, later));
    }
}
