//! A semaphore that keyspaces share fairly: a free place goes to the waiting keyspace that holds
//! the fewest, and among those to the one that was served longest ago.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::KeyspaceId;

/// A keyspace that holds this many places gets none of the reserve.
const FEW: usize = 4;

#[derive(Default)]
pub(super) struct Places(Mutex<State>);

#[derive(Default)]
struct State {
    size: usize,
    reserve: usize,
    taken: usize,
    /// Numbers arrivals and admissions.
    clock: u64,
    /// Only the keyspaces that hold a place or wait for one.
    shares: BTreeMap<KeyspaceId, Share>,
}

#[derive(Default)]
struct Share {
    taken: usize,
    served: u64,
    /// By arrival.
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
}

/// Dropping it frees the place, or leaves the line.
pub(super) struct Place {
    of: Arc<Places>,
    keyspace: KeyspaceId,
    arrival: u64,
}

impl Places {
    pub(super) fn with_reserve(size: usize, reserve: usize) -> Self {
        Self(Mutex::new(State { size, reserve, ..State::default() }))
    }

    pub(super) fn resize(&self, size: usize) {
        let mut state = self.0.lock();
        state.size = size;
        state.admit();
    }

    pub(super) async fn take(self: Arc<Self>, keyspace: KeyspaceId) -> Place {
        let (admit, admitted) = oneshot::channel();
        let arrival = self.0.lock().arrive(keyspace, admit);
        let place = Place { of: self, keyspace, arrival };
        admitted.await.expect("only its admission or its drop takes a place out of the line");
        place
    }
}

impl State {
    fn arrive(&mut self, keyspace: KeyspaceId, admit: oneshot::Sender<()>) -> u64 {
        self.clock += 1;
        let arrival = self.clock;
        let new = Share { served: arrival, ..Share::default() };
        self.shares.entry(keyspace).or_insert(new).waiting.insert(arrival, admit);
        self.admit();
        arrival
    }

    fn admit(&mut self) {
        while self.taken < self.size {
            let waiting = self.shares.values_mut().filter(|share| !share.waiting.is_empty());
            let Some(share) = waiting.min_by_key(|share| (share.taken, share.served)) else {
                return;
            };
            if self.taken + self.reserve >= self.size && share.taken >= FEW {
                return;
            }
            (self.taken, self.clock) = (self.taken + 1, self.clock + 1);
            (share.taken, share.served) = (share.taken + 1, self.clock);
            let (_, admit) = share.waiting.pop_first().expect("it waits");
            // If nobody listens, the place is about to be dropped.
            let _ = admit.send(());
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let state = &mut *self.of.0.lock();
        let share = state.shares.get_mut(&self.keyspace).expect("a share outlives its places");
        if share.waiting.remove(&self.arrival).is_none() {
            (share.taken, state.taken) = (share.taken - 1, state.taken - 1);
        }
        if share.taken == 0 && share.waiting.is_empty() {
            state.shares.remove(&self.keyspace);
        }
        state.admit();
    }
}
