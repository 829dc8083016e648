//! Reads the recorded outcomes of writes from their sessions, on this node or another.
//!
//! It is a linearizable read that runs no plugin and needs no log entry, so it works on a full disk.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_peer::{outcome_from_wire, outcome_to_wire};
use raft_kv_proto::v1::{QueryAnswer, RecallOrder, WriteId};
use raft_kv_storage::Slot;
use raft_lite::{Command, CommandOutcome, GroupId, NodeId, RequestError};
use tokio::time::timeout_at;

use super::Reads;
use crate::{
    CallOptions, Consistency, Reply, ServiceError,
    retry::{backoff, pause_for_retry},
    routing::ShardRoute,
};

/// The writes of one lookup. Their answers come to at most 8 MiB.
const MAX_WRITES: usize = 512;

type Outcomes = Result<Vec<Option<CommandOutcome>>, ServiceError>;

/// The first attempts that a lookup has to find.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// Those that may have been acknowledged.
    Acknowledged,
    /// Also those that are still on their way through the leader's log.
    Logged,
}

/// Whether an earlier attempt may have escaped this refusal, and waiting will not end it.
pub(crate) fn is_lasting(refusal: &ServiceError) -> bool {
    matches!(
        refusal,
        ServiceError::KeyspaceFull { .. }
            | ServiceError::DiskFull { .. }
            | ServiceError::OtherPlugin { .. }
            | ServiceError::NoObjects { .. }
    )
}

impl Reads {
    /// The first answer of each write that has one. A write that cannot be looked up gets that error.
    pub(crate) async fn recall(
        &self,
        writes: &[Command],
        reach: Reach,
        options: CallOptions,
    ) -> Vec<Option<Reply>> {
        let deadline = self.admission.deadline(options);
        let options = CallOptions { deadline: Some(deadline), direct: false, ..options };
        let (mut replies, mut pauses) = (Vec::with_capacity(writes.len()), backoff());
        while replies.len() < writes.len() {
            match self.recall_first(&writes[replies.len()..], reach, options).await {
                Ok(part) => replies.extend(part),
                Err(error) => {
                    let may_pass = error.is_passing()
                        || matches!(error, ServiceError::ShardUnavailable { .. });
                    if !may_pass || !pause_for_retry(&mut pauses, deadline).await {
                        replies.resize(writes.len(), Some(Err(error)));
                    }
                }
            }
        }
        replies
    }

    /// Looks up the first write, and those after it that are of the same shard.
    async fn recall_first(
        &self,
        writes: &[Command],
        reach: Reach,
        options: CallOptions,
    ) -> Result<Vec<Option<Reply>>, ServiceError> {
        let (route, writes) = {
            let table = self.routing.table();
            let owner = |write: &Command| table.owner(options.keyspace, Slot(write.slot));
            let route = owner(&writes[0])?;
            let is_there =
                |write: &&Command| owner(write).is_ok_and(|other| other.group == route.group);
            (
                Arc::clone(route),
                &writes[..writes.iter().take(MAX_WRITES).take_while(is_there).count()],
            )
        };
        let target = match (self.routing.is_elsewhere(&route), reach) {
            (true, _) => self.routing.leader_of(&route).or_else(|| self.routing.anybody(&route)),
            (false, Reach::Logged) => self.routing.leader_of(&route),
            (false, Reach::Acknowledged) => None,
        };
        let outcomes = match target.filter(|node| *node != self.here) {
            Some(node) => Box::pin(self.recall_at((node, &route), writes, reach, options)).await?,
            None => self.recall_here(&route, writes, reach, options).await?,
        };
        Ok(outcomes
            .into_iter()
            .map(|outcome| Some(self.proposals.reply(outcome?, &route)))
            .collect())
    }

    async fn recall_here(
        &self,
        route: &ShardRoute,
        writes: &[Command],
        reach: Reach,
        options: CallOptions,
    ) -> Outcomes {
        if reach == Reach::Logged {
            Box::pin(self.drain_log(route, options)).await?;
        }
        let reader = self.reader(route, Consistency::Linearizable, options).await?;
        let outcomes = if writes.len() == 1 {
            reader.recall(writes)
        } else {
            let writes = writes.to_vec();
            self.admission.run_long_for(reader.tenant(), move || reader.recall(&writes)).await?
        };
        outcomes.map_err(|error| ServiceError::of_query(error, &route.name))
    }

    /// Waits until the entries that this replica's log has now are applied or replaced.
    pub(crate) async fn drain_log(
        &self,
        route: &ShardRoute,
        options: CallOptions,
    ) -> Result<(), ServiceError> {
        let still_here = self.still_here(route);
        // The barrier queues behind the proposals that the worker has not taken yet.
        self.read_barrier(route, options).await?;
        let last = || self.raft.log_state(route.group).map_or(0, |log| log.last.index.0);
        let (goal, mut pauses) = (last(), backoff());
        while self.raft.status(route.group).is_some_and(|now| now.applied.0 < goal.min(last())) {
            still_here()?;
            if !pause_for_retry(&mut pauses, self.admission.deadline(options)).await {
                return Err(unavailable(route, "earlier writes are still being applied"));
            }
        }
        Ok(())
    }

    async fn recall_at(
        &self,
        (node, route): (NodeId, &ShardRoute),
        writes: &[Command],
        reach: Reach,
        options: CallOptions,
    ) -> Outcomes {
        let deadline = self.admission.deadline(options);
        let left = deadline.saturating_duration_since(Instant::now());
        let id = |&Command { slot, session, sequence, fingerprint, .. }: &Command| WriteId {
            slot,
            session,
            sequence,
            fingerprint,
        };
        let order = RecallOrder {
            group: route.group.0,
            writes: writes.iter().map(id).collect(),
            drain: reach == Reach::Logged,
            timeout_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
        };
        let reason = match timeout_at(deadline.into(), self.network.call(node, order)).await {
            Ok(Ok(answers)) if answers.len() == writes.len() => {
                return Ok(answers
                    .into_iter()
                    .map(|one| outcome_from_wire(one.outcome?))
                    .collect());
            }
            Ok(Ok(_)) => "another node's answer cannot be decoded".to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer in time".to_owned(),
        };
        route.forget_leader();
        Err(unavailable(route, &reason))
    }

    /// Answers another node's lookup from this node's replica.
    pub(crate) async fn answer_recall(
        &self,
        order: RecallOrder,
    ) -> Result<Vec<QueryAnswer>, RequestError> {
        let gone = || RequestError::Unavailable("it has no replica of the shard".to_owned());
        let route = self.routing.table().group(GroupId(order.group)).cloned().ok_or_else(gone)?;
        let write = |WriteId { slot, session, sequence, fingerprint }| Command {
            slot,
            session,
            sequence,
            fingerprint,
            ..Command::default()
        };
        let writes = Vec::from_iter(order.writes.into_iter().take(MAX_WRITES).map(write));
        let reach = if order.drain { Reach::Logged } else { Reach::Acknowledged };
        let deadline = Instant::now() + Duration::from_millis(order.timeout_ms.into());
        let options = CallOptions { deadline: Some(deadline), ..CallOptions::default() };
        let outcomes = self.recall_here(&route, &writes, reach, options).await;
        let outcomes = outcomes.map_err(|error| match error {
            ServiceError::ResourceExhausted { .. } => RequestError::Overloaded,
            error => RequestError::Unavailable(error.to_string()),
        })?;
        Ok(outcomes
            .into_iter()
            .map(|one| QueryAnswer { outcome: one.map(outcome_to_wire) })
            .collect())
    }
}

fn unavailable(route: &ShardRoute, reason: &str) -> ServiceError {
    ServiceError::ShardUnavailable { shard: route.name.to_string(), reason: reason.to_owned() }
}
