//! Checks the disks of the nodes that a user's operation would add replicas to.

use std::time::Instant;

use raft_kv_controller::Observed;
use raft_kv_topology::meta::{CreateRequest, MoveRequest, Request};

use super::{Placement, REPORT_WITHIN};
use crate::ServiceError;

impl Placement {
    /// Refuses a new replica on a node that reports too little room for it. A silent node passes: the
    /// operation is rolled back if it turns out to be full.
    pub(crate) async fn check_target_disk(&self, request: &Request) -> Result<(), ServiceError> {
        let copy = self.meta.copy().clone();
        let shard = request.shard().and_then(|name| copy.shard_named(name).ok());
        let mut targets: Vec<&str> = match (request, shard) {
            (Request::Create(CreateRequest { nodes, .. }), _) => {
                nodes.iter().map(String::as_str).collect()
            }
            // Meta refuses wrong names, and a second replica on one node.
            (Request::Move(MoveRequest { movement, .. }), Some(shard)) => {
                let to =
                    movement.to().filter(|to| !shard.nodes.values().any(|on| on.as_str() == *to));
                to.into_iter().collect()
            }
            _ => Vec::new(),
        };
        targets.retain(|node| copy.nodes.contains_key(*node) && self.routing.is_reachable(node));
        if targets.is_empty() {
            return Ok(());
        }
        let now = Instant::now();
        let reports = self.orders.reports_within(REPORT_WITHIN).await;
        let mut observed = Observed::new(now);
        observed.note_reports(&reports, now);
        match targets.into_iter().find_map(|node| observed.why_no_room(&copy, node, shard, now)) {
            Some(why) => Err(ServiceError::Conflict { message: format!("{why}: make room first") }),
            None => Ok(()),
        }
    }
}
