//! Proposes commands at a shard's leader, local or remote.
//!
//! A command goes to the local replica if that leads, otherwise to the leader's node. A non-leader
//! replies with a leader hint; without a leader, the router waits for an election. A proposal is
//! retried only if it certainly had no effect.
//!
//! An attempt that the deadline cuts off has an unknown outcome. So the local replica gets no
//! proposal while it knows no leader, and retries stop shortly before the deadline.

mod parts;
mod without_room;

use std::{
    cell::LazyCell,
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_common::trace;
use raft_kv_proto::Backoff;
use raft_lite::{Command, CommandOutcome, NodeId, Proposal, Proposer, Rejection, RequestError};
use tokio::{sync::oneshot, time::timeout_at};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    RequestRouter, RequestTerms,
    for_plugin::{for_log_of, without_visitor},
    gate::LOCKED,
    together::propose_here,
};
use crate::{
    bounds::Bound,
    failpoint,
    metrics::OperationKind,
    network::{Forward, Forwarded, pending_reply},
    service::{CallOptions, KeyspaceRoute, Reply, ServiceError, caller, routing::ShardRoute},
    storage::Slot,
};

pub(super) use parts::Asked;
use parts::is_open_ended;

/// Backoff bounds while there is no leader.
const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);
/// The least time that a write must have left to be proposed again.
const SHORTEST_ATTEMPT: Duration = Duration::from_millis(50);

/// Version tag of the fingerprint algorithm; see [`Command`]. A new algorithm needs a new tag.
const FINGERPRINT: u32 = 2 << 24;

/// Whether a command only removes data, and so is accepted on a nearly full disk.
pub(super) fn removes(operation: &OperationKind) -> bool {
    *operation == OperationKind::Delete
}

/// The command of a request. The caller attaches the routing key if the shard may need it.
pub(super) fn command(slot: Slot, key: &[u8], payload: Bytes, terms: RequestTerms) -> Command {
    let mut command = Command { slot: slot.0, payload, ..Default::default() };
    if let Some(once) = terms.once {
        command.session = once.session;
        command.sequence = once.sequence;
        command.not_after_ms = once.not_after_ms;
        command.acked_below = once.acked_below;
        // The payloads of the key-value store contain their keys. A retry has the same fingerprint
        // whether or not its key enters the log.
        let seed = if terms.operation == OperationKind::Apply { xxh3_64(key) } else { 0 };
        let hash = xxh3_64_with_seed(without_visitor(&command.payload), seed);
        command.fingerprint = FINGERPRINT | (hash as u32 >> 8);
    }
    command
}

/// The expected answers and fuel of a proposal.
struct Weight {
    output_bytes: usize,
    fuel: u64,
}

/// Replies to some commands, and the error, if any, that stops all later ones.
struct Answered {
    replies: Vec<Reply>,
    end: Option<ServiceError>,
}

/// The pauses between the attempts of one request.
pub(in crate::service) fn backoff() -> Backoff {
    Backoff::new(SHORTEST_PAUSE, LONGEST_PAUSE)
}

/// Whether a write that is proposed again now can be answered before its deadline.
pub(super) fn has_time_for_retry(deadline: Instant) -> bool {
    Instant::now() + SHORTEST_ATTEMPT <= deadline
}

/// Pauses, and tells whether there is still time for a retry: a pause can last much longer than it
/// should.
pub(super) async fn pause_for_retry(pauses: &mut Backoff, deadline: Instant) -> bool {
    if has_time_for_retry(deadline) {
        pauses.wait().await;
    }
    has_time_for_retry(deadline)
}

impl RequestRouter {
    /// Proposes commands of one shard, in order, and waits until they are applied. Once a full disk
    /// has refused one, only deletes and commands that pass a trial follow it, even if space is freed
    /// meanwhile. `options` must have a deadline, so that all parts share it.
    pub(super) async fn propose(
        &self,
        route: &ShardRoute,
        Asked { commands, operations }: Asked<'_>,
        options: CallOptions,
    ) -> Vec<Reply> {
        let commands = for_log_of(route, commands, options);
        let all = Asked { commands: &commands, operations };
        if options.makes_room || operations.iter().all(removes) {
            return self.propose_in_parts(route, all, None, options).await;
        }
        let is_full = |space: &&Arc<KeyspaceRoute>| space.is_full && !options.is_exempt;
        let full = self.routing.table().keyspace(route.keyspace).ok().filter(is_full).cloned();
        if let Some(space) = full {
            return Box::pin(self.propose_to_full_keyspace(&space, route, all, options)).await;
        }
        let mut replies = self.propose_in_parts(route, all, None, options).await;
        if replies.last().is_some_and(is_disk_full) {
            Box::pin(self.propose_refused(route, all, &mut replies, options)).await;
        }
        replies
    }

    /// Splits many or large commands into sequential proposals, to bound the size of a log entry.
    /// If one command must be retried, so must all later ones. With a `refusal`, the leader tries the
    /// commands first, and those that it does not admit get that error.
    async fn propose_in_parts(
        &self,
        route: &ShardRoute,
        all: Asked<'_>,
        refusal: Option<&ServiceError>,
        options: CallOptions,
    ) -> Vec<Reply> {
        let Asked { commands, operations } = all;
        let deadline = self.admission.deadline(options);
        let mut replies: Vec<Reply> = Vec::with_capacity(commands.len());
        let mut pauses = backoff();
        let is_weighed = operations.iter().copied().any(is_open_ended);
        while replies.len() < commands.len() {
            let usual_bytes = route.answer_bytes.load(Ordering::Relaxed);
            let shard = if is_weighed { self.machine.shard(route.group) } else { None };
            let usual_fuel = shard.map_or(0, |shard| shard.usual_fuel());
            let (affordable, _) = all.after(replies.len()).affordable(usual_fuel);
            let (part, output_bytes) = affordable.next_part(usual_bytes, &self.admission.answers);
            if part.commands.is_empty() {
                // Reject only this command, so that the others need not wait for response memory.
                replies.push(Err(ServiceError::of_bound(Bound::AnswerBytes)));
                continue;
            }
            let (_, fuel) = part.affordable(usual_fuel);
            let Answered { replies: answered, end } = match refusal {
                None => {
                    self.propose_part(route, part, Weight { output_bytes, fuel }, options).await
                }
                Some(refusal) => {
                    Box::pin(self.try_part(route, (part, output_bytes), refusal, options)).await
                }
            };
            let is_stuck = answered.is_empty();
            let mut end = end
                .or_else(|| first_passing(&answered))
                .or_else(|| first_overtaken(&commands[replies.len()..], &answered));
            let rest = operations.iter().skip(replies.len() + answered.len());
            let bytes = || answered.iter().flatten().map(Bytes::len).sum();
            // Every replica computes the answers.
            let was_heavy =
                is_weighed && self.admission.pacer.charge_bytes(bytes(), route.nodes.len());
            if was_heavy && end.is_none() && rest.copied().any(is_open_ended) {
                end = Box::pin(self.admission.pacer.resume(deadline)).await.err();
            }
            replies.extend(answered);
            if let Some(error) = end {
                replies.resize(commands.len(), Err(error));
            } else if is_stuck && !pause_for_retry(&mut pauses, deadline).await {
                // Other callers' commands filled the entry.
                let error = ServiceError::of_bound(Bound::EntryOutput);
                replies.resize(commands.len(), Err(error));
            }
        }
        replies
    }

    /// Proposes at most one entry's worth of commands, with an expected `output_bytes` of
    /// responses. Commands from the first that finds the entry full get no reply, and can be
    /// proposed again.
    async fn propose_part(
        &self,
        route: &ShardRoute,
        Asked { commands, operations }: Asked<'_>,
        Weight { output_bytes, fuel }: Weight,
        options: CallOptions,
    ) -> Answered {
        let _reserved = self.admission.answers.reserve(output_bytes);
        let makes_room = options.makes_room || operations.iter().all(removes);
        let (group, until) = (route.group, self.admission.deadline(options));
        let _room = match route.fuel_window.enter(fuel, until).await {
            Ok(room) => room,
            Err(error) => return Answered { replies: Vec::new(), end: Some(error) },
        };
        let forward = Forward { group, commands, makes_room, output_bytes, until };
        match self.propose_one(route, forward, options).await {
            Ok(outcomes) => {
                let is_left_out = |outcome: &CommandOutcome| {
                    matches!(outcome, CommandOutcome::Rejected(Rejection::EntryFull))
                };
                let first_left_out = outcomes.iter().position(is_left_out);
                let taken = first_left_out.unwrap_or(outcomes.len());
                note_answers(route, operations, &outcomes[..taken]);
                let replies = outcomes.into_iter().take(taken).map(|o| self.reply(o, route));
                Answered { replies: replies.collect(), end: None }
            }
            // Later commands must not overtake these.
            Err(error) => Answered { replies: Vec::new(), end: Some(error) },
        }
    }

    /// Delivers one proposal to the leader.
    pub(in crate::service) async fn propose_one(
        &self,
        route: &ShardRoute,
        forward: Forward<'_>,
        options: CallOptions,
    ) -> Result<Vec<CommandOutcome>, ServiceError> {
        let ask = |target| self.ask(target, route, &forward, options);
        self.at_leader(route, forward.until, options, ask).await
    }

    /// Asks the presumed leader, and others while the request has certainly had no effect.
    async fn at_leader<T, F: Future<Output = Result<T, RequestError>>>(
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
        options: CallOptions,
    ) -> Forwarded {
        if options.direct && self.routing.is_elsewhere(route) {
            return Err(RequestError::NotLeader { leader: target });
        }
        let outcomes = match target.filter(|node| *node != self.info.number && !options.direct) {
            Some(node) => self.network.forward(node, forward).outcome().await,
            None => {
                let payloads = forward.commands.iter().map(|command| &command.payload[..]);
                if failpoint::refuses("disk-full", payloads) {
                    return Err(RequestError::DiskFull { node: self.info.number });
                }
                // The worker would say the same, but perhaps after the deadline: it waits for the disk.
                if self.routing.is_leaderless(route) {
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
                        Box::new(LocalProposer(sender)),
                        trace::current(),
                        group,
                        count,
                    )
                    .with_timeout(forward.until.saturating_duration_since(Instant::now())),
                };
                propose_here(&self.raft, proposal);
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
pub(in crate::service) struct LocalProposer(pub(in crate::service) oneshot::Sender<Forwarded>);

impl Proposer for LocalProposer {
    fn answer(self: Box<Self>, outcomes: Forwarded) {
        // The caller may have just given up.
        let _ = self.0.send(outcomes);
    }

    fn waits(&self) -> bool {
        !self.0.is_closed()
    }
}

/// The first error that calls for a retry, if any.
fn first_passing(replies: &[Reply]) -> Option<ServiceError> {
    let mut errors = replies.iter().filter_map(|reply| reply.as_ref().err());
    errors.find(|error| error.is_passing()).cloned()
}

/// The error of a refused command that may take effect if it is sent again, and that a later command
/// of its slot would overtake. `replies` are those of the first of `commands`.
fn first_overtaken(commands: &[Command], replies: &[Reply]) -> Option<ServiceError> {
    let later = commands.get(replies.len()..).filter(|later| !later.is_empty())?;
    let slots = LazyCell::new(|| later.iter().map(|command| command.slot).collect::<BTreeSet<_>>());
    commands.iter().zip(replies).find_map(|(command, reply)| match reply {
        Err(error @ (ServiceError::NotOpen { .. } | ServiceError::ResourceExhausted { .. })) => {
            slots.contains(&command.slot).then(|| error.clone())
        }
        _ => None,
    })
}

fn is_disk_full(reply: &Reply) -> bool {
    matches!(reply, Err(ServiceError::DiskFull { .. }))
}

/// Records the size of variable-length responses, as an estimate for later proposals.
fn note_answers(route: &ShardRoute, operations: &[OperationKind], outcomes: &[CommandOutcome]) {
    let bytes_of = |outcome: &CommandOutcome| match outcome {
        CommandOutcome::Applied(response) => response.len(),
        CommandOutcome::Failed(_) | CommandOutcome::Rejected(_) => 0,
    };
    let open_ended = operations.iter().zip(outcomes).filter(|(kind, _)| is_open_ended(**kind));
    let (count, bytes) = open_ended
        .fold((0, 0), |(count, bytes), (_, outcome)| (count + 1, bytes + bytes_of(outcome)));
    if let Some(bytes) = usize::checked_div(bytes, count)
        && route.answer_bytes.load(Ordering::Relaxed) != bytes
    {
        route.answer_bytes.store(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::{Once, RequestKind, router::for_plugin::for_log};

    #[tokio::test]
    async fn no_retry_follows_a_pause_that_ends_just_before_the_deadline() {
        let mut pauses = Backoff::constant(LONGEST_PAUSE);
        assert!(pause_for_retry(&mut pauses, Instant::now() + Duration::from_secs(3600)).await);
        let deadline = Instant::now() + LONGEST_PAUSE + SHORTEST_ATTEMPT / 2;
        assert!(!pause_for_retry(&mut pauses, deadline).await);
    }

    #[test]
    fn a_command_that_has_run_is_not_proposed_again_with_those_that_were_left_out() {
        const FULL: CommandOutcome = CommandOutcome::Rejected(Rejection::EntryFull);
        let done = || CommandOutcome::Applied(Bytes::new());
        assert_eq!(left_out_last(vec![FULL, done(), FULL]), [LOCKED, done(), FULL]);
    }

    #[test]
    fn a_key_enters_the_log_only_for_a_plugin_that_asks_and_a_retry_keeps_its_fingerprint() {
        let logged = |key: &'static str, takes_key| {
            let terms = RequestTerms {
                kind: RequestKind::Apply,
                once: Some(Once { session: 1, sequence: 1, not_after_ms: 1, acked_below: 0 }),
                operation: OperationKind::Apply,
            };
            let command = command(Slot(0), key.as_bytes(), "add".into(), terms);
            let commands = [Command { key: Some(key.into()), ..command }];
            for_log(&commands, takes_key, None).into_owned().remove(0)
        };
        let (without, with) = (logged("a", false), logged("a", true));
        assert_eq!(without.key, None);
        assert_eq!(with, Command { key: Some("a".into()), ..without });
        assert_ne!(with.fingerprint, logged("b", true).fingerprint);
    }
}
