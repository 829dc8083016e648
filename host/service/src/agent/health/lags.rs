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
    /// The failing replicas whose lag is a fault.
    named: BTreeSet<GroupId>,
    longest: Peak,
}

impl Lags {
    /// Takes the replicas that lag now, with a lag of zero if it is expected. Returns those that are failing.
    pub(super) fn note(
        &mut self,
        lagging: Vec<(GroupId, Duration)>,
        now: Instant,
    ) -> BTreeSet<GroupId> {
        for (group, lag) in lagging {
            self.records.entry(group).or_insert(TrackRecord::new(Rule::REPLICA)).note(true, now);
            self.longest.note(lag, now);
            if !lag.is_zero() {
                self.named.insert(group);
            }
        }
        self.records.retain(|_, record| !record.is_forgiven(now));
        let failing = self.records.iter().filter(|(_, record)| record.is_failing(now));
        let failing = BTreeSet::from_iter(failing.map(|(group, _)| *group));
        self.named.retain(|group| failing.contains(group));
        if self.named.is_empty() {
            self.longest = Peak::default();
        }
        failing
    }

    /// The number of failing replicas whose lag is a fault, and their longest recent lag.
    pub(super) fn fault(&self) -> (u64, Duration) {
        (self.named.len() as u64, self.longest.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expected_lag_is_avoided_but_is_no_part_of_the_fault() {
        let (mut lags, now, lag) = (Lags::default(), Instant::now(), Duration::from_secs(6));
        let learner = (GroupId(2), Duration::ZERO);
        assert_eq!(lags.note(vec![(GroupId(1), lag), learner], now).len(), 2);
        assert_eq!(lags.fault(), (1, lag));
        assert_eq!(lags.note(vec![learner], now + Duration::from_mins(1)).len(), 1);
        assert_eq!(lags.fault(), (0, Duration::ZERO));
    }
}
