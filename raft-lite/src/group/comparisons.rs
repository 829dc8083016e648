//! The followers' comparisons of their states with this leader's (`shared/applied.rs`).
//!
//! Once a voter differs at an index, the leader is suspended until a majority has its state at that index
//! or a later one: it takes no command, and neither answers nor confirms a read. A suspension outlasts a
//! change of role, so two replicas that differ do not serve in turns.
//!
//! Nothing here removes a replica or decides which one is right.

use std::collections::BTreeMap;

use super::Replica;
use crate::{
    message::StateMark,
    types::{Index, ReplicaId},
};

/// The newest result of each member in this leadership.
#[derive(Default)]
pub(super) struct Comparisons(BTreeMap<ReplicaId, StateMark>);

impl Comparisons {
    pub(super) fn hear(&mut self, replica: &Replica, from: ReplicaId, result: StateMark) {
        let known = self.0.entry(from).or_default();
        if result.differs && !known.differs {
            tracing::error!(
                group = replica.group().0,
                "the state of replica {from} at index {} differs from this leader's",
                result.index
            );
        }
        if result.index >= known.index {
            *known = result;
        }
        if result.differs || replica.is_suspended() {
            self.review(replica);
        }
    }

    /// Suspends the leader, or lets it go on.
    pub(super) fn review(&mut self, replica: &Replica) {
        let (members, shared) = (replica.membership(), &replica.shared);
        self.0.retain(|id, _| members.node_of(*id).is_some());
        let of_voters = members.halves().flat_map(BTreeMap::keys).filter_map(|id| self.0.get(id));
        let differences = of_voters.filter(|it| it.differs).map(|it| Index(it.index));
        let Some(index) = differences.chain(shared.state.suspended_at()).max() else { return };
        let agrees = |id: &&ReplicaId| {
            **id == shared.replica
                || self.0.get(id).is_some_and(|it| !it.differs && it.index >= index.0)
        };
        let is_confirmed = members
            .halves()
            .all(|half| half.is_empty() || half.keys().filter(agrees).count() > half.len() / 2);
        shared.state.set_suspended_at((!is_confirmed).then_some(index));
        if !is_confirmed {
            shared.set_lease_end(None);
        }
    }
}
