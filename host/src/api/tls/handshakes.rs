//! Bounds the number of handshakes under way.
//!
//! A new handshake ends the oldest one instead of waiting. Callers that stall theirs can therefore not keep others
//! out, as they could with a queue.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::oneshot;

pub(super) struct Handshakes {
    most: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    begun: u64,
    /// Dropping a sender ends its handshake.
    running: BTreeMap<u64, oneshot::Sender<()>>,
}

/// Counts a handshake until it is dropped.
pub(super) struct Turn<'a> {
    handshakes: &'a Handshakes,
    number: u64,
    lost: oneshot::Receiver<()>,
}

impl Handshakes {
    pub(super) fn new(most: usize) -> Self {
        Handshakes { most, state: Mutex::default() }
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
        Turn { handshakes: self, number, lost }
    }
}

impl Turn<'_> {
    /// Resolves when a newer handshake has taken its place.
    pub(super) async fn lost(&mut self) {
        let _ = (&mut self.lost).await;
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.handshakes.state.lock().running.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_the_oldest_handshake_under_way_makes_room() {
        let handshakes = Handshakes::new(2);
        let mut oldest = handshakes.begin();
        drop(handshakes.begin());
        let mut second = handshakes.begin();
        assert!(oldest.lost().now_or_never().is_none());
        let _third = handshakes.begin();
        assert!(oldest.lost().now_or_never().is_some());
        assert!(second.lost().now_or_never().is_none());
    }
}
