//! The effects of operations on the rows of keyspaces. Each is part of the command that begins the
//! operation or takes its step, so a row never disagrees with its operation.

use super::{KeyspaceEntry, KeyspaceState};
use crate::{
    KeyspaceId,
    meta::{
        Activate, DeleteKeyspace, DeleteKeyspaceStep, Direction, EPOCHS_SKIPPED, MetaError,
        MetaState, Operation, OperationKind, Outcome,
        begin::{conflict, running, under_way},
    },
};

impl MetaState {
    /// The running operations that change a keyspace or one of its shards, the oldest first.
    pub fn operations_in(&self, id: KeyspaceId) -> impl Iterator<Item = &Operation> {
        running(self).filter(move |operation| keyspace_of(self, &operation.kind) == Some(id))
    }
}

fn keyspace_of(state: &MetaState, kind: &OperationKind) -> Option<KeyspaceId> {
    let of_shards = || kind.groups().find_map(|group| Some(state.shards.get(&group)?.keyspace.id));
    kind.inner().keyspace().or_else(of_shards)
}

/// Refuses an operation in a keyspace that is being created or deleted, and one that would change the plugin or the
/// slots of a shard during a restore in place.
pub(in crate::meta) fn check_not_held(
    state: &MetaState,
    kind: &OperationKind,
) -> Result<(), MetaError> {
    let Some(id) = keyspace_of(state, kind) else { return Ok(()) };
    if matches!(
        kind,
        OperationKind::Activate(_) | OperationKind::Split(_) | OperationKind::Merge(_)
    ) {
        state.check_not_replaced(id)?;
    }
    let holder = state.operations_in(id).find(|other| other.kind.holds_keyspace());
    holder.map_or(Ok(()), |other| under_way(state, other))
}

/// Takes note of an operation that is about to be put on record.
pub(in crate::meta) fn note_begin(state: &mut MetaState, kind: &OperationKind, now_ms: u64) {
    match kind {
        OperationKind::CreateKeyspace(create) => {
            create.split_off.iter().for_each(|_| state.expect_group());
            state.last_keyspace = create.keyspace.id;
            state.keyspaces.insert(create.keyspace.id, create.row(state));
        }
        OperationKind::DeleteKeyspace(delete) if delete.force => {
            note_final(state, delete, now_ms);
            // They may wait for nodes that never return, and the data that they protect are given up.
            for other in state.operations_in(delete.keyspace).cloned().collect::<Vec<_>>() {
                state.roll_back(&other.kind);
                if let Some(child) = other.kind.child() {
                    state.unborn.remove(&child);
                }
                let ended = Operation {
                    outcome: Outcome::RolledBack,
                    message: format!("keyspace {} is being deleted", delete.name),
                    ended_ms: now_ms,
                    ..other
                };
                state.operations.insert(ended.id, ended);
            }
        }
        _ => {}
    }
}

/// Takes note of the step that makes `after` of an operation. A refusal changes nothing.
pub(in crate::meta) fn note_step(
    state: &mut MetaState,
    after: &Operation,
    now_ms: u64,
) -> Result<(), MetaError> {
    match (&after.kind, after.outcome) {
        (OperationKind::CreateKeyspace(_), Outcome::Done) if after.cancelled => {
            return conflict("the creation was cancelled".to_owned());
        }
        (OperationKind::CreateKeyspace(create), Outcome::Done) => {
            set_state(state, create.keyspace.id, KeyspaceState::Serving);
            state.settle_roles(create, now_ms);
        }
        // No client has reached its shards.
        (OperationKind::CreateKeyspace(create), Outcome::RolledBack) => {
            let epochs = state.shards.values().map(|shard| shard.epoch);
            state.last_epoch = epochs.fold(state.last_epoch, Ord::max).after(EPOCHS_SKIPPED);
            for group in after.kind.groups() {
                state.end(group, None);
            }
            state.keyspaces.remove(&create.keyspace.id);
        }
        (OperationKind::DeleteKeyspace(delete), _) => {
            return note_deletion(state, delete, after, now_ms);
        }
        (OperationKind::Activate(activate), Outcome::Done) => {
            if let Some(row) = row_after(state, activate) {
                state.keyspaces.insert(row.keyspace.id, row);
            }
        }
        _ => {}
    }
    Ok(())
}

fn note_deletion(
    state: &mut MetaState,
    delete: &DeleteKeyspace,
    after: &Operation,
    now_ms: u64,
) -> Result<(), MetaError> {
    use DeleteKeyspaceStep::{Close, Retire};
    let id = delete.keyspace;
    let is_final = state.keyspaces.get(&id).is_some_and(|row| row.state == KeyspaceState::Deleting);
    match (is_final, delete.step, after.outcome) {
        (false, Close, Outcome::Running | Outcome::RolledBack)
        | (true, Retire, Outcome::Running) => {}
        // After a cancellation, another controller may be opening the shards.
        (false, Retire, Outcome::Running)
            if !after.is_undone() && delete.is_all_closed(state, after) =>
        {
            note_final(state, delete, now_ms);
        }
        (true, Retire, Outcome::Done) if state.shards_of(id).next().is_none() => {
            // Skip past the epoch of any unreported child of a split.
            state.last_epoch = state.last_epoch.after(EPOCHS_SKIPPED);
            state.keyspaces.remove(&id);
            state.findings_mut().leftovers.remove(&id.0);
        }
        _ => return conflict(format!("keyspace {} has changed meanwhile", delete.name)),
    }
    Ok(())
}

fn set_state(state: &mut MetaState, id: KeyspaceId, to: KeyspaceState) {
    if let Some(row) = state.keyspaces.get_mut(&id) {
        row.state = to;
    }
}

/// Ends all access to a keyspace whose deletion can no longer be rolled back.
fn note_final(state: &mut MetaState, delete: &DeleteKeyspace, now_ms: u64) {
    set_state(state, delete.keyspace, KeyspaceState::Deleting);
    let grants = state.grants().clone();
    state.keep_grants(&grants);
    state.end_roles(&delete.name, delete.keyspace, now_ms);
}

/// The row after an activation or a rollback that was for all shards, or has left them all alike.
fn row_after(state: &MetaState, activate: &Activate) -> Option<KeyspaceEntry> {
    let (terms, id) = (&activate.terms, activate.terms.keyspace);
    let row = state.keyspaces.get(&id).filter(|_| id != KeyspaceId::DEFAULT)?;
    let is_for_all = terms.shards.is_empty();
    if is_for_all && activate.direction == Direction::Forward {
        let (plugin, _) = state.plugin_named(&terms.plugin, &terms.version).ok()?;
        let config = terms.config.as_ref().unwrap_or(&row.config).clone();
        return Some(KeyspaceEntry { plugin, allowance: terms.allowance(), config, ..row.clone() });
    }
    let switched = activate.switched.keys().find_map(|group| state.shards.get(group));
    let model = switched.or_else(|| state.shards_of(id).next())?;
    let are_alike = state.shards_of(id).all(|shard| shard.runs_like(model));
    (is_for_all || are_alike).then(|| row.clone().like(model))
}
