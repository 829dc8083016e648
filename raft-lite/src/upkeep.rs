//! Background maintenance. It may keep a disk busy for seconds, so it runs on its own threads and
//! delays no group.
//!
//! Workers request work without waiting. Repeated requests are coalesced, so the queue is bounded
//! by the number of groups and snapshots.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use crate::{
    log_store::LogStore,
    shared::GroupShared,
    snapshot::SnapshotMeta,
    state_machine::StateMachine,
    types::{GroupId, Index},
};

/// Entries sampled to estimate a log's size.
const MOST_SAMPLES: u64 = 8;

/// The upkeep of the state machine. See the module.
pub(crate) struct Upkeep {
    log: Arc<dyn LogStore>,
    state_machine: Arc<dyn StateMachine>,
    state: Mutex<State>,
    news: Condvar,
    stops: Condvar,
    appended_bytes: AtomicU64,
}

#[derive(Default)]
struct State {
    wanted: Wanted,
    is_stopping: bool,
}

#[derive(Default)]
struct Wanted {
    /// Replicas whose logs could be truncated, if their state is on the disk.
    truncatable: BTreeMap<GroupId, Arc<GroupShared>>,
    /// Replicas whose logs were found when they started, with the logs' ends.
    unmeasured: Vec<(Arc<GroupShared>, (Index, Index))>,
    /// Snapshots that were made, and data that was fetched, which nobody needs.
    released: Vec<(GroupId, SnapshotMeta)>,
    discarded: Vec<Bytes>,
    flush: bool,
}

impl Wanted {
    fn is_empty(&self) -> bool {
        self.truncatable.is_empty()
            && self.unmeasured.is_empty()
            && self.released.is_empty()
            && self.discarded.is_empty()
            && !self.flush
    }
}

impl Upkeep {
    pub(crate) fn new(log: Arc<dyn LogStore>, state_machine: Arc<dyn StateMachine>) -> Self {
        let (state, news, stops, appended_bytes) = Default::default();
        Upkeep { log, state_machine, state, news, stops, appended_bytes }
    }

    /// Counts entries that a worker appends.
    pub(crate) fn note_appended(&self, bytes: usize) {
        self.appended_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Bytes of the entries that all workers have appended since the node started.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    fn want(&self, add: impl FnOnce(&mut Wanted)) {
        add(&mut self.state.lock().wanted);
        self.news.notify_one();
    }

    /// Requests a refresh of these replicas' persisted indexes.
    pub(crate) fn look_up_persisted(&self, replicas: Vec<Arc<GroupShared>>) {
        let replicas = replicas.into_iter().map(|shared| (shared.group, shared));
        self.want(|wanted| wanted.truncatable.extend(replicas));
    }

    /// Requests a size estimate of a recovered log with these bounds.
    pub(crate) fn measure_log(&self, replica: Arc<GroupShared>, ends: (Index, Index)) {
        self.want(|wanted| wanted.unmeasured.push((replica, ends)));
    }

    pub(crate) fn request_flush(&self) {
        self.want(|wanted| wanted.flush = true);
    }

    /// Requests the removal of a snapshot that was made here.
    pub(crate) fn release_snapshot(&self, group: GroupId, snapshot: SnapshotMeta) {
        self.want(|wanted| wanted.released.push((group, snapshot)));
    }

    /// Requests the removal of fetched data.
    pub(crate) fn discard_fetched(&self, fetched: Bytes) {
        self.want(|wanted| wanted.discarded.push(fetched));
    }

    /// Runs all requested work.
    pub(crate) fn work(&self) {
        let wanted = mem::take(&mut self.state.lock().wanted);
        for shared in wanted.truncatable.into_values() {
            // If the lookup fails, the log is just not truncated further.
            if let Ok(persisted) = self.state_machine.persisted_index(shared.group) {
                shared.set_persisted(persisted);
            }
        }
        for (shared, ends) in wanted.unmeasured {
            shared.set_found_bytes(self.log_bytes(shared.group, ends));
        }
        for (group, snapshot) in wanted.released {
            self.state_machine.release_snapshot(group, &snapshot);
        }
        for fetched in wanted.discarded {
            self.state_machine.discard_fetched(&fetched);
        }
        if wanted.flush {
            self.state_machine.request_flush();
        }
    }

    /// Estimates the bytes of the entries after `start`, up to `last`, from samples.
    fn log_bytes(&self, group: GroupId, (start, last): (Index, Index)) -> u64 {
        let count = last.0 - start.0;
        let places = (0..MOST_SAMPLES).map(|place| start.0 + 1 + place * count / MOST_SAMPLES);
        let places: BTreeSet<u64> = places.collect();
        let entry = |at: u64| self.log.entries(group, Index(at), Index(at + 1), u64::MAX).ok();
        // Those that were truncated meanwhile do not matter.
        let sizes: Vec<u64> =
            places.into_iter().filter_map(|at| Some(entry(at)?.first()?.size() as u64)).collect();
        sizes.iter().sum::<u64>() * count / (sizes.len().max(1) as u64)
    }

    /// Works whenever there is something to do, until it is stopped.
    pub(crate) fn run(&self) {
        loop {
            let mut state = self.state.lock();
            while state.wanted.is_empty() && !state.is_stopping {
                self.news.wait(&mut state);
            }
            if state.is_stopping {
                return;
            }
            drop(state);
            self.work();
        }
    }

    /// Sleeps for `time`. Returns false if the node is stopping.
    pub(crate) fn pause(&self, time: Duration) -> bool {
        let mut state = self.state.lock();
        self.stops.wait_while_for(&mut state, |state| !state.is_stopping, time).timed_out()
    }

    pub(crate) fn stop(&self) {
        self.state.lock().is_stopping = true;
        self.news.notify_all();
        self.stops.notify_all();
    }
}
