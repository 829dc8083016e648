//! The share of a node's time that its wakes may take. Long chains of messages have another such share.
//!
//! A keyspace is charged after its wakes have run, and waits until it has paid. The keyspaces that owe
//! something share the rate equally, and none waits for another's debt.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::sleep_until,
};

use super::counters::COUNTERS;
use crate::KeyspaceId;

/// Work is charged at this multiple of its duration, so wakes get half a core.
const PRICE: u32 = 2;
/// A debt of this length causes no wait.
const BURST: Duration = Duration::from_millis(100);
const LONGEST_DEBT: Duration = Duration::from_secs(60);
/// The shards of one keyspace that have wakes under way at once. They can share an fsync.
const SHARDS_AT_ONCE: usize = 8;

/// The accounts of the keyspaces that have had wakes lately.
#[derive(Default)]
pub(crate) struct WakeBudget(Mutex<BTreeMap<KeyspaceId, Account>>);

struct Account {
    paid_at: Instant,
    turns: Arc<Semaphore>,
}

impl Account {
    fn new(now: Instant) -> Self {
        Account { paid_at: now, turns: Arc::new(Semaphore::new(SHARDS_AT_ONCE)) }
    }
}

impl WakeBudget {
    /// Waits for the right to one proposal. A keyspace's shards get it in the order of their calls.
    pub(super) async fn turn(&self, keyspace: KeyspaceId) -> OwnedSemaphorePermit {
        let new = || Account::new(Instant::now());
        let turns = Arc::clone(&self.0.lock().entry(keyspace).or_insert_with(new).turns);
        let turn = turns.acquire_owned().await.expect("the semaphore is never closed");
        if !self.wait(keyspace, Instant::now()).is_zero() {
            COUNTERS.delayed_by_budget.inc();
            self.until_paid(keyspace).await;
        }
        turn
    }

    /// Waits until the keyspace's present debt is paid.
    pub(crate) async fn until_paid(&self, keyspace: KeyspaceId) {
        let now = Instant::now();
        let wait = self.wait(keyspace, now);
        if !wait.is_zero() {
            sleep_until((now + wait).into()).await;
        }
    }

    fn wait(&self, keyspace: KeyspaceId, now: Instant) -> Duration {
        let paid_at = self.0.lock().get(&keyspace).map_or(now, |account| account.paid_at);
        paid_at.saturating_duration_since(now + BURST)
    }

    pub(crate) fn charge(&self, keyspace: KeyspaceId, work: Duration, now: Instant) {
        let mut accounts = self.0.lock();
        accounts
            .retain(|_, account| account.paid_at > now || Arc::strong_count(&account.turns) > 1);
        let others =
            accounts.iter().filter(|(id, account)| **id != keyspace && account.paid_at > now);
        let price = work.saturating_mul(PRICE * (1 + others.count() as u32));
        let account = accounts.entry(keyspace).or_insert_with(|| Account::new(now));
        let debt = account.paid_at.saturating_duration_since(now).saturating_add(price);
        account.paid_at = now + debt.min(LONGEST_DEBT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_keyspaces_share_half_a_core_equally_and_a_modest_one_never_waits() {
        let (budget, start) = (WakeBudget::default(), Instant::now());
        let mut used_ms = [0_u64; 2];
        for elapsed_ms in 0..100_000 {
            let now = start + Duration::from_millis(elapsed_ms);
            for (id, work_ms) in [(0, 1), (1, 50)] {
                if budget.wait(KeyspaceId(id), now).is_zero() {
                    budget.charge(KeyspaceId(id), Duration::from_millis(work_ms), now);
                    used_ms[id as usize] += work_ms;
                }
            }
            if elapsed_ms % 997 == 0 {
                assert_eq!(budget.wait(KeyspaceId(2), now), Duration::ZERO);
                budget.charge(KeyspaceId(2), Duration::from_millis(1), now);
            }
        }
        assert!(used_ms.iter().all(|used| used.abs_diff(25_000) < 1000), "{used_ms:?}");
    }
}
