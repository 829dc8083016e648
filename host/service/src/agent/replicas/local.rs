//! Carries out the orders that change, fence or report on this node's replicas.

use std::{sync::Arc, time::Duration};

use raft_kv_controller::ONLY_PROBES;
use raft_kv_engine::{Refusal, Shard, ShardChange};
use raft_kv_proto::v1::{
    ChangeOrder, Checkpoint, FenceOrder, MemberReport, NodeReport, RefusedSnapshot, ReplicaReport,
    ReportOrder,
};
use raft_kv_storage::{Fence, SnapshotRefusal, folder_bytes};
use raft_kv_topology::meta::META_GROUP;
use raft_lite::{CommandOutcome, Epoch, GroupId, Index, Rejection, ReplicaId, RequestError, Role};
use tokio::{sync::oneshot, task};

use super::leaderships::progress;
use crate::{agent::orders::off_thread, part::part};

/// The time that a switch has to enter the log, once its shard has no locks.
const DRAINED_FOR: Duration = Duration::from_secs(1);

part! {
    /// This node's replicas, as orders reach them.
    pub(crate) struct Replicas {
        uses raft, network, machine, metrics, info, meta, routing, gate;
    }
}

impl Replicas {
    /// A switch that locks prevent is proposed again while the shard takes no new ones.
    pub(crate) async fn change_here(
        &self,
        order: ChangeOrder,
    ) -> Result<CommandOutcome, RequestError> {
        let outcome = self.propose_change(order.clone()).await?;
        let is_busy =
            matches!(&outcome, CommandOutcome::Failed(it) if it.code == Refusal::Busy as u32);
        // Only locks make a shard that may change too busy for a switch.
        let meets_locks = is_busy
            && matches!(ShardChange::decode(&order.change), Ok(ShardChange::Activate { .. }))
            && self.machine.shard(GroupId(order.group)).is_some_and(|it| it.record().may_change());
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
    pub(crate) async fn fence_here(&self, order: FenceOrder) -> Result<(), RequestError> {
        let FenceOrder { group, replica, reason, differed_at } = order;
        let (group, replica) = (GroupId(group), ReplicaId(replica));
        let fence = Fence { replica, reason, differed_at: differed_at.map(Index) };
        self.machine.fences().note(group, &fence);
        self.raft.halt(group, replica, &fence.reason);
        let machine = Arc::clone(&self.machine);
        off_thread(move || machine.fences().store(group, &fence)).await
    }

    pub(crate) async fn flush_here(&self) -> Result<(), RequestError> {
        let storage = Arc::clone(self.machine.storage());
        off_thread(move || storage.flush()).await
    }

    pub(crate) async fn look_here(&self, group: GroupId) -> Result<ReplicaReport, RequestError> {
        let route = self.routing.route_of(group)?;
        if !self.raft.leads_settled(group) {
            let leader =
                self.routing.leader_of(&route).filter(|leader| *leader != self.info.number);
            return Err(RequestError::NotLeader { leader });
        }
        let progress = progress(&self.raft, group).await?;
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
    pub(crate) async fn report(&self, order: ReportOrder) -> Result<NodeReport, RequestError> {
        let folder = self.info.data_folder.clone();
        let size = task::spawn_blocking(move || folder_bytes(&folder)).await;
        let replicas = match (order.without_replicas, order.keyspace) {
            (true, _) => Vec::new(),
            (false, None) => self.machine.replicas(),
            (false, Some(id)) => {
                self.machine.replicas_where(|it| it.keyspace.id.0 == id || it.group == META_GROUP)
            }
        };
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
            plugin_warning: tally
                .warning()
                .or_else(|| tally.has_only_probes().then(|| ONLY_PROBES.to_owned()))
                .unwrap_or_default(),
            commit_index: 0,
            last_index: 0,
            time_ms: shard.applied().time_ms,
        }
    }

    /// The state of this node's replica, whether it leads or not.
    pub(crate) fn look_anywhere(&self, group: GroupId) -> Option<ReplicaReport> {
        let shard = self.machine.shard(group);
        let log = self.raft.log_state(group);
        shard.map(|shard| ReplicaReport {
            commit_index: log.map_or(0, |log| log.hard_state.commit.0),
            last_index: log.map_or(0, |log| log.last.index.0),
            ..self.replica_report(&shard)
        })
    }
}

fn checkpoint((index, state_hash): (u64, u64)) -> Checkpoint {
    Checkpoint { index, state_hash }
}
