//! Proposes a caller's commands for one shard: in order, in parts that fit a log entry, and past a full
//! keyspace or disk if the leader admits them.

mod parts;
mod room;
mod urgent;
mod without_room;

use std::{
    cell::LazyCell,
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use raft_kv_common::bounds::Bound;
use raft_kv_engine::Machine;
use raft_kv_peer::{Forward, Network};
use raft_lite::{Command, CommandOutcome, MultiRaft, NodeId, Rejection};

use super::{
    Admission, CallOptions, KeyspaceRoute, LocalNode, MetaWatch, Reply, Routing, ServiceError,
    handles::Handles,
    proposals::{Proposals, Turn},
    reads::Reads,
    request::{for_log_of, removes},
    retry::{backoff, pause_for_retry},
    routing::ShardRoute,
};
use crate::metrics::OperationKind;
use parts::is_open_ended;

pub(super) use parts::{Asked, PROPOSAL_BYTES};

/// The expected answers and fuel of a proposal.
struct Weight {
    output_bytes: usize,
    fuel: Option<u64>,
}

/// Replies to some commands, and the error, if any, that stops all later ones.
struct Answered {
    replies: Vec<Reply>,
    end: Option<ServiceError>,
}

/// Proposes callers' commands. See the module.
pub(super) struct Writes {
    raft: Arc<MultiRaft>,
    network: Arc<Network>,
    machine: Arc<Machine>,
    here: NodeId,
    meta: Arc<MetaWatch>,
    routing: Arc<Routing>,
    admission: Arc<Admission>,
    proposals: Arc<Proposals>,
    reads: Arc<Reads>,
}

impl Writes {
    pub(super) fn new(node: &LocalNode, handles: &Handles) -> Self {
        Writes {
            raft: Arc::clone(&node.raft),
            network: Arc::clone(&node.network),
            machine: Arc::clone(&node.machine),
            here: node.info.number,
            meta: Arc::clone(&handles.meta),
            routing: Arc::clone(&handles.routing),
            admission: Arc::clone(&handles.admission),
            proposals: Arc::clone(&handles.proposals),
            reads: Arc::clone(&handles.reads),
        }
    }

    /// Proposes commands of one shard, in order, and waits until they are applied. Once a full disk
    /// has refused one, only deletes and commands that pass a trial follow it, even if space is freed
    /// meanwhile. `options` must have a deadline, so that all parts share it.
    pub(super) async fn propose(
        &self,
        route: &ShardRoute,
        Asked { commands, operations }: Asked<'_>,
        options: CallOptions,
    ) -> Vec<Reply> {
        let commands = for_log_of(route, commands, options, self.meta.level());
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
            let is_known = !is_weighed || shard.is_some();
            let usual_fuel = shard.map_or(0, |shard| shard.usual_fuel());
            let (affordable, _) = all.after(replies.len()).affordable(usual_fuel);
            let (part, output_bytes) = affordable.next_part(usual_bytes, &self.admission.answers);
            if part.commands.is_empty() {
                // Reject only this command, so that the others need not wait for response memory.
                replies.push(Err(ServiceError::of_bound(Bound::AnswerBytes)));
                continue;
            }
            let fuel = is_known.then(|| part.affordable(usual_fuel).1);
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
        let is_urgent =
            options.is_exempt || commands.iter().any(|one| urgent::is_urgent(&route.plugin, one));
        let forward = Forward { group, commands, makes_room, output_bytes, until };
        match self
            .proposals
            .propose_in_turn(route, forward, Turn { fuel, is_urgent }, options)
            .await
        {
            Ok(outcomes) => {
                let is_left_out = |outcome: &CommandOutcome| {
                    matches!(outcome, CommandOutcome::Rejected(Rejection::EntryFull))
                };
                let first_left_out = outcomes.iter().position(is_left_out);
                let taken = first_left_out.unwrap_or(outcomes.len());
                note_answers(route, operations, &outcomes[..taken]);
                let replies =
                    outcomes.into_iter().take(taken).map(|o| self.proposals.reply(o, route));
                Answered { replies: replies.collect(), end: None }
            }
            // Later commands must not overtake these.
            Err(error) => Answered { replies: Vec::new(), end: Some(error) },
        }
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
