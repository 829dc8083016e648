//! Meta's state, and the application of commands to it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use raft_kv_formats::FeatureLevel;
use raft_lite::{Epoch, GroupId, NodeId, planted};

use super::{
    META_GROUP,
    begin::{begin, invalid},
    command::{
        Change, EndShard, MetaCommand, MetaError, MetaReply, Observe, Step, unknown_command,
    },
    join_token::{JoinToken, remove_expired},
    keyspace::{self, KeyspaceEntry},
    kinds::{Create, MoveReplica, OperationKind, RebuildShard, RebuildShardStep},
    level,
    node::NodeEntry,
    operation::{Operation, OperationId, Outcome},
    plugin::PluginEntry,
    receipt::{self, Receipt},
    replay,
    table::Table,
};
use crate::{
    Frozen, KeyspaceId, MergeId, Phase, PluginId, ShardDescriptor, ShardRecord, SlotRange,
    ownership::enter, without,
};

/// The number of ended operations that stay listed. Replica rebuilds are counted separately: their
/// backoff depends on that history, so other operations must not evict it.
const ENDED_OPERATIONS_KEPT: usize = 100;

/// The gap above the last known epoch of a group that ended without a leader: unreachable replicas
/// may have advanced further.
pub const EPOCHS_SKIPPED: u64 = 1 << 16;

/// The cluster's metadata. Clones share their shards and operations.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetaState {
    /// Grows with each change.
    pub version: u64,
    /// The cluster's feature level.
    pub level: FeatureLevel,
    /// Number of slots of the keyspace `default`.
    pub slots: u32,
    /// The number that the next group gets.
    pub next_group: GroupId,
    /// The number that the next operation gets.
    pub next_operation: OperationId,
    /// Whether the balancer begins operations by itself.
    pub balancer: bool,
    /// The nodes by their ids.
    pub nodes: BTreeMap<String, NodeEntry>,
    /// The newest known descriptor of each group, meta's own among them.
    pub shards: Table<GroupId, ShardDescriptor>,
    /// Groups that have an id but have not been reported yet. A rolled-back operation may leave one
    /// here forever: its split may be in a log that is now unreachable.
    pub unborn: BTreeSet<GroupId>,
    /// An upper bound of the indexes that plugins saw in ended shards.
    pub last_index: u64,
    /// An upper bound of the epochs of deleted shards and their unreported children.
    pub last_epoch: Epoch,
    /// Operations under way, and those that ended last.
    pub operations: Table<OperationId, Operation>,
    /// The plugins that shards may run.
    pub plugins: BTreeMap<PluginId, PluginEntry>,
    /// The parent of each shard that the balancer split off.
    pub split_off: BTreeMap<GroupId, GroupId>,
    /// By the node ids that they admit. Expired ones go with the next change of the state.
    pub join_tokens: BTreeMap<String, JoinToken>,
    /// The ids that were removed last and are no members now, each with the version before its removal.
    pub removed_nodes: BTreeMap<String, u64>,
    /// The outcomes of recent admin requests, by their ids.
    pub receipts: Table<u64, Receipt>,
    /// `default` has a row only while it has a setting or a replacement, and nothing else in it:
    /// [`MetaState::keyspace`] completes it. The table also carries [`MetaState::grants`] and [`MetaState::users`].
    pub keyspaces: Table<KeyspaceId, KeyspaceEntry>,
    /// No keyspace ever had a higher id.
    pub last_keyspace: KeyspaceId,
    /// The number of the last purge of history. A node that has not finished it erases its own.
    pub history_purges: u64,
}

impl MetaState {
    /// Applies a command at replicated time `now_ms`.
    pub fn apply(&mut self, command: &Bytes, now_ms: u64) -> MetaReply {
        let command = MetaCommand::decode(command.clone()).unwrap_or_default();
        if let Some(change @ Change::Attempt(attempt)) = &command.change
            && replay::check(self, change).is_ok()
        {
            return attempt.clone().apply(self, now_ms);
        }
        let node = match &command.change {
            Some(Change::PutNode(put)) => put.node.clone(),
            Some(Change::SpendJoinToken(spend)) => spend.put.node.clone(),
            _ => String::new(),
        };
        let carried_out = self.carry_out(command, now_ms);
        let reply = MetaReply {
            version: self.version,
            level: self.level.to_wire(),
            fresh_from: self.nodes.get(&node).map_or(0, |node| node.fresh_from.0),
            ..MetaReply::default()
        };
        match carried_out {
            Ok(operation) => MetaReply { operation, ..reply },
            Err(error) => reply.refused(&error),
        }
    }

    /// Returns the operation that the command began, or 0.
    pub(super) fn carry_out(
        &mut self,
        command: MetaCommand,
        now_ms: u64,
    ) -> Result<u64, MetaError> {
        match command {
            MetaCommand { change: Some(change), .. } => self.change(change, now_ms),
            MetaCommand { users: Some(change), .. } if !replay::is_before_safety(self) => {
                let has_changed = change.apply(self, now_ms)?;
                self.conclude(has_changed, now_ms);
                Ok(0)
            }
            _ => Err(unknown_command()),
        }
    }

    fn change(&mut self, change: Change, now_ms: u64) -> Result<u64, MetaError> {
        replay::check(self, &change)?;
        let mut operation = 0;
        let has_changed = match change {
            Change::Observe(Observe { records }) => {
                let records =
                    records.iter().filter_map(|record| ShardDescriptor::decode(record).ok());
                // The order does not matter: the higher epoch wins each slot.
                let mut released = Vec::new();
                let news = records.map(|record| self.observe(record, &mut released));
                news.filter(|is_news| *is_news).count() > 0
            }
            Change::Begin(asked) => {
                let known = self
                    .operations
                    .values()
                    .find(|o| asked.request_id != 0 && o.request_id == asked.request_id);
                match known.map(|operation| operation.id) {
                    Some(id) => {
                        operation = id.0;
                        false
                    }
                    None => {
                        operation = begin(self, asked, now_ms)?.0;
                        true
                    }
                }
            }
            // Attempts do not nest.
            Change::Attempt(_) => return Err(unknown_command()),
            Change::Step(step) => self.step(step, now_ms)?,
            Change::PutNode(node) => self.put_node(node)?,
            Change::PutJoinToken(token) => token.apply(self, now_ms)?,
            Change::SpendJoinToken(spend) => spend.apply(self, now_ms)?,
            Change::SetQuota(quota) => quota.apply(self)?,
            Change::Replace(replace) => replace.apply(self, now_ms)?,
            Change::NoteSizes(sizes) => sizes.apply(self)?,
            Change::SetGrant(grant) => grant.apply(self, now_ms)?,
            Change::Note(note) => note.apply(self, now_ms)?,
            Change::RaiseLevel(raise) => level::raise(self, &raise)?,
            Change::DropNode(node) => self.drop_node(&node)?,
            Change::Balancer(on) => std::mem::replace(&mut self.balancer, on) != on,
            Change::PutPlugin(plugin) => self.put_plugin(plugin, now_ms)?,
            Change::HavePlugin(have) => self.have_plugin(have)?,
            Change::DropPlugin(plugin) => self.drop_plugin(&plugin, None)?,
            Change::RetirePlugin(retire) => self.retire_plugin(retire)?,
            Change::PurgeHistory(number) => {
                let before = self.history_purges;
                self.history_purges = before.max(number);
                number > before
            }
            Change::EndShard(end) => self.end_shard(end)?,
            Change::Cancel(id) => {
                let not_found = MetaError::NotFound { what: "operation", name: id.to_string() };
                let operation = self.operations.get_mut(&OperationId(id)).ok_or(not_found)?;
                match operation.outcome {
                    Outcome::Running if operation.kind.inner().is_final() => {
                        let message = format!("operation {id} can no longer be rolled back");
                        return Err(MetaError::Conflict(message));
                    }
                    Outcome::Running => !std::mem::replace(&mut operation.cancelled, true),
                    Outcome::RolledBack => false,
                    Outcome::Done => {
                        return Err(MetaError::Conflict(format!("operation {id} is done")));
                    }
                }
            }
        };
        self.conclude(has_changed, now_ms);
        Ok(operation)
    }

    fn conclude(&mut self, has_changed: bool, now_ms: u64) {
        if has_changed {
            remove_expired(self, now_ms);
            receipt::remove_expired(self, now_ms);
        }
        self.version = self.version.saturating_add(u64::from(has_changed));
    }

    /// Stores a shard's record if it is newer than the known one. Returns whether it was.
    fn observe(&mut self, record: ShardDescriptor, released: &mut Vec<SlotRange>) -> bool {
        let group = record.group;
        if record.is_closed() && record.rebuilt_from.is_some() {
            // The old group stays on record until its replacement is opened.
            return false;
        }
        let is_news = match self.shards.get(&group) {
            // All voters are founded from the first record, so a second controller must not replace it.
            Some(_) if record.is_closed() && !replay::is_before_safety(self) => false,
            Some(known) => known.epoch < record.epoch,
            None => self.unborn.contains(&group) || planted("ended group comes back"),
        };
        if !is_news || !self.has_place_for(&record) {
            return false;
        }
        self.unborn.remove(&group);
        for source in &record.absorbed {
            self.end(*source, Some(group));
        }
        self.note_run(&record.plugin);
        if let Some(previous) = &record.previous {
            self.note_run(previous);
        }
        enter(&mut self.shards, record, released);
        true
    }

    /// Gives the next group its number.
    pub(super) fn expect_group(&mut self) {
        self.unborn.insert(self.next_group);
        self.next_group = GroupId(self.next_group.0.saturating_add(1));
    }

    fn end_shard(&mut self, end: EndShard) -> Result<bool, MetaError> {
        let is_wanted =
            |id| self.operations.get(&id).is_some_and(|o| o.is_running() && !o.cancelled);
        if !end.deletion.map(OperationId).is_none_or(is_wanted) {
            return Err(MetaError::Conflict("the deletion was cancelled".to_owned()));
        }
        let is_higher = end.last_index > self.last_index;
        self.last_index = self.last_index.max(end.last_index);
        if let Some(shard) = self.shards.get(&GroupId(end.group)) {
            let unheard = if shard.phase == Phase::Retired { 0 } else { EPOCHS_SKIPPED };
            self.last_epoch = self.last_epoch.max(shard.epoch.after(unheard));
            // A new shard in these slots was not split off one that an activation names.
            for operation in self.operations.values_mut_where(Operation::is_running) {
                if let OperationKind::Activate(activate) = &mut operation.kind {
                    activate.slots = without(&activate.slots, &shard.slots);
                }
            }
        }
        Ok(self.end(GroupId(end.group), None) || is_higher)
    }

    /// Ends a group whose shard was deleted or merged into another.
    pub(super) fn end(&mut self, group: GroupId, merged_into: Option<GroupId>) -> bool {
        self.split_off.remove(&group);
        match merged_into {
            None => self.split_off.retain(|_, parent| *parent != group),
            Some(into) => {
                let orphans = self.split_off.values_mut().filter(|parent| **parent == group);
                orphans.for_each(|parent| *parent = into);
                // After a merge into its own child, that child must not be its own parent.
                self.split_off.retain(|child, parent| child != parent);
            }
        }
        let was_expected = self.unborn.remove(&group);
        self.shards.remove(&group).is_some() || was_expected
    }

    /// The user who began a listed operation, if one did at level 4 or later.
    pub fn user_of(&self, id: OperationId) -> Option<&str> {
        self.operations.user_of(&id)
    }

    /// Whether a group has ended permanently, by deletion or merge.
    pub fn has_ended(&self, group: GroupId) -> bool {
        let may_be = self.shards.contains_key(&group) || self.unborn.contains(&group);
        group < self.next_group && !may_be
    }

    /// Whether a shard stays closed unless its own leader opens it: the cluster knows of it, and the
    /// operation that made or closed it has ended.
    pub fn is_left_closed(&self, record: &ShardDescriptor) -> bool {
        if let Phase::Closed { deletion } = record.phase {
            return self.is_over(deletion) && !self.is_gone(record);
        }
        record.is_closed()
            && self.shards.contains_key(&record.group)
            && self
                .operation_on(record.group)
                .is_none_or(|other| other.kind.child() != Some(record.group))
    }

    /// Whether a node's replica of an ended group can be removed, given all replicas on that node.
    pub fn is_of_no_use<'a>(
        &self,
        replica: &ShardDescriptor,
        node: NodeId,
        here: impl IntoIterator<Item = &'a ShardRecord>,
    ) -> bool {
        let rebuilt = self.shards.values().find(|shard| shard.rebuilt_from == Some(replica.group));
        match (rebuilt.map(|shard| &shard.membership), replica.phase) {
            // While the new group has one voter, the old replicas are its only other copies.
            (Some(members), _) => members.voters.len() > 1 || members.replica_on(node).is_some(),
            (None, Phase::Frozen(frozen)) => {
                let target = here.into_iter().find(|other| other.group == frozen.target);
                target.is_none_or(|target| !self.may_take_in(target, frozen))
            }
            (None, _) => true,
        }
    }

    /// Whether a node's replica of a merge's target may still have to absorb the local replica of
    /// the ended source.
    pub(super) fn may_take_in(&self, target: &ShardDescriptor, frozen: Frozen) -> bool {
        if planted("source goes before its target") {
            return false;
        }
        match self.shards.get(&target.group) {
            // The end of the source became known with the target's record after the merge.
            Some(known) => {
                target.epoch < known.epoch
                    || target.phase == (Phase::Prepared { merge: frozen.merge })
            }
            // The target has ended, too. A replica of it that is not frozen is removed first.
            None => !target.is_frozen(),
        }
    }

    /// Whether a merge has ended permanently, done or rolled back.
    pub fn is_over(&self, merge: MergeId) -> bool {
        let operation = merge.operation();
        match self.operations.get(&operation) {
            Some(operation) => !operation.is_running(),
            None => operation < self.next_operation,
        }
    }

    pub(super) fn step(&mut self, step: Step, now_ms: u64) -> Result<bool, MetaError> {
        let after = step.operation.read().or_else(|message| invalid("request", message))?;
        let not_found = MetaError::NotFound { what: "operation", name: after.id.to_string() };
        let mut operation = self.operations.get(&after.id).ok_or(not_found)?.clone();
        if operation.steps != step.after || !operation.is_running() {
            return Err(MetaError::Conflict("the operation has gone on meanwhile".to_owned()));
        }
        if after.outcome == Outcome::RolledBack && self.may_serve(&operation.kind) {
            return Err(MetaError::Conflict("the new shard may be in service".to_owned()));
        }
        if !operation.kind.advance(after.kind) {
            return invalid("request", format!("operation {} is of another kind", after.id));
        }
        operation.fault = after.fault;
        operation.message = after.message;
        operation.outcome = after.outcome;
        operation.steps = operation.steps.saturating_add(1);
        if !operation.is_running() {
            operation.ended_ms = now_ms;
        }
        keyspace::note_step(self, &operation, now_ms)?;
        if operation.outcome == Outcome::RolledBack {
            self.roll_back(&operation.kind);
        }
        self.operations.insert(after.id, operation);
        for forgotten in forget_operations(&mut self.operations) {
            let report = self.findings_mut().reports.remove(&forgotten.id.0);
            receipt::note_forgotten(self, &forgotten, report.as_deref());
        }
        Ok(true)
    }

    /// Whether the group that an operation founds may have taken writes that a rollback would lose.
    fn may_serve(&self, kind: &OperationKind) -> bool {
        match kind {
            OperationKind::Create(create) if create.is_founding() => {
                self.shards.get(&create.child).is_some_and(|shard| !shard.is_closed())
            }
            // It is opened before the cluster hears of it.
            OperationKind::RebuildShard(rebuild) if rebuild.step == RebuildShardStep::Respread => {
                let node = self.nodes.get(&rebuild.from);
                !self.shards.contains_key(&rebuild.child)
                    && node.is_some_and(|node| !node.may_have_lost(rebuild.child))
            }
            _ => false,
        }
    }

    /// Takes back the effects on meta of an operation that is rolled back.
    pub(super) fn roll_back(&mut self, kind: &OperationKind) {
        match kind {
            OperationKind::Split(split) => {
                self.split_off.remove(&split.child);
            }
            OperationKind::RemoveNode(removal) => {
                if let Some(node) = self.nodes.get_mut(&removal.node) {
                    node.draining = false;
                }
            }
            // Its node may have founded the group, or may still do so: the group ends.
            OperationKind::Create(create) if create.is_founding() => {
                self.end(create.child, None);
            }
            OperationKind::RebuildShard(rebuild) if !self.shards.contains_key(&rebuild.child) => {
                self.end(rebuild.child, None);
            }
            _ => {}
        }
    }

    /// The shards that have a replica on a node, meta among them.
    pub fn shards_on<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a ShardDescriptor> {
        self.shards.values().filter(move |shard| shard.nodes.values().any(|on| on == node))
    }

    /// All shards but meta.
    pub fn user_shards(&self) -> impl Iterator<Item = &ShardDescriptor> {
        self.shards.values().filter(|shard| shard.group != META_GROUP)
    }

    /// The user shards whose only voter is on this node.
    pub fn only_on(&self, node: NodeId) -> impl Iterator<Item = &ShardDescriptor> {
        self.user_shards().filter(move |shard| is_only_on(shard, node))
    }

    /// Whether [`MetaState::only_on`] has other groups than in an earlier state.
    pub fn has_others_only_on(&self, node: NodeId, before: &MetaState) -> bool {
        let is_alone = |state: &MetaState, group: &GroupId| {
            *group != META_GROUP && state.shards.get(group).is_some_and(|it| is_only_on(it, node))
        };
        let changed = self.shards.changed_since(&before.shards);
        changed.iter().any(|group| is_alone(self, group) != is_alone(before, group))
    }

    /// A shard by its name.
    pub fn shard_named(&self, name: &str) -> Result<&ShardDescriptor, MetaError> {
        let not_found = || MetaError::NotFound { what: "shard", name: name.to_owned() };
        self.shards.values().find(|shard| shard.name == name).ok_or_else(not_found)
    }

    /// A node by its id.
    pub fn node_named(&self, id: &str) -> Result<&NodeEntry, MetaError> {
        let not_found = || MetaError::NotFound { what: "node", name: id.to_owned() };
        self.nodes.get(id).ok_or_else(not_found)
    }

    /// The operation under way that a group takes part in.
    pub fn operation_on(&self, group: GroupId) -> Option<&Operation> {
        let mut running = self.operations.values().filter(|operation| operation.is_running());
        running.find(|operation| operation.kind.groups().any(|other| other == group))
    }

    /// The slots of `default` that no shard owns.
    pub fn unowned(&self) -> Vec<SlotRange> {
        self.unowned_in(KeyspaceId::DEFAULT)
    }

    /// A node's entry in [`MetaState::replica_counts`]. It walks over all shards, so it is not for loops.
    pub fn replicas_on(&self, node: &str) -> usize {
        self.replica_counts().get(node).copied().unwrap_or(0)
    }

    /// How many replicas of shards each node has once the operations under way are done. The number does
    /// not change while a replica moves: else one move would give the balancer reason for the next.
    pub fn replica_counts(&self) -> BTreeMap<&str, usize> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for node in self.user_shards().flat_map(|shard| shard.nodes.values()) {
            *counts.entry(node).or_default() += 1;
        }
        let has = |group: &GroupId, node: &str| {
            self.shards.get(group).is_some_and(|shard| shard.nodes.values().any(|on| on == node))
        };
        for operation in self.operations.values().filter(|operation| operation.is_running()) {
            match &operation.kind {
                OperationKind::Move(MoveReplica { group, movement, .. })
                    if *group != META_GROUP =>
                {
                    if let Some(to) = movement.to().filter(|to| !has(group, to)) {
                        *counts.entry(to).or_default() += 1;
                    }
                    if let Some(from) = movement.from().filter(|from| has(group, from)) {
                        counts.entry(from).and_modify(|count| *count = count.saturating_sub(1));
                    }
                }
                OperationKind::CreateKeyspace(create) => {
                    for node in &create.terms.nodes {
                        let coming = operation.kind.groups().filter(|group| !has(group, node));
                        *counts.entry(node).or_default() += coming.count();
                    }
                }
                OperationKind::Create(Create { nodes, child, .. })
                | OperationKind::RebuildShard(RebuildShard { nodes, child, .. }) => {
                    for node in nodes.iter().filter(|node| !has(child, node)) {
                        *counts.entry(node).or_default() += 1;
                    }
                }
                _ => {}
            }
        }
        counts
    }
}

fn is_only_on(shard: &ShardDescriptor, node: NodeId) -> bool {
    shard.membership.voters.values().eq([&node])
}

/// Forgets the operations that ended first, if there are many, and returns them.
fn forget_operations(operations: &mut Table<OperationId, Operation>) -> Vec<Operation> {
    let mut forgotten = Vec::new();
    for of_rebuilds in [false, true] {
        let counts = |operation: &Operation| {
            let is_rebuild = matches!(operation.kind, OperationKind::Rebuild(_));
            !operation.is_running() && is_rebuild == of_rebuilds
        };
        let mut surplus = operations.values().filter(|o| counts(o)).count();
        operations.retain(|_, operation| {
            let goes = surplus > ENDED_OPERATIONS_KEPT && counts(operation);
            surplus -= usize::from(goes);
            forgotten.extend(goes.then(|| operation.clone()));
            !goes
        });
    }
    forgotten
}
