//! The operator: it begins and cancels operations, which the controller carries out. It also repeats
//! the changes of operations that are over, with less care than any controller: the rules that keep
//! the shards whole must not depend on that care.

use std::collections::BTreeSet;

use raft_kv_topology::{
    MergeId, Phase, ShardChange, ShardDescriptor,
    meta::{
        Begin, Change, CreateRequest, DeleteRequest, KeyspaceState, Merge, MergeRequest,
        MoveRequest, Movement, Operation, OperationId, OperationKind, Origin, Request,
        SplitRequest,
    },
    node_number,
};
use raft_lite::{GroupId, Index};
use rand::RngExt;

use crate::{Sim, pick};

/// Splits stop at these limits on current shards and on groups ever created.
const MOST_SHARDS: usize = 6;
const MOST_GROUPS_EVER: u64 = 24;

/// The parent and the change, if an operation splits a shard.
fn split_of(kind: &OperationKind) -> Option<(GroupId, ShardChange)> {
    let (name, slots) = kind.new_shard()?;
    let (name, slots) = (name.to_owned(), slots.to_vec());
    Some((kind.group()?, ShardChange::Split { child: kind.child()?, name, slots }))
}

fn nodes_of(record: &ShardDescriptor) -> BTreeSet<String> {
    record.nodes.values().cloned().collect()
}

/// Attends to one of the running operations, and now and then cancels it.
pub(crate) fn attend(sim: &mut Sim) {
    let running = sim.meta.operations.values().filter(|operation| operation.is_running());
    let running: Vec<_> = running.map(|operation| (operation.id, operation.kind.group())).collect();
    if running.is_empty() {
        return;
    }
    let (id, group) = *pick(&mut sim.rng, &running);
    if sim.chance(sim.climate.control_cancels)
        && let Err(error) = sim.tell_meta(Change::Cancel(id.0))
    {
        assert!(error.to_string().contains("no longer be rolled back"), "{error}");
    }
    // The storm adds learners without an operation, and the controller would wait for them for ever.
    // A storm with zones adds none, and a fourth voter would break the spread.
    let is_move = matches!(sim.meta.operations[&id].kind, OperationKind::Move(_));
    if let Some(group) = group.filter(|_| sim.control.zones.is_empty() && !is_move) {
        sim.promote_learner(group);
    }
}

impl Sim {
    /// Requests an operation. Requests that conflict with a running operation would be refused, and
    /// most are skipped: some runs would send one in nearly every step.
    pub(crate) fn begin(&mut self, request: Request) {
        let sources = match &request {
            Request::Merge(MergeRequest { sources, .. }) => sources.as_slice(),
            _ => &[],
        };
        let is_busy = sources.iter().map(String::as_str).chain(request.shard()).any(|name| {
            let shard = self.meta.shard_named(name);
            shard.is_ok_and(|shard| self.meta.operation_on(shard.group).is_some())
        });
        if !is_busy || self.chance(0.1) {
            let begin = Begin::new(request, 0, &Origin::Operator);
            let _ = self.tell_meta(Change::Begin(begin));
        }
    }

    fn random_shard(&mut self) -> Option<String> {
        let names: Vec<&String> = self.meta.user_shards().map(|shard| &shard.name).collect();
        (!names.is_empty()).then(|| (*pick(&mut self.rng, &names)).clone())
    }

    fn has_room(&self) -> bool {
        self.meta.shards.len() < MOST_SHARDS && self.meta.next_group.0 <= MOST_GROUPS_EVER
    }

    /// Begins to split a shard.
    pub(crate) fn begin_split(&mut self) {
        let new_shard = format!("s{}", self.meta.next_group);
        if let Some(shard) = self.random_shard().filter(|_| self.has_room()) {
            self.begin(Request::Split(SplitRequest { shard, new_shard }));
        }
    }

    /// Begins to add a replica to a shard, or to move one.
    pub(crate) fn begin_move(&mut self) {
        let Some(shard) = self.random_shard() else { return };
        let taken = nodes_of(self.meta.shard_named(&shard).unwrap());
        let (taken, free): (Vec<_>, Vec<_>) =
            self.meta.nodes.keys().cloned().partition(|node| taken.contains(node));
        if free.is_empty() {
            return;
        }
        let [from, to] = [&taken, &free].map(|nodes| pick(&mut self.rng, nodes).clone());
        let movement =
            if taken.len() < 3 { Movement::Add { to } } else { Movement::Migrate { from, to } };
        self.begin(Request::Move(MoveRequest::new(shard, movement)));
    }

    /// Resends a change of a finished operation, as a lagging sender might.
    pub(crate) fn order_late(&mut self) {
        let is_over = |operation: &&Operation| !operation.is_running();
        let over: Vec<Operation> = self.meta.operations.values().filter(is_over).cloned().collect();
        if over.is_empty() {
            return;
        }
        let operation = pick(&mut self.rng, &over);
        let changes = match &operation.kind {
            OperationKind::Merge(merge) => self.changes_of_merge(operation.id, merge),
            OperationKind::Split(_) => Vec::from_iter(split_of(&operation.kind)),
            OperationKind::Delete(delete) if delete.force => {
                let wanted = Operation { cancelled: false, ..operation.clone() };
                vec![(delete.group, delete.retirement(&wanted))]
            }
            OperationKind::DeleteKeyspace(delete) if !delete.groups.is_empty() => {
                let close = ShardChange::Close { deletion: operation.merge() };
                delete.groups.iter().map(|group| (*group, close.clone())).collect()
            }
            _ => return,
        };
        let (group, change) = pick(&mut self.rng, &changes).clone();
        let Some((leader, record)) = self.inspect(group) else { return };
        // A late `Prepare` may be in effect. An absorb would then apply, and requires a frozen
        // source.
        if let ShardChange::Absorb { merge, .. } = change
            && record.phase == (Phase::Prepared { merge })
        {
            return;
        }
        self.order(None, leader, &record, &change);
    }

    /// The changes of a finished merge, with its original id.
    fn changes_of_merge(
        &self,
        operation: OperationId,
        merging: &Merge,
    ) -> Vec<(GroupId, ShardChange)> {
        let (merge, target) = (MergeId::new(operation, 0, merging.attempt), merging.target);
        let nodes = self.meta.shards.get(&target).map(nodes_of).unwrap_or_default();
        let mut changes = vec![(target, ShardChange::Prepare { merge, nodes: nodes.clone() })];
        // An absorbed source no longer exists.
        if let Some(source) = merging.sources.first().and_then(|group| self.meta.shards.get(group))
        {
            // A forced deletion ends a merge that its target may not have decided, so no unfreeze was sent.
            let row = self.meta.keyspaces.get(&source.keyspace.id);
            let is_decided = row.is_none_or(|row| row.state != KeyspaceState::Deleting);
            let source = source.group;
            changes.extend([
                (source, ShardChange::Freeze { merge, target, nodes }),
                (target, ShardChange::Absorb { merge, source, frozen_at: Index(0) }),
                (target, ShardChange::Cancel { merge, source }),
            ]);
            changes.extend(is_decided.then_some((source, ShardChange::Unfreeze { merge })));
        }
        changes
    }

    /// Begins to merge a shard into another, mostly one on the same nodes.
    pub(crate) fn begin_merge(&mut self) {
        let Some(shard) = self.random_shard() else { return };
        let nodes = self.meta.shard_named(&shard).map(nodes_of).unwrap_or_default();
        let fits = |other: &&ShardDescriptor| other.name != shard && nodes_of(other) == nodes;
        let beside = self.meta.user_shards().find(fits).map(|other| other.name.clone());
        let source = beside.filter(|_| self.rng.random_bool(0.8)).or_else(|| self.random_shard());
        if let Some(source) = source {
            self.begin(Request::Merge(MergeRequest { shard, sources: vec![source] }));
        }
    }

    /// Begins to delete a shard, usually with `force`.
    pub(crate) fn begin_delete(&mut self) {
        let force = self.chance(0.8);
        if let Some(shard) = self.random_shard().filter(|_| self.has_room()) {
            self.begin(Request::Delete(DeleteRequest { shard, force }));
        }
    }

    /// Begins to create a shard from unowned slots, if there are any.
    pub(crate) fn begin_create(&mut self) {
        let Some(keyspace) = self.keyspace_with_gap() else { return };
        let (shard, nodes) = (format!("s{}", self.meta.next_group), self.random_nodes());
        self.begin(Request::Create(CreateRequest { keyspace, shard, nodes }));
    }

    /// The nodes for a new shard.
    pub(crate) fn random_nodes(&mut self) -> Vec<String> {
        let mut nodes = BTreeSet::new();
        for _ in 0..self.rng.random_range(1..=3) {
            let node = self.random_node();
            nodes.extend(self.meta.nodes.keys().find(|id| node_number(id) == node).cloned());
        }
        nodes.into_iter().collect()
    }
}
