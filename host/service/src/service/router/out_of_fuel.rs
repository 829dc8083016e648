//! Adds the method and the remedy to the error of a call that ran out of fuel.

use raft_kv_topology::fuel_advice::{self, ANY_ACTIVATION};
use raft_lite::Command;

use super::{RequestRouter, for_plugin::without_visitor};
use crate::{
    metrics::OperationKind,
    service::{FailureKind, KeyspaceId, ServiceError, objects::MAX_NAME_BYTES},
    storage::Slot,
};

impl RequestRouter {
    /// Leaves any other error as it is.
    pub(super) fn explain_fuel(
        &self,
        error: &mut ServiceError,
        keyspace: KeyspaceId,
        call: &Command,
        operation: OperationKind,
    ) {
        let ServiceError::Plugin { kind: FailureKind::OutOfFuel, message, .. } = error else {
            return;
        };
        if operation == OperationKind::Atomic {
            message.push_str(
                "; nothing was changed: split the atomic batch, or raise the keyspace's fuel with \
                 `raft-kv-client plugin activate --fuel`",
            );
        } else {
            let activation = || self.activation_at(keyspace, Slot(call.slot));
            fuel_advice::add(message, method_in(&call.payload), activation);
        }
    }

    /// The command line that activates a slot's plugin again.
    pub(in crate::service) fn activation_at(&self, keyspace: KeyspaceId, slot: Slot) -> String {
        let (table, meta) = (self.routing.table(), self.meta.copy());
        let plugin =
            table.owner(keyspace, slot).ok().and_then(|route| meta.plugins.get(&route.module));
        let (Ok(space), Some(plugin)) = (table.keyspace(keyspace), plugin) else {
            return ANY_ACTIVATION.to_owned();
        };
        let (name, version) = (&plugin.description.name, &plugin.description.version);
        format!("raft-kv-client --keyspace {} plugin activate {name} {version}", space.name)
    }
}

/// Clients also send methods as plain commands, so only the form tells: a name, a space, and a JSON object or nothing.
fn method_in(payload: &[u8]) -> Option<&str> {
    let mut parts = without_visitor(payload).splitn(2, |byte| *byte == b' ');
    let (name, arguments) = (parts.next()?, parts.next()?.trim_ascii_start());
    let name =
        str::from_utf8(name).ok().filter(|name| (1..=MAX_NAME_BYTES).contains(&name.len()))?;
    let is_name = name.chars().all(|letter| letter.is_alphanumeric() || "_.".contains(letter));
    (is_name && matches!(arguments, [] | [b'{', ..])).then_some(name)
}
