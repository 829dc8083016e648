//! The controller: it drives the cluster's operations, step by step, on the node that
//! leads the cluster's own group.
//!
//! An operation is on record with the step that is to be taken next. A step looks at how
//! things are, does what is missing, and notes the next step. Whoever comes to lead takes
//! up each operation where it stands. For a moment two nodes may think that they lead:
//! that does no harm, since every change of a shard is valid for one epoch, and every step
//! is noted once.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::FutureExt;
use parking_lot::RwLock;
use raft_kv_topology::{
    PluginId,
    meta::{Change, MetaState, Operation, OperationStep, Step},
};

use crate::{
    balance::{Balancer, BalancerConfig},
    context::Context,
    guard::compare_replicas,
    observed::Observed,
    port::{ClusterPort, Event},
    refound::end_without_leader,
    repair::repair,
    reports::Reports,
    runtime::{Runtime, Spawned, timeout},
    steps::{Attempt, attempt},
};

/// Between two looks at what there is to do.
const INTERVAL: Duration = Duration::from_millis(50);
/// Between two looks at how nodes and operations are.
const OBSERVE_EVERY: Duration = Duration::from_millis(250);
/// Who has not looked for so long did nothing else either.
const STOOD_STILL_FOR: Duration = Duration::from_secs(2);
/// Between two attempts of a step.
const PAUSE: Duration = Duration::from_millis(50);
/// What an operation waits for is noted so often.
const NOTE_EVERY: Duration = Duration::from_secs(1);

/// Drives the cluster's operations whenever this node leads meta. Never returns; dropping the future
/// cancels all tasks that it has started.
///
/// A shard that is created while there is no other one runs `default_plugin`.
pub async fn control(
    cluster: Arc<dyn ClusterPort>,
    runtime: Arc<dyn Runtime>,
    balancer: BalancerConfig,
    default_plugin: PluginId,
) {
    let observed = RwLock::new(Observed::new(runtime.now()));
    let cx = Arc::new(Context { cluster, runtime, balancer, default_plugin, observed });
    loop {
        if cx.cluster.leads_meta() {
            control_as_leader(&cx).await;
        }
        cx.sleep(INTERVAL).await;
    }
}

async fn control_as_leader(cx: &Arc<Context>) {
    tracing::info!("this node drives the cluster's operations");
    let mut drivers: BTreeMap<u64, Spawned<()>> = BTreeMap::new();
    let mut balancer = Balancer::new(cx.balancer);
    let mut reports = Reports::default();
    let mut comparing: Option<Spawned<()>> = None;
    *cx.observed.write() = Observed::new(cx.now());
    let mut observed_at = None;
    // Nothing here may take long: whoever leads no more has to notice, and its drivers end with it.
    while cx.cluster.leads_meta() {
        let copy = cx.cluster.state();
        drivers.retain(|_, driver| !driver.is_finished());
        for operation in copy.operations.values().filter(|o| o.is_running()) {
            drivers.entry(operation.id).or_insert_with(|| spawn_driver(cx, operation.id));
        }
        if observed_at.is_none_or(|at: Instant| cx.since(at) >= OBSERVE_EVERY) {
            observe(cx, &copy, observed_at.replace(cx.now()));
        }
        if let Some(seen) = reports.next(cx) {
            cx.observed.write().note_reports(&seen.nodes, seen.at);
            balancer.note(&cx.observed.read(), &copy, cx.now());
            if comparing.as_mut().is_none_or(Spawned::is_finished) {
                let (own, copy) = (Arc::clone(cx), Arc::clone(&copy));
                let compare = async move {
                    compare_replicas(&own, &copy, &seen).await;
                    repair(&own, &copy, &seen).await;
                };
                comparing = Some(Spawned::new(&*cx.runtime, compare));
            }
        }
        balancer.look_after(cx, &copy);
        timeout(&*cx.runtime, INTERVAL, cx.cluster.state_changed()).await;
    }
    cx.cluster.record(Event::StuckOperations(0));
    tracing::info!("another node drives the cluster's operations");
}

fn spawn_driver(cx: &Arc<Context>, id: u64) -> Spawned<()> {
    let own = Arc::clone(cx);
    let begin = move || {
        let cx = Arc::clone(&own);
        async move { drive(&cx, id).await }.boxed()
    };
    Spawned::new(&*cx.runtime, cx.runtime.supervise("operation", Box::new(begin)))
}

/// Looks at which nodes can be reached, and at which operations get on. If the look before is
/// long ago this node stood still, and knows nothing of the others.
fn observe(cx: &Context, copy: &MetaState, before: Option<Instant>) {
    let now = cx.now();
    let mut observed = cx.observed.write();
    if before.is_some_and(|before| now >= before + STOOD_STILL_FOR) {
        *observed = Observed::new(now);
    }
    observed.note_links(copy, |node| cx.cluster.is_reachable(node), now);
    observed.note_operations(copy, now);
    let stuck = observed.waits.stuck(cx.balancer.patience().silence, now);
    cx.cluster.record(Event::StuckOperations(stuck));
}

/// Why an operation that waits is to be undone, unless it is being undone.
fn hopeless(cx: &Context, copy: &MetaState, operation: &Operation) -> Option<String> {
    let (patience, now) = (cx.balancer.patience(), cx.now());
    let observed = cx.observed.read();
    let reason = || observed.hopeless(copy, operation, patience, now);
    (!operation.is_undone()).then(reason).flatten()
}

/// Drives one operation to its end.
async fn drive(cx: &Context, id: u64) {
    let (mut step, mut since) = (OperationStep::Begin, cx.now());
    let mut noted = cx.now();
    let mut failures = 0;
    loop {
        let copy = cx.cluster.state();
        let Some(operation) = copy.operations.get(&id).filter(|o| o.is_running()) else {
            return;
        };
        if operation.step() != step {
            (step, since) = (operation.step(), cx.now());
        }
        let attempt = match attempt(cx, &copy, operation, since).await {
            Ok(attempt) => {
                failures = 0;
                attempt
            }
            Err(error) => {
                failures += 1;
                let end = end_without_leader(cx, &copy, operation).await;
                end.unwrap_or_else(|| Attempt::Wait(error.to_string()))
            }
        };
        let mut after = operation.clone();
        match attempt {
            Attempt::Next(step) => {
                after.set_step(step);
                after.message.clear();
            }
            Attempt::Changed(changed) => after = *changed,
            Attempt::Over(outcome, message) => {
                after.set_outcome(outcome);
                after.message = message;
                let (what, how) = (operation.description(), outcome.name());
                tracing::info!(operation = id, "{what}: {how} {}", after.message);
            }
            Attempt::Wait(_) if let Some(reason) = hopeless(cx, &copy, operation) => {
                let what = operation.description();
                tracing::warn!(operation = id, "{what}: it is undone: {reason}");
                after.message = format!("it is undone: {reason}");
                after.fault = reason;
            }
            Attempt::Wait(reason) => {
                let pause = PAUSE * (1 + failures).min(10);
                let is_worth_it = cx.since(noted) >= NOTE_EVERY && reason != after.message;
                if !is_worth_it {
                    cx.sleep(pause).await;
                    continue;
                }
                noted = cx.now();
                after.message = reason;
            }
        }
        let step = Step { operation: after, after: operation.steps };
        if let Err(error) = cx.cluster.tell_meta(Change::Step(step)).await {
            tracing::debug!(operation = id, "a step is not noted: {error}");
            cx.sleep(PAUSE).await;
        }
    }
}
