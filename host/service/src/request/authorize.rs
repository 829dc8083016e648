//! The check of a command or query against its caller's roles. Each one passes it before it is routed,
//! be it alone, in a batch or in a pipeline.

use raft_kv_plugin_kv::protocol::{AtomicOperation, Command};
use raft_kv_users::Role;

use super::{RequestKind, RequestTerms};
use crate::{CallOptions, Caller, ServiceError, metrics::OperationKind};

/// Authorizes a request. Returns its terms, with the session id scoped to the caller.
#[inline]
pub(crate) fn authorize(
    options: &CallOptions,
    keyspace: &str,
    (key, payload): (&[u8], &[u8]),
    mut terms: RequestTerms,
) -> Result<RequestTerms, ServiceError> {
    let Some(caller) = options.caller else { return Ok(terms) };
    if options.makes_room {
        // Require a cluster admin, because the quota must bind the keyspace's own admin.
        caller.check_role(Role::Admin)?;
    }
    let role = if terms.kind == RequestKind::Apply { Role::Write } else { Role::Read };
    match terms.operation {
        // The node has encoded these itself, with `key` as their only key.
        OperationKind::Put
        | OperationKind::Get
        | OperationKind::Delete
        | OperationKind::Increment => caller.check_key(keyspace, role, key)?,
        OperationKind::Atomic => check_atomic(caller, keyspace, payload)?,
        _ => caller.check_opaque(keyspace, role)?,
    }
    // Session 0 stays, and is refused later.
    if let Some(once) = terms.once.as_mut().filter(|once| once.session != 0) {
        once.session = caller.own_session(once.session);
    }
    Ok(terms)
}

/// Keys that share a `{tag}` need not share a prefix, so each is checked.
fn check_atomic(caller: Caller, keyspace: &str, payload: &[u8]) -> Result<(), ServiceError> {
    let Ok(Command::Atomic(atomic)) = Command::decode(payload) else {
        return caller.check_opaque(keyspace, Role::Write);
    };
    atomic
        .compares()
        .try_for_each(|compare| caller.check_key(keyspace, Role::Read, compare.key))?;
    atomic.operations().try_for_each(|operation| match operation {
        AtomicOperation::Get { key } => caller.check_key(keyspace, Role::Read, key),
        AtomicOperation::Write(command) => match command.key() {
            Some(key) => caller.check_key(keyspace, Role::Write, key),
            None => caller.check_opaque(keyspace, Role::Write),
        },
    })
}
