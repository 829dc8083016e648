//! Proposes the orders of a transaction's attempts, until one ends it or its time is over.

use std::{
    pin::pin,
    slice,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use raft_kv_common::{bounds::Bound, failpoint};
use raft_kv_peer::Forward;
use raft_kv_sandbox::MAX_OUTPUT_BYTES;
use raft_kv_storage::Slot;
use raft_kv_topology::transaction::{Call, Ending, Heard, Next};
use raft_lite::{Command, CommandOutcome, Permit, Rejection, Tenant};

use super::{Admitted, MAX_ATTEMPTS, Transactions};
use crate::{
    ServiceError,
    proposals::Turn,
    retry::{backoff, has_time_for_retry, pause_for_retry},
    routing::{EXPENSIVE_FUEL, ShardRoute},
};

/// Longer queries do not enter the log of a nearly full disk.
const SHORT_READ_BYTES: usize = 64 << 10;

/// An attempt. If its caller goes away, it still releases its locks.
struct Running<'a> {
    transactions: &'a Arc<Transactions>,
    admitted: &'a mut Admitted,
    /// Only while it may hold locks.
    permit: Option<Permit>,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take()
            && let Next::End(_, cleanup) = self.admitted.coordinator.hear(Heard::Unknown)
        {
            self.transactions.clean_up_aside(cleanup, permit);
        }
    }
}

impl Transactions {
    /// An error means that nothing happened, unless the coordinator is unsure.
    pub(super) async fn run_attempts(
        self: &Arc<Self>,
        admitted: &mut Admitted,
    ) -> Result<Ending, ServiceError> {
        let (deadline, mut pauses) = (self.admission.deadline(admitted.options), backoff());
        // The home may know it before the routing table does.
        let mut generation = None;
        loop {
            let attempt = Running { transactions: self, admitted, permit: None };
            let error = match attempt.run(generation).await {
                Ok(Ending::Again(None)) if has_time_for_retry(deadline) => continue,
                Ok(Ending::Again(fence)) => {
                    if let Some(fence) = fence {
                        self.fences.lock().insert(admitted.coordinator.home(), fence.ticket);
                        generation = Some(fence.generation);
                    }
                    ServiceError::of_bound(Bound::RequestTimeout)
                }
                Ok(ending) => return Ok(ending),
                Err(error) if may_pass(&error) => error,
                Err(error) => return Err(error),
            };
            if admitted.coordinator.only_reads() {
                // Each attempt would renew its claim on the shards that are healthy.
                admitted.coordinator.set_claim(0);
            }
            if !pause_for_retry(&mut pauses, deadline).await {
                return Err(match error {
                    // No other node would do better.
                    ServiceError::NotLeader { ref shard, .. } => {
                        unavailable(shard, error.to_string())
                    }
                    error => error,
                });
            }
            self.counts.retried.fetch_add(1, Relaxed);
        }
    }

    /// Proposes a part, within the budgets that its calls would have alone.
    async fn propose_order(
        &self,
        route: &ShardRoute,
        command: &Command,
        has_locks: bool,
        Admitted { coordinator, options, .. }: &Admitted,
    ) -> Result<CommandOutcome, ServiceError> {
        let (calls, answers) = (coordinator.part().len(), &self.admission.answers);
        let output_bytes = (route.answer_bytes.load(Relaxed) * calls).min(MAX_OUTPUT_BYTES);
        if !answers.admit(output_bytes) {
            return Err(ServiceError::of_bound(Bound::AnswerBytes));
        }
        let _reserved = answers.reserve(output_bytes);
        let (group, until) = (route.group, self.admission.deadline(*options));
        let fuel = self.machine.shard(group).map(|shard| match shard.usual_fuel() {
            ..EXPENSIVE_FUEL => 0,
            usual => usual.saturating_mul(calls as u64),
        });
        // A refusal would waste the locks, or leave an outcome unknown.
        let turn = Turn { fuel, is_urgent: has_locks || coordinator.is_unsure() };
        let is_long_read = command.payload.len() > SHORT_READ_BYTES && coordinator.only_reads();
        let (commands, makes_room) =
            (slice::from_ref(command), options.makes_room && !is_long_read);
        let forward = Forward { group, commands, makes_room, output_bytes, until };
        // A long wait in this node's line only shows that the shard is busy.
        let (_visit, permit) =
            self.proposals.wait_for_turn(route, &forward, turn, *options).await?;
        let proposal = pin!(self.proposals.propose_with(&permit, route, &forward, *options));
        match self.watch(group, proposal).await?.pop() {
            Some(CommandOutcome::Applied(receipt)) => {
                route.answer_bytes.store(receipt.len() / calls.max(1), Relaxed);
                self.admission.pacer.charge_bytes(receipt.len(), route.nodes.len());
                self.proposals
                    .reply(CommandOutcome::Applied(receipt), route)
                    .map(CommandOutcome::Applied)
            }
            Some(outcome) => Ok(outcome),
            None => Err(ServiceError::OutcomeUnknown { reason: "it had no outcome".to_owned() }),
        }
    }
}

impl Running<'_> {
    /// Gives the cause in place of [`Ending::Later`].
    async fn run(mut self, generation: Option<u64>) -> Result<Ending, ServiceError> {
        self.transactions.check_shards(self.admitted).await?;
        let (mut command, mut has_locks) = (self.begin(generation)?, false);
        loop {
            if self.admitted.coordinator.is_deciding() && self.stops_at("decide") {
                return Ok(Ending::Unknown);
            }
            let (heard, cause) = self.propose(&command, has_locks).await;
            let has_yielded = self.admitted.coordinator.yields()
                && matches!(cause, Some(ServiceError::Frozen { .. }));
            match self.admitted.coordinator.hear(heard) {
                Next::Propose(next) => (command, has_locks) = (next, true),
                Next::End(mut ending, cleanup) => {
                    if !self.stops_at("finish")
                        && let Some(permit) = self.permit.take()
                    {
                        self.transactions.clean_up_aside(cleanup, permit);
                    }
                    if has_yielded {
                        let check = self.transactions.check_compares(self.admitted);
                        let checked = Box::pin(check).await;
                        ending = self.admitted.coordinator.hear_check(checked);
                    }
                    return match (ending, cause) {
                        (Ending::Later, Some(cause)) => Err(cause),
                        (ending, _) => Ok(ending),
                    };
                }
                _ => return Ok(Ending::Unknown),
            }
        }
    }

    fn begin(&mut self, generation: Option<u64>) -> Result<Command, ServiceError> {
        let Transactions { routing, fences, attempts, .. } = &**self.transactions;
        let Admitted { coordinator, operation, options, .. } = &mut *self.admitted;
        let table = routing.table();
        let owner = |slot| table.owner_for(options.keyspace, slot, *operation);
        let home = owner(coordinator.home())?;
        let fence = fences.lock().get(&coordinator.home()).copied().unwrap_or(0);
        let (ticket, generation) =
            (routing.unix_ms().max(fence), generation.unwrap_or(home.generation));
        let shard_of = |slot| owner(slot).unwrap_or(home).group;
        let command = coordinator.begin((rand::random(), ticket, generation), shard_of);
        if !coordinator.is_deciding() {
            let permit = attempts.take_for(Tenant(options.keyspace.0), 1);
            self.permit = Some(permit.ok_or_else(|| {
                ServiceError::exhausted(format!(
                    "it coordinates at most {MAX_ATTEMPTS} transactions across shards"
                ))
            })?);
        }
        Ok(command)
    }

    /// What became of a command, and why if it was not applied.
    async fn propose(&self, command: &Command, has_locks: bool) -> (Heard, Option<ServiceError>) {
        use Rejection::{EntryFull, Frozen, OtherProtocol, SlotNotOwned, StaleEpoch};
        let route = match self.transactions.owner_of(Slot(command.slot), self.admitted) {
            Ok(route) => route,
            Err(error) => return (Heard::NotProposed, Some(error)),
        };
        if has_locks && !self.transactions.routing.reaches_majority(&route) {
            return (Heard::NotProposed, Some(self.transactions.no_leader(&route)));
        }
        match self.transactions.propose_order(&route, command, has_locks, self.admitted).await {
            // A proposal enters the log once at most, so these need no verdict from a home that may be frozen.
            Ok(CommandOutcome::Rejected(EntryFull)) => {
                let reason = "other commands fill its log entries".to_owned();
                (Heard::NotProposed, Some(unavailable(&route.name, reason)))
            }
            Ok(CommandOutcome::Rejected(
                why @ (SlotNotOwned | Frozen | StaleEpoch | OtherProtocol),
            )) => (Heard::NotProposed, Some(ServiceError::of_rejection(why, &route.name))),
            Ok(outcome) => (Heard::Outcome(outcome), None),
            Err(ServiceError::OutcomeUnknown { reason }) => {
                (Heard::Unknown, Some(unavailable(&route.name, reason)))
            }
            Err(error) => (Heard::NotProposed, Some(error)),
        }
    }

    /// Lets a test leave locks behind, as a node that dies would.
    fn stops_at(&mut self, point: &str) -> bool {
        fn texts(call: &Call) -> [&[u8]; 2] {
            [call.command.key.as_deref().unwrap_or_default(), &call.command.payload]
        }
        let texts = self.admitted.coordinator.calls().iter().flat_map(texts);
        failpoint::refuses(point, texts) && self.permit.take().is_some()
    }
}

pub(super) fn unavailable(shard: &str, reason: String) -> ServiceError {
    ServiceError::ShardUnavailable { shard: shard.to_owned(), reason }
}

fn may_pass(error: &ServiceError) -> bool {
    error.is_passing()
        || matches!(error, ServiceError::ShardUnavailable { .. } | ServiceError::NotLeader { .. })
}
