//! Proposes callers' commands in their turn. A proposal keeps its permit until it is answered, also without its caller.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_peer::{Forward, Forwarded, Forwarding};
use raft_lite::{CommandOutcome, Proposer, RequestError};
use tokio::{runtime::Handle, time::timeout_at};

use super::{LocalProposer, Proposals};
use crate::{
    CallOptions, ServiceError,
    admission::{Claim, Permit, Visit},
    routing::ShardRoute,
};

/// A forwarded proposal may never be answered, so its permit ends this long after its deadline.
const HELD_BEYOND: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub(crate) struct Turn {
    /// The expected fuel: 0 for cheap commands, and none if there is no replica here to tell.
    pub fuel: Option<u64>,
    /// See [`Claim::is_urgent`].
    pub is_urgent: bool,
}

impl Proposals {
    /// Waits in one of the shard's lines, and then delivers the proposal to the leader.
    pub(crate) async fn propose_in_turn(
        &self,
        route: &ShardRoute,
        forward: Forward<'_>,
        turn: Turn,
        options: CallOptions,
    ) -> Result<Vec<CommandOutcome>, ServiceError> {
        let (_visit, permit) = self.wait_for_turn(route, &forward, turn, options).await?;
        self.propose_with(&permit, route, &forward, options).await
    }

    /// Waits in one of the shard's lines. The caller keeps the visit until it has its answer.
    pub(crate) async fn wait_for_turn<'a>(
        &self,
        route: &'a ShardRoute,
        forward: &Forward<'_>,
        Turn { fuel, is_urgent }: Turn,
        options: CallOptions,
    ) -> Result<(Visit<'a>, Arc<Permit>), ServiceError> {
        let (line, cost) = route.lines.choose(forward.commands, fuel);
        let leader = self.routing.leader_of(route);
        // Such a caller will only be told of the leader.
        let is_urgent = is_urgent || (options.direct && leader != Some(self.here));
        let claim = Claim { cost, deadline: forward.until, is_urgent, leader };
        let entered = tokio::select! {
            biased;
            entered = line.enter(claim) => entered,
            never = line.keep_following(|| self.routing.leader_of(route)) => never,
        };
        entered.map_err(|error| match !error.is_overload() && self.lacks_leader(route) {
            true => self.routing.request_error(RequestError::NotLeader { leader: None }, route),
            false => error,
        })
    }

    /// Delivers a proposal whose turn has come to the leader.
    pub(crate) async fn propose_with(
        &self,
        permit: &Arc<Permit>,
        route: &ShardRoute,
        forward: &Forward<'_>,
        options: CallOptions,
    ) -> Result<Vec<CommandOutcome>, ServiceError> {
        let ask = |target| self.ask(target, route, forward, Some(permit), options);
        self.at_leader(route, forward.until, options, ask).await
    }

    fn lacks_leader(&self, route: &ShardRoute) -> bool {
        self.routing.is_leaderless(route) || !self.routing.lost_majority(route.group).is_empty()
    }
}

fn release(permit: Arc<Permit>, outcomes: &Forwarded) {
    if outcomes.iter().flatten().any(|one| !matches!(one, CommandOutcome::Rejected(_))) {
        permit.note_run();
    }
}

/// A proposal to this node's replica.
pub(super) struct HeldHere(pub(super) LocalProposer, pub(super) Option<Arc<Permit>>);

impl Proposer for HeldHere {
    fn answer(self: Box<Self>, outcomes: Forwarded) {
        let HeldHere(LocalProposer(caller), permit) = *self;
        if let Some(permit) = permit {
            release(permit, &outcomes);
        }
        // The caller may have given up.
        let _ = caller.send(outcomes);
    }

    fn waits(&self) -> bool {
        self.0.waits()
    }
}

/// The outcome of a forwarded proposal. If its caller leaves after it was sent, a task waits in its place.
pub(super) async fn held_elsewhere(
    forwarding: Forwarding,
    permit: Option<Arc<Permit>>,
    until: Instant,
) -> Forwarded {
    let Some(permit) = permit else { return forwarding.outcome().await };
    let mut held = HeldElsewhere { pending: None, until };
    let outcomes = held.pending.insert((forwarding, permit)).0.answer().await;
    if let Some((_, permit)) = held.pending.take() {
        release(permit, &outcomes);
    }
    outcomes
}

struct HeldElsewhere {
    pending: Option<(Forwarding, Arc<Permit>)>,
    until: Instant,
}

impl Drop for HeldElsewhere {
    fn drop(&mut self) {
        if let Some((forwarding, permit)) = self.pending.take()
            && !forwarding.is_unsent()
            && let Ok(runtime) = Handle::try_current()
        {
            let until = (self.until + HELD_BEYOND).into();
            runtime.spawn(async move {
                if let Ok(outcomes) = timeout_at(until, forwarding.outcome()).await {
                    release(permit, &outcomes);
                }
            });
        }
    }
}
