//! The steps of operations on plugins: a plugin comes to all nodes; shards are switched to it, one
//! after the other; one of them, the canary, first and alone for a while; or all of it is undone.
//!
//! Which shard is switched from what to what is on record before it is: whoever takes the operation up
//! knows what is left to do, and what there is to undo.

mod canary;

use bytes::Bytes;
use raft_kv_topology::{
    Allowance, PluginId, Refusal, ShardChange, ShardDescriptor, flattened,
    meta::{MetaState, Operation, OperationStep, Outcome, Switch, TaskKind},
    overlap,
};
use raft_lite::GroupId;

use crate::{
    context::Context,
    error::{ControlError, failed},
    orders::{ChangeOutcome, FIND_WITHIN, Look, try_switch},
    steps::{Attempt, flush_nodes, publish_record, stop_changes},
    survey::why_lost,
};

pub(crate) use canary::watch_canary;

/// Waits until the nodes have the plugin.
pub(crate) async fn spread(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
    let task = &operation.task;
    let is_upload = task.kind() == TaskKind::AddPlugin;
    let (id, entry) = match copy.plugin_named(&task.plugin, &task.version) {
        Ok(found) => found,
        Err(gone) => return Attempt::undone(gone.to_string()),
    };
    let needs = |node: &String| match is_upload {
        true => copy.nodes.get(node).is_some_and(|node| !node.draining),
        false => copy.shards_of(task).any(|shard| shard.nodes.values().any(|on| on == node)),
    };
    let refusal = entry.refusals.iter().find(|(node, _)| needs(node));
    let refusal = refusal.map(|(node, reason)| format!("node {node}: {reason}"));
    let cancelled = operation.cancelled.then(|| "it was cancelled".to_owned());
    if let Some(reason) = refusal.or(cancelled) {
        if is_upload {
            // A replica may need it already: then it stays.
            let dropped = cx.cluster.delete_plugin(&task.plugin, &task.version).await;
            tracing::debug!("a plugin is given up: {dropped:?}");
        }
        return Attempt::undone(reason);
    }
    let missing: Vec<&str> = copy
        .nodes
        .keys()
        .filter(|node| needs(node) && !copy.has_plugin(node, &id))
        .map(String::as_str)
        .collect();
    match (missing.as_slice(), is_upload) {
        ([], true) => Attempt::done(),
        ([], false) => Ok(Attempt::Next(OperationStep::Activate)),
        (missing, _) => Attempt::wait(format!("not there yet: {}", missing.join(", "))),
    }
}

/// Switches the next shard.
pub(crate) async fn activate_next(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
    if operation.cancelled {
        return Ok(give_up(operation, "it was cancelled".to_owned()));
    }
    let begun = operation.switched.iter().find(|(_, switch)| switch.index == 0);
    if let Some((group, switch)) = begun {
        return activate(cx, copy, operation, GroupId(*group), switch).await;
    }
    let named = match copy.plugin_named(&operation.task.plugin, &operation.task.version) {
        Ok((id, _)) => id,
        Err(gone) => return Ok(give_up(operation, gone.to_string())),
    };
    let is_left = |shard: &&ShardDescriptor| {
        !operation.switched.contains_key(&shard.group.0)
            && match operation.task.kind() {
                TaskKind::RollBackPlugin => shard.plugin == named,
                _ => !runs(shard, &named, &allowance_of(operation)),
            }
    };
    let left: Vec<&ShardDescriptor> = copy.shards_to_switch(operation).filter(is_left).collect();
    let canary = left.iter().find(|shard| shard.name == operation.task.canary);
    let Some(shard) = canary.or(left.first()) else {
        let label = format!("{} {}", operation.task.plugin, operation.task.version);
        return Ok(Attempt::Over(Outcome::Done, summary(copy, operation, &label)));
    };
    let wanted = &operation.task.canary;
    if !wanted.is_empty() && canary.is_none() && operation.switched.is_empty() {
        let reason = format!(
            "the canary, shard {wanted}, runs this version already or is gone: name a shard that \
             is still to be switched, or no canary"
        );
        return Ok(give_up(operation, reason));
    }
    let look = match look_or_why(cx, copy, shard.group).await? {
        Ok(look) => look,
        Err(reason) => return Ok(give_up(operation, reason)),
    };
    let to = match operation.task.kind() {
        TaskKind::RollBackPlugin => match look.record.previous {
            Some(previous) => previous,
            None => {
                let reason = format!("shard {} ran no other plugin before", shard.name);
                return Ok(give_up(operation, reason));
            }
        },
        _ => named,
    };
    let mut after = operation.clone();
    after.switched.insert(shard.group.0, switch_of(&look.record, &to));
    after.message = format!("shard {} is next", shard.name);
    Ok(Attempt::Changed(Box::new(after)))
}

/// Switches a shard that is on record as the next one.
async fn activate(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
    group: GroupId,
    switch: &Switch,
) -> Result<Attempt, ControlError> {
    let Some(to) = id_of(&switch.to) else {
        return Ok(give_up(operation, "the plugin's hash makes no sense".to_owned()));
    };
    if copy.has_ended(group) {
        let mut after = operation.clone();
        after.switched.remove(&group.0);
        return Ok(Attempt::Changed(Box::new(after)));
    }
    let record = match look_or_why(cx, copy, group).await? {
        Ok(look) => look.record,
        Err(reason) => return Ok(give_up(operation, reason)),
    };
    // A child that was split off before the switch needs a turn of its own.
    let newest = cx.cluster.state();
    if has_unknown_child(&newest, &record) {
        return Attempt::wait(format!("shard {} is being split", record.name));
    }
    let allowance = allowance_after(operation, switch);
    if runs(&record, &to, &allowance) {
        publish_record(cx, &record).await?;
        return Ok(note_switched(cx, operation, &record));
    }
    let missing: Vec<&str> = record
        .nodes
        .values()
        .filter(|node| !copy.has_plugin(node, &to))
        .map(String::as_str)
        .collect();
    if !missing.is_empty() {
        return Attempt::wait(format!("not there yet: {}", missing.join(", ")));
    }
    let force = operation.task.force;
    let trial = try_switch(&*cx.cluster, group, &to, allowance, force).await.map_err(failed)?;
    if !trial.refusal.is_empty() {
        let reason = format!("shard {}: {}", record.name, trial.refusal);
        return Ok(give_up(operation, reason));
    }
    flush_nodes(cx, &record).await;
    cx.cluster.failpoint("activate").await;
    let change = ShardChange::Activate { plugin: to, allowance, force, restores: None };
    match cx
        .cluster
        .change_shard(group, record.epoch, &change, FIND_WITHIN)
        .await
        .map_err(failed)?
    {
        ChangeOutcome::Applied(record) => {
            cx.cluster.failpoint("activated").await;
            publish_record(cx, &record).await?;
            Ok(note_switched(cx, operation, &record))
        }
        ChangeOutcome::StaleEpoch => Attempt::wait("the shard changed meanwhile"),
        ChangeOutcome::Refused(Refusal::Busy | Refusal::Active, reason) => {
            Attempt::wait(format!("shard {}: {reason}", record.name))
        }
        ChangeOutcome::Refused(_, reason) => {
            Ok(give_up(operation, format!("shard {}: {reason}", record.name)))
        }
    }
}

/// A shard runs what it is to run: it is noted from when on.
fn note_switched(cx: &Context, operation: &Operation, record: &ShardDescriptor) -> Attempt {
    let mut after = operation.clone();
    if let Some(switch) = after.switched.get_mut(&record.group.0) {
        switch.index = record.activated_at.max(1);
        after.message = format!("switched: {}", describe(&record.name, switch));
    }
    let task = &operation.task;
    if record.name == task.canary && task.canary_ms > 0 {
        after.set_step(OperationStep::Watch);
        after.watched_until_ms = cx.cluster.unix_ms().saturating_add(task.canary_ms);
    }
    Attempt::Changed(Box::new(after))
}

/// Has the next shard that was switched run what it ran before, with the limits it had. Shards
/// that were split off it meanwhile are added to those that are to be switched back.
pub(crate) async fn revert_next(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
    let Some((group, switch)) = operation.switched.iter().next() else {
        return Attempt::undone(operation.fault.clone());
    };
    let group = GroupId(*group);
    let mut after = operation.clone();
    after.switched.remove(&group.0);
    let (from, to) = (id_of(&switch.from), id_of(&switch.to));
    let (Some(from), Some(to)) = (from, to) else { return Ok(Attempt::Changed(after.into())) };
    let (before, allowed) = (switch.allowance_before(), allowance_after(operation, switch));
    add_heirs(&mut after, copy, group, switch);
    if copy.has_ended(group) || (from == to && before.has_limits_of(&allowed)) {
        return Ok(Attempt::Changed(after.into()));
    }
    let record = match look_or_why(cx, copy, group).await? {
        Ok(look) => look.record,
        Err(reason) => {
            after.fault.push_str(&format!("; it was not undone there: {reason}"));
            return Ok(Attempt::Changed(after.into()));
        }
    };
    // This copy knows every split that the record shows. A later split changes the epoch, and the
    // step is then repeated.
    let newest = cx.cluster.state();
    if has_unknown_child(&newest, &record) {
        return Attempt::wait(format!("shard {} is being split", record.name));
    }
    add_heirs(&mut after, &newest, group, switch);
    if !runs(&record, &to, &allowed) {
        publish_record(cx, &record).await?;
        // The switch must not come once the plugin is forgotten.
        return match stop_changes(cx, &record).await? {
            true => Ok(Attempt::Changed(after.into())),
            false => Attempt::wait("the shard changed meanwhile"),
        };
    }
    flush_nodes(cx, &record).await;
    let restores = Some(switch.previous_before());
    let change = ShardChange::Activate { plugin: from, allowance: before, force: true, restores };
    match cx
        .cluster
        .change_shard(group, record.epoch, &change, FIND_WITHIN)
        .await
        .map_err(failed)?
    {
        ChangeOutcome::Applied(record) => {
            publish_record(cx, &record).await?;
            Ok(Attempt::Changed(after.into()))
        }
        ChangeOutcome::Refused(Refusal::Migration, reason) => {
            let still = format!("; shard {} stays with it: {reason}", record.name);
            after.fault.push_str(&still);
            Ok(Attempt::Changed(after.into()))
        }
        ChangeOutcome::Refused(_, reason) => Attempt::wait(reason),
        ChangeOutcome::StaleEpoch => Attempt::wait("the shard changed meanwhile"),
    }
}

/// How a shard is, at its leader, or why it can have none any more.
async fn look_or_why(
    cx: &Context,
    copy: &MetaState,
    group: GroupId,
) -> Result<Result<Look, String>, ControlError> {
    match cx.cluster.look(group, FIND_WITHIN).await {
        Ok(look) => Ok(Ok(look)),
        Err(error) => match why_lost(&*cx.cluster, &*cx.runtime, copy, group).await {
            Some(reason) => Ok(Err(reason)),
            None => Err(failed(error)),
        },
    }
}

/// The switch of a shard to a plugin, with all that its undo needs.
fn switch_of(record: &ShardDescriptor, to: &PluginId) -> Switch {
    let (before, previous) = (record.allowance, record.previous_allowance);
    Switch {
        from: bytes_of(&record.plugin),
        to: bytes_of(to),
        index: 0,
        fuel_before: before.fuel,
        memory_bytes_before: before.memory_bytes,
        fresh_instances_before: before.fresh_instances,
        previous_fuel: previous.fuel,
        previous_memory_bytes: previous.memory_bytes,
        previous_fresh_instances: previous.fresh_instances,
        slots: flattened(&record.slots),
        warning: String::new(),
        previous: record.previous.as_ref().map(bytes_of).unwrap_or_default(),
    }
}

/// The shards that have inherited a switch: they were split off its group, or rebuilt from it.
fn heirs(copy: &MetaState, group: GroupId, switch: &Switch) -> Vec<GroupId> {
    let slots = switch.slot_ranges();
    let is_heir = |shard: &&ShardDescriptor| {
        shard.group > group
            && overlap(&slots, &shard.slots)
            && id_of(&switch.to) == Some(shard.plugin)
            && (switch.index == 0 || switch.index == shard.activated_at.max(1))
    };
    copy.user_shards().filter(is_heir).map(|shard| shard.group).collect()
}

fn add_heirs(operation: &mut Operation, copy: &MetaState, group: GroupId, switch: &Switch) {
    for heir in heirs(copy, group, switch) {
        operation.switched.entry(heir.0).or_insert_with(|| switch.clone());
    }
}

/// Whether a shard has given slots to a child that the cluster has not heard of yet.
fn has_unknown_child(copy: &MetaState, parent: &ShardDescriptor) -> bool {
    copy.operations.values().any(|split| {
        split.is_running()
            && split.step() == OperationStep::Split
            && split.group == parent.group.0
            && !copy.shards.contains_key(&GroupId(split.child))
            && !overlap(&split.slot_ranges(), &parent.slots)
    })
}

/// Undoes what was done, and says why.
fn give_up(operation: &Operation, reason: String) -> Attempt {
    let mut after = operation.clone();
    after.set_step(OperationStep::Revert);
    after.message = format!("it is undone: {reason}");
    after.fault = reason;
    Attempt::Changed(Box::new(after))
}

/// A switch that has taken effect. One of limits alone has the index of the plugin's activation.
fn describe(shard: &str, switch: &Switch) -> String {
    match switch.from == switch.to {
        true => format!("{shard} (limits changed)"),
        false => format!("{shard} from index {}", switch.index),
    }
}

/// From which index on each shard runs it.
fn summary(copy: &MetaState, operation: &Operation, label: &str) -> String {
    let name = |group: &u64| copy.shards.get(&GroupId(*group)).map(|shard| shard.name.as_str());
    let switched = operation.switched.iter();
    let shards: Vec<String> =
        switched.filter_map(|(group, switch)| Some(describe(name(group)?, switch))).collect();
    let warned = operation.switched.values().find(|switch| !switch.warning.is_empty());
    let warning =
        warned.map_or_else(String::new, |switch| format!("; warning: {}", switch.warning));
    match (shards.as_slice(), operation.task.kind()) {
        ([], _) => format!("the shards ran {label} already"),
        (shards, TaskKind::RollBackPlugin) => format!("rolled back: {}", shards.join(", ")),
        (shards, _) => format!("{label}: {}{warning}", shards.join(", ")),
    }
}

/// Whether a shard runs a plugin within these limits.
fn runs(shard: &ShardDescriptor, plugin: &PluginId, allowance: &Allowance) -> bool {
    shard.plugin == *plugin && shard.allowance.has_limits_of(allowance)
}

fn allowance_of(operation: &Operation) -> Allowance {
    let (fuel, memory_bytes) = (operation.task.fuel, operation.task.memory_bytes);
    Allowance { fuel, memory_bytes, ..Allowance::default() }
}

/// What each command of a shard may use once it is switched.
fn allowance_after(operation: &Operation, switch: &Switch) -> Allowance {
    match operation.task.kind() {
        TaskKind::RollBackPlugin => switch.previous_before().allowance,
        _ => allowance_of(operation),
    }
}

fn bytes_of(plugin: &PluginId) -> Bytes {
    Bytes::copy_from_slice(plugin)
}

fn id_of(bytes: &Bytes) -> Option<PluginId> {
    bytes.as_ref().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Else an activation would be done again, or not be undone.
    #[test]
    fn a_shard_runs_its_plugin_whatever_the_guard_decides_meanwhile() {
        let allowance = Allowance { fuel: 7, ..Allowance::default() };
        let guarded = Allowance { fresh_instances: true, ..allowance };
        let shard =
            ShardDescriptor { plugin: [1; 32], allowance: guarded, ..ShardDescriptor::default() };
        assert!(runs(&shard, &[1; 32], &allowance));
        assert!(!runs(&shard, &[2; 32], &allowance));
        assert!(!runs(&shard, &[1; 32], &Allowance::default()));
    }

    #[test]
    fn an_undone_switch_leaves_instances_as_they_were() {
        let switch = Switch { fresh_instances_before: true, fuel_before: 7, ..Switch::default() };
        let mut back = Operation::default();
        back.task.set_kind(TaskKind::RollBackPlugin);
        let expected = Allowance { fuel: 7, fresh_instances: true, ..Allowance::default() };
        assert_eq!(switch.allowance_before(), expected);
        assert_eq!(allowance_after(&back, &switch), Allowance::default());
    }
}
