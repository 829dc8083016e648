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
    meta::{KeyspaceEntry, KeyspaceState, MetaState, Quota},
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
        let by_name = [(Arc::clone(&default.name), KeyspaceId::DEFAULT)].into();
        Keyspaces { by_id: [(KeyspaceId::DEFAULT, Arc::new(default))].into(), by_name }
    }

    /// The routes after a change of these keyspaces' rows in meta.
    pub(super) fn after(&self, meta: &MetaState, changed: &[KeyspaceId]) -> Self {
        let (mut by_id, mut by_name) = (self.by_id.clone(), self.by_name.clone());
        // All go first, since a name may have passed from one keyspace to another.
        for known in changed.iter().filter_map(|id| by_id.remove(id)) {
            by_name.remove(&known.name);
        }
        let entries = changed.iter().filter_map(|id| meta.keyspace(*id));
        for entry in entries.filter(|entry| entry.state == KeyspaceState::Serving) {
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
            by_name.insert(Arc::clone(&route.name), entry.keyspace.id);
            by_id.insert(entry.keyspace.id, route);
        }
        Keyspaces { by_id, by_name }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;

    #[test]
    fn routes_that_follow_the_changed_rows_are_those_of_all_serving_keyspaces() {
        let mut rng = StdRng::seed_from_u64(1);
        let (mut meta, mut routes) = (MetaState::default(), Keyspaces::new(0));
        for round in 0..500 {
            let before = meta.keyspaces.clone();
            for _ in 0..rng.random_range(1..5u32) {
                let name = format!("k{}", rng.random_range(0..6u32));
                let mut row = meta.keyspace_named(&name).unwrap_or_else(|_| {
                    meta.last_keyspace.0 += 1;
                    let keyspace = Keyspace { id: meta.last_keyspace, ..Keyspace::default() };
                    KeyspaceEntry { keyspace, name, ..KeyspaceEntry::default() }
                });
                row.quota.max_bytes = rng.random_range(0..3);
                row.state = match rng.random_bool(0.8) {
                    true => KeyspaceState::Serving,
                    false => KeyspaceState::Deleting,
                };
                match rng.random_bool(0.7) {
                    true => meta.keyspaces.insert(row.keyspace.id, row),
                    false => _ = meta.keyspaces.remove(&row.keyspace.id),
                }
            }
            routes = routes.after(&meta, &meta.keyspaces.changed_since(&before));
            let serving = meta.all_keyspaces().filter(|row| row.state == KeyspaceState::Serving);
            let wanted = Vec::from_iter(serving.map(|row| (row.keyspace.id, row.name, row.quota)));
            let found = routes.by_id.iter().map(|(id, it)| (*id, it.name.to_string(), it.quota));
            assert_eq!(Vec::from_iter(found), wanted, "round {round}");
            let names = routes.by_id.iter().map(|(id, it)| (Arc::clone(&it.name), *id));
            assert_eq!(routes.by_name, BTreeMap::from_iter(names), "round {round}");
        }
    }
}
