//! The balancer: it maintains the replication factor, spreads replicas and leaders over zones and nodes,
//! splits large shards and merges small ones. Each decision has a reason, and is logged and
//! counted.
//!
//! Its decisions follow from what was observed and from the time alone; carrying one out
//! holds up nothing else. A review walks over all shards, so it is skipped while it would come to
//! the same result as the last one, and a large cluster is reviewed less often.

mod leaders;
mod replicas;
mod review;
mod sizes;
#[cfg(test)]
mod tests;
mod timers;
mod zones;

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use raft_kv_formats::peer::{TransferOrder, order::Kind};
use raft_kv_topology::meta::{Begin, Change, MetaState, Operation, OperationId, Origin, Request};
use raft_lite::GroupId;

use crate::{
    budget::Budget,
    call::{Answer, Call, FIND_WITHIN},
    context::Context,
    error::ControlError,
    exchange::{Ask, Exchange, Job, Metric, Reply},
    observed::Observed,
    patience::Patience,
};

use leaders::Transfers;
use review::Review;
use sizes::Load;
use timers::{Imbalance, Timers};

/// The silence timeout, in settle times. An operation without progress for that long no longer
/// counts towards the budget.
const SILENCES: u32 = 3;
/// The minimum silence timeout.
const LEAST_SILENCE: Duration = Duration::from_secs(3);
/// An operation without progress for this long is rolled back.
const IDLE_FOR: Duration = Duration::from_secs(600);
/// While the balancer has nothing to do, a change of meta alone causes no review for this long after the last one,
/// for each shard. The time spent on reviews thus does not grow with the shards.
const REST_PER_SHARD: Duration = Duration::from_millis(1);

/// The balancer's thresholds.
#[derive(Clone, Copy, Debug)]
pub struct BalancerConfig {
    /// A node gone for longer is replaced.
    pub replace_after: Duration,
    /// A missing replica or an imbalance is repaired once it has lasted this long.
    pub settle: Duration,
    /// A shard with more bytes is split.
    pub split_bytes: u64,
    /// A shard that answers more operations a second is split; 0 for never.
    pub split_operations: u64,
    /// A shard that the balancer split off is merged back if it and its parent total fewer bytes.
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

/// The memory of the balancer between two reviews.
pub(crate) struct Balancer {
    rules: Rules,
    /// The descriptions of refused requests, and when: they are not repeated at once.
    refused: BTreeMap<String, Instant>,
    /// The decisions that are being carried out.
    acting: Vec<Decision>,
    /// The inputs of the last review, if it decided nothing and no reports have come since.
    idle_with: Option<Inputs>,
    /// The time at which the next imbalance will have lasted long enough.
    due: Option<Instant>,
    /// See [`REST_PER_SHARD`].
    rests_until: Option<Instant>,
}

/// The rules' settings and memory. The rules are its methods, in the modules.
struct Rules {
    config: BalancerConfig,
    /// Reports have come since leaders were last found even.
    may_transfer: bool,
    transfers: Transfers,
    timers: Timers,
    loads: BTreeMap<GroupId, Load>,
}

/// Everything that a review depends on, but for reports and timers. It is cheap: it lists no shards.
#[derive(PartialEq)]
struct Inputs {
    version: u64,
    /// Whether each node is up, down and connected.
    nodes: Vec<[bool; 3]>,
    /// The operations that count towards the budget.
    counted: Vec<OperationId>,
    refused: usize,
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
        let (timers, loads) = (Timers::default(), BTreeMap::new());
        Balancer {
            rules: Rules {
                config,
                may_transfer: false,
                transfers: Transfers::default(),
                timers,
                loads,
            },
            refused: BTreeMap::new(),
            acting: Vec::new(),
            idle_with: None,
            due: None,
            rests_until: None,
        }
    }

    /// The nodes have reported.
    pub(crate) fn note(&mut self, observed: &Observed, copy: &MetaState, now: Instant) {
        self.rules.note_loads(observed, copy, now);
        self.rules.may_transfer = true;
        self.idle_with = None;
    }

    /// Carries out the most urgent decisions, unless it is busy with the last ones.
    pub(crate) fn review(&mut self, cx: &Context, exchange: &mut Exchange) {
        if !cx.newest.state.balancer {
            self.rules.timers = Timers::default();
        } else if self.acting.is_empty() {
            self.acting =
                self.decide_if_due(&cx.observed, &cx.newest.state, cx.now).unwrap_or_default();
            let calls: Vec<Call> = self.acting.iter().map(|it| announce(it, exchange)).collect();
            if !calls.is_empty() {
                exchange.ask(Job::Balancer, Ask::All(calls, None), cx.now);
            }
        }
    }

    /// Takes the reply to the last decisions.
    pub(crate) fn resume(&mut self, reply: Reply, now: Instant) {
        self.conclude(reply.all(), now);
    }

    fn conclude(&mut self, answers: Vec<Result<Answer, ControlError>>, now: Instant) {
        let has_all_failed = answers.iter().all(Result::is_err);
        for answered in self.acting.drain(..).zip(answers) {
            match answered {
                (Decision::Begin(request, ..), Err(error)) => {
                    tracing::warn!("balancer: it does not begin: {error}");
                    self.refused.insert(request.to_string(), now);
                }
                (Decision::Transfer { group, shard, .. }, Err(error)) => {
                    tracing::info!("balancer: {shard} is not handed over: {}", error.cause());
                    self.rules.transfers.note_failure(group, now);
                    if has_all_failed {
                        // The fault is probably a node's, and each attempt holds up a shard's writes.
                        self.rules.timers.forget(Imbalance::Leaders);
                    }
                }
                (_, Ok(_)) => {}
            }
        }
    }

    /// The decisions of a review; `None` if it is skipped, because nothing has changed and no timer is due.
    fn decide_if_due(
        &mut self,
        observed: &Observed,
        copy: &MetaState,
        now: Instant,
    ) -> Option<Vec<Decision>> {
        let settle = self.rules.config.settle;
        self.refused.retain(|_, at| now < *at + settle);
        let state = |node: &String| {
            [observed.is_up(node, now), observed.is_down(node, now), observed.is_connected(node)]
        };
        let is_resting = self.rests_until.is_some_and(|end| now < end);
        let resting = self.idle_with.as_ref().filter(|idle| is_resting && idle.counted.is_empty());
        let inputs = Inputs {
            version: resting.map_or(copy.version, |idle| idle.version),
            nodes: copy.nodes.keys().map(state).collect(),
            counted: self.counted(observed, copy, now).map(|operation| operation.id).collect(),
            refused: self.refused.len(),
        };
        if self.idle_with.as_ref() == Some(&inputs) && self.due.is_none_or(|due| now < due) {
            return None;
        }
        let decisions = self.decide(observed, copy, now);
        self.idle_with = decisions.is_empty().then_some(Inputs { version: copy.version, ..inputs });
        self.rests_until = Some(now + REST_PER_SHARD * copy.shards.len() as u32);
        Some(decisions)
    }

    /// The next things to do, the most urgent first.
    fn decide(&mut self, observed: &Observed, copy: &MetaState, now: Instant) -> Vec<Decision> {
        let budget = Budget::of(self.counted(observed, copy, now), observed, copy, now);
        let mut review = Review::new(observed, copy, now, budget, &self.refused);
        let rules = &mut self.rules;
        // Every rule runs in each review, to keep its imbalance timers current.
        rules.keep_meta(&mut review);
        rules.replace_gone(&mut review);
        rules.drop_lost(&mut review);
        rules.add_missing(&mut review);
        rules.spread_over_zones(&mut review);
        rules.spread_replicas(&mut review);
        rules.spread_leaders(&mut review);
        rules.split_large(&mut review);
        rules.merge_small(&mut review);
        self.due = rules.timers.end_review();
        review.decisions
    }

    /// The operations that count towards the budget: the balancer's own, unless they are stuck.
    fn counted<'a>(
        &self,
        observed: &'a Observed,
        copy: &'a MetaState,
        now: Instant,
    ) -> impl Iterator<Item = &'a Operation> {
        let stuck_after = self.rules.config.patience().silence;
        copy.operations.values().filter(move |o| {
            o.is_running() && o.is_automatic() && observed.waits.idle(o.id, now) < stuck_after
        })
    }
}

/// Logs and counts a decision; gives the call that carries it out.
fn announce(decision: &Decision, exchange: &mut Exchange) -> Call {
    let (call, kind, reason) = match decision {
        Decision::Begin(request, reason, why) => {
            tracing::info!("balancer: {request}, because {why}");
            let begin = Begin::new(request.clone(), 0, &Origin::Balancer(why.clone()));
            (Call::TellMeta(Change::Begin(begin)), request.name(), *reason)
        }
        Decision::Transfer { group, shard, to } => {
            tracing::info!(
                "balancer: {to} takes over {shard}, to balance leaders over nodes and zones"
            );
            let kind = Kind::Transfer(TransferOrder { group: group.0, to: to.clone() });
            (
                Call::OrderLeader { group: *group, kind, within: FIND_WITHIN },
                "transfer_leader",
                "leaders",
            )
        }
    };
    exchange.record(Metric::Decision { kind, reason });
    call
}
