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

use super::Claim;
use crate::{KeyspaceId, metrics::Metrics};

const LEASE: Duration = Duration::from_secs(30);
const LONGEST_LIFE: Duration = Duration::from_secs(24 * 3600);
const CHECKED_EVERY: Duration = Duration::from_millis(250);
/// Tenants together have this many pins, and so have the users with a role on the cluster.
const MOST_PINS: usize = 32;
const MOST_PINS_OF_A_TENANT: usize = 4;

/// The pins by their cuts.
#[derive(Default)]
pub(super) struct Pins(Mutex<BTreeMap<u64, Pin>>);

struct Pin {
    claim: Claim,
    /// In the order of their keyspaces.
    readers: Vec<ShardReader>,
    renewed: Instant,
    /// Streams end when it is dropped, so that they free their readers.
    lease: Arc<()>,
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
            all.insert(cut, Pin { claim, readers, renewed: Instant::now(), lease: Arc::default() });
            tokio::spawn(Arc::clone(self).expire(cut, Arc::clone(metrics)));
        }
        Ok(())
    }

    async fn expire(self: Arc<Self>, cut: u64, metrics: Arc<Metrics>) {
        let begun = Instant::now();
        let reason = loop {
            sleep(CHECKED_EVERY).await;
            let Some(renewed) = self.0.lock().get(&cut).map(|pin| pin.renewed) else { return };
            if metrics.disks().is_nearly_full {
                break "the disk is nearly full";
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
        self.0.lock().remove(&cut);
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
        let first = pin.readers.partition_point(|reader| reader.shard().keyspace.id < keyspace);
        Some((pin.readers[first..].iter().find(has_slot)?.clone(), Arc::downgrade(&pin.lease)))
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
