//! How operations begin: what was asked for is checked against what there is, and the
//! numbers of what comes to be are given.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use raft_lite::NodeId;

use super::{
    Activate, ActivateStep, Activation, AddPlugin, Begin, Create, CreateStep, Delete, Direction,
    META_GROUP, META_NAME, Merge, MergeStep, MetaError, MetaState, MoveReplica, Movement,
    Operation, OperationKind, Origin, Rebuild, RebuildShard, RebuildShardStep, RebuildStep,
    RemoveNode, RemoveNodeStep, Request, Split,
};
use crate::{ShardDescriptor, SlotRange, count, node_number, normalized, overlap, split_at};

/// Names that mean something else where shards are named.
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
/// If it is none; the message says what one is.
pub fn check_node_id(id: &str) -> Result<(), String> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    match !id.is_empty() && id.len() <= 64 && id.chars().all(allowed) {
        true => Ok(()),
        false => Err(format!("{id:?}: an id has 1 to 64 letters, digits, '-', '_' or '.'")),
    }
}

/// Puts an operation on record; gives its number.
pub(super) fn begin(state: &mut MetaState, begin: Begin, now_ms: u64) -> Result<u64, MetaError> {
    let Some(request) = begin.request.read() else {
        return invalid("request", "it asks for nothing".to_owned());
    };
    let kind = checked(state, request)?;
    if let Some(other) = kind.groups().find_map(|group| state.operation_on(group)) {
        return under_way(other);
    }
    let id = state.next_operation;
    let operation = Operation {
        request_id: begin.request_id,
        started_ms: now_ms,
        ..Operation::new(id, kind, Origin::read(&begin.reason))
    };
    if operation.kind.child().is_some() {
        state.expect_group();
    }
    match &operation.kind {
        OperationKind::Split(split) if operation.is_automatic() => {
            state.split_off.insert(split.child, split.parent);
        }
        OperationKind::RemoveNode(removal) => {
            state.nodes.entry(removal.node.clone()).and_modify(|node| node.draining = true);
        }
        _ => {}
    }
    state.next_operation = id.saturating_add(1);
    state.operations.insert(id, operation);
    Ok(id)
}

/// The operation for a request, at its first step.
fn checked(state: &MetaState, request: Request) -> Result<OperationKind, MetaError> {
    Ok(match request {
        Request::Create { shard, nodes } => OperationKind::Create(create(state, shard, nodes)?),
        Request::Split { shard, new_shard } => {
            OperationKind::Split(split(state, shard, new_shard)?)
        }
        Request::Move { shard, movement } => {
            OperationKind::Move(move_replica(state, shard, movement)?)
        }
        Request::Merge { shard, sources } => OperationKind::Merge(merge(state, shard, sources)?),
        Request::Delete { shard, force } => {
            OperationKind::Delete(Delete { group: user_shard(state, &shard)?.group, shard, force })
        }
        Request::RemoveNode { node } => OperationKind::RemoveNode(remove_node(state, node)?),
        Request::AddPlugin { plugin, version } => {
            state.plugin_named(&plugin, &version)?;
            OperationKind::AddPlugin(AddPlugin { plugin, version })
        }
        Request::ActivatePlugin(terms) => OperationKind::Activate(activate(state, terms)?),
        Request::RollBackPlugin { plugin, shards, force } => {
            let version = version_to_roll_back(state, &plugin, &shards)?;
            let terms = Activation { plugin, version, shards, force, ..Activation::default() };
            OperationKind::Activate(switching(state, terms, Direction::Back))
        }
        Request::Rebuild { shard, node } => OperationKind::Rebuild(rebuild(state, shard, node)?),
        Request::RebuildShard { shard, from, force } => {
            let record = user_shard(state, &shard)?;
            state.node_named(&from)?;
            check_has_replica(record, &from)?;
            let (group, child) = (record.group, state.next_group);
            let (nodes, step) =
                (record.nodes.values().cloned().collect(), RebuildShardStep::Refound);
            OperationKind::RebuildShard(RebuildShard {
                shard,
                group,
                child,
                from,
                force,
                nodes,
                step,
            })
        }
    })
}

fn running(state: &MetaState) -> impl Iterator<Item = &Operation> {
    state.operations.values().filter(|operation| operation.is_running())
}

fn under_way<T>(other: &Operation) -> Result<T, MetaError> {
    let (id, what) = (other.id, other.description());
    conflict(format!("operation {id} is under way: {what}; wait for it, or cancel it"))
}

/// A shard that is not meta.
fn user_shard<'a>(state: &'a MetaState, name: &str) -> Result<&'a ShardDescriptor, MetaError> {
    let shard = state.shard_named(name)?;
    match shard.group == META_GROUP {
        true => invalid("shard_id", format!("{name} keeps the cluster itself and stays as it is")),
        false => Ok(shard),
    }
}

fn check_has_replica(shard: &ShardDescriptor, node: &str) -> Result<(), MetaError> {
    match shard.nodes.values().any(|on| on == node) {
        true => Ok(()),
        false => conflict(format!("node {node} has no replica of shard {}", shard.name)),
    }
}

fn check_new_name(state: &MetaState, field: &'static str, name: &str) -> Result<(), MetaError> {
    check_name(field, name)?;
    if state.shard_named(name).is_ok() {
        return conflict(format!("there is a shard {name} already"));
    }
    match running(state).find(|other| other.kind.new_shard().is_some_and(|(new, _)| new == name)) {
        Some(other) => conflict(format!("operation {} is making a shard {name}", other.id)),
        None => Ok(()),
    }
}

fn upper_half(shard: &ShardDescriptor) -> Vec<SlotRange> {
    split_at(&shard.slots, count(&shard.slots).div_ceil(2)).1
}

fn create(state: &MetaState, shard: String, nodes: Vec<String>) -> Result<Create, MetaError> {
    check_new_name(state, "shard_id", &shard)?;
    if nodes.is_empty() {
        return invalid("nodes", "a new shard needs a node to be on".to_owned());
    }
    let mut seen = BTreeSet::new();
    for node in &nodes {
        let entry = state.node_named(node)?;
        if !seen.insert(node) {
            return invalid("nodes", format!("node {node} is named twice"));
        }
        if entry.draining {
            return conflict(format!("node {node} is being removed"));
        }
    }
    let (child, step) = (state.next_group, CreateStep::Make);
    let mut free = state.unowned();
    for (_, reserved) in running(state).filter_map(|other| other.kind.new_shard()) {
        free.retain(|range| !overlap(&[*range], reserved));
    }
    if !free.is_empty() {
        return Ok(Create { shard, nodes, parent: None, child, slots: free, step });
    }
    let idle = state.user_shards().filter(|shard| state.operation_on(shard.group).is_none());
    let largest = idle
        .filter(|shard| shard.may_change())
        .max_by_key(|shard| (count(&shard.slots), Reverse(shard.group)));
    let Some(parent) = largest.filter(|shard| count(&shard.slots) >= 2) else {
        return conflict("every slot is owned, and no shard can be split now".to_owned());
    };
    Ok(Create { shard, nodes, parent: Some(parent.group), child, slots: upper_half(parent), step })
}

fn split(state: &MetaState, shard: String, new_shard: String) -> Result<Split, MetaError> {
    let parent = user_shard(state, &shard)?;
    check_new_name(state, "new_shards", &new_shard)?;
    if count(&parent.slots) < 2 {
        return conflict(format!("shard {shard} has one slot, which can not be split"));
    }
    let (child, slots) = (state.next_group, upper_half(parent));
    Ok(Split { shard, new_shard, parent: parent.group, child, slots })
}

fn move_replica(
    state: &MetaState,
    shard: String,
    movement: Movement,
) -> Result<MoveReplica, MetaError> {
    let record = state.shard_named(&shard)?;
    // A replica may be left of a node that was forgotten.
    if let Some(from) = movement.from()
        && let Err(missing) = check_has_replica(record, from)
    {
        state.node_named(from)?;
        return Err(missing);
    }
    if let Some(to) = movement.to() {
        let entry = state.node_named(to)?;
        if record.nodes.values().any(|on| on == to) {
            return conflict(format!("node {to} has a replica of shard {shard} already"));
        }
        if entry.draining {
            return conflict(format!("node {to} is being removed"));
        }
    }
    if let Movement::Remove { from } = &movement
        && record.membership.voters.len() < 2
        && !record.membership.learners.values().any(|on| *on == node_number(from))
    {
        return conflict(format!("it is the last replica of shard {shard}: delete the shard"));
    }
    Ok(MoveReplica { shard, group: record.group, movement })
}

fn merge(state: &MetaState, shard: String, source_names: Vec<String>) -> Result<Merge, MetaError> {
    let target = user_shard(state, &shard)?;
    let mut sources = Vec::new();
    for name in &source_names {
        let source = user_shard(state, name)?;
        if let Some(reason) = why_no_merge(source, target) {
            return conflict(reason);
        }
        if source.group != target.group && !sources.contains(&source.group) {
            sources.push(source.group);
        }
    }
    if sources.is_empty() {
        return invalid("sources", format!("there is nothing to merge into {shard}"));
    }
    let (target, step) = (target.group, MergeStep::Align);
    Ok(Merge { shard, source_names, target, sources, attempt: 0, step })
}

fn rebuild(state: &MetaState, shard: String, node: String) -> Result<Rebuild, MetaError> {
    let record = state.shard_named(&shard)?;
    check_has_replica(record, &node)?;
    let is_elsewhere = |on: &NodeId| *on != node_number(&node);
    if !record.membership.voters.values().any(is_elsewhere) {
        return conflict(format!(
            "it is the last replica of shard {shard}: there is nothing to rebuild it from"
        ));
    }
    Ok(Rebuild { shard, group: record.group, node, step: RebuildStep::Expel })
}

fn remove_node(state: &MetaState, node: String) -> Result<RemoveNode, MetaError> {
    state.node_named(&node)?;
    if state.nodes.values().filter(|node| !node.draining).count() < 2 {
        return conflict(format!("node {node} is the last one"));
    }
    let is_same = |other: &&Operation| matches!(&other.kind, OperationKind::RemoveNode(same) if same.node == node);
    if let Some(other) = running(state).find(is_same) {
        return conflict(format!("operation {} is removing node {node}", other.id));
    }
    Ok(RemoveNode { node, step: RemoveNodeStep::Drain })
}

fn activate(state: &MetaState, terms: Activation) -> Result<Activate, MetaError> {
    terms.check_limits()?;
    state.plugin_named(&terms.plugin, &terms.version)?;
    check_may_switch(state, &terms.shards)?;
    if let Some(canary) = &terms.canary
        && !state.shards_of(&terms.shards).any(|shard| shard.name == canary.shard)
    {
        let message = format!("{} is none of the shards that are to be switched", canary.shard);
        return invalid("canary", message);
    }
    Ok(switching(state, terms, Direction::Forward))
}

fn switching(state: &MetaState, terms: Activation, direction: Direction) -> Activate {
    let named = state.user_shards().filter(|shard| terms.shards.contains(&shard.name));
    let slots = normalized(named.flat_map(|shard| shard.slots.iter().copied()));
    let step = match direction {
        Direction::Forward => ActivateStep::Spread,
        Direction::Back => ActivateStep::Activate,
    };
    Activate { terms, direction, slots, switched: BTreeMap::new(), step }
}

/// The one version of a plugin that these shards run, if they can all be rolled back.
fn version_to_roll_back(
    state: &MetaState,
    name: &str,
    shards: &[String],
) -> Result<String, MetaError> {
    check_may_switch(state, shards)?;
    let mut versions = BTreeSet::new();
    for shard in state.shards_of(shards) {
        let run = state.plugins.get(&shard.plugin).map(|plugin| &plugin.description);
        let Some(run) = run.filter(|run| run.name == name) else { continue };
        if shard.previous.is_none() {
            let name = &shard.name;
            return conflict(format!("shard {name} ran no other plugin before: activate one"));
        }
        versions.insert(run.version.as_str());
    }
    match Vec::from_iter(versions).as_slice() {
        [] if state.plugins.values().any(|plugin| plugin.description.name == name) => {
            conflict(format!("none of these shards runs plugin {name}"))
        }
        [] => Err(MetaError::NotFound { what: "plugin", name: name.to_owned() }),
        [version] => Ok((*version).to_owned()),
        several => {
            let several = several.join(", ");
            let message =
                format!("the shards run several versions of {name}, {several}: name the shards");
            invalid("shards", message)
        }
    }
}

/// Checks that the shards exist, and that no other operation is switching plugins.
fn check_may_switch(state: &MetaState, shards: &[String]) -> Result<(), MetaError> {
    for name in shards {
        user_shard(state, name)?;
    }
    let other = running(state).find(|other| matches!(other.kind, OperationKind::Activate(_)));
    other.map_or(Ok(()), under_way)
}

/// Why a shard can not be merged into another as long as both run what they do.
pub fn why_no_merge(source: &ShardDescriptor, target: &ShardDescriptor) -> Option<String> {
    let (from, into) = (&source.name, &target.name);
    if source.plugin != target.plugin {
        return Some(format!("shards {from} and {into} run different plugins"));
    }
    (!source.allowance.has_limits_of(&target.allowance)).then(|| {
        format!(
            "commands of shards {from} and {into} have different limits of fuel or memory: activate \
             the plugin on both with the same limits first"
        )
    })
}
