//! A flight of letters to the runner. This node takes their turns in the place of a delivery.

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_engine::{Freshness, QueryError, ShardReader};
use raft_kv_sandbox::Taken;
use raft_kv_storage::Slot;
use raft_kv_topology::mail::{Letter, Outcome, Settle};
use tokio::task::spawn_blocking;

use super::{joined, plan::Flight, shard::Courier};

/// A flight begins no further turn after this time, or this many bytes of decisions.
const FLIGHT_TIME: Duration = Duration::from_millis(10);
const DECISION_BYTES: usize = 1 << 20;
/// The code of an object's error with the status 500.
const INTERNAL: u32 = raft_kv_sdk::codes::OBJECT + 500;

#[derive(Default)]
pub(super) struct Turns {
    /// Each with the place of its parcel.
    pub(super) settles: Vec<(usize, Settle)>,
    /// The letters whose runs stop their requests.
    pub(super) recalling: Vec<(Slot, bytes::Bytes)>,
}

impl Courier {
    pub(super) async fn take_turns(&self, flight: &Flight) -> Result<Turns, String> {
        self.own_route()?;
        let (node, group) = (&self.node, self.desk.group);
        let share = node.turn_shares.of(self.desk.keyspace).acquire_owned().await;
        let permits = (share, Arc::clone(&node.turns).acquire_owned().await);
        let parcels = Vec::from_iter(flight.parcels.iter().map(|it| (it.id.0, it.letters.clone())));
        // It ends with this task, when the replica loses the lead.
        let (machine, task) = (Arc::clone(&node.machine), Arc::new(()));
        let waiter = Arc::downgrade(&task);
        let work = spawn_blocking(move || {
            let _permits = permits;
            let reader = machine.reader(group, Freshness::Latest)?;
            take_all(&reader, &parcels, &|| waiter.strong_count() > 0)
        });
        let turns = joined(work.await).ok_or("the node stops")?;
        drop(task);
        turns.map_err(|error| format!("its workflows cannot take their turns: {error}"))
    }
}

fn take_all(
    reader: &ShardReader,
    parcels: &[(Slot, Vec<Letter>)],
    is_wanted: &dyn Fn() -> bool,
) -> Result<Turns, QueryError> {
    let (until, mut bytes) = (Instant::now() + FLIGHT_TIME, 0);
    let (mut turns, mut runs) = (Turns::default(), HashSet::new());
    for (place, (slot, letters)) in parcels.iter().enumerate() {
        let mut outcomes = Vec::new();
        for letter in letters {
            if bytes >= DECISION_BYTES || (!runs.is_empty() && Instant::now() >= until) {
                break;
            }
            // A second turn on the same state could only repeat the first.
            let taken = match runs.insert((*slot, &letter.token, &letter.from)) {
                true => reader.take_turn((*slot, letter), rand::random(), is_wanted)?,
                false => Some(Taken::Unknown),
            };
            let outcome = match taken {
                None => break,
                Some(Taken::Decided { decision, recalls, .. }) => {
                    turns.recalling.extend(recalls.then(|| (*slot, letter.from.clone())));
                    Outcome::done(decision)
                }
                Some(Taken::Fault(cause)) => Outcome::refused(INTERNAL, cause),
                Some(_) => Outcome::answer_not_kept(),
            };
            bytes += outcome.data.len();
            outcomes.push(outcome);
        }
        turns.settles.extend(Settle::of(letters, outcomes).map(|mut settle| {
            settle.module = reader.module();
            (place, settle)
        }));
    }
    Ok(turns)
}
