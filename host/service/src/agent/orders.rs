//! Executes orders from other nodes, and sends orders to them.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use raft_kv_controller::{ChangeOutcome, Look};
use raft_kv_engine::{Refusal, Shard, ShardChange};
use raft_kv_pacing::Backoff;
use raft_kv_peer::{Call, outcome_from_wire, outcome_to_wire, reply_to};
use raft_kv_proto::v1::{
    ActivityOrder, BacklogOrder, CatchUpOrder, ChangeOrder, Checkpoint, CutOrder, FenceOrder,
    FlushOrder, FoundOrder, HistoryOrder, LevelOrder, LocksOrder, LookOrder, MemberReport,
    MoveAnswer, MoveOrder, NodeReport, Order, OrderResponse, OutboxOrder, PluginLogOrder,
    QueryOrder, RecallOrder, RefusedSnapshot, ReplicaReport, ReportOrder, RoomOrder, TransferOrder,
    WaitOrder, ZoneTable, order::Kind,
};
use raft_kv_storage::{Fence, ShardDescriptor, SnapshotRefusal, folder_bytes};
use raft_kv_topology::transaction::SWITCH_MEETS_LOCKS;
use raft_lite::{
    CommandOutcome, Epoch, GroupId, Index, NodeId, Rejection, ReplicaId, RequestError, Role,
};
use tokio::{sync::oneshot, task};

use super::{NodeAgent, inspect, members, replicas};

/// Delay between attempts to find the leader.
const PAUSE: Duration = Duration::from_millis(20);
/// The time that a switch has to enter the log, once its shard has no locks.
const DRAINED_FOR: Duration = Duration::from_secs(1);

impl NodeAgent {
    /// Executes an order from any node, including this one.
    pub fn carry_out(&self, order: Order) -> BoxFuture<'_, Result<OrderResponse, RequestError>> {
        // Boxed, because this large future is embedded in many others.
        Box::pin(self.carry_out_kind(order))
    }

    async fn carry_out_kind(&self, order: Order) -> Result<OrderResponse, RequestError> {
        let nothing = || RequestError::Refused("it is an order this version does not know".into());
        match order.kind.ok_or_else(nothing)? {
            Kind::Report(order) => self.report(order).await.map(ReportOrder::respond),
            Kind::Change(order) => {
                self.change_here(order).await.map(outcome_to_wire).map(ChangeOrder::respond)
            }
            Kind::Zones(table) => self.merge_zones(table).await.map(ZoneTable::respond),
            Kind::Move(order) => {
                let route = self.routing.route_of(GroupId(order.group))?;
                let moved = self.move_step(&route, &order).await?;
                Ok(MoveOrder::respond(MoveAnswer { done: moved.done, message: moved.message }))
            }
            Kind::Found(order) => replicas::found_here(self, order).await.map(FoundOrder::respond),
            Kind::Query(order) => self.reads.answer_queries(order).await.map(QueryOrder::respond),
            Kind::Recall(order) => self.reads.answer_recall(order).await.map(RecallOrder::respond),
            Kind::Room(order) => self.writes.answer_room(order).await.map(RoomOrder::respond),
            Kind::Cut(order) => Ok(CutOrder::respond(self.cut_here(order).await)),
            Kind::Wait(order) => self.reads.wait_here(order).await.map(WaitOrder::respond),
            Kind::Flush(_) => self.flush_here().await.map(FlushOrder::respond),
            Kind::Transfer(TransferOrder { group, to }) => {
                let route = self.routing.route_of(GroupId(group))?;
                self.transfer_here(&route, &to).await.map(drop).map(TransferOrder::respond)
            }
            Kind::Look(LookOrder { group, anywhere: false }) => {
                self.look_here(GroupId(group)).await.map(Some).map(LookOrder::respond)
            }
            Kind::Look(LookOrder { group, anywhere: true }) => {
                let shard = self.machine.shard(GroupId(group));
                let log = self.raft.log_state(GroupId(group));
                Ok(LookOrder::respond(shard.map(|shard| ReplicaReport {
                    commit_index: log.map_or(0, |log| log.hard_state.commit.0),
                    last_index: log.map_or(0, |log| log.last.index.0),
                    ..self.replica_report(&shard)
                })))
            }
            Kind::TrySwitch(order) => self.revive_and_try(order).await,
            Kind::Level(order) => members::level_here(self, order).await.map(LevelOrder::respond),
            Kind::CatchUp(order) => {
                replicas::catch_up_here(self, order).await.map(CatchUpOrder::respond)
            }
            Kind::Activity(_) => Ok(ActivityOrder::respond(inspect::activity_here(self))),
            Kind::History(_) => Ok(HistoryOrder::respond(self.history_here())),
            Kind::PluginLog(order) => Ok(PluginLogOrder::respond(inspect::log_here(self, &order))),
            Kind::Outbox(order) => self.search_outbox_here(order).await.map(OutboxOrder::respond),
            Kind::Backlog(_) => {
                Ok(BacklogOrder::respond(task::block_in_place(|| self.backlog_here())))
            }
            Kind::Locks(order) => Ok(LocksOrder::respond(self.locks_here(&order))),
            Kind::Fence(order) => self.fence_here(order).await.map(FenceOrder::respond),
        }
    }

    /// Sends an order to a node, which may be this one.
    pub(super) async fn order(
        &self,
        node: NodeId,
        order: Order,
    ) -> Result<OrderResponse, RequestError> {
        if node == self.info.number {
            return self.carry_out(order).await;
        }
        self.network.order(node, order).await
    }

    /// Sends an order to a group's leader. Retries only if the order certainly had no effect.
    pub(crate) async fn call_leader<C: Call>(
        &self,
        group: GroupId,
        order: C,
        within: Duration,
    ) -> Result<C::Reply, RequestError> {
        reply_to::<C>(self.order_leader(group, order.into_order(), within).await?)
    }

    /// Like `call_leader`, for an order of any kind.
    pub(super) fn order_leader(
        &self,
        group: GroupId,
        order: Order,
        within: Duration,
    ) -> BoxFuture<'_, Result<OrderResponse, RequestError>> {
        Box::pin(self.find_leader_and_order(group, order, within))
    }

    async fn find_leader_and_order(
        &self,
        group: GroupId,
        order: Order,
        within: Duration,
    ) -> Result<OrderResponse, RequestError> {
        let deadline = Instant::now() + within;
        let mut backoff = Backoff::constant(PAUSE);
        let mut hint = None;
        loop {
            let route = self.routing.route_of(group)?;
            let target = hint.take().or_else(|| self.routing.leader_of(&route)).or_else(|| {
                let nodes = route.nodes.iter().copied();
                self.network.any_of(nodes)
            });
            let error = match target {
                None => RequestError::NotLeader { leader: None },
                Some(node) => match self.order(node, order.clone()).await {
                    Ok(response) => {
                        self.routing.note_leader(&route, Some(node));
                        return Ok(response);
                    }
                    Err(error) => error,
                },
            };
            match &error {
                RequestError::NotLeader { leader } => hint = *leader,
                RequestError::Unavailable(_) => {}
                RequestError::OutcomeUnknown(_) => {
                    route.forget_leader();
                    return Err(error);
                }
                _ => return Err(error),
            }
            route.forget_leader();
            if Instant::now() >= deadline {
                return Err(error);
            }
            if hint.is_none() || hint == target {
                hint = None;
                backoff.wait().await;
            }
        }
    }

    /// A shard's state as its leader reports it.
    pub(crate) async fn look(
        &self,
        group: GroupId,
        within: Duration,
    ) -> Result<Look, RequestError> {
        let order = LookOrder { group: group.0, anywhere: false };
        let report = self.call_leader(group, order, within).await?;
        let strange = || RequestError::Unavailable("its leader's answer makes no sense".to_owned());
        report.and_then(Look::of).ok_or_else(strange)
    }

    /// Changes a shard that was at `epoch`. An outcome that is unknown is an error.
    pub(crate) async fn change_shard(
        &self,
        group: GroupId,
        epoch: Epoch,
        change: &ShardChange,
        within: Duration,
    ) -> Result<ChangeOutcome, RequestError> {
        let order = ChangeOrder { group: group.0, epoch: epoch.0, change: change.encode() };
        let outcome = match self.call_leader(group, order, within).await {
            Err(RequestError::Refused(reason)) => {
                tracing::debug!(group = group.0, "a change is refused: {reason}");
                return Ok(ChangeOutcome::StaleEpoch);
            }
            outcome => outcome?,
        };
        let strange = |what: &str| RequestError::OutcomeUnknown(format!("its answer {what}"));
        match outcome_from_wire(outcome).ok_or_else(|| strange("is missing"))? {
            CommandOutcome::Applied(record) => {
                let record = ShardDescriptor::decode(&record).map_err(|error| strange(&error))?;
                Ok(ChangeOutcome::Applied(Box::new(record)))
            }
            CommandOutcome::Failed(failure) => match Refusal::from_number(failure.code) {
                Some(refusal) => Ok(ChangeOutcome::Refused(refusal, failure.message)),
                None => Err(strange("makes no sense")),
            },
            CommandOutcome::Rejected(_) => Ok(ChangeOutcome::StaleEpoch),
        }
    }

    /// A switch that locks prevent is proposed again while the shard takes no new ones.
    async fn change_here(&self, order: ChangeOrder) -> Result<CommandOutcome, RequestError> {
        let outcome = self.propose_change(order.clone()).await?;
        let meets_locks = matches!(&outcome, CommandOutcome::Failed(failure)
            if failure.code == Refusal::Busy as u32 && failure.message == SWITCH_MEETS_LOCKS);
        let (drain, groups) = (rand::random(), [GroupId(order.group)].into());
        if !meets_locks || self.gate.drain_locks(drain, groups, DRAINED_FOR).await.is_err() {
            return Ok(outcome);
        }
        let outcome = self.propose_change(order).await;
        self.gate.end_drain(drain);
        outcome
    }

    async fn propose_change(&self, order: ChangeOrder) -> Result<CommandOutcome, RequestError> {
        let ChangeOrder { group, epoch, change } = order;
        let (sender, receiver) = oneshot::channel();
        // The receiver may have given up.
        let reply = Box::new(move |result| drop(sender.send(result)));
        self.raft.change_group(GroupId(group), Epoch(epoch), change, reply);
        let outcomes = receiver.await.unwrap_or(Err(RequestError::Stopping))?;
        let none = CommandOutcome::Rejected(Rejection::StaleEpoch);
        Ok(outcomes.into_iter().next().unwrap_or(none))
    }

    /// Quarantines a replica permanently: halts it first, then persists the fence.
    async fn fence_here(&self, order: FenceOrder) -> Result<(), RequestError> {
        let FenceOrder { group, replica, reason, differed_at } = order;
        let (group, replica) = (GroupId(group), ReplicaId(replica));
        let fence = Fence { replica, reason, differed_at: differed_at.map(Index) };
        self.machine.fences().note(group, &fence);
        self.raft.halt(group, replica, &fence.reason);
        let machine = Arc::clone(&self.machine);
        off_thread(move || machine.fences().store(group, &fence)).await
    }

    async fn flush_here(&self) -> Result<(), RequestError> {
        let storage = Arc::clone(self.machine.storage());
        off_thread(move || storage.flush()).await
    }

    async fn look_here(&self, group: GroupId) -> Result<ReplicaReport, RequestError> {
        let route = self.routing.route_of(group)?;
        if !self.raft.leads_settled(group) {
            let leader =
                self.routing.leader_of(&route).filter(|leader| *leader != self.info.number);
            return Err(RequestError::NotLeader { leader });
        }
        let progress = self.progress(&route).await?;
        let shard = self.machine.shard(group);
        let shard = shard.ok_or(RequestError::NotLeader { leader: None })?;
        let members = progress.into_iter().map(|p| MemberReport {
            replica: p.replica.0,
            node: p.node.0,
            is_voter: p.is_voter,
            is_caught_up: p.is_caught_up,
        });
        Ok(ReplicaReport { members: members.collect(), ..self.replica_report(&shard) })
    }

    /// Reports this node's replicas and disks. Reads the data folder: not for a hot path.
    async fn report(&self, order: ReportOrder) -> Result<NodeReport, RequestError> {
        let folder = self.info.data_folder.clone();
        let size = task::spawn_blocking(move || folder_bytes(&folder)).await;
        let replicas = self.machine.replicas();
        let disks = self.metrics.disks();
        let refused = |SnapshotRefusal { group, replica, bytes, reason }| RefusedSnapshot {
            group,
            replica,
            bytes,
            reason,
        };
        let whole = || NodeReport {
            version: raft_kv_text::build::VERSION.to_owned(),
            disk_usage_bytes: size.unwrap_or(0),
            disk_free_bytes: disks.free_bytes,
            disk_full: disks.is_nearly_full,
            disk_room_bytes: disks.replica_room_bytes,
            state_room_bytes: Some(disks.state_room_bytes),
            refused_snapshots: self.machine.refused_snapshots().into_iter().map(refused).collect(),
            snapshot_bytes_received: self.network.received_bytes(),
            replicas: replicas.iter().map(|shard| self.replica_report(shard)).collect(),
            replicas_digest: None,
            folder: self.network.folder().0,
        };
        // The replicas' sizes are looked up in files.
        Ok(task::block_in_place(|| whole().answering(order)))
    }

    fn replica_report(&self, shard: &Shard) -> ReplicaReport {
        let record = shard.record();
        let status = self.raft.status(record.group);
        let leads = status.as_ref().is_some_and(|status| status.role == Role::Leader);
        let table = self.routing.table();
        let route = table.group(record.group);
        let tally = shard.tally();
        let has_quota = self
            .meta
            .copy()
            .keyspaces
            .get(&record.keyspace.id)
            .is_some_and(|row| row.quota.max_bytes != 0);
        // Read after the status: a fence's index is noted before the replica halts.
        let differed_at = self.machine.fences().differed_at(record.group, record.local.replica);
        ReplicaReport {
            record: record.encode().into(),
            leads: leads && self.raft.leads_settled(record.group),
            leader: self.raft.leader(record.group).map_or(0, |node| node.0),
            applied_index: shard.applied().applied.index.0,
            bytes: self.machine.storage().approximate_bytes(&record.slots),
            data_bytes: self.machine.data_bytes(shard, has_quota),
            operations: route.map_or(0, |route| route.metrics.answered()),
            disputed: status.as_ref().is_some_and(|status| status.disputed),
            halted: status.and_then(|status| status.halted).unwrap_or_default(),
            differed_at: differed_at.map(|index| index.0),
            members: Vec::new(),
            checkpoints: shard.checkpoints().into_iter().map(checkpoint).collect(),
            plugin_faults: tally.faults(),
            plugin_commands: tally.commands() + tally.queries(),
            plugin_refusals: tally.refusals(),
            plugin_first_fault: tally.first_fault().to_owned(),
            wake_fault_age_ms: tally.last_wake_fault_at().map(|at| at.elapsed().as_millis() as u64),
            plugin_regression: tally.regression().unwrap_or_default(),
            plugin_warning: tally.warning().unwrap_or_default(),
            commit_index: 0,
            last_index: 0,
            time_ms: shard.applied().time_ms,
        }
    }
}

/// Does work that waits for the disk on a blocking thread. It runs to its end even if the future is
/// dropped.
pub(super) async fn off_thread<E: ToString>(
    work: impl FnOnce() -> Result<(), E> + Send + 'static,
) -> Result<(), RequestError> {
    let done = task::spawn_blocking(|| work().map_err(|error| error.to_string())).await;
    done.unwrap_or_else(|error| Err(error.to_string())).map_err(RequestError::Unavailable)
}

fn checkpoint((index, state_hash): (u64, u64)) -> Checkpoint {
    Checkpoint { index, state_hash }
}
