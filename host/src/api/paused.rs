//! Pipelines that the node does not read for now.
//!
//! A pipeline pauses while too many of its requests are under way, while its client takes no answers, and while
//! its next message finds no room. The client can still fill the stream's HTTP/2 window, and those bytes are
//! in the node's memory where nothing counts them. So the number of paused pipelines is bounded. The one that has
//! been paused longest is ended: a client that keeps pipelines paused cannot lock out one that pauses briefly.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tonic::Status;

use crate::bounds::Bound;

/// The paused pipelines of a node.
#[derive(Debug)]
pub(super) struct Paused {
    most: usize,
    /// In the order in which they paused. Dropping a sender evicts its pipeline.
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    pipelines: BTreeMap<u64, oneshot::Sender<()>>,
    next: u64,
}

/// A place in the queue, until it is dropped.
struct Place<'a> {
    paused: &'a Paused,
    number: u64,
}

impl Paused {
    pub(super) fn new(most: usize) -> Self {
        Paused { most, queue: Mutex::default() }
    }

    /// Counts a pipeline as paused from the first poll until the future is dropped. Resolves if the pipeline
    /// has to end, with its status: unanswered requests may have taken effect.
    pub(super) async fn eviction(&self) -> Status {
        let (sender, evicted) = oneshot::channel();
        let _place = self.enter(sender);
        // Nothing is ever sent.
        let _ = evicted.await;
        let reason = "too many pipelines send faster than they are answered or take their answers";
        Status::unavailable(Bound::MaxPausedPipelines.refusal(reason))
    }

    fn enter(&self, sender: oneshot::Sender<()>) -> Place<'_> {
        let mut queue = self.queue.lock();
        let number = queue.next;
        queue.next += 1;
        queue.pipelines.insert(number, sender);
        if queue.pipelines.len() > self.most {
            queue.pipelines.pop_first();
        }
        Place { paused: self, number }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.paused.queue.lock().pipelines.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn the_longest_paused_pipeline_gives_way_and_those_that_went_on_do_not_count() {
        let paused = Paused::new(2);
        let pause = || {
            let mut eviction = Box::pin(paused.eviction());
            assert!(eviction.as_mut().now_or_never().is_none());
            eviction
        };
        let mut first = pause();
        (0..9).for_each(|_| drop(pause()));
        let second = pause();
        assert!(first.as_mut().now_or_never().is_none());
        let _third = pause();
        assert!(first.now_or_never().unwrap().message().contains("(max-paused-pipelines)"));
        assert!(second.now_or_never().is_none());
    }
}
