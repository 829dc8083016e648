//! The controller as a whole: it routes events to its jobs. Each running operation is a job, and so are
//! the rounds of reports, the quotas, the recheck, the guard and the balancer.
//!
//! For a moment two nodes may both run a controller. That does no harm: every change of a shard is valid
//! at one epoch, and meta takes every step once.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use raft_kv_topology::{PluginId, meta::OperationId};

use crate::{
    balance::{Balancer, BalancerConfig},
    call::Answer,
    context::{Context, Now, Observation},
    error::ControlError,
    exchange::{Action, CallId, Exchange, Job, Metric, Reply, Timer},
    guard::Guard,
    isolated::Isolated,
    observed::Observed,
    progress::Progress,
    quotas,
    recheck::Recheck,
    reports::Reports,
};

/// Between two reviews of nodes and operations. The balancer decides at most once in each.
const REVIEW_EVERY: Duration = Duration::from_millis(250);
/// A gap this long between two reviews means that the node itself stood still.
const STOOD_STILL_FOR: Duration = Duration::from_secs(2);

/// An input of [`Controller::next`].
#[derive(Debug)]
pub enum Event {
    /// The node's view has changed. A driver reports that before any other event, so that the answer to a
    /// change of meta comes after the state that shows it.
    Observed(Observation),
    /// A call has ended.
    Answer(CallId, Result<Answer, ControlError>),
    /// A call will never be answered. It may have taken effect, or may do so later.
    Lost(CallId),
    /// The time of [`Controller::wake_at`] has come. An early tick does no harm.
    Tick,
}

/// The controller for one term as the leader of meta. Its driver drops it, with all its open calls, when
/// the node stops leading.
pub struct Controller {
    cx: Context,
    exchange: Exchange,
    operations: BTreeMap<OperationId, Progress>,
    reports: Reports,
    recheck: Recheck,
    guard: Isolated<Guard>,
    balancer: Isolated<Balancer>,
    reviewed: Option<Instant>,
}

impl Controller {
    /// A controller whose first event has to be [`Event::Observed`]. A shard that is created while there
    /// is no other one runs `default_plugin`.
    pub fn new(balancer: BalancerConfig, default_plugin: PluginId, now: Now) -> Self {
        let cx = Context {
            balancer,
            default_plugin,
            newest: Observation::default(),
            observed: Observed::new(now.instant),
            now: now.instant,
            unix_ms: now.unix_ms,
        };
        Controller {
            exchange: Exchange::default(),
            operations: BTreeMap::new(),
            reports: Reports::default(),
            recheck: Recheck::default(),
            guard: Isolated::new(Job::Guard, "guard", &cx, |_| Guard::default()),
            balancer: Isolated::new(Job::Balancer, "balancer", &cx, |cx| {
                Balancer::new(cx.balancer)
            }),
            reviewed: None,
            cx,
        }
    }

    /// Takes an event, and gives the actions that follow from it.
    pub fn next(&mut self, event: Event, now: Now) -> Vec<Action> {
        (self.cx.now, self.cx.unix_ms) = (now.instant, now.unix_ms);
        if self.reviewed.take_if(|at| now.instant >= *at + STOOD_STILL_FOR).is_some() {
            // The silence of the other nodes meanwhile says nothing about them.
            self.cx.observed = Observed::new(now.instant);
            self.cx.observed.note_zones(&self.cx.newest.zones);
        }
        match event {
            Event::Observed(observation) => self.observe(observation),
            Event::Answer(id, answer) => self.answer(id, answer),
            Event::Lost(id) => self.answer(id, Err(ControlError::lost())),
            Event::Tick => {
                for timer in self.exchange.take_due(now.instant) {
                    self.fire(timer);
                }
            }
        }
        self.exchange.take_actions()
    }

    /// Names the nodes that are left out when leaders are spread. A driver says so before each event.
    pub fn give_no_leaders_to(&mut self, nodes: BTreeSet<String>) {
        self.cx.observed.unfit_to_lead = nodes;
    }

    /// The time of the next [`Event::Tick`]. It changes with each event.
    pub fn wake_at(&self) -> Instant {
        self.exchange.first_timer().unwrap_or(self.cx.now)
    }

    fn observe(&mut self, observation: Observation) {
        self.cx.observed.note_zones(&observation.zones);
        self.cx.newest = observation;
        if self.reviewed.is_none() {
            self.review();
        }
        let Controller { cx, exchange, operations, .. } = self;
        for operation in cx.newest.state.operations.values().filter(|o| o.is_running()) {
            if let Some(progress) = operations.get(&operation.id) {
                progress.wake_on_news(cx, exchange);
            } else {
                let progress = Progress::isolated(operation.id, cx, exchange, |exchange| {
                    Some(Progress::begin(operation, cx, exchange))
                });
                operations.extend(progress.map(|progress| (operation.id, progress)));
            }
        }
    }

    fn answer(&mut self, id: CallId, answer: Result<Answer, ControlError>) {
        if let Some((job, reply)) = self.exchange.answer(id, answer) {
            self.resume(job, reply);
        }
    }

    fn fire(&mut self, timer: Timer) {
        match timer {
            Timer::Review => self.review(),
            Timer::Deadline(job) => {
                if let Some(reply) = self.exchange.close(job) {
                    self.resume(job, reply);
                }
            }
        }
    }

    fn resume(&mut self, job: Job, reply: Reply) {
        let Controller { cx, exchange, operations, .. } = self;
        match job {
            Job::Operation(id) => {
                let progress = Progress::isolated(id, cx, exchange, |exchange| {
                    operations.remove(&id)?.resume(reply, cx, exchange)
                });
                operations.extend(progress.map(|progress| (id, progress)));
            }
            Job::Reports => {
                let Some(seen) = self.reports.finish(reply) else { return };
                cx.observed.note_reports(&seen.nodes, seen.at);
                quotas::check(cx, exchange);
                self.balancer.run(cx, exchange, |balancer, _| {
                    balancer.note(&cx.observed, &cx.newest.state, cx.now);
                });
                self.guard.run(cx, exchange, |guard, exchange| guard.check(seen, cx, exchange));
            }
            // The next round of reports repeats a call that has failed.
            Job::Quotas => {}
            Job::Recheck => self.recheck.resume(reply, cx, exchange),
            Job::Guard => {
                self.guard.run(cx, exchange, |guard, exchange| guard.resume(reply, exchange))
            }
            Job::Balancer => {
                self.balancer.run(cx, exchange, |balancer, _| balancer.resume(reply, cx.now))
            }
        }
    }

    /// Notes which nodes can be reached and which operations make progress, and runs the periodic jobs.
    fn review(&mut self) {
        let Controller { cx, exchange, .. } = self;
        let Observation { state, reachable, .. } = &cx.newest;
        self.reviewed = Some(cx.now);
        exchange.set_timer(Timer::Review, cx.now + REVIEW_EVERY);
        cx.observed.note_links(state, |node| reachable.contains(node), cx.now);
        cx.observed.note_operations(state, cx.now);
        let stuck = cx.observed.waits.stuck(cx.balancer.patience().silence, cx.now);
        exchange.record(Metric::StuckOperations(stuck));
        self.reports.begin_if_due(cx, exchange);
        self.recheck.begin_if_due(cx, exchange);
        self.balancer.run(cx, exchange, |balancer, exchange| balancer.review(cx, exchange));
    }
}

#[cfg(test)]
impl Controller {
    /// Like [`Controller::next`], but `job` panics if it makes a call: it seems to wait for a reply.
    pub(crate) fn next_with_broken(&mut self, job: Job, event: Event, now: Now) -> Vec<Action> {
        let never = now.instant + Duration::from_secs(3600);
        self.exchange.ask(job, crate::exchange::Ask::Pause(never), now.instant);
        let actions = self.next(event, now);
        self.exchange.close(job);
        actions
    }
}
