//! Bounds short work that needs no credentials: TLS handshakes and health checks.
//!
//! A new turn ends the oldest one instead of waiting. Callers that stall theirs can therefore not keep others
//! out, as they could with a queue.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::oneshot;

#[derive(Debug)]
pub(super) struct Turns {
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
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    number: u64,
    lost: oneshot::Receiver<()>,
}

impl Turns {
    pub(super) fn new(most: usize) -> Self {
        Turns { most, state: Mutex::default() }
    }

    pub(super) fn begin(&self) -> Turn<'_> {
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
    pub(super) async fn lost(&mut self) {
        let _ = (&mut self.lost).await;
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.turns.state.lock().running.remove(&self.number);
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
}
