//! A periodic job whose panics stop nothing else: a defect in the guard or the balancer must not stall
//! the operations under way.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::{Duration, Instant},
};

use crate::{
    context::Context,
    exchange::{Exchange, Job, Metric},
};

/// The pause of a job that has panicked.
pub(crate) const PAUSE_AFTER_PANIC: Duration = Duration::from_secs(5);

pub(crate) struct Isolated<T> {
    job: Job,
    /// The job's name in the log and in metrics.
    name: &'static str,
    new: fn(&Context) -> T,
    state: State<T>,
}

enum State<T> {
    Running(T),
    /// The job has no open call, and starts with a new state at this time.
    Paused(Instant),
}

impl<T> Isolated<T> {
    pub(crate) fn new(job: Job, name: &'static str, cx: &Context, new: fn(&Context) -> T) -> Self {
        Isolated { job, name, new, state: State::Running(new(cx)) }
    }

    /// Runs `work`, unless the job is paused. After a panic the job loses its state and its open call.
    pub(crate) fn run(
        &mut self,
        cx: &Context,
        exchange: &mut Exchange,
        work: impl FnOnce(&mut T, &mut Exchange),
    ) {
        if matches!(self.state, State::Paused(until) if cx.now >= until) {
            self.state = State::Running((self.new)(cx));
        }
        let State::Running(state) = &mut self.state else { return };
        if catch_unwind(AssertUnwindSafe(|| work(state, exchange))).is_err() {
            tracing::error!("the {} panicked; it restarts in {PAUSE_AFTER_PANIC:?}", self.name);
            exchange.close(self.job);
            exchange.record(Metric::Restarted { job: self.name });
            self.state = State::Paused(cx.now + PAUSE_AFTER_PANIC);
        }
    }
}
