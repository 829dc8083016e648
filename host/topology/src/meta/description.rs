//! The description of an operation with its keyspace, whose name only the state knows.

use super::{MetaState, Operation, OperationKind, replay};
use crate::KeyspaceId;

impl MetaState {
    /// An operation's purpose, for people.
    #[doc(hidden)]
    pub fn describe(&self, operation: &Operation) -> String {
        let what = operation.description();
        match whole_keyspace(operation).map(|id| self.keyspaces.get(&id)) {
            Some(Some(entry)) => format!("{what} of keyspace {}", entry.name),
            Some(None) => format!("{what} of a deleted keyspace"),
            None => what,
        }
    }

    /// The same for a receipt. That is replicated state, so below level 5 it has the words of release 0.2.0.
    pub(super) fn describe_on_record(&self, operation: &Operation) -> String {
        match whole_keyspace(operation).filter(|_| replay::is_before_safety(self)) {
            Some(id) => format!("{} of the keyspace with id {id}", operation.description()),
            None => self.describe(operation),
        }
    }
}

/// The keyspace of a switch that names no shards, unless that is `default`.
fn whole_keyspace(operation: &Operation) -> Option<KeyspaceId> {
    let OperationKind::Activate(activate) = &operation.kind else { return None };
    let terms = &activate.terms;
    (terms.shards.is_empty() && terms.keyspace != KeyspaceId::DEFAULT).then_some(terms.keyspace)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::{
        Activate, ActivateStep, Activation, Direction, FeatureLevel, KeyspaceEntry, OperationId,
        Origin,
    };

    #[test]
    fn a_receipt_names_the_keyspace_only_from_level_5() {
        let (keyspace, plugin, version) = (KeyspaceId(7), "kv".into(), "2".into());
        let kind = OperationKind::Activate(Activate {
            terms: Activation { keyspace, plugin, version, ..Activation::default() },
            direction: Direction::Forward,
            slots: Vec::new(),
            switched: Default::default(),
            step: ActivateStep::Spread,
        });
        let operation = Operation::new(OperationId(1), kind, Origin::Operator);
        let of = |whose| format!("activate plugin kv 2 on all shards of {whose}");
        let mut state = MetaState { level: FeatureLevel::APPLICATIONS, ..MetaState::default() };
        assert_eq!(state.describe(&operation), of("a deleted keyspace"));
        state
            .keyspaces
            .insert(keyspace, KeyspaceEntry { name: "shop".into(), ..Default::default() });
        assert_eq!(state.describe(&operation), of("keyspace shop"));
        assert_eq!(state.describe_on_record(&operation), of("the keyspace with id 7"));
        state.level = FeatureLevel::SAFETY;
        assert_eq!(state.describe_on_record(&operation), of("keyspace shop"));
    }
}
