//! The canary: the shard that runs a plugin first, and what it is judged by.

use std::collections::BTreeSet;

use raft_lite::GroupId;

use super::{give_up, heirs};
use crate::{
    meta::{MetaState, Operation, OperationStep, Switch},
    service::{Service, ServiceError, control::Attempt},
};

impl Service {
    /// Watches the canary and the shards split off it. A fault of the plugin undoes the activation at
    /// once; failure codes are compared at the end, so that a burst does not decide.
    pub(in crate::service::control) async fn watch_canary(
        &self,
        copy: &MetaState,
        operation: &Operation,
    ) -> Result<Attempt, ServiceError> {
        if operation.cancelled {
            return Ok(give_up(operation, "it was cancelled".to_owned()));
        }
        let name = &operation.task.canary;
        let Ok(shard) = copy.shard_named(name) else {
            return Ok(give_up(operation, format!("shard {name} is gone")));
        };
        // The canary is switched first; it has another group by now if it was rebuilt.
        let switched = &operation.switched;
        let own = switched.get_key_value(&shard.group.0);
        let Some((first, switch)) = own.or(switched.first_key_value()) else {
            return Ok(Attempt::Next(OperationStep::Activate));
        };
        let mut watched = BTreeSet::from([shard.group]);
        watched.extend(heirs(copy, GroupId(*first), switch));
        let is_over = self.unix_ms() >= operation.watched_until_ms;
        let mut commands = 0;
        for group in watched {
            let look = match self.look_or_why(copy, group).await? {
                Ok(look) => look,
                Err(reason) => return Ok(give_up(operation, reason)),
            };
            commands += look.plugin_commands;
            let finding = match look.plugin_faults {
                0 if is_over && !look.plugin_regression.is_empty() => look.plugin_regression,
                0 => continue,
                faults => format!("{faults} commands failed by the plugin's fault"),
            };
            let reason = format!("{finding} on the canary, shard {}", look.record.name);
            return Ok(give_up(operation, reason));
        }
        if !is_over {
            return Attempt::wait(format!("the canary, shard {name}, is watched"));
        }
        let mut after = operation.clone();
        after.switched.insert(*first, Switch { saw_no_commands: commands == 0, ..switch.clone() });
        after.set_step(OperationStep::Activate);
        after.message.clear();
        Ok(Attempt::Changed(Box::new(after)))
    }
}
