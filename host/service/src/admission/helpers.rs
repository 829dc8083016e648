//! Runs short queries beside the serving threads, and remembers which ones are worth that.
//!
//! The estimates choose only a thread, never a result. So threads may overwrite each other's updates, and
//! methods may share a place.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use raft_kv_common::bounds::Bound;
use raft_lite::Tenant;
use tokio::{sync::Semaphore, time::timeout_at};

use super::{
    line::{Claim, KeyspaceLines, LINES},
    run_holding,
};
use crate::ServiceError;

/// Queries are worth a helper from this time on, several times that of waking two threads.
const WORTH_MICROS: usize = 200;
/// The time of a query that only looks a row up, which does not count towards that.
const LOOKUP_MICROS: u32 = 15;
/// Longer times count as this one, so that an estimate soon falls again.
const MOST_MICROS: u32 = 4 * WORTH_MICROS as u32;
/// After a wait for the disk, this many queries of the method have to run without one before it leaves the helpers.
const COLD_QUERIES: u32 = 1000;
const PLACES: usize = 4096;
/// Estimates for each line. A plugin whose keys look like methods fills only its own.
const METHODS: usize = 128;
/// A query that was too long is tried as a short one again after this many runs. Also a mask for their count.
const LONG_RUNS: u64 = 15;

/// What a method's recent queries took.
#[derive(Default)]
pub(crate) struct MethodCost {
    /// Follows their median. A preempted thread hardly moves it.
    micros: AtomicU32,
    /// Counts down from the last wait for the disk.
    cold_queries: AtomicU32,
}

impl MethodCost {
    pub(crate) fn is_worth_a_helper(&self, queries: usize) -> bool {
        self.micros.load(Relaxed) as usize * queries >= WORTH_MICROS
    }

    pub(crate) fn note(&self, took: Duration, queries: usize) {
        let each = (took.as_micros() as usize / queries.max(1)).min(MOST_MICROS as usize) as u32;
        self.move_towards(each.saturating_sub(LOOKUP_MICROS));
    }

    pub(crate) fn may_wait_for_disk(&self) -> bool {
        self.cold_queries.load(Relaxed) > 0
    }

    pub(crate) fn note_disk(&self, has_waited: bool, queries: usize) {
        if has_waited {
            self.cold_queries.store(COLD_QUERIES, Relaxed);
        } else {
            let fewer = |left: u32| (left > 0).then(|| left.saturating_sub(queries as u32));
            self.cold_queries.try_update(Relaxed, Relaxed, fewer).ok();
        }
    }

    /// Notes a query that was given up as too long.
    pub(crate) fn note_long(&self) {
        self.move_towards(MOST_MICROS);
    }

    fn move_towards(&self, micros: u32) {
        let usual = self.micros.load(Relaxed);
        // A step down undoes a step up.
        let next = micros.clamp(usual - usual.div_ceil(5), usual + usual / 4 + 1);
        // Quick queries on many cores must not fight for the cache line.
        if next != usual {
            self.micros.store(next, Relaxed);
        }
    }
}

pub(crate) struct Helpers {
    count: usize,
    threads: Arc<Semaphore>,
    /// A keyspace has no more jobs waiting for `threads` than there are threads, so keyspaces take turns.
    lines: KeyspaceLines,
    costs: Vec<MethodCost>,
    /// Hashes of queries that were too long, with the runs that are left in their lowest bits.
    long: Vec<AtomicU64>,
}

impl Helpers {
    pub(super) fn new(count: usize) -> Self {
        Helpers {
            count,
            threads: Arc::new(Semaphore::new(count)),
            lines: KeyspaceLines::new(count),
            costs: (0..LINES * METHODS).map(|_| MethodCost::default()).collect(),
            long: (0..PLACES).map(|_| AtomicU64::default()).collect(),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn cost_of(&self, keyspace: u64, method_hash: u64) -> &MethodCost {
        &self.costs[keyspace as usize % LINES * METHODS + method_hash as usize % METHODS]
    }

    pub(crate) fn note_long(&self, query_hash: u64) {
        self.long[query_hash as usize % PLACES].store(query_hash | LONG_RUNS, Relaxed);
    }

    /// Whether a query should run as a long one at once. If so, this counts the run.
    pub(crate) fn take_long_run(&self, query_hash: u64) -> bool {
        let fewer = |noted: u64| {
            (noted | LONG_RUNS == query_hash | LONG_RUNS && noted & LONG_RUNS > 0)
                .then(|| noted - 1)
        };
        self.long[query_hash as usize % PLACES].try_update(Relaxed, Relaxed, fewer).is_ok()
    }

    /// Runs `work` on a blocking thread, unless no helper is free in time.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        tenant: Tenant,
        claim: Claim,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        let (_visit, permit) = self.lines.of(tenant).enter(claim).await?;
        let thread =
            timeout_at(claim.deadline.into(), Arc::clone(&self.threads).acquire_owned()).await;
        let thread = thread.map_err(|_| ServiceError::of_bound(Bound::RequestTimeout))?;
        permit.note_run();
        run_holding((thread, permit), work).await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use futures::{FutureExt, future::join_all};

    use super::*;

    #[test]
    fn cold_queries_of_one_keyspace_leave_the_next_one_warm() {
        let helpers = Helpers::new(2);
        (0..10_000).for_each(|method| helpers.cost_of(1, method).note_disk(true, 1));
        assert!(helpers.cost_of(1, 7).may_wait_for_disk());
        assert!((0..10_000).all(|method| !helpers.cost_of(2, method).may_wait_for_disk()));
    }

    #[test]
    fn a_method_is_judged_by_most_of_its_recent_queries() {
        let time = MethodCost::default();
        let after = |micros: [u64; 3]| {
            micros.repeat(40).into_iter().for_each(|one| time.note(Duration::from_micros(one), 1));
            [1, 64].map(|queries| time.is_worth_a_helper(queries))
        };
        assert_eq!(after([5, 5, 900_000]), [false, false]);
        assert_eq!(after([500, 500, 5]), [true, true]);
        assert_eq!(after([40, 40, 40]), [false, true]);
    }

    #[test]
    fn one_wait_for_the_disk_sends_only_its_method_to_the_helpers_until_its_rows_are_in_memory() {
        let helpers = Helpers::new(1);
        let (cold, warm) = (helpers.cost_of(0, 1), helpers.cost_of(0, 2));
        for query in 0..=5000 {
            cold.note_disk(query % 500 == 0, 1);
            warm.note_disk(false, 64);
            assert!(cold.may_wait_for_disk() && !warm.may_wait_for_disk());
        }
        cold.note_disk(false, COLD_QUERIES as usize);
        assert!(!cold.may_wait_for_disk());
    }

    #[test]
    fn only_the_query_that_was_too_long_is_taken_for_long_and_not_for_ever() {
        let helpers = Helpers::new(1);
        helpers.note_long(77);
        assert!(!helpers.take_long_run(77 + PLACES as u64));
        assert_eq!((0..99).filter(|_| helpers.take_long_run(77)).count() as u64, LONG_RUNS);
    }

    #[tokio::test]
    async fn keyspaces_take_turns_and_wait_no_longer_than_their_deadline() {
        let within = |time| Claim::of_query(Instant::now() + time, false);
        let (helpers, later) = (Helpers::new(1), within(Duration::from_secs(600)));
        let (end, ended) = std::sync::mpsc::channel::<()>();
        assert!(helpers.run(Tenant(1), later, move || ended.recv()).now_or_never().is_none());
        assert!(helpers.run(Tenant(2), within(Duration::from_millis(5)), || ()).await.is_err());
        let ran = Arc::new(AtomicU32::new(0));
        let mut all = join_all([1, 1, 2].map(|tenant| {
            let ran = Arc::clone(&ran);
            helpers.run(Tenant(tenant), later, move || ran.fetch_add(1, Relaxed))
        }));
        assert!((&mut all).now_or_never().is_none());
        drop(end);
        assert_eq!(all.await, [Ok(1), Ok(2), Ok(0)]);
    }
}
