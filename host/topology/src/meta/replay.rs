//! What meta's commands did below feature level 5. No other part of the state machine knows those levels.
//!
//! A cluster below level 5 serves nothing, but it applies the entries that its log still has. Meta's state
//! hash covers its replies, so each entry gets the effect and the reply that it had in its own release, byte
//! for byte. The texts here never change.

use raft_kv_formats::FeatureLevel;

use super::{
    Change, MetaError, MetaState, PutNode, Request, begin::conflict, command::unknown_command,
};

/// Refuses a command that the level does not have.
pub(super) fn check(state: &MetaState, change: &Change) -> Result<(), MetaError> {
    let level = state.level;
    let needed = match change {
        Change::PutJoinToken(_) | Change::SpendJoinToken(_) if level < FeatureLevel::TRUST => {
            return conflict(format!(
                "a join token requires feature level 2, and the cluster is at level {level}: \
                 `raft-kv-client cluster level` shows whether the level is held or nodes await their \
                 upgrade, and `cluster raise-level` ends a hold"
            ));
        }
        Change::Attempt(_) | Change::SetQuota(_) | Change::NoteSizes(_) => FeatureLevel::PLATFORM,
        Change::SetGrant(_) => FeatureLevel::APPLICATIONS,
        Change::Note(_) => FeatureLevel::SAFETY,
        Change::RetirePlugin(_) | Change::PurgeHistory(_) | Change::Replace(_) => {
            FeatureLevel::DEFAULTS
        }
        _ => FeatureLevel::BASE,
    };
    if level < needed { Err(unknown_command()) } else { Ok(()) }
}

/// Refuses the folder of a node whose program does not support the level.
pub(super) fn check_program(state: &MetaState, put: &PutNode) -> Result<(), MetaError> {
    let (node, newest) = (&put.node, FeatureLevel::from_wire(put.newest_level));
    // A node without a folder is registered by an operator, and is checked when it joins.
    if put.folder == 0 || newest >= state.level {
        return Ok(());
    }
    conflict(format!(
        "node {node} supports feature level {newest} at most, and the cluster is at level {}: run a \
         newer release of RaftKV on {node}",
        state.level
    ))
}

/// Whether the level has this request.
pub(super) fn knows(state: &MetaState, request: &Request) -> bool {
    let is_of_platform = match request {
        Request::CreateKeyspace(_) | Request::DeleteKeyspace(_) => true,
        Request::ActivatePlugin(terms) => terms.config.is_some(),
        _ => false,
    };
    !is_of_platform || state.level >= FeatureLevel::PLATFORM
}

/// Whether a raise to a level that the cluster has is accepted as a repeat. Level 1 has no raises.
pub(super) fn knows_raises(state: &MetaState) -> bool {
    state.level > FeatureLevel::BASE
}

/// Whether removed nodes stay on record.
pub(super) fn records_removals(state: &MetaState) -> bool {
    state.level >= FeatureLevel::TRUST
}

/// Whether an operation has the name of the user who began it.
pub(super) fn records_users(state: &MetaState) -> bool {
    state.level >= FeatureLevel::APPLICATIONS
}

/// Whether the state is below level 5. Such a state has no users, no reports of operations and no version of
/// revocations. A closed shard's record may be replaced, and a receipt names a keyspace by its id.
pub(super) fn is_before_safety(state: &MetaState) -> bool {
    state.level < FeatureLevel::SAFETY
}
