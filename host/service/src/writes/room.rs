//! Carries commands past a full keyspace or a nearly full disk, if the shard's leader admits them.
//!
//! The leader tries the commands and proposes them in one turn, so no command changes the rows between
//! another's trial and its entry. A shard has one turn at a time, which also bounds the work of trials.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use prost::Message;
use raft_kv_engine::{Freshness, Shortage, Verdict};
use raft_kv_peer::{Forward, outcome_from_wire, outcome_to_wire};
use raft_kv_proto::v1::{QueryAnswer, RoomOrder};
use raft_lite::{Command, CommandOutcome, GroupId, NodeId, Rejection, RequestError};
use tokio::{sync::OwnedMutexGuard, time::timeout_at};

use super::Writes;
use crate::{
    CallOptions, admission::timed, caller::ending_before, request::method_of, routing::ShardRoute,
};

/// The outcomes of the first commands of a proposal. `None` is a refusal for lack of room.
type Screened = Result<Vec<Option<CommandOutcome>>, RequestError>;

/// See `ShardRoute::trial_turn`.
type Turn = OwnedMutexGuard<Option<Instant>>;

impl Writes {
    /// Asks a presumed leader to try commands and propose those that it admits. `forward.makes_room` says
    /// that a disk is nearly full.
    pub(super) async fn ask_for_room(
        &self,
        target: Option<NodeId>,
        route: &ShardRoute,
        forward: &Forward<'_>,
        options: CallOptions,
    ) -> Screened {
        let Some(node) = target.filter(|node| *node != self.here) else {
            return self.screen_here(route, forward).await;
        };
        if options.direct {
            return Err(RequestError::NotLeader { leader: target });
        }
        let left = forward.until.saturating_duration_since(Instant::now());
        let order = RoomOrder {
            group: route.group.0,
            commands: forward.commands.iter().map(|one| one.encode_to_vec().into()).collect(),
            disk_full: forward.makes_room,
            timeout_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
            output_bytes: forward.output_bytes as u64,
        };
        let strange =
            || RequestError::OutcomeUnknown("its leader's answer cannot be decoded".into());
        let read = |answer: QueryAnswer| {
            answer.outcome.map(|one| outcome_from_wire(one).ok_or_else(strange)).transpose()
        };
        match self.network.call(node, order).await {
            Ok(answers) if answers.len() > forward.commands.len() => Err(strange()),
            Ok(answers) => answers.into_iter().map(read).collect(),
            Err(error) => Err(error),
        }
    }

    /// Carries out another node's [`Self::ask_for_room`].
    pub(crate) async fn answer_room(
        &self,
        order: RoomOrder,
    ) -> Result<Vec<QueryAnswer>, RequestError> {
        if order.commands.is_empty() {
            // Release 0.3.0 sends this to all nodes, and offers sessions over HTTP only while they answer.
            return Ok(Vec::new());
        }
        let route = self.routing.table().group(GroupId(order.group)).cloned();
        let route = route.ok_or_else(|| unavailable("it has no replica of the shard"))?;
        let commands: Result<Vec<_>, _> = order.commands.into_iter().map(Command::decode).collect();
        let commands = commands.map_err(unavailable)?;
        let forward = Forward {
            group: route.group,
            commands: &commands,
            makes_room: order.disk_full,
            output_bytes: usize::try_from(order.output_bytes).unwrap_or(usize::MAX),
            until: Instant::now() + Duration::from_millis(order.timeout_ms.into()),
        };
        let late = |_| RequestError::OutcomeUnknown("no outcome in time".to_owned());
        let outcomes = timeout_at(forward.until.into(), self.screen_here(&route, &forward)).await;
        let answer = |one: Option<_>| QueryAnswer { outcome: one.map(outcome_to_wire) };
        Ok(outcomes.map_err(late)??.into_iter().map(answer).collect())
    }

    async fn screen_here(&self, route: &ShardRoute, forward: &Forward<'_>) -> Screened {
        let turn = self.take_turn(route, forward.until).await?;
        let (mut turn, verdicts, cpu_time) = self.try_here(route, forward, turn).await?;
        let tried = forward.commands.iter().zip(&verdicts);
        let admitted = tried.filter(|(_, verdict)| **verdict == Verdict::Propose);
        let admitted = Vec::from_iter(admitted.map(|(command, _)| command.clone()));
        let mut outcomes = Vec::new().into_iter();
        if !admitted.is_empty() {
            *turn = None;
            let forward = Forward { commands: &admitted, ..*forward };
            let proposing = self.proposals.ask(None, route, &forward, None, CallOptions::default());
            outcomes = proposing.await?.into_iter();
        }
        // Only this caller waits for the pacer, so that a costly producer does not hold up consumers.
        drop(turn);
        self.admission.pacer.pay_for(cpu_time, forward.until).await;
        let outcome = |verdict| match verdict {
            Verdict::Propose => outcomes.next(),
            Verdict::NoRoom => None,
            Verdict::Rejected(rejection) => Some(CommandOutcome::Rejected(rejection)),
        };
        let is_taken = |outcome: &Option<CommandOutcome>| {
            !matches!(outcome, Some(CommandOutcome::Rejected(Rejection::EntryFull)))
        };
        Ok(verdicts.into_iter().map(outcome).take_while(is_taken).collect())
    }

    /// Waits for the shard's turn, and for all earlier writes. It gives up before the deadline, so that the
    /// caller learns that nothing happened.
    async fn take_turn(&self, route: &ShardRoute, deadline: Instant) -> Result<Turn, RequestError> {
        if !self.raft.leads(route.group) {
            return Err(RequestError::NotLeader { leader: self.routing.leader_of(route) });
        }
        let arrived = Instant::now();
        let until = arrived + ending_before(Some(deadline), Duration::MAX);
        let turn = timeout_at(until.into(), Arc::clone(&route.trial_turn).lock_owned()).await;
        let mut turn = turn.map_err(|_| RequestError::Abandoned)?;
        if turn.is_none_or(|drained| drained <= arrived) {
            let began = Instant::now();
            let options = CallOptions { deadline: Some(until), ..CallOptions::default() };
            self.reads.drain_log(route, options).await.map_err(unavailable)?;
            *turn = Some(began);
        }
        Ok(turn)
    }

    /// Also returns the processor time. The thread holds the turn, because it goes on when the caller gives up.
    async fn try_here(
        &self,
        route: &ShardRoute,
        forward: &Forward<'_>,
        turn: Turn,
    ) -> Result<(Turn, Vec<Verdict>, Duration), RequestError> {
        let reader = self.machine.reader(route.group, Freshness::Any).map_err(unavailable)?;
        let behind_ms = self.raft.time_behind(route.group).as_millis() as u64;
        let shortage = Shortage {
            is_disk_full: forward.makes_room,
            has_deletes: route.protocol.is_some(),
            time_ms: self.raft.unix_ms().saturating_sub(behind_ms),
            method_of,
        };
        let (tenant, commands) = (reader.tenant(), forward.commands.to_vec());
        let trial = move || (timed(|| reader.try_commands(&commands, shortage)), turn);
        let tried = self.admission.run_long_for(tenant, trial).await;
        let ((verdicts, cpu_time), turn) = tried.map_err(|_| RequestError::Overloaded)?;
        Ok((turn, verdicts.map_err(unavailable)?, cpu_time))
    }
}

fn unavailable(reason: impl ToString) -> RequestError {
    RequestError::Unavailable(reason.to_string())
}
