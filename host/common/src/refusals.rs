//! The snapshots that this node could not make, store or install. The node reports them, so that the
//! operation which waits for such a replica is rolled back with the reason.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The most that are kept: twice the snapshots that a node makes at once.
const MOST: usize = 64;
/// A refusal expires after this long, since its shard may have shrunk.
const KEPT_FOR: Duration = Duration::from_secs(300);

/// Why a replica did not get a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The replica's group.
    pub group: u64,
    /// The replica. A later attempt to add one has another id.
    pub replica: u64,
    /// The snapshot's size, if the receiver had no room for it; else 0.
    pub bytes: u64,
    /// A human-readable explanation.
    pub reason: String,
}

/// The latest refusal of each replica, the oldest first.
#[derive(Debug, Default)]
pub struct Refusals(Mutex<Vec<(Refusal, Instant)>>);

impl Refusals {
    /// Notes a refusal.
    pub fn note(&self, refusal: Refusal) {
        let mut all = self.0.lock();
        all.retain(|(old, _)| (old.group, old.replica) != (refusal.group, refusal.replica));
        if all.len() == MOST {
            all.remove(0);
        }
        all.push((refusal, Instant::now()));
    }

    /// Forgets a group's refusals, after a later snapshot has succeeded.
    pub fn forget(&self, group: u64) {
        self.0.lock().retain(|(refusal, _)| refusal.group != group);
    }

    /// The refusals that have not expired.
    pub fn recent(&self) -> Vec<Refusal> {
        let mut all = self.0.lock();
        all.retain(|(_, at)| at.elapsed() < KEPT_FOR);
        all.iter().map(|(refusal, _)| refusal.clone()).collect()
    }
}
