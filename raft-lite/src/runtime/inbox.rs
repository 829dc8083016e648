//! A worker's inbox: a bounded queue that takes memory only for the inputs in it.
//!
//! Crossbeam's bounded channel initialises all its slots at once. So the channel here is unbounded, and
//! a sender takes a place from a counter first.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use crossbeam_channel::{Receiver, RecvTimeoutError, Select, Sender, TrySendError, unbounded};
use parking_lot::{Condvar, Mutex};

use super::Fill;
use crate::worker::Input;

/// An inbox for at most `capacity` inputs, and the worker's end of it.
pub(super) fn inbox(capacity: usize) -> (Inbox, Inputs) {
    let (used, is_closed, has_room) = Default::default();
    let places = Arc::new(Places { capacity, used, is_closed, has_room });
    let (sender, receiver) = unbounded();
    (Inbox { sender, places: Arc::clone(&places) }, Inputs { receiver, places })
}

struct Places {
    capacity: usize,
    used: AtomicUsize,
    /// Whether the worker is gone. A blocking sender holds the lock from its attempt until it waits.
    is_closed: Mutex<bool>,
    has_room: Condvar,
}

impl Places {
    fn take(&self) -> bool {
        let next = |used: usize| (used < self.capacity).then_some(used + 1);
        self.used.try_update(SeqCst, SeqCst, next).is_ok()
    }

    fn give_back(&self) {
        if self.used.fetch_sub(1, SeqCst) == self.capacity {
            let _is_closed = self.is_closed.lock();
            self.has_room.notify_all();
        }
    }
}

/// The senders' end.
#[derive(Clone)]
pub(super) struct Inbox {
    sender: Sender<Input>,
    places: Arc<Places>,
}

impl Inbox {
    /// Adds an input, or returns it if the inbox is full or the worker is gone.
    #[allow(clippy::result_large_err, reason = "the caller answers the input")]
    pub(super) fn try_send(&self, input: Input) -> Result<(), TrySendError<Input>> {
        if self.places.take() {
            self.sender.try_send(input)
        } else if *self.places.is_closed.lock() {
            Err(TrySendError::Disconnected(input))
        } else {
            Err(TrySendError::Full(input))
        }
    }

    /// Adds an input, and blocks while the inbox is full. The input is dropped if the worker is gone.
    pub(super) fn send(&self, input: Input) {
        if !self.places.take() {
            let mut is_closed = self.places.is_closed.lock();
            while !self.places.take() {
                if *is_closed {
                    return;
                }
                self.places.has_room.wait(&mut is_closed);
            }
        }
        _ = self.sender.send(input);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sender.is_empty()
    }

    pub(super) fn fill(&self) -> Fill {
        Fill { used: self.places.used.load(SeqCst), limit: self.places.capacity }
    }
}

/// The worker's end.
pub(super) struct Inputs {
    receiver: Receiver<Input>,
    places: Arc<Places>,
}

impl Inputs {
    pub(super) fn is_empty(&self) -> bool {
        self.receiver.is_empty()
    }

    /// Waits for the next input. It spins and yields before it sleeps.
    pub(super) fn recv_timeout(&self, timeout: Duration) -> Result<Input, RecvTimeoutError> {
        self.receiver.recv_timeout(timeout).inspect(|_| self.places.give_back())
    }

    /// Waits for the next input, and sleeps at once.
    pub(super) fn recv_without_spinning(
        &self,
        timeout: Duration,
    ) -> Result<Input, RecvTimeoutError> {
        let mut select = Select::new();
        select.recv(&self.receiver);
        let selected = select.select_timeout(timeout).map_err(|_| RecvTimeoutError::Timeout)?;
        let input = selected.recv(&self.receiver).map_err(|_| RecvTimeoutError::Disconnected)?;
        self.places.give_back();
        Ok(input)
    }

    /// The inputs that need no waiting.
    pub(super) fn try_iter(&self) -> impl Iterator<Item = Input> {
        self.receiver.try_iter().inspect(|_| self.places.give_back())
    }
}

impl Drop for Inputs {
    fn drop(&mut self) {
        *self.places.is_closed.lock() = true;
        self.places.has_room.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    #[test]
    fn a_capacity_beyond_any_memory_is_not_allocated() {
        let (inbox, _inputs) = inbox(usize::MAX);
        inbox.send(Input::Stop);
        assert_eq!(inbox.fill(), Fill { used: 1, limit: usize::MAX });
    }

    #[test]
    fn a_full_inbox_refuses_until_an_input_is_received() {
        let (inbox, inputs) = inbox(3);
        let accepted = || (0..9).filter(|_| inbox.try_send(Input::Stop).is_ok()).count();
        assert_eq!(accepted(), 3);
        assert!(matches!(inbox.try_send(Input::Stop), Err(TrySendError::Full(_))));
        assert!(inputs.recv_timeout(PATIENCE).is_ok());
        assert!(inputs.recv_without_spinning(PATIENCE).is_ok());
        assert_eq!(accepted(), 2);
        assert_eq!(inputs.try_iter().count(), 3);
        assert_eq!(accepted(), 3);
        drop(inputs);
        assert!(matches!(inbox.try_send(Input::Stop), Err(TrySendError::Disconnected(_))));
    }

    #[test]
    fn blocked_senders_keep_the_bound_and_end_with_the_worker() {
        let (inbox, inputs) = inbox(2);
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..500).for_each(|_| inbox.send(Input::Stop)));
            }
            for _ in 0..1900 {
                assert!(inputs.receiver.len() <= 2);
                assert!(inputs.recv_timeout(PATIENCE).is_ok());
            }
            drop(inputs);
        });
    }
}
