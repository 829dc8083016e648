//! The steps of all operations but merges.

use std::{collections::BTreeSet, time::Instant};

use raft_kv_proto::v1::{MoveOrder, order::Kind};
use raft_lite::{GroupId, NodeId, ReplicaId};

use super::{Attempt, FIND_WITHIN, failed};
use crate::{
    failpoint,
    machine::{Refusal, ShardChange},
    meta::{Change, EndShard, MetaState, Observe, Operation, OperationStep, TaskKind},
    service::{
        Service, ServiceError,
        moves::Move,
        orders::{self, ChangeOutcome},
    },
    storage::{MergeId, Phase, ShardRecord, node_number, overlap, without},
};

impl Service {
    /// One attempt of an operation's next step, which it came to at `since`.
    pub(super) async fn attempt(
        &self,
        copy: &MetaState,
        operation: &Operation,
        since: Instant,
    ) -> Result<Attempt, ServiceError> {
        match operation.step() {
            OperationStep::Begin => Attempt::undone("it has no first step"),
            OperationStep::Found => self.found(copy, operation).await,
            OperationStep::Split => self.split(copy, operation).await,
            OperationStep::Move => self.move_replicas(copy, operation).await,
            OperationStep::Align
            | OperationStep::Prepare
            | OperationStep::Freeze
            | OperationStep::Absorb
            | OperationStep::RollBack => self.merge(copy, operation, since).await,
            OperationStep::Retire => self.retire(copy, operation).await,
            OperationStep::Drain => self.drain(copy, operation).await,
            OperationStep::Spread => self.spread(copy, operation).await,
            OperationStep::Activate => self.activate_next(copy, operation).await,
            OperationStep::Watch => self.watch_canary(copy, operation).await,
            OperationStep::Revert => self.revert_next(copy, operation).await,
            OperationStep::Expel | OperationStep::Readmit => {
                self.rebuild(copy, operation, since).await
            }
            OperationStep::Leave => self.leave(copy, operation).await,
            OperationStep::Refound => self.refound(copy, operation).await,
            OperationStep::Respread => self.respread(copy, operation).await,
        }
    }

    /// Has the first replica of a new shard made. It serves nobody before the cluster
    /// knows of it.
    async fn found(
        &self,
        copy: &MetaState,
        operation: &Operation,
    ) -> Result<Attempt, ServiceError> {
        let known = copy.shards.get(&GroupId(operation.child));
        if known.is_some_and(|known| !known.is_closed() || !operation.is_undone()) {
            // On record before it is opened: what may have taken writes can not be undone.
            return Ok(Attempt::Next(OperationStep::Move));
        }
        if operation.is_undone() {
            // With that the shard ends, wherever it is.
            return Attempt::undone(operation.why_undone());
        }
        let Some(node) = operation.task.nodes.first() else {
            return Attempt::undone("there is no node to put it on");
        };
        let entry = copy.node_named(node)?;
        let number = node_number(node);
        let plugin = copy.user_shards().next().map_or(self.default_plugin, |shard| shard.plugin);
        let record = copy.to_be_founded(operation, node, plugin);
        self.order(number, orders::found(&record, entry.folder)).await.map_err(failed)?;
        Attempt::wait(format!("node {node} is making the first replica"))
    }

    /// Has a new shard take commands.
    async fn open(&self, group: GroupId, merge: MergeId) -> Result<Attempt, ServiceError> {
        failpoint::hit("create-open").await;
        let look = self.look(group, FIND_WITHIN).await.map_err(failed)?;
        if look.record.is_closed() {
            let (epoch, open) = (look.record.epoch, ShardChange::Unfreeze { merge });
            self.change_shard(group, epoch, &open, FIND_WITHIN).await.map_err(failed)?;
        }
        Attempt::wait("the cluster is being told of the new shard")
    }

    async fn split(
        &self,
        copy: &MetaState,
        operation: &Operation,
    ) -> Result<Attempt, ServiceError> {
        let (parent, child) = (GroupId(operation.group), GroupId(operation.child));
        if copy.shards.contains_key(&child) {
            return match operation.task.kind() {
                TaskKind::Create => Ok(Attempt::Next(OperationStep::Move)),
                _ => Attempt::done(),
            };
        }
        let look = self.look(parent, FIND_WITHIN).await.map_err(failed)?;
        let slots = operation.slot_ranges();
        let still_owns = without(&slots, &look.record.slots).is_empty();
        // A split that was undone may have taken effect late, and have taken them.
        let mut others = copy.shards.values().filter(|shard| shard.group != parent);
        let are_taken = overlap(&slots, &look.record.slots)
            || others.any(|shard| overlap(&slots, &shard.slots));
        if !still_owns && are_taken {
            return Attempt::undone("the shard does not own these slots any more");
        }
        if !still_owns {
            // It is split: its leader is about to say so.
            return Attempt::wait("the new shard is coming into service");
        }
        if operation.cancelled {
            return self.cancelled_at(&look.record).await;
        }
        if look.record.settled_nodes().is_none() {
            return Attempt::wait("the shard's replicas are changing");
        }
        self.flush_nodes(&look.record).await;
        failpoint::hit("split").await;
        let name = operation.task.new_shard.clone();
        let split = ShardChange::Split { child, name, slots };
        let epoch = look.record.epoch;
        match self.change_shard(parent, epoch, &split, FIND_WITHIN).await.map_err(failed)? {
            ChangeOutcome::Applied(_) => Attempt::wait("the new shard is coming into service"),
            ChangeOutcome::StaleEpoch => Attempt::wait("the shard changed meanwhile"),
            // These stay so, whatever is waited for.
            ChangeOutcome::Refused(refusal @ (Refusal::WrongSlots | Refusal::OldGroup), _) => {
                Attempt::undone(refusal.to_string())
            }
            ChangeOutcome::Refused(refusal, _) => Attempt::wait(refusal.to_string()),
        }
    }

    /// An operation is undone that has not changed a shard, and never will.
    async fn cancelled_at(&self, record: &ShardRecord) -> Result<Attempt, ServiceError> {
        match self.stop_changes(record).await? {
            true => Attempt::undone("it was cancelled"),
            false => Attempt::wait("the shard changed meanwhile"),
        }
    }

    /// Makes sure that a change of a shard which is on its way in the log, or to it, comes to nothing:
    /// the shard stays as `record` says. False if it has changed already.
    pub(super) async fn stop_changes(&self, record: &ShardRecord) -> Result<bool, ServiceError> {
        // There is nothing to unfreeze: the epoch alone changes, unless no change is possible anyway. It is
        // no merge's, so that none which another operation is at comes to its end.
        let stop = ShardChange::Unfreeze { merge: MergeId::default() };
        let stopped = self.change_shard(record.group, record.epoch, &stop, FIND_WITHIN).await;
        Ok(!matches!(stopped.map_err(failed)?, ChangeOutcome::StaleEpoch))
    }

    /// Has all nodes of a shard bring their state to the disk, so that the change which
    /// follows, which has to, is quick.
    pub(super) async fn flush_nodes(&self, record: &ShardRecord) {
        let nodes = record.nodes.keys().copied();
        let flushes = nodes.map(|node| self.order(node, orders::flush()));
        // Those that can not be reached make the change slower, if anything.
        futures::future::join_all(flushes).await;
    }

    async fn move_replicas(
        &self,
        copy: &MetaState,
        operation: &Operation,
    ) -> Result<Attempt, ServiceError> {
        let task = &operation.task;
        let node = |node: &String| Some(node.clone()).filter(|node| !node.is_empty());
        let (group, wanted) = match task.kind() {
            TaskKind::Create => {
                let group = GroupId(operation.child);
                let Some(shard) = copy.shards.get(&group) else {
                    return Attempt::undone("the shard is gone");
                };
                if shard.is_closed() {
                    return self.open(group, operation.merge()).await;
                }
                match next_spread(shard, &task.nodes) {
                    Some(wanted) => (group, wanted),
                    None => return Attempt::done(),
                }
            }
            _ => {
                let wanted = Move { from: node(&task.from), to: node(&task.to) };
                (GroupId(operation.group), wanted)
            }
        };
        let Some(shard) = copy.shards.get(&group) else {
            return Attempt::undone("the shard is gone");
        };
        if operation.is_undone() {
            let reason = match task.kind() {
                TaskKind::Create => {
                    let (why, name) = (operation.why_undone(), &shard.name);
                    let nodes = shard.node_ids(&shard.membership.voters).join(", ");
                    format!("{why}; shard {name} stays, on {nodes}")
                }
                _ => operation.why_undone().to_owned(),
            };
            return self.undo_move(copy, shard, wanted, &reason).await;
        }
        failpoint::hit("migrate").await;
        let is_coming = |(_, on): (&ReplicaId, &NodeId)| {
            wanted.to.as_ref().is_some_and(|to| node_number(to) == *on)
        };
        if shard.membership.learners.iter().any(is_coming) {
            failpoint::hit("migrate-learner").await;
        }
        match self.move_once(group, &wanted).await? {
            None if task.kind() == TaskKind::Create => Attempt::wait("the shard's replicas spread"),
            None => {
                failpoint::hit("migrate-moved").await;
                Attempt::done()
            }
            Some(message) => Attempt::wait(message),
        }
    }

    /// Takes back a move that has not come to give its new replica a vote.
    pub(super) async fn undo_move(
        &self,
        copy: &MetaState,
        shard: &ShardRecord,
        wanted: Move,
        reason: &str,
    ) -> Result<Attempt, ServiceError> {
        // Without a leader what the cluster knows has to do.
        let look = self.look(shard.group, FIND_WITHIN).await.ok();
        let shard = look.as_ref().map_or(shard, |look| &look.record);
        let coming =
            wanted.to.as_deref().and_then(|to| shard.membership.replica_on(node_number(to)));
        match coming {
            Some(replica) if shard.membership.voters.contains_key(&replica) => {
                // Too late: it is completed.
                let message = self.move_once(shard.group, &wanted).await?;
                if copy.nodes.contains_key(wanted.to.as_deref().unwrap_or_default()) {
                    return match message {
                        None => Attempt::done(),
                        Some(message) => Attempt::wait(message),
                    };
                }
                Attempt::wait("the shard's replicas are changing")
            }
            Some(_) => {
                let back = Move { from: wanted.to, to: None };
                match self.move_once(shard.group, &back).await? {
                    None => Attempt::undone(reason),
                    Some(message) => Attempt::wait(message),
                }
            }
            None => Attempt::undone(reason),
        }
    }

    /// One step of a move at the shard's leader; what it waits for, or nothing if it is
    /// done and meta has the shard's new record.
    pub(super) async fn move_once(
        &self,
        group: GroupId,
        wanted: &Move,
    ) -> Result<Option<String>, ServiceError> {
        let order = MoveOrder {
            group: group.0,
            from: wanted.from.clone().unwrap_or_default(),
            to: wanted.to.clone().unwrap_or_default(),
        };
        let response = self.order_leader(group, Kind::Move(order), FIND_WITHIN).await;
        let answer = response.map_err(failed)?.r#move.unwrap_or_default();
        if !answer.done {
            return Ok(Some(answer.message));
        }
        let look = self.look(group, FIND_WITHIN).await.map_err(failed)?;
        self.publish_record(&look.record).await?;
        Ok(None)
    }

    /// Gives meta a shard's record unless it has it. The shard's leader does so too, but possibly
    /// after the operation has ended, and the next request would then go by the old record.
    pub(super) async fn publish_record(&self, record: &ShardRecord) -> Result<(), ServiceError> {
        let known = self.copy.borrow().shards.get(&record.group).map(|known| known.epoch);
        if known.is_some_and(|epoch| epoch < record.epoch) {
            let records = vec![record.encode().into()];
            self.tell_meta(Change::Observe(Observe { records })).await?;
        }
        Ok(())
    }

    async fn retire(
        &self,
        copy: &MetaState,
        operation: &Operation,
    ) -> Result<Attempt, ServiceError> {
        let group = GroupId(operation.group);
        if copy.has_ended(group) {
            return Attempt::done();
        }
        failpoint::hit("delete").await;
        let look = self.look(group, FIND_WITHIN).await.map_err(failed)?;
        if look.record.phase == Phase::Retired {
            failpoint::hit("delete-end").await;
            // What it took in has ended, too.
            let records = vec![look.record.encode().into()];
            self.tell_meta(Change::Observe(Observe { records })).await?;
            let end = EndShard { group: group.0, last_index: look.last_index, deletion: None };
            self.tell_meta(Change::EndShard(end)).await?;
            failpoint::hit("delete-ended").await;
            return Attempt::done();
        }
        let (epoch, change) = (look.record.epoch, operation.retirement());
        match self.change_shard(group, epoch, &change, FIND_WITHIN).await.map_err(failed)? {
            ChangeOutcome::Applied(_) if operation.cancelled => Attempt::undone("it was cancelled"),
            ChangeOutcome::Applied(_) | ChangeOutcome::StaleEpoch => {
                Attempt::wait("the shard is being retired")
            }
            ChangeOutcome::Refused(Refusal::NotEmpty, _) => {
                let name = &operation.task.shard;
                Attempt::undone(format!(
                    "shard {name} is not empty: delete it with force to lose its data"
                ))
            }
            ChangeOutcome::Refused(refusal, _) => Attempt::wait(refusal.to_string()),
        }
    }

    /// Whether a node is this one, or there is a connection to it.
    pub(in crate::service) fn is_reachable(&self, node: &str) -> bool {
        let number = node_number(node);
        number == self.info.number || self.network.any_of([number].into_iter()).is_some()
    }
}

/// The next move that brings a shard's replicas to these nodes, if one is missing.
pub(super) fn next_spread(shard: &ShardRecord, nodes: &[String]) -> Option<Move> {
    let wanted: BTreeSet<&str> = nodes.iter().map(String::as_str).collect();
    let there: BTreeSet<&str> = shard.nodes.values().map(String::as_str).collect();
    let is_voter = |node: &str| {
        let number = node_number(node);
        shard.membership.voters.values().any(|on| *on == number)
    };
    let owned = |node: &&str| (*node).to_owned();
    let extra = there.difference(&wanted).next().map(owned);
    let missing = wanted.difference(&there).next().map(owned);
    // One that was begun comes first.
    let begun = there.intersection(&wanted).find(|node| !is_voter(node)).map(owned);
    match (extra, begun.or(missing)) {
        (None, None) => None,
        (from, to) => Some(Move { from, to }),
    }
}
