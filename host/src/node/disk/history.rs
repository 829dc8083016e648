//! Tells the storage when to trim its history and to take points, from the disk's space and the cluster's state.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use raft_kv_common::beat::next_beat;
use raft_kv_proto::FeatureLevel;
use raft_kv_service::MetaWatch;
use raft_kv_storage::{HistoryTerms, Storage};
use tokio::task::{JoinSet, spawn_blocking};

use super::{Disks, INTERVAL, LITTLE_ROOM_BYTES, SHORT_INTERVAL, STATE, Space, Watched};

/// Takes the process's first point. Call it before the logs are replayed: the replay brings back the events that a
/// crash has kept from the journal.
pub(in crate::node) fn begin(disks: &Disks, storage: &Storage, purges: u64, time: Duration) {
    let unix_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let Some(terms) = measure(disks, purges, (unix_ms, false), time) else { return };
    let take_point = |is_due: bool| if is_due { storage.take_point(unix_ms) } else { Ok(()) };
    if let Err(error) = storage.trim_history(&terms).and_then(take_point) {
        tracing::warn!("cannot keep history: {error}");
    }
}

/// Keeps history for `time`, until it is dropped.
pub(in crate::node) async fn run(watched: Watched, meta: Arc<MetaWatch>, time: Duration) {
    let history = watched.storage.history();
    // A point waits for a flush, and trims must go on meanwhile.
    let (mut point, mut last_error) = (JoinSet::new(), String::new());
    loop {
        let mut result = point.try_join_next().and_then(Result::ok).unwrap_or(Ok(()));
        let terms = terms_of(&watched, &meta, time);
        if let Some(terms) = terms.filter(|terms| history.needs_trim(terms)) {
            let storage = Arc::clone(&watched.storage);
            let trim = move || storage.trim_history(&terms);
            match spawn_blocking(trim).await {
                Ok(Ok(true)) if point.is_empty() => {
                    let storage = Arc::clone(&watched.storage);
                    point.spawn_blocking(move || storage.take_point(terms.unix_ms));
                }
                Ok(trimmed) => result = result.and(trimmed.map(drop)),
                Err(_) => {}
            }
        }
        if let Err(error) = result.map_err(|error| error.to_string())
            && error != last_error
        {
            tracing::warn!("cannot keep history: {error}");
            last_error = error;
        }
        let is_tight = terms.is_some_and(|terms| terms.room() < i128::from(LITTLE_ROOM_BYTES));
        let must_hurry = is_tight && history.spare().bytes() > 0;
        next_beat(if must_hurry { SHORT_INTERVAL } else { INTERVAL }).await;
    }
}

/// None below the feature level that has history, or if the disk cannot be measured.
fn terms_of(watched: &Watched, meta: &MetaWatch, time: Duration) -> Option<HistoryTerms> {
    if meta.level() < FeatureLevel::DEFAULTS {
        return None;
    }
    let purges = meta.subscribe().borrow().history_purges;
    let clock = (watched.raft.unix_ms(), watched.raft.clock_status().has_majority);
    measure(&watched.disks, purges, clock, time)
}

/// None if the disk cannot be measured.
fn measure(
    disks: &Disks,
    purges: u64,
    (unix_ms, has_majority): (u64, bool),
    time: Duration,
) -> Option<HistoryTerms> {
    let folder = disks.data_dir.join(STATE);
    let (disk_bytes, look) = (Space::of(&folder).ok()?.total, disks.look(folder).ok()?);
    // A node's own clock may be far ahead, so only the cluster's lets history expire.
    let is_timed = time.is_zero() || has_majority;
    Some(HistoryTerms {
        time: if is_timed { time } else { Duration::MAX },
        unix_ms,
        purges,
        disk_bytes,
        free_bytes: look.free,
        reserve_bytes: look.reserve,
    })
}
