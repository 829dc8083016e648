//! Adds the method and the remedy to the error of a call that ran out of fuel.

mod arguments;

use std::sync::Arc;

use raft_kv_engine::limits_of;
use raft_kv_proto::v1::WorkflowRun;
use raft_kv_sandbox::{TURN_FUEL_FACTOR, split_call, without_visitor};
use raft_kv_storage::Slot;
use raft_kv_topology::{
    Keyspace,
    fuel_advice::{self, ANY_ACTIVATION},
};
use raft_lite::Command;
use serde::Deserialize;
use serde_json::{Value, value::RawValue};

use super::{FailureKind, KeyspaceId, MetaWatch, Routing, ServiceError, objects::MAX_NAME_BYTES};
use crate::metrics::OperationKind;

/// Knows which activation would give a slot more fuel.
pub(super) struct FuelAdviser {
    meta: Arc<MetaWatch>,
    routing: Arc<Routing>,
}

impl FuelAdviser {
    pub(super) fn new(meta: Arc<MetaWatch>, routing: Arc<Routing>) -> Self {
        FuelAdviser { meta, routing }
    }

    /// Also refuses the arguments of a call that has failed on their size. Leaves any other error as it is.
    pub(super) fn explain_fuel(
        &self,
        error: &mut ServiceError,
        keyspace: KeyspaceId,
        call: &Command,
        operation: OperationKind,
    ) {
        arguments::blame(error, &call.payload);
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

    /// The same as [`Self::explain_fuel`] for a run's error, which is part of its JSON.
    pub(super) fn explain_fuel_of_run(&self, run: &mut WorkflowRun, of: Keyspace) {
        #[derive(Deserialize)]
        struct Run<'a> {
            #[serde(borrow)]
            error: &'a RawValue,
        }
        let Ok(Run { error: stored }) = serde_json::from_str(&run.json) else { return };
        let Ok(mut error) = serde_json::from_str::<Value>(stored.get()) else { return };
        // Any other error has ended the run, and is that of a step, which may be in another keyspace.
        let is_own = error["name"] == "held";
        if let Some(Value::String(message)) = error.get_mut("message")
            && let Some(exhausted) = fuel_advice::limit_in(message)
        {
            let slot = of.slot_of(run.key.as_bytes());
            // Only a turn has this much fuel. Any other failure is that of a step, and names its own method.
            let is_of_turn =
                |fuel: &u64| is_own && fuel.saturating_mul(TURN_FUEL_FACTOR) == exhausted;
            let (limit, method) = match self.fuel_at(of.id, slot).filter(is_of_turn) {
                Some(fuel) => (fuel, Some(&*run.workflow)),
                None => (exhausted, None),
            };
            fuel_advice::add_for(message, limit, method, || match is_own {
                true => self.activation_at(of.id, slot),
                false => ANY_ACTIVATION.to_owned(),
            });
            if method.is_some() {
                message
                    .push_str(&format!("; a turn gets {TURN_FUEL_FACTOR} times a command's fuel"));
            }
            run.json = run.json.replacen(stored.get(), &error.to_string(), 1);
        }
    }

    /// The fuel of one command in a slot.
    fn fuel_at(&self, keyspace: KeyspaceId, slot: Slot) -> Option<u64> {
        let (table, meta) = (self.routing.table(), self.meta.copy());
        let shard = meta.shards.get(&table.owner(keyspace, slot).ok()?.group)?;
        Some(limits_of(shard.allowance).fuel_per_command)
    }

    /// The command line that activates a slot's plugin again.
    pub(super) fn activation_at(&self, keyspace: KeyspaceId, slot: Slot) -> String {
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
    let (name, arguments) = split_call(without_visitor(payload))?;
    let is_name = (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.contains('$');
    (is_name && matches!(arguments?.trim_ascii_start(), [] | [b'{', ..])).then_some(name)
}
