//! The track records of this node's replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use raft_kv_common::track_record::{Rule, TrackRecord};
use raft_lite::GroupId;

use super::peak::Peak;

#[derive(Default)]
pub(super) struct Lags {
    /// Only of the replicas that have lagged lately.
    records: BTreeMap<GroupId, TrackRecord>,
    longest: Peak,
}

impl Lags {
    /// Takes the replicas that lag now. Returns those that are failing, and their longest recent lag.
    pub(super) fn note(
        &mut self,
        lagging: Vec<(GroupId, Duration)>,
        now: Instant,
    ) -> (BTreeSet<GroupId>, Duration) {
        for (group, lag) in lagging {
            self.records.entry(group).or_insert(TrackRecord::new(Rule::REPLICA)).note(true, now);
            self.longest.note(lag, now);
        }
        self.records.retain(|_, record| !record.is_forgiven(now));
        let failing = self.records.iter().filter(|(_, record)| record.is_failing(now));
        let failing = BTreeSet::from_iter(failing.map(|(group, _)| *group));
        if failing.is_empty() {
            self.longest = Peak::default();
        }
        (failing, self.longest.get())
    }
}
