//! Bounds the work of the queries that a node repeats for one keyspace.
//!
//! A query takes one of the keyspace's turns, in the order of arrival. The turn then rests in proportion to
//! the time that the query took on a serving thread. Long queries run on the executors, which keyspaces share fairly.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

use crate::KeyspaceId;

/// The least time between two runs of one query.
pub(super) const SHORTEST_INTERVAL: Duration = Duration::from_millis(20);
const TURNS: u32 = 16;
/// All turns together then take at most half a core.
const REST_PER_WORK: u32 = 2 * TURNS;
/// Bounds a turn and its rest, so that neither a lost shard nor a stalled process holds up other queries.
const LONGEST_TURN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Paces(Mutex<BTreeMap<KeyspaceId, Weak<Semaphore>>>);

pub(super) struct Pace(Arc<Semaphore>);

impl Paces {
    pub(super) fn of(&self, keyspace: KeyspaceId) -> Pace {
        let mut all = self.0.lock();
        let known = all.get(&keyspace).and_then(Weak::upgrade);
        Pace(known.unwrap_or_else(|| {
            let turns = Arc::new(Semaphore::new(TURNS as usize));
            all.retain(|_, turns| turns.strong_count() > 0);
            all.insert(keyspace, Arc::downgrade(&turns));
            turns
        }))
    }
}

impl Pace {
    /// Runs a query in its turn. Its large future is made only then.
    /// A rate quota other than 0 lengthens the rest, so that half of it is left for other requests.
    pub(super) async fn run<F: Future>(
        &self,
        max_rate: u64,
        query: impl FnOnce() -> F,
    ) -> F::Output {
        let turn = Arc::clone(&self.0).acquire_owned().await;
        let (mut query, mut work) = (Box::pin(query()), Duration::ZERO);
        let timed = poll_fn(|context| {
            let start = Instant::now();
            let polled = query.as_mut().poll(context);
            work += start.elapsed();
            polled
        });
        let output = timeout(LONGEST_TURN, timed).await;
        let quota_us = (u64::from(REST_PER_WORK) * 1_000_000).checked_div(max_rate).unwrap_or(0);
        let rest = LONGEST_TURN.min(work * REST_PER_WORK).max(Duration::from_micros(quota_us));
        tokio::spawn(async move {
            sleep(rest).await;
            drop(turn);
        });
        match output {
            Ok(output) => output,
            Err(_) => query.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_keyspace_whose_turns_rest_holds_up_only_itself() {
        let paces = Paces::default();
        let runs_at_once =
            |id| paces.of(KeyspaceId(id)).run(0, || ready(())).now_or_never().is_some();
        assert_eq!((0..2 * TURNS).filter(|_| runs_at_once(1)).count(), TURNS as usize);
        assert!(runs_at_once(2));
        assert_eq!(paces.of(KeyspaceId(1)).run(0, || ready(7)).await, 7);
    }
}
