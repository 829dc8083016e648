//! Gives a turn to an update whose keys other writers keep changing between its read and its write.
//!
//! Both requests name the same keys, so their hash tells the update. After some lost attempts in a row, its next
//! read *claims* the keys' slots at their gates, which then admit only its write for a moment.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_plugin_kv::protocol::Condition;
use raft_kv_topology::transaction::Call;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::compares::compares_of;
use crate::service::KeyspaceId;

const LOSSES_FOR_A_CLAIM: u32 = 4;
/// An update that pauses this long has ended.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(5);
const MOST_UPDATES: usize = 4096;

/// The hash of the keys that these calls get, or else of those whose versions they compare. It is 0 for less than two.
pub(super) fn update_of(keyspace: KeyspaceId, calls: &[Call]) -> u64 {
    let got =
        calls.iter().filter(|call| call.is_query).flat_map(|call| call.command.key.as_deref());
    let compared = calls.iter().flat_map(compares_of);
    let compared = compared.filter(|compare| matches!(compare.condition, Condition::Version(_)));
    let mut keys = Vec::from_iter(got.chain(compared.map(|compare| compare.key)));
    keys.sort_unstable();
    keys.dedup();
    let hash = |seed, key: &&[u8]| xxh3_64_with_seed(key, seed);
    if keys.len() < 2 { 0 } else { keys.iter().fold(keyspace.0, hash) }
}

/// The updates whose last writes through this node have failed: how many, and when the last one did.
#[derive(Default)]
pub(super) struct Losers(Mutex<HashMap<u64, (u32, Instant)>>);

impl Losers {
    pub(super) fn note(&self, update: u64, has_lost: bool) {
        let mut losers = self.0.lock();
        let earlier = losers.remove(&update).filter(|(_, at)| at.elapsed() < FORGOTTEN_AFTER);
        if has_lost {
            if losers.len() == MOST_UPDATES {
                losers.clear();
            }
            losers.insert(update, (earlier.map_or(1, |(losses, _)| losses + 1), Instant::now()));
        }
    }

    /// Whether this read of the update claims its slots. Its losses are then counted anew.
    pub(super) fn take_claim(&self, update: u64) -> bool {
        let mut losers = self.0.lock();
        let is_due = losers.get(&update).is_some_and(|(losses, at)| {
            *losses >= LOSSES_FOR_A_CLAIM && at.elapsed() < FORGOTTEN_AFTER
        });
        is_due && losers.remove(&update).is_some()
    }
}
