//! Runs the controller (`raft-kv-controller`) while this node leads meta: feeds it events, and performs
//! each of its calls in a task of its own.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use raft_kv_controller::{
    Action, Answer, BalancerConfig, Call, CallId, ControlError, Controller, Event, Metric, Now,
    Observation,
};
use raft_kv_peer::supervisor::{count_restart, supervise};
use raft_kv_storage::node_number;
use raft_kv_topology::meta::META_GROUP;
use raft_lite::MultiRaft;
use tokio::{
    sync::oneshot,
    task::{AbortHandle, JoinSet},
    time::{sleep, sleep_until},
};

use super::{Orders, health::is_fit_to_lead};
use crate::{Routing, part::part};

/// Polling interval while a new leader of meta applies its log.
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// A call, and its answer unless it panicked.
type Ended = (CallId, Option<Result<Answer, ControlError>>);

part! {
    /// Runs the controller whenever this node leads meta.
    pub struct Control {
        uses raft, network, metrics, info, meta, routing;
        takes orders: Arc<Orders>, balancer: BalancerConfig;
    }
}

impl Control {
    /// Drives operations whenever this node leads meta. Dropping the future cancels all calls.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut standing = self.meta.subscribe_to_standing();
            loop {
                if is_in_control(&self.raft, &self.routing) {
                    tracing::info!("this node drives the cluster's operations");
                    // The first steps must see all that meta has acknowledged, such as a cancellation.
                    self.meta.catch_up_with_replica();
                    Driver::new(Arc::clone(&self)).run().await;
                    self.metrics.set_stuck_operations(0);
                    tracing::info!("another node drives the cluster's operations");
                }
                if self.routing.leads(META_GROUP) {
                    sleep(CHECK_EVERY).await;
                } else if standing.changed().await.is_err() {
                    return;
                }
            }
        })
    }
}

/// Whether this node leads meta, and has applied its log.
pub(super) fn is_in_control(raft: &MultiRaft, routing: &Routing) -> bool {
    raft.leads_settled(META_GROUP) && routing.leads(META_GROUP)
}

/// The controller of one term, and its open calls.
struct Driver {
    control: Arc<Control>,
    controller: Controller,
    /// The last observation that the controller was given.
    observed: Observation,
    calls: JoinSet<Ended>,
    open: BTreeMap<CallId, AbortHandle>,
}

impl Driver {
    fn new(control: Arc<Control>) -> Self {
        let controller =
            Controller::new(control.balancer, control.info.default_plugin, now(&control));
        let (calls, open) = (JoinSet::new(), BTreeMap::new());
        Driver { control, controller, observed: Observation::default(), calls, open }
    }

    /// Returns once the node does not lead any more.
    async fn run(mut self) {
        let mut changes = self.control.meta.subscribe();
        let mut standing = self.control.meta.subscribe_to_standing();
        // The leadership may have ended before the subscription.
        standing.mark_changed();
        self.observe();
        loop {
            let wake_at = self.controller.wake_at();
            // Answers come first: one that has arrived must not count as too late.
            let (ended, has_changed) = tokio::select! {
                biased;
                Some(ended) = self.calls.join_next() => (ended.ok(), false),
                () = sleep_until(wake_at.into()) => (None, false),
                Ok(()) = standing.changed() => (None, true),
                Ok(()) = changes.changed() => (None, true),
            };
            let woken = Instant::now();
            if !is_in_control(&self.control.raft, &self.control.routing) {
                return;
            }
            let event = match ended {
                Some((id, answer)) => {
                    self.open.remove(&id);
                    Some(answer.map_or(Event::Lost(id), |answer| Event::Answer(id, answer)))
                }
                None => (woken >= wake_at).then_some(Event::Tick),
            };
            if has_changed || event.is_some() {
                self.observe();
            }
            if let Some(event) = event {
                self.feed(event);
            }
        }
    }

    /// Tells the controller if meta's state, the zones or the reachable nodes have changed.
    fn observe(&mut self) {
        let state = self.control.meta.copy().clone();
        let unfit =
            state.nodes.keys().filter(|it| !is_fit_to_lead(&self.control.network, node_number(it)));
        self.controller.give_no_leaders_to(unfit.cloned().collect());
        let nodes = state.nodes.keys().filter(|node| self.control.routing.is_reachable(node));
        let zones = self.control.meta.zones();
        if Arc::ptr_eq(&zones, &self.observed.zones)
            && Arc::ptr_eq(&state, &self.observed.state)
            && nodes.clone().eq(&self.observed.reachable)
        {
            return;
        }
        let reachable = nodes.cloned().collect();
        self.observed = Observation { state, reachable, zones };
        self.feed(Event::Observed(self.observed.clone()));
    }

    fn feed(&mut self, event: Event) {
        let metrics = &self.control.metrics;
        for action in self.controller.next(event, now(&self.control)) {
            match action {
                Action::Call(id, call) => {
                    let task =
                        self.calls.spawn(supervised(Arc::clone(&self.control.orders), id, call));
                    self.open.insert(id, task);
                }
                Action::Abandon(id) => {
                    if let Some(task) = self.open.remove(&id) {
                        task.abort();
                    }
                }
                Action::Record(Metric::Decision { kind, reason }) => {
                    metrics.count_decision(kind, reason);
                }
                Action::Record(Metric::Restarted { job }) => count_restart(job),
                Action::Record(Metric::Fenced { shard }) => metrics.count_fenced(&shard),
                Action::Record(Metric::StuckOperations(count)) => {
                    metrics.set_stuck_operations(count)
                }
            }
        }
    }
}

fn now(control: &Control) -> Now {
    Now { instant: Instant::now(), unix_ms: control.routing.unix_ms() }
}

/// Performs a call at most once. After a panic it counts as lost, and the controller repeats the step.
async fn supervised(orders: Arc<Orders>, id: CallId, call: Box<Call>) -> Ended {
    let (sender, receiver) = oneshot::channel();
    let mut once = Some((orders, call, sender));
    let begin = move || -> BoxFuture<'static, ()> {
        let once = once.take();
        Box::pin(async move {
            if let Some((orders, call, sender)) = once {
                // The receiver lives as long as this task.
                let _ = sender.send(orders.perform(*call).await);
            }
        })
    };
    let name = if id.operation().is_some() { "operation" } else { "controller" };
    supervise(name, begin).await;
    (id, receiver.await.ok())
}
