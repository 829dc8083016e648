//! The keyspaces that take requests, and their quotas on this node.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_pacing::TokenBucket;
use raft_kv_proto::keyspace::{DEFAULT_KEYSPACE, RestoreMark};
use raft_kv_topology::{
    EventMode, Keyspace, KeyspaceId,
    meta::{KeyspaceEntry, KeyspaceState, MetaState, Quota, Table},
};

use crate::{ServiceError, metrics::KeyspaceCounts};

/// The burst capacity of the rate quota, in refill time.
const BURST: Duration = Duration::from_secs(1);

/// A keyspace's entry in the routing table.
#[derive(Debug)]
pub struct KeyspaceRoute {
    /// Its id and its slots.
    pub keyspace: Keyspace,
    pub name: Arc<str>,
    /// The part of its events that nodes keep.
    pub events: EventMode,
    pub(crate) quota: Quota,
    pub(crate) is_full: bool,
    pub(crate) counts: Arc<KeyspaceCounts>,
    /// None without a rate quota.
    rate: Option<Mutex<TokenBucket>>,
}

impl KeyspaceRoute {
    fn of(entry: &KeyspaceEntry, counts: Arc<KeyspaceCounts>) -> Self {
        let KeyspaceEntry { keyspace, quota, events, is_full, .. } = *entry;
        let (_, max_rate) = RestoreMark::split(quota.max_rate);
        let rate =
            (max_rate != 0).then(|| Mutex::new(TokenBucket::full(max_rate, BURST, Instant::now())));
        let name = entry.name.as_str().into();
        KeyspaceRoute { keyspace, name, events, quota, is_full, counts, rate }
    }

    /// Counts one operation and charges it to the rate quota, or refuses it.
    #[inline]
    pub(crate) fn admit(&self, now: impl FnOnce() -> Instant) -> Result<(), ServiceError> {
        self.charge_rate(now)?;
        self.counts.admitted.fetch_add(1, Relaxed);
        Ok(())
    }

    /// The same for operations that pass or fail together. They may leave the quota in debt.
    pub(crate) fn admit_together(&self, count: usize) -> Result<(), ServiceError> {
        self.charge_rate(Instant::now)?;
        if let Some(rate) = &self.rate {
            rate.lock().take(count - 1, Instant::now());
        }
        self.counts.admitted.fetch_add(count as u64, Relaxed);
        Ok(())
    }

    pub(crate) fn full_error(&self) -> ServiceError {
        ServiceError::KeyspaceFull { name: self.name.to_string(), max_bytes: self.quota.max_bytes }
    }

    /// Counts an operation that was left to a trial.
    pub(crate) fn count_tried(&self, error: Option<&ServiceError>) {
        match error {
            Some(ServiceError::KeyspaceFull { .. }) => self.counts.over_bytes.fetch_add(1, Relaxed),
            _ => self.counts.admitted.fetch_add(1, Relaxed),
        };
    }

    /// Charges one operation to the rate quota, or refuses it.
    #[inline]
    pub(crate) fn charge_rate(&self, now: impl FnOnce() -> Instant) -> Result<(), ServiceError> {
        if let Some(rate) = &self.rate {
            let (mut rate, now) = (rate.lock(), now());
            if let Some(wait) = rate.wait_for(1, now) {
                self.counts.over_rate.fetch_add(1, Relaxed);
                let (name, (_, max_rate)) = (&self.name, RestoreMark::split(self.quota.max_rate));
                let limit = format!(
                    "keyspace {name} is at its quota of {max_rate} operations a second \
                     (keyspace-rate)"
                );
                let retry_after_ms = wait.as_nanos().div_ceil(1_000_000) as u64;
                return Err(ServiceError::CallerLimit {
                    limit,
                    name: "keyspace-rate",
                    retry_after_ms,
                });
            }
            rate.take(1, now);
        }
        Ok(())
    }
}

/// The routes of all keyspaces that serve. `default` is always among them.
pub(super) struct Keyspaces {
    /// Meta's rows that they were made of.
    rows: Table<KeyspaceId, KeyspaceEntry>,
    pub(super) by_id: BTreeMap<KeyspaceId, Arc<KeyspaceRoute>>,
    pub(super) by_name: BTreeMap<Arc<str>, KeyspaceId>,
}

impl Keyspaces {
    /// Only `default`, which has this number of slots.
    pub(super) fn new(slots: u32) -> Self {
        let default = KeyspaceRoute {
            keyspace: Keyspace::default().or_slots(slots),
            name: DEFAULT_KEYSPACE.into(),
            quota: Quota::default(),
            events: EventMode::default(),
            is_full: false,
            counts: Arc::default(),
            rate: None,
        };
        Self::of(Table::default(), [(KeyspaceId::DEFAULT, Arc::new(default))].into())
    }

    fn of(
        rows: Table<KeyspaceId, KeyspaceEntry>,
        by_id: BTreeMap<KeyspaceId, Arc<KeyspaceRoute>>,
    ) -> Self {
        let by_name = by_id.iter().map(|(id, route)| (Arc::clone(&route.name), *id)).collect();
        Keyspaces { rows, by_id, by_name }
    }

    /// The routes after a change of meta's rows; none if the rows are the same.
    pub(super) fn after(&self, meta: &MetaState) -> Option<Self> {
        if meta.keyspaces == self.rows {
            return None;
        }
        let serving = meta.all_keyspaces().filter(|entry| entry.state == KeyspaceState::Serving);
        let routes = serving.map(|entry| {
            let route = match self.by_id.get(&entry.keyspace.id) {
                Some(known)
                    if (known.quota, known.events, known.is_full)
                        == (entry.quota, entry.events, entry.is_full) =>
                {
                    Arc::clone(known)
                }
                Some(known) => Arc::new(KeyspaceRoute::of(&entry, Arc::clone(&known.counts))),
                None => Arc::new(KeyspaceRoute::of(&entry, Arc::default())),
            };
            (entry.keyspace.id, route)
        });
        Some(Self::of(meta.keyspaces.clone(), routes.collect()))
    }
}
