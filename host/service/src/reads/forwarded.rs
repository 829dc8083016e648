//! Encodes forwarded queries, and decodes their replies.

use std::time::Instant;

use raft_kv_peer::outcome_from_wire;
use raft_kv_proto::v1::{QueryAnswer, QueryOrder, SlotQuery};
use raft_lite::{Command, CommandOutcome, GroupId};

use crate::{Consistency, Reply, ServiceError, routing::ShardRoute};

/// The order that has another node answer queries in the time that is left.
pub(super) fn query_order(
    group: GroupId,
    requests: &[Command],
    consistency: Consistency,
    deadline: Instant,
) -> QueryOrder {
    let query = |request: &Command| SlotQuery {
        slot: request.slot,
        request: request.payload.clone(),
        key: request.key.clone(),
    };
    let left = deadline.saturating_duration_since(Instant::now());
    QueryOrder {
        group: group.0,
        queries: requests.iter().map(query).collect(),
        stale: consistency == Consistency::Stale,
        timeout_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
        // The queries of one call have one caller.
        caller: requests.first().and_then(|request| request.caller.clone()).unwrap_or_default(),
    }
}

/// The replies of another node, one for each of the first queries.
pub(super) fn answers(
    answers: Vec<QueryAnswer>,
    count: usize,
    route: &ShardRoute,
) -> Result<Vec<Reply>, ServiceError> {
    let strange = || ServiceError::Internal("another node's answer cannot be decoded".to_owned());
    let reply = |answer: QueryAnswer| -> Option<Reply> {
        Some(match outcome_from_wire(answer.outcome?)? {
            CommandOutcome::Applied(response) => Ok(response),
            CommandOutcome::Failed(failure) => Err(failure.into()),
            CommandOutcome::Rejected(rejection) => {
                Err(ServiceError::of_rejection(rejection, &route.name))
            }
        })
    };
    let replies: Option<Vec<Reply>> = answers.into_iter().map(reply).collect();
    replies.filter(|replies| (1..=count).contains(&replies.len())).ok_or_else(strange)
}
