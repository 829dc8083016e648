//! Keeps one feed running for each range of a shard's slots that has watchers.

use std::{collections::BTreeMap, panic::resume_unwind, sync::Arc, time::Duration};

use raft_kv_storage::{Slot, SlotRange};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep},
};

use super::{
    WatchFront,
    feed::{Feed, Pace},
    hub::Hub,
    sources::shard_ranges,
};
use crate::{KeyspaceId, RoutingTable};

/// Feeds follow a split or a merge within this time.
const TABLE_INTERVAL: Duration = Duration::from_millis(50);
/// Feeds without watchers end within this time.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Feeds {
    tasks: JoinSet<()>,
    running: BTreeMap<(KeyspaceId, Slot, Slot), AbortHandle>,
    pace: Arc<Pace>,
}

impl WatchFront {
    /// Runs the feeds, and gives the event store the keyspaces' modes. It never returns.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.follow_modes(), self.supervise());
    }

    /// Counts a new watcher, and gives its hub.
    pub(super) fn join(&self, keyspace: KeyspaceId, slots: SlotRange) -> Arc<Hub> {
        let mut hubs = self.hubs.lock();
        let hub = hubs.entry(keyspace).or_default();
        if hub.join(slots) {
            self.demand.notify_one();
        }
        Arc::clone(hub)
    }

    async fn follow_modes(&self) {
        let (mut copies, mut rows) = (self.meta.subscribe(), None);
        loop {
            let copy = Arc::clone(&copies.borrow_and_update());
            if rows.as_ref() != Some(&copy.keyspaces) {
                self.sources.store().set_modes(copy.event_modes());
                rows = Some(copy.keyspaces.clone());
            }
            if copies.changed().await.is_err() {
                return;
            }
        }
    }

    async fn supervise(&self) {
        let mut feeds = Feeds::default();
        loop {
            let (table, sweep_at) = (self.routing.table(), Instant::now() + SWEEP_INTERVAL);
            self.adjust(&mut feeds, &table);
            self.sources.store().sweep();
            let interval = if feeds.running.is_empty() { SWEEP_INTERVAL } else { TABLE_INTERVAL };
            while Instant::now() < sweep_at && Arc::ptr_eq(&table, &self.routing.table()) {
                tokio::select! {
                    () = self.demand.notified() => break,
                    () = sleep(interval) => {}
                    Some(Err(ended)) = feeds.tasks.join_next() => {
                        if let Ok(panic) = ended.try_into_panic() {
                            resume_unwind(panic);
                        }
                    }
                }
            }
        }
    }

    fn adjust(&self, feeds: &mut Feeds, table: &RoutingTable) {
        let mut before = std::mem::take(&mut feeds.running);
        self.hubs.lock().retain(|&keyspace, hub| {
            let wanted = hub.wanted();
            for slots in wanted.iter().flat_map(|slots| shard_ranges(table, keyspace, *slots)) {
                let key = (keyspace, slots.start, slots.end);
                let start = || {
                    let (sources, pace) = (Arc::clone(&self.sources), Arc::clone(&feeds.pace));
                    feeds
                        .tasks
                        .spawn(Feed { sources, hub: Arc::clone(hub), pace, keyspace, slots }.run())
                };
                feeds
                    .running
                    .entry(key)
                    .or_insert_with(|| before.remove(&key).unwrap_or_else(start));
            }
            !wanted.is_empty()
        });
        before.values().for_each(AbortHandle::abort);
    }
}
