//! The canary: the shard that runs a plugin first, and what it is judged by.

use std::collections::BTreeSet;

use raft_kv_topology::{
    ShardDescriptor,
    meta::{MetaState, Operation, OperationStep, Switch},
};
use raft_lite::GroupId;

use super::{give_up, heirs, look_or_why};
use crate::{context::Context, error::ControlError, guard::differs_at, steps::Attempt};

/// Watches the canary and the shards split off it. A fault of the plugin or a replica that differs
/// undoes the activation at once; failure codes are compared at the end, so that a burst does
/// not decide.
pub(crate) async fn watch_canary(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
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
    let is_over = cx.cluster.unix_ms() >= operation.watched_until_ms;
    let (mut commands, mut warnings) = (0, Vec::new());
    for group in watched {
        let look = match look_or_why(cx, copy, group).await? {
            Ok(look) => look,
            Err(reason) => return Ok(give_up(operation, reason)),
        };
        commands += look.plugin_commands;
        let place = format!("on the canary, shard {}", look.record.name);
        // A change of limits alone has the index of an older switch, and makes no replicas differ.
        let is_new = switch.from != switch.to;
        if is_new && has_differed(cx, copy, operation, &look.record, switch.index) {
            return Ok(give_up(operation, format!("the replicas' states differed {place}")));
        }
        if !look.plugin_warning.is_empty() {
            warnings.push(format!("{place}, {}", look.plugin_warning));
        }
        let finding = match look.plugin_faults {
            0 if is_over && !look.plugin_regression.is_empty() => {
                format!("{} {place}", look.plugin_regression)
            }
            0 => continue,
            faults => format!(
                "{faults} commands failed by the plugin's fault {place} (the first: {})",
                look.plugin_first_fault
            ),
        };
        return Ok(give_up(operation, finding));
    }
    if !is_over {
        return Attempt::wait(format!("the canary, shard {name}, is watched"));
    }
    let warning = match commands {
        0 => format!("the canary, shard {name}, saw no commands"),
        _ => warnings.join("; "),
    };
    let mut after = operation.clone();
    after.switched.insert(*first, Switch { warning, ..switch.clone() });
    after.set_step(OperationStep::Activate);
    after.message.clear();
    Ok(Attempt::Changed(Box::new(after)))
}

/// Whether the guard has fenced a replica of a shard for its state at or after `since`, an index as
/// plugins see it. Such a replica is still halted, or its rebuild is on record.
fn has_differed(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
    shard: &ShardDescriptor,
    since: u64,
) -> bool {
    let is_since =
        |reason: &str| differs_at(reason).is_some_and(|at| shard.shown_index(at) >= since);
    let (observed, now) = (cx.observed.read(), cx.now());
    let is_halted = shard.nodes.values().any(|node| {
        observed.replica(node, shard.group, now).is_some_and(|seen| is_since(&seen.halted))
    });
    is_halted
        || copy.operations.values().any(|other| {
            other.id > operation.id && other.group == shard.group.0 && is_since(&other.reason)
        })
}
