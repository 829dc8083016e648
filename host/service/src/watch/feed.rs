//! A node's one reader of all new events in a range of a shard's slots.
//!
//! It reads the node's own replica while that keeps up. Otherwise it copies the leader's events into the
//! node's store, so that the watchers still share one reader.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_engine::{EventFilter, EventRead, Position, Stretch};
use raft_kv_storage::SlotRange;
use raft_kv_topology::EventMode;
use tokio::{task::coop::consume_budget, time::sleep};

use super::{
    hub::Hub,
    sources::{Found, PAGE_TIMEOUT, Sources},
};
use crate::{KeyspaceId, ServiceError};

/// The time between two confirmations of the leader. Without them a partition would look like silence.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(2);
/// The watches end if a confirmation takes longer.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest wait of one read.
const POLL: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Average interval between wake-ups of a node's watchers.
const WAKE_INTERVAL: Duration = Duration::from_micros(250);
/// The burst allowed above that rate.
const WAKE_BURST: Duration = Duration::from_millis(50);
/// Maximum pause of a feed for pacing.
const LONGEST_PAUSE: Duration = Duration::from_millis(25);

/// Makes batches larger under load, since a message costs far more than an event in it.
pub(super) struct Pace(Mutex<Instant>);

impl Default for Pace {
    fn default() -> Self {
        Pace(Mutex::new(Instant::now()))
    }
}

impl Pace {
    fn pause_after(&self, woken: usize) -> Duration {
        let (mut paid_at, now) = (self.0.lock(), Instant::now());
        let free_until = now + WAKE_BURST;
        *paid_at =
            ((*paid_at).max(now) + WAKE_INTERVAL * woken as u32).min(free_until + LONGEST_PAUSE);
        paid_at.saturating_duration_since(free_until)
    }
}

pub(super) struct Feed {
    pub(super) sources: Arc<Sources>,
    pub(super) hub: Arc<Hub>,
    pub(super) pace: Arc<Pace>,
    pub(super) keyspace: KeyspaceId,
    pub(super) slots: SlotRange,
}

impl Feed {
    pub(super) async fn run(self) {
        let (overdue, answers) = (AtomicU64::new(0), AtomicU64::new(0));
        tokio::join!(self.confirm(&overdue, &answers), self.follow(&overdue, &answers));
    }

    /// Keeps `overdue` at the leader's head of an interval ago. Ends the watches if there is no leader,
    /// or if `answers`, the count of answered reads, stalls.
    async fn confirm(&self, overdue: &AtomicU64, answers: &AtomicU64) {
        let mut answered_at = Instant::now();
        loop {
            let deadline = Instant::now() + CONFIRM_TIMEOUT;
            let mut head = self.sources.confirm(self.keyspace, self.slots, false, deadline).await;
            if answers.swap(0, Relaxed) > 0 {
                answered_at = Instant::now();
            } else if answered_at.elapsed() > PAGE_TIMEOUT {
                head = head.and(Err(ServiceError::ShardUnavailable {
                    shard: self.sources.shard_name(self.keyspace, self.slots.start),
                    reason: "its events do not reach this node; resume the watch on another"
                        .to_owned(),
                }));
            }
            self.hub.set_failure(self.slots, head.as_ref().err().cloned());
            sleep(if head.is_ok() { CONFIRM_INTERVAL } else { RETRY_PAUSE }).await;
            if let Ok((_, head)) = head {
                overdue.store(head.position.index, Relaxed);
            }
        }
    }

    async fn follow(&self, overdue: &AtomicU64, answers: &AtomicU64) {
        // No history reaches back to this position, so a feed begins by skipping to the head.
        let mut from = Position::default();
        loop {
            consume_budget().await;
            let found = self.read(from, overdue.load(Relaxed)).await;
            answers.fetch_add(found.head.is_some().into(), Relaxed);
            match found {
                Found { page: Some(page), head, .. } if page.slots == self.slots => {
                    from = page.to;
                    let pause = self.pace.pause_after(self.hub.advance(&page));
                    if !pause.is_zero() && head.is_none_or(|head| head.position <= from) {
                        sleep(pause).await;
                    }
                }
                Found { head: Some(head), .. } if head.position > from => {
                    from = head.position;
                    self.hub.skip(self.slots, from);
                }
                Found { head: Some(_), page: None, .. } => {}
                Found { .. } => sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn read(&self, from: Position, overdue: u64) -> Found {
        let Feed { keyspace, slots, ref sources, .. } = *self;
        let Ok((route, _)) = sources.owner(keyspace, slots) else { return Found::default() };
        let mut read =
            EventRead { keyspace, slots, from, filter: EventFilter::all(), with_data: false };
        let keeps_up = sources
            .head_here(route.group, slots)
            .is_some_and(|head| head.position.index >= overdue);
        let elsewhere = if keeps_up { None } else { sources.other_replica(&route) };
        let Some(node) = elsewhere else {
            return sources.read_here(route.group, &read, POLL).await;
        };
        read.with_data = sources.store().mode(keyspace) == EventMode::Values;
        let found =
            Box::pin(sources.read_at(node, route.group, &read, POLL)).await.unwrap_or_default();
        if let Some(page) = &found.page {
            let (slots, to, is_kv, has_data) = (&[page.slots], page.to, page.is_kv, read.with_data);
            let stretch = Stretch { keyspace, slots, from, to, is_kv, has_data, is_copy: true };
            sources.store().record(stretch, &page.events);
        }
        found
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.hub.set_failure(self.slots, None);
    }
}
