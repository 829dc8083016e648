//! An executor that is polled by hand, and its virtual clock.
//!
//! Every task is polled once in each virtual millisecond, in the order of spawning. There are no wakers,
//! so futures that need one (`FuturesUnordered`, `join_all` of more than 30) never finish here.

use std::{
    future::poll_fn,
    mem::take,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::{Restartable, Runtime};

/// The time between two polls of a task.
pub(super) const TICK: Duration = Duration::from_millis(1);

pub(super) struct Executor {
    now: Arc<Mutex<Instant>>,
    tasks: Mutex<Vec<BoxFuture<'static, ()>>>,
}

impl Executor {
    pub(super) fn new() -> Self {
        Executor { now: Arc::new(Mutex::new(Instant::now())), tasks: Mutex::default() }
    }

    /// Advances the clock by one tick, and polls all tasks.
    pub(super) fn tick(&self) {
        *self.now.lock() += TICK;
        let mut running = take(&mut *self.tasks.lock());
        let mut context = Context::from_waker(Waker::noop());
        running.retain_mut(|task| task.as_mut().poll(&mut context).is_pending());
        let mut spawned = self.tasks.lock();
        running.append(&mut spawned);
        *spawned = running;
    }

    /// Drops all tasks where they stand.
    pub(super) fn clear(&self) {
        self.tasks.lock().clear();
    }
}

/// Resolves once the condition holds.
pub(super) fn until<'a>(condition: impl Fn() -> bool + Send + 'a) -> BoxFuture<'a, ()> {
    Box::pin(poll_fn(move |_| if condition() { Poll::Ready(()) } else { Poll::Pending }))
}

impl Runtime for Executor {
    fn now(&self) -> Instant {
        *self.now.lock()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<'static, ()> {
        let now = Arc::clone(&self.now);
        until(move || *now.lock() >= deadline)
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.tasks.lock().push(task);
    }

    /// A panic fails the test.
    fn supervise(&self, _: &'static str, mut task: Restartable) -> BoxFuture<'static, ()> {
        task()
    }
}
