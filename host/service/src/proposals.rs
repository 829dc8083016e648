//! Proposes commands at a shard's leader, local or remote.
//!
//! A command goes to the local replica if that leads, otherwise to the leader's node. A non-leader
//! replies with a leader hint; without a leader, a proposal waits for an election. A proposal is
//! retried only if it certainly had no effect.
//!
//! An attempt that the deadline cuts off has an unknown outcome. So the local replica gets no
//! proposal while it knows no leader, and retries stop shortly before the deadline.

mod idle_time;
mod together;
mod turns;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_common::{bounds::Bound, failpoint, trace};
use raft_kv_peer::{Forward, Forwarded, Network, pending_reply};
use raft_lite::{
    Command, CommandOutcome, MultiRaft, NodeId, Proposal, Proposer, Rejection, RequestError,
};
use tokio::{sync::oneshot, time::timeout_at};

use super::{
    Admission, CallOptions, LocalNode, Reply, Routing, ServiceError,
    admission::Permit,
    caller,
    gate::LOCKED,
    retry::{backoff, has_time_for_retry, pause_for_retry},
    routing::ShardRoute,
};
use turns::{HeldHere, held_elsewhere};

pub(super) use idle_time::MovedOn;
pub(super) use turns::Turn;

/// A write waits this long for a node with a nearly full disk to leave its shard to the others.
const WITHDRAWN_WITHIN: Duration = Duration::from_secs(5);

/// Delivers a node's proposals. See the module.
pub struct Proposals {
    raft: Arc<MultiRaft>,
    network: Arc<Network>,
    here: NodeId,
    routing: Arc<Routing>,
    admission: Arc<Admission>,
}

impl Proposals {
    pub(super) fn new(node: &LocalNode, routing: Arc<Routing>, admission: Arc<Admission>) -> Self {
        Proposals {
            raft: Arc::clone(&node.raft),
            network: Arc::clone(&node.network),
            here: node.info.number,
            routing,
            admission,
        }
    }

    /// Delivers one of the node's own proposals to the leader. It waits in no line.
    pub(super) async fn propose_one(
        &self,
        route: &ShardRoute,
        forward: Forward<'_>,
        options: CallOptions,
    ) -> Result<Vec<CommandOutcome>, ServiceError> {
        let ask = |target| self.ask(target, route, &forward, None, options);
        self.at_leader(route, forward.until, options, ask).await
    }

    /// Asks the presumed leader, and others while the request has certainly had no effect.
    pub(super) async fn at_leader<T, F: Future<Output = Result<T, RequestError>>>(
        &self,
        route: &ShardRoute,
        deadline: Instant,
        options: CallOptions,
        ask: impl Fn(Option<NodeId>) -> F,
    ) -> Result<T, ServiceError> {
        let mut pauses = backoff();
        let mut target = self.routing.leader_of(route).or_else(|| self.routing.anybody(route));
        // Nodes whose replicas are unavailable, possibly only for now.
        let mut unable = BTreeSet::new();
        let mut full_since = None;
        loop {
            let Ok(result) = timeout_at(deadline.into(), ask(target)).await else {
                Bound::RequestTimeout.reached();
                route.forget_leader();
                let (shard, lost) = (&route.name, self.routing.lost_majority(route.group));
                let reason =
                    format!("no answer from shard {shard} in time (request-timeout-ms){lost}");
                return Err(ServiceError::OutcomeUnknown { reason });
            };
            let error = match result {
                Ok(outcomes) => {
                    self.routing.note_leader(route, target);
                    return Ok(outcomes);
                }
                Err(RequestError::Overloaded) => {
                    return Err(ServiceError::of_bound(Bound::ProposalBytes));
                }
                Err(error) => error,
            };
            if let RequestError::DiskFull { node } = error
                && self.network.may_withdraw(node)
                && full_since.get_or_insert_with(Instant::now).elapsed() < WITHDRAWN_WITHIN
                && pause_for_retry(&mut pauses, deadline).await
            {
                continue;
            }
            match (&error, target) {
                (RequestError::Unavailable(_), Some(node)) => drop(unable.insert(node)),
                (RequestError::Unavailable(_), None) => {}
                _ => unable.clear(),
            }
            let (next, had_no_effect) = match &error {
                RequestError::NotLeader { leader } => (*leader, true),
                // The presumed leader is unreachable, has no replica any more, or is transferring
                // leadership.
                RequestError::Unavailable(_) if !self.routing.is_lost(route, &unable) => {
                    route.forget_leader();
                    (None, true)
                }
                RequestError::OutcomeUnknown(_) => {
                    route.forget_leader();
                    (None, false)
                }
                _ => (None, false),
            };
            if !had_no_effect || options.direct || !has_time_for_retry(deadline) {
                return Err(self.routing.request_error(error, route));
            }
            if self.routing.table().group(route.group).is_none() {
                // It was merged into another, or deleted.
                return Err(ServiceError::of_rejection(Rejection::SlotNotOwned, &route.name));
            }
            // A leader that has just been named is worth an immediate attempt.
            let needs_pause = next.is_none() || next == target;
            if needs_pause && !pause_for_retry(&mut pauses, deadline).await {
                return Err(self.routing.request_error(error, route));
            }
            target = next
                .or_else(|| self.routing.leader_of(route))
                .or_else(|| self.routing.anybody(route));
        }
    }

    /// Proposes one raw command, within the admin call's deadline if there is one.
    pub(super) async fn propose_raw(
        &self,
        route: &ShardRoute,
        payload: Bytes,
    ) -> Result<Bytes, ServiceError> {
        let options = caller::options();
        let commands = [Command { payload, ..Command::default() }];
        let forward = Forward {
            group: route.group,
            commands: &commands,
            // Cluster metadata is small.
            makes_room: true,
            output_bytes: 0,
            until: self.admission.deadline(options),
        };
        let outcomes = self.propose_one(route, forward, options).await?;
        let none = || ServiceError::Internal("a command had no outcome".to_owned());
        self.reply(outcomes.into_iter().next().ok_or_else(none)?, route)
    }

    /// Converts a command's outcome into the caller's reply.
    pub(super) fn reply(&self, outcome: CommandOutcome, route: &ShardRoute) -> Reply {
        match outcome {
            CommandOutcome::Applied(response)
                if self.admission.answers.overflow(response.len()) =>
            {
                Bound::AnswerBytes.reached();
                let reason = "its answer found no room (answer-bytes)".to_owned();
                Err(ServiceError::OutcomeUnknown { reason })
            }
            CommandOutcome::Applied(response) => Ok(self.admission.answers.hold(response)),
            CommandOutcome::Failed(failure) => Err(failure.into()),
            CommandOutcome::Rejected(rejection) => {
                match rejection {
                    Rejection::KeyMissing => route.note_takes_key(),
                    Rejection::CallerMissing => route.note_takes_caller(),
                    _ => {}
                }
                Err(ServiceError::of_rejection(rejection, &route.name))
            }
        }
    }

    pub(super) async fn ask(
        &self,
        target: Option<NodeId>,
        route: &ShardRoute,
        forward: &Forward<'_>,
        permit: Option<&Arc<Permit>>,
        options: CallOptions,
    ) -> Forwarded {
        if options.direct && self.routing.is_elsewhere(route) {
            return Err(RequestError::NotLeader { leader: target });
        }
        let outcomes = match target.filter(|node| *node != self.here && !options.direct) {
            Some(node) => {
                held_elsewhere(self.network.forward(node, forward), permit.cloned(), forward.until)
                    .await
            }
            None => {
                let payloads = forward.commands.iter().map(|command| &command.payload[..]);
                if failpoint::refuses("disk-full", payloads) {
                    return Err(RequestError::DiskFull { node: self.here });
                }
                // The worker would say the same, but perhaps after the deadline: it waits for the disk.
                if self.routing.is_leaderless(route) || self.network.is_down() {
                    return Err(RequestError::NotLeader { leader: None });
                }
                let (sender, receiver) = oneshot::channel();
                let (group, count) = (forward.group, forward.commands.len());
                let proposal = Proposal {
                    group,
                    commands: forward.commands.to_vec(),
                    makes_room: forward.makes_room,
                    output_bytes: forward.output_bytes,
                    reply: pending_reply(
                        Box::new(HeldHere(LocalProposer(sender), permit.cloned())),
                        trace::current(),
                        group,
                        count,
                    )
                    .with_timeout(forward.until.saturating_duration_since(Instant::now())),
                };
                together::propose_here(&self.raft, proposal);
                receiver.await.unwrap_or(Err(RequestError::Stopping))
            }
        };
        outcomes.map(left_out_last)
    }
}

/// Callers propose all commands again from the first that found its entry full. Around a lock, a later command of
/// another slot may have run before that one, which is then retried like one that met the lock.
fn left_out_last(mut outcomes: Vec<CommandOutcome>) -> Vec<CommandOutcome> {
    let has_run = |outcome: &CommandOutcome| !matches!(outcome, CommandOutcome::Rejected(_));
    let last = outcomes.iter().rposition(has_run).unwrap_or(0);
    for outcome in &mut outcomes[..last] {
        if matches!(outcome, CommandOutcome::Rejected(Rejection::EntryFull)) {
            *outcome = LOCKED;
        }
    }
    outcomes
}

/// A local request, which is cancelled when its caller gives up.
pub(super) struct LocalProposer(pub(super) oneshot::Sender<Forwarded>);

impl Proposer for LocalProposer {
    fn answer(self: Box<Self>, outcomes: Forwarded) {
        // The caller may have just given up.
        let _ = self.0.send(outcomes);
    }

    fn waits(&self) -> bool {
        !self.0.is_closed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_has_run_is_not_proposed_again_with_those_that_were_left_out() {
        const FULL: CommandOutcome = CommandOutcome::Rejected(Rejection::EntryFull);
        let done = || CommandOutcome::Applied(Bytes::new());
        assert_eq!(left_out_last(vec![FULL, done(), FULL]), [LOCKED, done(), FULL]);
    }
}
