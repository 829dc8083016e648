//! The progress of one operation: attempt a step, put the verdict on record or pause, and attempt again.
//!
//! Only the record in meta lasts. A step looks at the cluster and does what is missing, so a new
//! controller takes up each operation where it stands.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_topology::meta::{Change, MetaState, Note, Operation, OperationId, Step};

use crate::{
    attempt::{Attempt, Next, Plan, Then, Verdict},
    call::Call,
    context::Context,
    exchange::{Ask, Exchange, Job, Metric, Reply, Timer},
    isolated::PAUSE_AFTER_PANIC,
    leaderless,
    operations::Stage,
};

/// Between two attempts of a step. It grows with the failures in a row, up to tenfold.
const PAUSE: Duration = Duration::from_millis(50);
/// The minimum interval between updates of a waiting operation's message.
const NOTE_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct Progress {
    id: OperationId,
    /// The step on record, and when this controller first saw it.
    step: (&'static str, Instant),
    /// Meta as the current attempt found it. The operation in it is running.
    copy: Arc<MetaState>,
    /// Attempts in a row that have failed.
    failures: u32,
    has_failed: bool,
    noted: Instant,
    waiting: Waiting,
}

enum Waiting {
    /// For the reply to an ask of an attempt. The plan is the rest of it.
    Reply {
        plan: Plan,
        is_single: bool,
    },
    /// For meta to take a step.
    Note,
    Pause,
}

impl Progress {
    fn new(id: OperationId, step: &'static str, cx: &Context) -> Self {
        Progress {
            id,
            step: (step, cx.now),
            copy: Arc::clone(&cx.newest.state),
            failures: 0,
            has_failed: false,
            noted: cx.now,
            waiting: Waiting::Pause,
        }
    }

    /// Takes up an operation that is running in the newest state.
    pub(crate) fn begin(operation: &Operation, cx: &Context, exchange: &mut Exchange) -> Self {
        let mut progress = Progress::new(operation.id, operation.kind.step_name(), cx);
        progress.follow(progress.attempt(cx).begin(), cx, exchange);
        progress
    }

    /// Runs `work` for an operation. If it panics, this operation alone starts again from its record,
    /// after a pause: a defect in one step must not stall the repair of other shards.
    pub(crate) fn isolated(
        id: OperationId,
        cx: &Context,
        exchange: &mut Exchange,
        work: impl FnOnce(&mut Exchange) -> Option<Self>,
    ) -> Option<Self> {
        catch_unwind(AssertUnwindSafe(|| work(exchange))).unwrap_or_else(|_| {
            tracing::error!(
                operation = id.0,
                "a step panicked; it is retried in {PAUSE_AFTER_PANIC:?}"
            );
            exchange.close(Job::Operation(id));
            exchange.record(Metric::Restarted { job: "operation" });
            let mut progress = Progress::new(id, "restart", cx);
            progress.pause(PAUSE_AFTER_PANIC, cx, exchange);
            Some(progress)
        })
    }

    /// Goes on after a reply; `None` once the operation has ended.
    pub(crate) fn resume(
        mut self,
        reply: Reply,
        cx: &Context,
        exchange: &mut Exchange,
    ) -> Option<Self> {
        let next = match std::mem::replace(&mut self.waiting, Waiting::Pause) {
            Waiting::Reply { plan, is_single } => match plan {
                Plan { asks, then: Then::Resume(stage) } if asks.is_empty() => {
                    self.attempt(cx).resume(*stage, reply)
                }
                plan if is_single => reply.one().map(|_| plan),
                plan => Ok(plan),
            },
            Waiting::Note if let Err(error) = reply.one() => {
                tracing::debug!(operation = self.id.0, "a step is not noted: {error}");
                self.pause(PAUSE, cx, exchange);
                return Some(self);
            }
            Waiting::Note | Waiting::Pause => {
                let operation = cx.newest.state.operations.get(&self.id);
                let step = operation.filter(|operation| operation.is_running())?.kind.step_name();
                if step != self.step.0 {
                    self.step = (step, cx.now);
                }
                (self.copy, self.has_failed) = (Arc::clone(&cx.newest.state), false);
                self.attempt(cx).begin()
            }
        };
        self.follow(next, cx, exchange);
        Some(self)
    }

    /// Ends the current wait if meta's news make it needless. A call without an answer is abandoned.
    pub(crate) fn wake_on_news(&self, cx: &Context, exchange: &mut Exchange) {
        let is_needless = match &self.waiting {
            Waiting::Pause => self.has_news_of_keyspace(cx),
            Waiting::Reply { plan: Plan { then: Then::Resume(stage), .. }, .. } => {
                matches!(&**stage, Stage::Activate(stage) if stage.ends_at_cancellation())
                    && self.attempt(cx).is_cancelled()
            }
            Waiting::Reply { .. } | Waiting::Note => false,
        };
        if is_needless {
            exchange.set_timer(Timer::Deadline(Job::Operation(self.id)), cx.now);
        }
    }

    /// Whether it creates or deletes a keyspace, and meta has news of its shards. These operations take many
    /// short attempts, and would spend most of their time in pauses.
    fn has_news_of_keyspace(&self, cx: &Context) -> bool {
        let epoch = |copy: &MetaState, group| copy.shards.get(&group).map(|shard| shard.epoch);
        let has_changed = |group| epoch(&self.copy, group) != epoch(&cx.newest.state, group);
        let operation = self.copy.operations.get(&self.id);
        operation.is_some_and(|it| it.kind.holds_keyspace() && it.kind.groups().any(has_changed))
    }

    fn attempt<'a>(&'a self, cx: &'a Context) -> Attempt<'a> {
        let operation = &self.copy.operations[&self.id];
        Attempt { cx, copy: &self.copy, operation, since: self.step.1 }
    }

    /// Makes the next ask of a plan, or acts on its verdict.
    fn follow(&mut self, next: Next, cx: &Context, exchange: &mut Exchange) {
        let mut plan = next.unwrap_or_else(|error| {
            self.has_failed = true;
            leaderless::begin(&self.attempt(cx), &error)
        });
        match (plan.asks.pop_front(), plan) {
            (Some(ask), plan) => {
                self.waiting = Waiting::Reply { plan, is_single: matches!(ask, Ask::One(_)) };
                exchange.ask(Job::Operation(self.id), ask, cx.now);
            }
            (None, Plan { then: Then::End(verdict, note), .. }) => {
                self.conclude(verdict, note, cx, exchange)
            }
            (None, _) => unreachable!("a stage follows an ask"),
        }
    }

    fn conclude(
        &mut self,
        verdict: Verdict,
        note: Option<Box<Note>>,
        cx: &Context,
        exchange: &mut Exchange,
    ) {
        self.failures = if self.has_failed { self.failures.saturating_add(1) } else { 0 };
        let operation = &self.copy.operations[&self.id];
        let mut after = operation.clone();
        match verdict {
            Verdict::Changed(changed) => after = *changed,
            Verdict::Over(outcome, message) => {
                let (what, how) = (self.copy.describe(operation), outcome.name());
                tracing::info!(operation = self.id.0, "{what}: {how} {message}");
                (after.outcome, after.message) = (outcome, message);
            }
            Verdict::Wait(_) if let Some(reason) = hopeless(cx, &self.copy, operation) => {
                let what = self.copy.describe(operation);
                tracing::warn!(operation = self.id.0, "{what}: it is undone: {reason}");
                after.message = format!("it is undone: {reason}");
                after.fault = Some(reason);
            }
            Verdict::Wait(reason) => {
                if cx.since(self.noted) < NOTE_EVERY || reason == after.message {
                    self.pause(PAUSE * (1 + self.failures.min(9)), cx, exchange);
                    return self.wake_on_news(cx, exchange);
                }
                (self.noted, after.message) = (cx.now, reason);
            }
        }
        self.waiting = Waiting::Note;
        let call = match note {
            Some(mut note) => {
                note.step = Some(Step::to(&after));
                Call::Note(*note)
            }
            None => Call::TellMeta(Change::Step(Step::to(&after))),
        };
        exchange.call(Job::Operation(self.id), call);
    }

    fn pause(&mut self, time: Duration, cx: &Context, exchange: &mut Exchange) {
        self.waiting = Waiting::Pause;
        exchange.ask(Job::Operation(self.id), Ask::Pause(cx.now + time), cx.now);
    }
}

/// The reason to roll back an operation that waits, unless that is under way.
fn hopeless(cx: &Context, copy: &MetaState, operation: &Operation) -> Option<String> {
    let reason = || cx.observed.hopeless(copy, operation, cx.balancer.patience(), cx.now);
    (!operation.is_undone()).then(reason).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        balance::BalancerConfig, context::Observation, exchange::Action, observed::Observed,
    };

    #[test]
    fn an_operation_that_panics_gives_up_its_call_and_pauses() {
        let instant = Instant::now();
        let cx = Context {
            balancer: BalancerConfig::default(),
            default_plugin: Default::default(),
            newest: Observation::default(),
            observed: Observed::new(instant),
            now: instant,
            unix_ms: 1,
        };
        let mut exchange = Exchange::default();
        let progress = Progress::isolated(OperationId(7), &cx, &mut exchange, |exchange| {
            exchange.call(Job::Operation(OperationId(7)), Call::TellMeta(Change::Cancel(7)));
            panic!("on purpose")
        });
        assert!(matches!(
            progress,
            Some(Progress { id: OperationId(7), waiting: Waiting::Pause, .. })
        ));
        assert!(matches!(
            exchange.take_actions()[..],
            [
                Action::Call(..),
                Action::Abandon(_),
                Action::Record(Metric::Restarted { job: "operation" })
            ]
        ));
        assert_eq!(exchange.first_timer(), Some(instant + PAUSE_AFTER_PANIC));
    }
}
