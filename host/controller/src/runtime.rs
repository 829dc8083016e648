//! The controller's only way to time and to tasks.

use std::{
    pin::pin,
    task::Poll,
    time::{Duration, Instant},
};

use futures::{
    channel::oneshot,
    future::{AbortHandle, BoxFuture, Either, abortable, select},
};

/// Makes a task's future, once for each start.
pub type Restartable = Box<dyn FnMut() -> BoxFuture<'static, ()> + Send>;

/// A monotonic clock and an executor.
pub trait Runtime: Send + Sync {
    /// The current time. It never goes back.
    fn now(&self) -> Instant;

    /// Resolves once [`Runtime::now`] has reached the deadline.
    fn sleep_until(&self, deadline: Instant) -> BoxFuture<'static, ()>;

    /// Runs a future as a task of its own. A panic ends that task only.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    /// A future that runs a task to its end, and starts it again after each panic.
    fn supervise(&self, name: &'static str, task: Restartable) -> BoxFuture<'static, ()>;
}

/// The future's output, or `None` if it takes longer.
pub(crate) async fn timeout<F: Future>(
    runtime: &dyn Runtime,
    within: Duration,
    future: F,
) -> Option<F::Output> {
    timeout_at(runtime, runtime.now() + within, future).await
}

/// The future's output, or `None` at the deadline. A future that is ready wins.
pub(crate) async fn timeout_at<F: Future>(
    runtime: &dyn Runtime,
    deadline: Instant,
    future: F,
) -> Option<F::Output> {
    let future = pin!(future);
    match select(future, runtime.sleep_until(deadline)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}

/// A running task. Dropping this cancels it.
pub(crate) struct Spawned<T> {
    result: oneshot::Receiver<T>,
    abort: AbortHandle,
}

impl<T: Send + 'static> Spawned<T> {
    pub(crate) fn new(
        runtime: &dyn Runtime,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Self {
        let (sender, result) = oneshot::channel();
        let (future, abort) = abortable(future);
        runtime.spawn(Box::pin(async move {
            if let Ok(output) = future.await {
                // The handle may have been dropped just now.
                let _ = sender.send(output);
            }
        }));
        Spawned { result, abort }
    }

    /// The output of a task that has ended: `None` if it panicked, or if the output was taken before.
    pub(crate) fn take_result(&mut self) -> Poll<Option<T>> {
        match self.result.try_recv() {
            Ok(None) => Poll::Pending,
            ended => Poll::Ready(ended.ok().flatten()),
        }
    }
}

impl Spawned<()> {
    pub(crate) fn is_finished(&mut self) -> bool {
        self.take_result().is_ready()
    }
}

impl<T> Drop for Spawned<T> {
    fn drop(&mut self) {
        self.abort.abort();
    }
}
