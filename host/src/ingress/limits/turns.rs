//! Bounds work that a caller can stall: TLS handshakes, health checks and paused pipelines.
//!
//! A new turn ends the oldest one instead of waiting. Callers that stall theirs can therefore not keep others
//! out, as they could with a queue.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use raft_kv_common::bounds::Bound;
use tokio::sync::oneshot;
use tonic::Status;

#[derive(Debug)]
pub(crate) struct Turns {
    most: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    begun: u64,
    /// Dropping a sender ends its turn.
    running: BTreeMap<u64, oneshot::Sender<()>>,
}

/// Counts as under way until it is dropped.
pub(crate) struct Turn<'a> {
    turns: &'a Turns,
    number: u64,
    lost: oneshot::Receiver<()>,
}

impl Turns {
    pub(crate) fn new(most: usize) -> Self {
        Turns { most, state: Mutex::default() }
    }

    pub(crate) fn begin(&self) -> Turn<'_> {
        let (sender, lost) = oneshot::channel();
        let mut state = self.state.lock();
        if state.running.len() >= self.most {
            state.running.pop_first();
        }
        state.begun += 1;
        let number = state.begun;
        state.running.insert(number, sender);
        Turn { turns: self, number, lost }
    }
}

impl Turn<'_> {
    /// Resolves when a newer turn has taken its place.
    pub(crate) async fn lost(&mut self) {
        let _ = (&mut self.lost).await;
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.turns.state.lock().running.remove(&self.number);
    }
}

/// The pipelines that the node does not read for now.
///
/// A pipeline pauses while too many of its requests are under way, while its client takes no answers, and while
/// its next message finds no room. The client can still fill the stream's HTTP/2 window, and nothing counts those bytes.
#[derive(Debug)]
pub(crate) struct Paused(Turns);

impl Paused {
    pub(crate) fn new(most: usize) -> Self {
        Paused(Turns::new(most))
    }

    /// Counts a pipeline as paused from the first poll until the future is dropped. Resolves if the pipeline
    /// has to end, with its status: unanswered requests may have taken effect.
    pub(crate) async fn eviction(&self) -> Status {
        self.0.begin().lost().await;
        let reason = "too many pipelines send faster than they are answered or take their answers";
        Status::unavailable(Bound::MaxPausedPipelines.refusal(reason))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_the_oldest_turn_under_way_makes_room() {
        let turns = Turns::new(2);
        let mut oldest = turns.begin();
        drop(turns.begin());
        let mut second = turns.begin();
        assert!(oldest.lost().now_or_never().is_none());
        let _third = turns.begin();
        assert!(oldest.lost().now_or_never().is_some());
        assert!(second.lost().now_or_never().is_none());
    }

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
