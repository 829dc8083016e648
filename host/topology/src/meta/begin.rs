//! Begins operations: validates the request against the state, and assigns the new ids. The checks
//! here are shared by several kinds.

use super::{
    Begin, FeatureLevel, META_GROUP, META_NAME, MetaError, MetaState, Operation, OperationId,
    OperationKind, Origin, Request, keyspace, replay,
};
use crate::{ShardDescriptor, SlotRange, count, split_at};

/// Names that have a special meaning where a shard's name is expected.
const RESERVED: [&str; 2] = [META_NAME, "merge"];

/// Longest name of a shard.
const NAME_CHARS: usize = 64;

pub(super) fn conflict<T>(message: String) -> Result<T, MetaError> {
    Err(MetaError::Conflict(message))
}

pub(super) fn invalid<T>(field: &'static str, message: String) -> Result<T, MetaError> {
    Err(MetaError::Invalid { field, message })
}

/// Checks the form of a new shard's name.
pub fn check_name(field: &'static str, name: &str) -> Result<(), MetaError> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if name.is_empty() || name.len() > NAME_CHARS || !name.chars().all(allowed) {
        let message =
            format!("{name:?}: a shard's name has 1 to 64 letters, digits, '-', '_' or '.'");
        return invalid(field, message);
    }
    match RESERVED.contains(&name) {
        true => invalid(field, format!("{name:?} is not free to be a shard's name")),
        false => Ok(()),
    }
}

/// Checks the form of a node's id.
///
/// # Errors
/// If it is malformed; the message describes the valid form.
pub fn check_node_id(id: &str) -> Result<(), String> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    match !id.is_empty() && id.len() <= 64 && id.chars().all(allowed) {
        true => Ok(()),
        false => Err(format!("{id:?}: an id has 1 to 64 letters, digits, '-', '_' or '.'")),
    }
}

/// Records a new operation, and returns its id.
pub(super) fn begin(
    state: &mut MetaState,
    begin: Begin,
    now_ms: u64,
) -> Result<OperationId, MetaError> {
    let request = begin.request.read().filter(|request| replay::knows(state, request));
    let Some(request) = request else {
        return invalid("request", "it asks for nothing".to_owned());
    };
    let user = if replay::records_users(state) { begin.origin.user() } else { String::new() };
    let Some(origin) = begin.origin.read() else {
        return invalid("request", "its origin is unknown".to_owned());
    };
    if origin == Origin::Operator && state.level >= FeatureLevel::DEFAULTS {
        state.check_removal(&request)?;
    }
    let kind = check(state, request)?;
    let id = state.next_operation;
    let operation = Operation {
        request_id: begin.request_id,
        started_ms: now_ms,
        ..Operation::new(id, kind, origin)
    };
    if operation.kind.child().is_some() {
        state.expect_group();
    }
    keyspace::note_begin(state, &operation.kind, now_ms);
    if let OperationKind::Activate(activate) = &operation.kind
        && let Ok((plugin, _)) = state.plugin_named(&activate.terms.plugin, &activate.terms.version)
    {
        state.note_run(&plugin);
    }
    match &operation.kind {
        OperationKind::Split(split) if operation.is_automatic() => {
            state.split_off.insert(split.child, split.parent);
        }
        OperationKind::Activate(_)
        | OperationKind::Create(_)
        | OperationKind::CreateKeyspace(_)
            if !replay::is_before_safety(state) =>
        {
            state.findings_mut().reports.insert(id.0, Default::default());
        }
        OperationKind::RemoveNode(removal) => {
            state.nodes.entry(removal.node.clone()).and_modify(|node| node.draining = true);
        }
        _ => {}
    }
    state.next_operation = OperationId(id.0.saturating_add(1));
    state.operations.insert_by(id, operation, user);
    Ok(id)
}

/// Checks a request's preconditions, and that no other operation is in its way.
pub(super) fn check(state: &MetaState, request: Request) -> Result<OperationKind, MetaError> {
    let kind = request.check(state)?;
    keyspace::check_not_held(state, &kind)?;
    if !kind.holds_keyspace()
        && let Some(other) = kind.groups().find_map(|group| state.operation_on(group))
    {
        return under_way(state, other);
    }
    Ok(kind)
}

pub(super) fn running(state: &MetaState) -> impl Iterator<Item = &Operation> {
    state.operations.values().filter(|operation| operation.is_running())
}

pub(super) fn under_way<T>(state: &MetaState, other: &Operation) -> Result<T, MetaError> {
    let (id, what) = (other.id, state.describe_on_record(other));
    conflict(format!("operation {id} is under way: {what}; wait for it, or cancel it"))
}

/// A shard that is not meta.
pub(super) fn user_shard<'a>(
    state: &'a MetaState,
    name: &str,
) -> Result<&'a ShardDescriptor, MetaError> {
    let shard = state.shard_named(name)?;
    match shard.group == META_GROUP {
        true => invalid("shard_id", format!("{name} keeps the cluster itself and stays as it is")),
        false => Ok(shard),
    }
}

pub(super) fn check_has_replica(shard: &ShardDescriptor, node: &str) -> Result<(), MetaError> {
    match shard.nodes.values().any(|on| on == node) {
        true => Ok(()),
        false => conflict(format!("node {node} has no replica of shard {}", shard.name)),
    }
}

pub(super) fn check_new_name(
    state: &MetaState,
    field: &'static str,
    name: &str,
) -> Result<(), MetaError> {
    check_name(field, name)?;
    if state.shard_named(name).is_ok() {
        return conflict(format!("there is a shard {name} already"));
    }
    match running(state).find(|other| other.kind.inner().makes_shard(name)) {
        Some(other) => conflict(format!("operation {} is making a shard {name}", other.id)),
        None => Ok(()),
    }
}

pub(super) fn upper_half(shard: &ShardDescriptor) -> Vec<SlotRange> {
    split_at(&shard.slots, count(&shard.slots).div_ceil(2)).1
}
