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
use crate::KeyspaceId;

/// An update starves after both. Rivals for the same keys lose often too, but one of them soon wins.
const LOSSES_FOR_A_CLAIM: u32 = 4;
const TIME_FOR_A_CLAIM: Duration = Duration::from_millis(200);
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

/// The updates whose last writes through this node have failed.
#[derive(Default)]
pub(super) struct Losers(Mutex<HashMap<u64, Losses>>);

struct Losses {
    count: u32,
    first: Instant,
    last: Instant,
}

impl Losses {
    fn are_recent(&self) -> bool {
        self.last.elapsed() < FORGOTTEN_AFTER
    }
}

impl Losers {
    pub(super) fn note(&self, update: u64, has_lost: bool) {
        let mut losers = self.0.lock();
        let earlier = losers.remove(&update).filter(Losses::are_recent);
        if has_lost {
            if losers.len() == MOST_UPDATES {
                losers.clear();
            }
            let last = Instant::now();
            let (count, first) = earlier.map_or((1, last), |it| (it.count + 1, it.first));
            losers.insert(update, Losses { count, first, last });
        }
    }

    /// Whether this read of the update claims its slots. Its losses are then counted from zero.
    pub(super) fn take_claim(&self, update: u64) -> bool {
        let mut losers = self.0.lock();
        let is_due = losers.get(&update).is_some_and(|losses| {
            losses.count >= LOSSES_FOR_A_CLAIM
                && losses.first.elapsed() >= TIME_FOR_A_CLAIM
                && losses.are_recent()
        });
        is_due && losers.remove(&update).is_some()
    }
}
