//! The states that this node keeps for cuts. A pin keeps the database from freeing old rows, so it is leased.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_engine::ShardReader;
use raft_kv_storage::Slot;
use tokio::time::sleep;

use super::{Claim, past::Past};
use crate::{KeyspaceId, metrics::Metrics};

const LEASE: Duration = Duration::from_secs(30);
const LONGEST_LIFE: Duration = Duration::from_secs(24 * 3600);
const CHECKED_EVERY: Duration = Duration::from_millis(250);
/// Tenants together have this many pins, and so have the users with a role on the cluster.
const MOST_PINS: usize = 32;
const MOST_PINS_OF_A_TENANT: usize = 4;
/// The same for those of them that are moments of history, each of which has a database.
const MOST_MOMENTS: usize = 8;
const MOST_MOMENTS_OF_A_TENANT: usize = 2;

/// The pins by their cuts.
#[derive(Default)]
pub(super) struct Pins(Mutex<BTreeMap<u64, Pin>>);

struct Pin {
    claim: Claim,
    /// In the order of their keyspaces.
    readers: Vec<ShardReader>,
    /// A moment of history has its readers here instead, once it is rebuilt.
    past: Option<Arc<Past>>,
    renewed: Instant,
    /// Streams end when it is dropped, so that they free their readers.
    lease: Arc<()>,
}

impl Pin {
    fn new(claim: Claim, readers: Vec<ShardReader>, past: Option<Arc<Past>>) -> Self {
        Pin { claim, readers, past, renewed: Instant::now(), lease: Arc::default() }
    }

    fn readers(&self) -> &[ShardReader] {
        self.past.as_ref().map_or(self.readers.as_slice(), |past| past.readers())
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        if let Some(past) = &self.past {
            past.cancel();
        }
    }
}

impl Pins {
    /// Says why a pin would be refused now.
    pub(super) fn check(&self, claim: &Claim, metrics: &Metrics) -> Result<(), String> {
        check_room(&self.0.lock(), claim, metrics)
    }

    /// Keeps the readers until they are released, their lease ends, or the disk is nearly full.
    pub(super) fn add(
        self: &Arc<Self>,
        claim: Claim,
        mut readers: Vec<ShardReader>,
        metrics: &Arc<Metrics>,
    ) -> Result<(), String> {
        readers.sort_by_key(|reader| reader.shard().keyspace.id);
        let (mut all, cut) = (self.0.lock(), claim.cut);
        if !readers.is_empty() {
            check_room(&all, &claim, metrics)?;
            all.insert(cut, Pin::new(claim, readers, None));
            tokio::spawn(Arc::clone(self).expire(cut, Arc::clone(metrics)));
        }
        Ok(())
    }

    /// The same for a moment of history that is about to be rebuilt.
    pub(super) fn add_past(
        self: &Arc<Self>,
        claim: Claim,
        past: &Arc<Past>,
        metrics: &Arc<Metrics>,
    ) -> Result<(), String> {
        let (mut all, cut) = (self.0.lock(), claim.cut);
        check_room(&all, &claim, metrics)?;
        let is_alike = |pin: &&Pin| pin.past.is_some() && pin.claim.is_tenant == claim.is_tenant;
        let own =
            all.values().filter(is_alike).filter(|pin| pin.claim.keyspaces == claim.keyspaces);
        if all.contains_key(&cut) {
            return Err("another request has begun this rebuild".to_owned());
        } else if all.values().filter(is_alike).count() >= MOST_MOMENTS {
            return Err(format!("{MOST_MOMENTS} moments are open"));
        } else if claim.is_tenant && own.count() >= MOST_MOMENTS_OF_A_TENANT {
            return Err(format!("{MOST_MOMENTS_OF_A_TENANT} moments of the keyspace are open"));
        }
        all.insert(cut, Pin::new(claim, Vec::new(), Some(Arc::clone(past))));
        tokio::spawn(Arc::clone(self).expire(cut, Arc::clone(metrics)));
        Ok(())
    }

    /// The moment of history that a cut is, if it is one.
    pub(super) fn past(&self, cut: u64) -> Option<Arc<Past>> {
        self.0.lock().get(&cut)?.past.clone()
    }

    async fn expire(self: Arc<Self>, cut: u64, metrics: Arc<Metrics>) {
        let begun = Instant::now();
        let reason = loop {
            sleep(CHECKED_EVERY).await;
            let Some(renewed) = self.0.lock().get(&cut).map(|pin| pin.renewed) else { return };
            if metrics.disks().is_nearly_full {
                break "the disk is nearly full";
            } else if self.past(cut).is_some_and(|past| past.is_revoked()) {
                break "history was purged, or the disk lacks room for a moment of it";
            } else if renewed.elapsed() > LEASE {
                break "its client has not renewed it";
            } else if begun.elapsed() > LONGEST_LIFE {
                break "it is a day old";
            }
        };
        self.release(cut);
        tracing::warn!("dropped the snapshot of a backup: {reason}");
    }

    pub(super) fn renew(&self, cut: u64) {
        if let Some(pin) = self.0.lock().get_mut(&cut) {
            pin.renewed = Instant::now();
        }
    }

    pub(super) fn release(&self, cut: u64) {
        // Closing a moment's database takes time, so that is not done under the lock.
        let pin = self.0.lock().remove(&cut);
        drop(pin);
    }

    /// `slot` is counted from the keyspace's first.
    pub(super) fn find(
        &self,
        cut: u64,
        keyspace: KeyspaceId,
        slot: u32,
    ) -> Option<(ShardReader, Weak<()>)> {
        let has_slot = |reader: &&ShardReader| {
            let own = reader.shard().keyspace;
            own.id == keyspace && reader.owns(Slot(own.first.0.saturating_add(slot)))
        };
        let all = self.0.lock();
        let pin = all.get(&cut)?;
        let readers = pin.readers();
        let first = readers.partition_point(|reader| reader.shard().keyspace.id < keyspace);
        Some((readers[first..].iter().find(has_slot)?.clone(), Arc::downgrade(&pin.lease)))
    }
}

fn check_room(all: &BTreeMap<u64, Pin>, claim: &Claim, metrics: &Metrics) -> Result<(), String> {
    let alike = || all.values().filter(|pin| pin.claim.is_tenant == claim.is_tenant);
    let own = alike().filter(|pin| !pin.claim.keyspaces.is_disjoint(&claim.keyspaces));
    if metrics.disks().is_nearly_full {
        Err("its disk is nearly full".to_owned())
    } else if alike().count() >= MOST_PINS {
        Err(format!("{MOST_PINS} backups are under way"))
    } else if claim.is_tenant && own.count() >= MOST_PINS_OF_A_TENANT {
        Err(format!("{MOST_PINS_OF_A_TENANT} backups of the keyspace are under way"))
    } else {
        Ok(())
    }
}
