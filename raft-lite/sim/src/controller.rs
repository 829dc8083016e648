//! Those who carry out the cluster's operations: shards that are made, split, merged and deleted.
//!
//! A controller goes by what it last read of the cluster's own state, which may be long
//! out of date: another one may have gone on meanwhile, or be at it at the same time. It is simpler
//! than the one that serves, and knows less patience; the rules that keep the shards whole are not
//! its own.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use raft_kv_topology::{
    MergeId, Phase, Refusal, ShardChange, ShardDescriptor, ShardRecord, first_replica,
    meta::{
        Begin, Change, Create, CreateStep, Delete, EndShard, Merge, MergeStep, MetaState, Observe,
        Operation, OperationKind, Origin, Outcome, Request, Step, why_no_merge,
    },
    node_number, overlap, without,
};
use raft_lite::{GroupId, NodeId};
use rand::Rng;

use crate::{Sim, orders::Answer, pick};

/// Attempts before a merge is given up.
const ATTEMPTS: u64 = 3;

/// Shards there may be at a time, and groups ever, before no more are split off.
const MOST_SHARDS: usize = 6;
const MOST_GROUPS_EVER: u64 = 24;

pub(crate) struct Controller {
    /// A number that no node has.
    id: NodeId,
    /// The cluster's state as it last read it.
    view: Arc<MetaState>,
    /// It is down until this true time.
    down_until: Duration,
}

impl Controller {
    pub(crate) fn new(id: u64, view: &Arc<MetaState>) -> Self {
        Controller { id: NodeId(id), view: Arc::clone(view), down_until: Duration::ZERO }
    }
}

/// A shard as its leader knows it, and where that is.
type Found = (NodeId, Arc<ShardRecord>);

/// What comes of a step.
enum Attempt {
    Wait,
    /// The operation after the step.
    Next(Box<OperationKind>),
    Over(Outcome),
}

/// How a merge ended that was to be undone.
pub(crate) enum Undone {
    Cancelled,
    /// Too late: the target has taken the source in.
    Merged,
}

fn to_move(create: &Create) -> Attempt {
    Attempt::Next(Box::new(OperationKind::Create(Create {
        step: CreateStep::Move,
        ..create.clone()
    })))
}

fn merge_at(merge: &Merge, step: MergeStep) -> Attempt {
    Attempt::Next(Box::new(OperationKind::Merge(Merge { step, ..merge.clone() })))
}

/// The parent and the change, if an operation splits a shard.
fn split_of(kind: &OperationKind) -> Option<(GroupId, ShardChange)> {
    let (name, slots) = kind.new_shard()?;
    let (name, slots) = (name.to_owned(), slots.to_vec());
    Some((kind.group()?, ShardChange::Split { child: kind.child()?, name, slots }))
}

fn nodes_of(record: &ShardDescriptor) -> BTreeSet<String> {
    record.nodes.values().cloned().collect()
}

impl Sim {
    /// Lets each controller take a step, or crash.
    pub(crate) fn control(&mut self) {
        if !self.meta.operations.values().any(Operation::is_running) {
            return;
        }
        for number in 0..self.controllers.len() {
            if self.controllers[number].down_until > self.now || !self.chance(self.climate.control)
            {
                continue;
            }
            if self.chance(self.climate.control_crash) {
                let down = Duration::from_millis(self.rng.random_range(10..500));
                self.controllers[number].down_until = self.now + down;
                self.orders.forget(self.controllers[number].id);
                continue;
            }
            if self.chance(self.climate.control_reads) {
                self.controllers[number].view = Arc::clone(&self.meta);
            }
            let Controller { id, view, .. } = &self.controllers[number];
            let (id, view) = (*id, Arc::clone(view));
            let open: Vec<&Operation> =
                view.operations.values().filter(|operation| operation.is_running()).collect();
            if open.is_empty() {
                self.controllers[number].view = Arc::clone(&self.meta);
            } else {
                let operation = *pick(&mut self.rng, &open);
                self.carry_on(id, &view, operation);
            }
        }
    }

    fn carry_on(&mut self, id: NodeId, view: &MetaState, operation: &Operation) {
        if self.chance(self.climate.control_cancels) {
            // It may be too late.
            let _ = self.tell_meta(Change::Cancel(operation.id));
        }
        let attempt = match &operation.kind {
            OperationKind::Create(create) if create.is_founding() => {
                self.found(view, operation, create)
            }
            OperationKind::Create(create) if create.step == CreateStep::Move => {
                self.spread_new(id, view, operation, create)
            }
            OperationKind::Create(create) => self.split(id, view, operation, to_move(create)),
            OperationKind::Split(_) => {
                self.split(id, view, operation, Attempt::Over(Outcome::Done))
            }
            OperationKind::Delete(delete) => self.retire(id, view, operation, delete),
            OperationKind::Merge(merge) => self.merge(id, view, operation, merge),
            other => unreachable!("the simulator does not begin {other:?}"),
        };
        let mut after = operation.clone();
        match attempt {
            Attempt::Wait => return,
            Attempt::Next(kind) => after.kind = *kind,
            Attempt::Over(outcome) => after.outcome = outcome,
        }
        // It has gone on meanwhile, if this is refused.
        let _ = self.tell_meta(Change::Step(Step::to(&after)));
    }

    /// Has the first replica of a new shard made, which is closed.
    fn found(&mut self, view: &MetaState, operation: &Operation, create: &Create) -> Attempt {
        let is_known = view.shards.contains_key(&create.child);
        if operation.is_undone() {
            return Attempt::Over(Outcome::RolledBack);
        }
        if is_known {
            // On record before it is opened: what may have taken writes can not be undone.
            return to_move(create);
        }
        let node = &create.nodes[0];
        let plugin = view.user_shards().next().map(|shard| shard.plugin).unwrap_or_default();
        let shard = create.first_record(view, operation.merge(), node, plugin);
        let record = shard.into_record(first_replica(create.child));
        let node = node_number(node);
        if self.nodes[&node].is_at_work()
            && let Some(descriptor) = self.nodes[&node].machine.found(record, operation.started_ms)
        {
            self.summary.creations += 1;
            // It may crash in between.
            if self.chance(self.crashes) {
                self.crash(node);
            }
            self.with_raft(node, |raft| raft.add_replica(descriptor));
        }
        Attempt::Wait
    }

    fn split(
        &mut self,
        id: NodeId,
        view: &MetaState,
        operation: &Operation,
        afterwards: Attempt,
    ) -> Attempt {
        let Some((parent, ShardChange::Split { child, name, slots })) = split_of(&operation.kind)
        else {
            unreachable!("{operation:?} splits no shard");
        };
        if view.shards.contains_key(&child) {
            return afterwards;
        }
        if view.has_ended(parent) || view.has_ended(child) {
            return Attempt::Over(Outcome::RolledBack);
        }
        let Some((leader, record)) = self.inspect(parent) else { return Attempt::Wait };
        if !without(&slots, &record.slots).is_empty() {
            // It is split, if nobody else has any of them: its leader is about to say so.
            let mut others = view.shards.values().filter(|shard| shard.group != parent);
            let are_taken =
                overlap(&slots, &record.slots) || others.any(|shard| overlap(&slots, &shard.slots));
            return match are_taken {
                true => Attempt::Over(Outcome::RolledBack),
                false => Attempt::Wait,
            };
        }
        if operation.cancelled {
            // There is nothing to unfreeze: the epoch alone changes, and a split under way is void.
            let stop = ShardChange::Unfreeze { merge: operation.merge() };
            if self.orders.answer(id, parent, &stop) == Some(Answer::Applied) {
                return Attempt::Over(Outcome::RolledBack);
            }
            self.order(Some(id), leader, &record, &stop);
            return Attempt::Wait;
        }
        if self.settle_members(&record) {
            self.order(None, leader, &record, &ShardChange::Split { child, name, slots });
        }
        Attempt::Wait
    }

    /// Opens a new shard, and brings it to the nodes that it is to be on.
    fn spread_new(
        &mut self,
        id: NodeId,
        view: &MetaState,
        operation: &Operation,
        create: &Create,
    ) -> Attempt {
        let (group, merge) = (create.child, operation.merge());
        if view.shards.get(&group).is_some_and(|shard| shard.is_closed()) {
            self.change_now(id, group, &ShardChange::Unfreeze { merge });
            return Attempt::Wait;
        }
        let nodes = create.nodes.iter().map(|node| node_number(node)).collect();
        match view.has_ended(group) || self.spread(group, &nodes) {
            true => Attempt::Over(Outcome::Done),
            false => Attempt::Wait,
        }
    }

    fn retire(
        &mut self,
        id: NodeId,
        view: &MetaState,
        operation: &Operation,
        delete: &Delete,
    ) -> Attempt {
        let group = delete.group;
        if view.has_ended(group) {
            return Attempt::Over(Outcome::Done);
        }
        let Some((leader, record)) = self.inspect(group) else { return Attempt::Wait };
        if record.phase == Phase::Retired {
            let last = self.nodes[&leader].machine.applied(group).applied.index;
            let last_index = record.shown_index(last);
            // What it took in has ended, too.
            let records = vec![record.encode().into()];
            let _ = self.tell_meta(Change::Observe(Observe { records }));
            let _ = self.tell_meta(Change::EndShard(EndShard {
                group: group.0,
                last_index,
                deletion: None,
            }));
            return Attempt::Wait;
        }
        let change = delete.retirement(operation);
        let undone =
            if operation.cancelled { Answer::Applied } else { Answer::Refused(Refusal::NotEmpty) };
        if self.orders.answer(id, group, &change) == Some(undone) {
            return Attempt::Over(Outcome::RolledBack);
        }
        if self.settle_members(&record) {
            self.order(Some(id), leader, &record, &change);
        }
        Attempt::Wait
    }

    fn merge(
        &mut self,
        id: NodeId,
        view: &MetaState,
        operation: &Operation,
        merging: &Merge,
    ) -> Attempt {
        let Some(&source) = merging.sources.first() else {
            return Attempt::Over(Outcome::Done);
        };
        if view.has_ended(source) {
            let after = Merge { sources: merging.sources[1..].to_vec(), ..merging.clone() };
            return merge_at(&after, merging.step);
        }
        let (target, merge) = (merging.target, operation.merge());
        if view.has_ended(target) {
            return Attempt::Over(Outcome::RolledBack);
        }
        if merging.step == MergeStep::RollBack {
            return match self.undo_merge(id, merge, source, target) {
                Some(Undone::Cancelled)
                    if operation.cancelled || merging.attempt + 1 >= ATTEMPTS =>
                {
                    Attempt::Over(Outcome::RolledBack)
                }
                Some(Undone::Cancelled) => merge_at(
                    &Merge { attempt: merging.attempt + 1, ..merging.clone() },
                    MergeStep::Align,
                ),
                Some(Undone::Merged) | None => Attempt::Wait,
            };
        }
        let Some(into) = self.inspect(target) else { return Attempt::Wait };
        let Some(from) = self.inspect(source) else { return Attempt::Wait };
        match merging.step {
            MergeStep::Prepare => self.prepare(id, (operation, merging), &from, &into),
            MergeStep::Freeze => self.freeze_and_absorb(id, (operation, merging), &from, &into),
            _ if operation.cancelled => Attempt::Over(Outcome::RolledBack),
            _ => {
                let (_, into) = into;
                let nodes = into.membership.voters.values().copied().collect();
                match self.settle_members(&into) && self.spread(source, &nodes) {
                    true => merge_at(merging, MergeStep::Prepare),
                    false => Attempt::Wait,
                }
            }
        }
    }

    /// Bars changes of a merge's target.
    fn prepare(
        &mut self,
        id: NodeId,
        (operation, merging): (&Operation, &Merge),
        (_, from): &Found,
        (at_target, into): &Found,
    ) -> Attempt {
        let merge = operation.merge();
        match into.phase {
            Phase::Prepared { merge: known } if known == merge => {
                return merge_at(merging, MergeStep::Freeze);
            }
            // By a controller that has not heard that the attempt is over.
            Phase::Prepared { merge: earlier } if earlier < merge => {
                let cancel = ShardChange::Cancel { merge: earlier, source: from.group };
                self.order(None, *at_target, into, &cancel);
                return Attempt::Wait;
            }
            _ => {}
        }
        if operation.cancelled || why_no_merge(from, into).is_some() {
            return merge_at(merging, MergeStep::RollBack);
        }
        let nodes = nodes_of(into);
        let are_settled = from.settled_nodes().is_some() && into.settled_nodes().is_some();
        if nodes_of(from) != nodes || !are_settled {
            return merge_at(merging, MergeStep::Align);
        }
        let prepare = ShardChange::Prepare { merge, nodes };
        // An attempt that was ended begins again under another number.
        if self.orders.answer(id, into.group, &prepare) == Some(Answer::Refused(Refusal::Cancelled))
        {
            return merge_at(merging, MergeStep::RollBack);
        }
        // A node without the target's replica would remove the source's before it is taken in there.
        let members = self.progress(into.group);
        if !members.is_empty() && members.iter().all(|member| member.is_caught_up) {
            self.order(Some(id), *at_target, into, &prepare);
        }
        Attempt::Wait
    }

    /// Freezes a merge's source, and has the target take it in once all replicas are frozen.
    fn freeze_and_absorb(
        &mut self,
        id: NodeId,
        (operation, merging): (&Operation, &Merge),
        (at_source, from): &Found,
        (at_target, into): &Found,
    ) -> Attempt {
        let (source, target, merge) = (from.group, into.group, operation.merge());
        if into.absorbed.contains(&source) {
            // The cluster is being told.
            return Attempt::Wait;
        }
        // The most delicate moment: the other may be about to carry it out.
        let wavers = self.chance(self.climate.control_wavers);
        // One that does not look must do no harm.
        let looks = !self.chance(self.climate.control_blind);
        let is_prepared = into.phase == (Phase::Prepared { merge });
        let differ = why_no_merge(from, into).is_some();
        if (!is_prepared && looks) || operation.cancelled || wavers || differ {
            return merge_at(merging, MergeStep::RollBack);
        }
        let (at, record, change) = match from.phase {
            Phase::Serving => {
                let nodes = nodes_of(into);
                (at_source, from, ShardChange::Freeze { merge, target, nodes })
            }
            Phase::Frozen(frozen) if frozen.merge == merge => {
                if !self.all_frozen(from, merge) {
                    return Attempt::Wait;
                }
                let frozen_at = frozen.index;
                (at_target, into, ShardChange::Absorb { merge, source, frozen_at })
            }
            _ => return merge_at(merging, MergeStep::RollBack),
        };
        if let Some(Answer::Refused(_)) = self.orders.answer(id, record.group, &change) {
            return merge_at(merging, MergeStep::RollBack);
        }
        self.order(Some(id), *at, record, &change);
        Attempt::Wait
    }

    /// Whether every replica of a merge's source says that it is frozen.
    fn all_frozen(&self, source: &ShardDescriptor, merge: MergeId) -> bool {
        source.nodes.keys().all(|node| {
            let node = &self.nodes[node];
            let record = node.machine.record(source.group).filter(|_| node.is_at_work());
            record.is_some_and(
                |record| matches!(record.phase, Phase::Frozen(frozen) if frozen.merge == merge),
            )
        })
    }

    /// Undoes a merge: the target's log ends it, and only then the source goes on. `None` as long
    /// as that takes.
    pub(crate) fn undo_merge(
        &mut self,
        sender: NodeId,
        merge: MergeId,
        source: GroupId,
        target: GroupId,
    ) -> Option<Undone> {
        // Whoever takes part in something else by now is through with this merge.
        let is_over = |answer| matches!(answer, Answer::Applied | Answer::Refused(Refusal::Busy));
        let cancel = ShardChange::Cancel { merge, source };
        match self.orders.answer(sender, target, &cancel) {
            Some(Answer::Refused(Refusal::Absorbed)) => return Some(Undone::Merged),
            Some(answer) if is_over(answer) => {}
            _ => {
                self.change_now(sender, target, &cancel);
                return None;
            }
        }
        let unfreeze = ShardChange::Unfreeze { merge };
        if self.orders.answer(sender, source, &unfreeze).is_some_and(is_over) {
            return Some(Undone::Cancelled);
        }
        self.change_now(sender, source, &unfreeze);
        None
    }

    /// Asks for an operation. It is refused while another one is under way with the same shards, and
    /// then mostly not asked for: some storms would ask in nearly every step.
    fn begin(&mut self, request: Request) {
        let sources = match &request {
            Request::Merge { sources, .. } => sources.as_slice(),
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
            self.begin(Request::Split { shard, new_shard });
        }
    }

    /// Sends what was sent for an operation that is over: whoever did may have been behind.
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
            _ => return,
        };
        let (group, change) = pick(&mut self.rng, &changes).clone();
        if let Some((leader, record)) = self.inspect(group) {
            self.order(None, leader, &record, &change);
        }
    }

    /// What a merge that is over asked for, with the number that it had then.
    fn changes_of_merge(&self, operation: u64, merging: &Merge) -> Vec<(GroupId, ShardChange)> {
        let (merge, target) = (MergeId::new(operation, 0, merging.attempt), merging.target);
        let nodes = self.meta.shards.get(&target).map(nodes_of).unwrap_or_default();
        let mut changes = vec![(target, ShardChange::Prepare { merge, nodes: nodes.clone() })];
        // One that was taken in is not there any more.
        let name = merging.source_names.first();
        if let Some(source) = name.and_then(|name| self.meta.shard_named(name).ok()) {
            let source = source.group;
            changes.extend([
                (source, ShardChange::Freeze { merge, target, nodes }),
                (target, ShardChange::Cancel { merge, source }),
                (source, ShardChange::Unfreeze { merge }),
            ]);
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
            self.begin(Request::Merge { shard, sources: vec![source] });
        }
    }

    /// Begins to delete a shard, whatever is in it if `force`.
    pub(crate) fn begin_delete(&mut self) {
        let force = self.chance(0.8);
        if let Some(shard) = self.random_shard().filter(|_| self.has_room()) {
            self.begin(Request::Delete { shard, force });
        }
    }

    /// Begins to make a shard of the slots that nobody owns, if there are such.
    pub(crate) fn begin_create(&mut self) {
        if self.meta.unowned().is_empty() {
            return;
        }
        let mut nodes = BTreeSet::new();
        for _ in 0..self.rng.random_range(1..=3) {
            let node = self.random_node();
            nodes.extend(self.meta.nodes.keys().find(|id| node_number(id) == node).cloned());
        }
        let new_shard = format!("s{}", self.meta.next_group);
        let nodes = nodes.into_iter().collect();
        self.begin(Request::Create { shard: new_shard, nodes });
    }
}
