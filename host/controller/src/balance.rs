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
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use raft_kv_formats::peer::{TransferOrder, order::Kind};
use raft_kv_topology::{
    ShardDescriptor,
    meta::{Begin, Change, MetaState, Operation, Task, TaskKind},
};
use raft_lite::GroupId;

use crate::{
    context::Context, observed::Observed, orders::FIND_WITHIN, patience::Patience, port::Event,
    runtime::Spawned,
};

use sizes::Load;

/// Between two decisions.
const DECIDE_EVERY: Duration = Duration::from_millis(250);
/// Operations of its own that run at once.
const AT_ONCE: usize = 2;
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

/// See the module.
pub(crate) struct Balancer {
    config: BalancerConfig,
    decided: Option<Instant>,
    /// Something was seen since a leader was last asked to hand over.
    may_transfer: bool,
    /// Since when each thing that is not as it should be is so.
    since: BTreeMap<String, Instant>,
    /// What was refused, and when: it is not asked for again at once.
    refused: BTreeMap<String, Instant>,
    loads: BTreeMap<GroupId, Load>,
    /// What was decided and is being begun.
    acting: Option<Spawned<Result<(), String>>>,
}

/// What a decision goes by.
struct View<'a> {
    observed: &'a Observed,
    copy: &'a MetaState,
    now: Instant,
    /// Nodes that are up and are to have replicas.
    up: Vec<&'a str>,
    /// Shards that nothing is being done to, and that could change.
    shards: Vec<&'a ShardDescriptor>,
}

/// Something to do.
#[allow(clippy::large_enum_variant, reason = "there is one at a time")]
#[derive(Debug, PartialEq)]
enum Decision {
    Begin(Task, &'static str, String),
    Transfer { group: GroupId, shard: String, to: String },
}

impl Balancer {
    pub(crate) fn new(config: BalancerConfig) -> Self {
        Balancer {
            config,
            decided: None,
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

    /// Has what is most urgent begun, unless it is still at that.
    pub(crate) fn look_after(&mut self, cx: &Arc<Context>, copy: &MetaState) {
        let now = cx.now();
        if let Some(Poll::Ready(acted)) = self.acting.as_mut().map(Spawned::take_result) {
            self.acting = None;
            if let Some(Err(what)) = acted {
                self.refused.insert(what, now);
            }
        }
        if !copy.balancer {
            self.since.clear();
        } else if self.acting.is_none() && self.decided.is_none_or(|at| now >= at + DECIDE_EVERY) {
            self.decided = Some(now);
            let decision = self.decide(&cx.observed.read(), copy, now);
            if let Some(decision) = decision {
                let own = Arc::clone(cx);
                let act = async move { carry_out_decision(&own, decision).await };
                self.acting = Some(Spawned::new(&*cx.runtime, act));
            }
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
        let is_busy = copy.operations.values().filter(is_own).count() >= AT_ONCE;
        let is_free = |shard: &&ShardDescriptor| {
            shard.may_change()
                && copy.operation_on(shard.group).is_none()
                && observed.is_led(shard, now)
        };
        let shards = copy.user_shards().filter(is_free).collect();
        let view = View { observed, copy, now, up: observed.usable(copy, now), shards };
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
        // What is as it should be again begins anew.
        self.since.retain(|what, _| wrong.contains(what));
        decisions.into_iter().flatten().next().filter(|_| !is_busy)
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
    fn begin(&self, task: Task, reason: &'static str, why: String) -> Option<Decision> {
        let is_refused = self.refused.contains_key(&description(&task));
        (!is_refused).then_some(Decision::Begin(task, reason, why))
    }
}

/// Begins what the balancer decided; if that is refused, says what it was.
async fn carry_out_decision(cx: &Context, decision: Decision) -> Result<(), String> {
    match decision {
        Decision::Begin(task, reason, why) => {
            let (kind, what) = (task.kind().name(), description(&task));
            tracing::info!("balancer: {what}, because {why}");
            cx.cluster.record(Event::Decision { kind, reason });
            let begin = Begin { task, request_id: 0, reason: format!("balancer: {why}") };
            cx.cluster.tell_meta(Change::Begin(begin)).await.map_err(|error| {
                tracing::warn!("balancer: it does not begin: {error}");
                what
            })
        }
        Decision::Transfer { group, shard, to } => {
            tracing::info!("balancer: {to} takes over {shard}, because it leads the fewest");
            cx.cluster.record(Event::Decision { kind: "transfer_leader", reason: "leaders" });
            let kind = Kind::Transfer(TransferOrder { group: group.0, to });
            if let Err(error) = cx.cluster.order_leader(group, kind, FIND_WITHIN).await {
                tracing::info!("balancer: {shard} is not handed over: {error}");
            }
            Ok(())
        }
    }
}

fn description(task: &Task) -> String {
    Operation { task: task.clone(), ..Operation::default() }.description()
}

/// Something to do with a shard's replicas.
pub(crate) fn task(kind: TaskKind, shard: &str, from: &str, to: &str) -> Task {
    let (shard, from, to) = (shard.to_owned(), from.to_owned(), to.to_owned());
    let mut task = Task { shard, from, to, ..Task::default() };
    task.set_kind(kind);
    task
}
