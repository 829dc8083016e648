//! The balancer: it keeps as many replicas as there should be, spreads them and the
//! leaders over the nodes, and splits what is large and merges what is small. Everything
//! it does is an operation with a reason, logged and counted.
//!
//! Its decisions follow from what was observed and from the time alone; carrying one out
//! holds up nothing else.

mod leaders;
mod replicas;
mod sizes;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use raft_kv_formats::peer::{TransferOrder, order::Kind};
use raft_kv_topology::{
    ShardDescriptor,
    meta::{Begin, Change, MetaState, MoveRequest, Operation, Origin, Request},
};
use raft_lite::GroupId;

use crate::{
    budget::Budget,
    call::{Call, FIND_WITHIN},
    context::Context,
    exchange::{Exchange, Job, Metric, Reply},
    observed::Observed,
    patience::Patience,
    placement::Placement,
};

use sizes::Load;

/// An operation of which nothing comes for longer than a node may be silent takes up
/// nobody's place any more.
const SILENCES: u32 = 3;
/// However short the other times are, a node may be silent for so long.
const LEAST_SILENCE: Duration = Duration::from_secs(3);
/// Without any progress for so long an operation is undone.
const IDLE_FOR: Duration = Duration::from_secs(600);

/// When the balancer does what.
#[derive(Clone, Copy, Debug)]
pub struct BalancerConfig {
    /// A node gone for longer is replaced.
    pub replace_after: Duration,
    /// What is missing or uneven for so long is mended.
    pub settle: Duration,
    /// A shard with more bytes is split.
    pub split_bytes: u64,
    /// A shard that answers more operations a second is split; 0 for never.
    pub split_operations: u64,
    /// Shards with fewer bytes together, of which the balancer made one, are merged again.
    pub merge_bytes: u64,
}

impl Default for BalancerConfig {
    fn default() -> Self {
        BalancerConfig {
            replace_after: Duration::from_secs(300),
            settle: Duration::from_secs(10),
            split_bytes: 4 << 30,
            split_operations: 100_000,
            merge_bytes: 16 << 20,
        }
    }
}

impl BalancerConfig {
    /// How long operations may wait.
    pub(crate) fn patience(&self) -> Patience {
        Patience { silence: (self.settle * SILENCES).max(LEAST_SILENCE), idle: IDLE_FOR }
    }
}

/// The memory of the balancer between two decisions.
pub(crate) struct Balancer {
    config: BalancerConfig,
    /// Something was seen since a leader was last asked to hand over.
    may_transfer: bool,
    /// The time at which each imbalance was first seen.
    since: BTreeMap<String, Instant>,
    /// The descriptions of refused requests, and when: they are not repeated at once.
    refused: BTreeMap<String, Instant>,
    loads: BTreeMap<GroupId, Load>,
    /// The decision that is being carried out.
    acting: Option<Decision>,
}

/// The inputs of a decision.
struct View<'a> {
    observed: &'a Observed,
    copy: &'a MetaState,
    now: Instant,
    /// Nodes that are up and are to have replicas.
    up: Vec<&'a str>,
    placement: Placement<'a>,
    /// Shards that nothing is being done to, and that could change, in the order of their groups.
    shards: Vec<&'a ShardDescriptor>,
}

#[derive(Debug, PartialEq)]
enum Decision {
    /// A request, the name of the rule behind it, and the reason in words.
    Begin(Request, &'static str, String),
    Transfer {
        group: GroupId,
        shard: String,
        to: String,
    },
}

impl Balancer {
    pub(crate) fn new(config: BalancerConfig) -> Self {
        Balancer {
            config,
            may_transfer: false,
            since: BTreeMap::new(),
            refused: BTreeMap::new(),
            loads: BTreeMap::new(),
            acting: None,
        }
    }

    /// The nodes have reported.
    pub(crate) fn note(&mut self, observed: &Observed, copy: &MetaState, now: Instant) {
        self.note_loads(observed, copy, now);
        self.may_transfer = true;
    }

    /// Carries out the most urgent decision, unless it is busy with the last one.
    pub(crate) fn review(&mut self, cx: &Context, exchange: &mut Exchange) {
        if !cx.newest.state.balancer {
            self.since.clear();
        } else if self.acting.is_none() {
            self.acting = self.decide(&cx.observed, &cx.newest.state, cx.now);
            if let Some(decision) = &self.acting {
                carry_out(decision, exchange);
            }
        }
    }

    /// Takes the reply to the last decision.
    pub(crate) fn resume(&mut self, reply: Reply, now: Instant) {
        match (self.acting.take(), reply.one()) {
            (Some(Decision::Begin(request, ..)), Err(error)) => {
                tracing::warn!("balancer: it does not begin: {error}");
                self.refused.insert(request.to_string(), now);
            }
            (Some(Decision::Transfer { shard, .. }), Err(error)) => {
                tracing::info!("balancer: {shard} is not handed over: {}", error.cause());
            }
            _ => {}
        }
    }

    /// The first thing to do, the most urgent first.
    fn decide(&mut self, observed: &Observed, copy: &MetaState, now: Instant) -> Option<Decision> {
        let settle = self.config.settle;
        self.refused.retain(|_, at| now < *at + settle);
        let stuck_after = self.config.patience().silence;
        let is_own = |o: &&Operation| {
            o.is_running() && o.is_automatic() && observed.waits.idle(o.id, now) < stuck_after
        };
        let budget = Budget::of(copy.operations.values().filter(is_own), observed, copy, now);
        let running = copy.operations.values().filter(|operation| operation.is_running());
        let held: BTreeSet<GroupId> = running.flat_map(|o| o.kind.groups()).collect();
        let is_free = |shard: &&ShardDescriptor| {
            shard.may_change() && !held.contains(&shard.group) && observed.is_led(shard, now)
        };
        let shards = copy.user_shards().filter(is_free).collect();
        let (up, placement) = (observed.usable(copy, now), Placement::new(observed, copy, now));
        let view = View { observed, copy, now, up, placement, shards };
        let mut wrong = BTreeSet::new();
        // All of them look each time, so that each knows for how long something has been wrong.
        let decisions = [
            self.keep_meta(&view, &mut wrong),
            self.replace_gone(&view, &mut wrong),
            self.drop_lost(&view, &mut wrong),
            self.add_missing(&view, &mut wrong),
            self.spread_replicas(&view, &mut wrong),
            self.spread_leaders(&view, &mut wrong),
            self.split_large(&view),
            self.merge_small(&view, &mut wrong),
        ];
        // An imbalance that has ended counts from zero the next time.
        self.since.retain(|what, _| wrong.contains(what));
        let decision = decisions.into_iter().flatten().next()?;
        let moved = match &decision {
            Decision::Begin(Request::Move(MoveRequest { shard, .. }), ..) => {
                copy.shard_named(shard).ok()
            }
            _ => None,
        };
        let bytes = moved.and_then(|shard| observed.bytes_to_move(shard, now));
        budget.admits(bytes).then_some(decision)
    }

    /// Whether something has been wrong for a while; it is noted that it is.
    fn lasts(
        &mut self,
        what: String,
        wrong: &mut BTreeSet<String>,
        least: Duration,
        now: Instant,
    ) -> bool {
        let since = *self.since.entry(what.clone()).or_insert(now);
        wrong.insert(what);
        now >= since + least
    }

    /// The decision to begin this, unless it was refused just now.
    fn begin(&self, request: Request, reason: &'static str, why: String) -> Option<Decision> {
        let is_refused = self.refused.contains_key(&request.to_string());
        (!is_refused).then_some(Decision::Begin(request, reason, why))
    }
}

fn carry_out(decision: &Decision, exchange: &mut Exchange) {
    let (call, kind, reason) = match decision {
        Decision::Begin(request, reason, why) => {
            tracing::info!("balancer: {request}, because {why}");
            let begin = Begin::new(request.clone(), 0, &Origin::Balancer(why.clone()));
            (Call::TellMeta(Change::Begin(begin)), request.name(), *reason)
        }
        Decision::Transfer { group, shard, to } => {
            tracing::info!("balancer: {to} takes over {shard}, because it leads the fewest");
            let kind = Kind::Transfer(TransferOrder { group: group.0, to: to.clone() });
            (
                Call::OrderLeader { group: *group, kind, within: FIND_WITHIN },
                "transfer_leader",
                "leaders",
            )
        }
    };
    exchange.record(Metric::Decision { kind, reason });
    exchange.call(Job::Balancer, call);
}
