//! Gives the space of truncated logs back, in rounds on a thread of its own.
//!
//! The store keeps its files while they are within the bound of the node's logs. A *trim* frees them
//! all the same: it has each log truncated up to what is applied, and then shrinks the store.
//!
//! Invariants:
//! - A trim needs no further write and no second request. It waits as long as a replica lags.
//! - A trim causes a bounded number of flushes and shrinks, so it costs nothing while it waits.
//! - The store is shrunk only while the logs are short: it may copy them, on a nearly full disk. There
//!   the same holds for a repack.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

use crate::{
    liveness::Liveness,
    log_store::{LogStore, LogStoreError},
    registry::Registry,
    shared::GroupShared,
    types::{GroupId, Index},
    upkeep::Upkeep,
};

/// Logs are short if together they have at most this part of their bound.
const SHORT_LOGS_SHARE: u64 = 16;
/// The shrinks that follow a truncation. The store takes the older ones of its files in each.
const SHRINKS: u32 = 12;
/// A trim starts over this often if later entries keep the logs long. The node has appended about the
/// bound of its logs by then, and so the old files go without a trim.
const RESTARTS: u64 = SHORT_LOGS_SHARE;

pub(crate) struct Reclaimer {
    log: Arc<dyn LogStore>,
    registry: Arc<Registry>,
    upkeep: Arc<Upkeep>,
    liveness: Arc<Liveness>,
    short_bytes: u64,
    trim: Mutex<Option<Trim>>,
}

struct Trim {
    /// The logs that are still to be truncated, and up to where.
    goals: BTreeMap<GroupId, Index>,
    shrinks_left: u32,
    restarts_left: u64,
}

impl Reclaimer {
    pub(crate) fn new(
        log: Arc<dyn LogStore>,
        registry: Arc<Registry>,
        upkeep: Arc<Upkeep>,
        liveness: Arc<Liveness>,
        node_log_bytes: u64,
    ) -> Self {
        let short_bytes = node_log_bytes / SHORT_LOGS_SHARE;
        Reclaimer { log, registry, upkeep, liveness, short_bytes, trim: Mutex::default() }
    }

    /// Begins a trim, in the place of one that is under way.
    pub(crate) fn begin_trim(&self) {
        let goals = self.applied_indexes();
        self.upkeep.request_flush();
        self.ask_for_room(goals.keys());
        *self.trim.lock() = Some(Trim { goals, shrinks_left: SHRINKS, restarts_left: RESTARTS });
    }

    /// Runs one round, given the bytes of the entries that the logs hold, if they are known yet.
    pub(crate) fn round(&self, kept_bytes: Option<u64>) -> Result<(), LogStoreError> {
        let has_room = |bytes: &u64| *bytes <= self.short_bytes || !self.liveness.is_disk_full();
        if let Some(bytes) = kept_bytes.filter(has_room) {
            self.log.repack(bytes)?;
        }
        let shrinks = kept_bytes.is_some_and(|bytes| self.advance_trim(bytes <= self.short_bytes));
        let in_the_way = if shrinks { self.log.shrink()? } else { self.log.reclaim()? };
        self.ask_for_room(&in_the_way);
        if !in_the_way.is_empty() {
            self.upkeep.request_flush();
        }
        Ok(())
    }

    /// Takes the next step of the trim, if there is one. Returns whether to shrink the store.
    fn advance_trim(&self, are_short: bool) -> bool {
        let mut current = self.trim.lock();
        let Some(trim) = current.as_mut() else { return false };
        let before = trim.goals.len();
        trim.goals.retain(|group, goal| self.holds(*group, *goal));
        if trim.goals.len() < before {
            trim.shrinks_left = SHRINKS;
        }
        if trim.goals.is_empty() {
            if trim.shrinks_left == 0 || (!are_short && trim.restarts_left == 0) {
                *current = None;
                return false;
            }
            // Even a few small entries can do this: they are estimated by the large ones before them.
            if !are_short {
                trim.goals = self.applied_indexes();
                if !trim.goals.is_empty() {
                    trim.restarts_left -= 1;
                    self.upkeep.request_flush();
                }
            }
        }
        // A worker forgets the request once it has truncated as far as the slowest replica allows.
        self.ask_for_room(trim.goals.keys());
        let shrinks = are_short && trim.shrinks_left > 0;
        trim.shrinks_left -= u32::from(shrinks);
        shrinks
    }

    /// The applied index of each log that holds applied entries. A flush after this call covers them.
    fn applied_indexes(&self) -> BTreeMap<GroupId, Index> {
        let all = self.registry.all().into_iter().map(|shared| (shared.group, shared.applied()));
        all.filter(|(group, applied)| self.holds(*group, *applied)).collect()
    }

    /// Whether a group's log is not truncated up to `index` yet.
    fn holds(&self, group: GroupId, index: Index) -> bool {
        matches!(self.log.state(group), Ok(Some(state)) if state.start.index < index)
    }

    fn ask_for_room<'a>(&self, groups: impl IntoIterator<Item = &'a GroupId>) {
        for group in groups {
            self.registry.with(*group, GroupShared::ask_for_room);
        }
    }
}
