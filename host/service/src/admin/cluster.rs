//! The cluster as a whole: its nodes, shards and operations.

mod existing;
mod operation;
mod view;
mod zones;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use raft_kv_controller::{Observed, Rebuilds};
use raft_kv_proto::v1::{ReplicaReport, TransferOrder};
use raft_kv_sandbox::ModuleHash;
use raft_kv_storage::{PluginId, ShardDescriptor, ShardRecord, node_number};
use raft_kv_topology::{
    Keyspace, KeyspaceId,
    meta::{
        Begin, Change, CreateRequest, META_GROUP, META_NAME, MetaState, Operation, OperationId,
        Origin, PutNode, REPLICAS, RebuildShardRequest, Request, SplitRequest, check_node_id,
    },
};
use raft_lite::{GroupId, NodeId};

use super::{
    AdminFront, SwitchOptions,
    keyspace::check_name,
    placement::no_room,
    readiness::{UnavailableShard, why_unavailable},
    status::Slots,
};
use crate::{
    ServiceError, agent::survey, caller, meta_client::AdminCall, plugins::Plugin,
    view::keyspace_name,
};
use operation::{done_at_once, operation_view, receipt_view, with_user};

pub(super) use operation::{WITHHELD, may_read};
pub use view::{
    ClusterView, FailedReplica, KeyspaceView, NodeView, OperationView, PluginConfig, ShardView,
    ZoneView,
};
pub(super) use zones::zone_views;

/// Time allowed for a node to learn of an operation started on another node.
const KNOWN_WITHIN: Duration = Duration::from_secs(2);
/// Timeout for finding the current leader in a leader transfer.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(8);

impl AdminFront {
    /// The cluster as it is now. Asks all nodes: not for a hot path.
    pub async fn cluster_view(&self) -> ClusterView {
        let keeper = self.level();
        let (reports, level) = tokio::join!(self.agent.reports(), keeper.view());
        let copy = self.meta.copy().clone();
        let mut replicas: BTreeMap<GroupId, Vec<(NodeId, ReplicaReport)>> = BTreeMap::new();
        let mut leads: BTreeMap<&str, u32> = BTreeMap::new();
        // Working replicas that have applied enough of their log to know that they are voters.
        let mut voters = BTreeSet::new();
        for (node, report) in &reports {
            for replica in &report.replicas {
                let Ok(record) = ShardRecord::decode(&replica.record) else { continue };
                if replica.leads && record.group != META_GROUP {
                    *leads.entry(node).or_default() += 1;
                }
                if replica.halted.is_empty()
                    && record.membership.voters.contains_key(&record.local.replica)
                {
                    voters.insert((record.group, record.local.replica));
                }
                let of_group = replicas.entry(record.group).or_default();
                of_group.push((node_number(node), replica.clone()));
            }
        }
        let meta = copy.shards.get(&META_GROUP);
        let zones = self.meta.zones();
        let node = |(id, entry): (&String, &raft_kv_topology::meta::NodeEntry)| {
            let report = reports.get(id);
            let votes = |shard: &ShardDescriptor| {
                let replica = shard.membership.replica_on(node_number(id));
                replica.is_some_and(|replica| voters.contains(&(shard.group, replica)))
            };
            NodeView {
                node_id: id.clone(),
                address: entry.address.clone(),
                state: if report.is_some() { "up" } else { "down" },
                draining: entry.draining,
                catching_up: report.is_some() && !copy.shards_on(id).all(votes),
                meta: meta.is_some_and(|meta| meta.nodes.values().any(|on| on == id)),
                replicas: copy.shards_on(id).filter(|s| s.group != META_GROUP).count() as u32,
                leaders: leads.get(id.as_str()).copied().unwrap_or(0),
                disk_usage_bytes: report.map_or(0, |report| report.disk_usage_bytes),
                disk_free_bytes: report.map_or(0, |report| report.disk_free_bytes),
                disk_room_bytes: report.and_then(|report| report.state_room_bytes),
                version: report.map(|report| report.version.clone()).unwrap_or_default(),
                zone: zones.of(id).map(str::to_owned),
            }
        };
        let none = Vec::new();
        let shard = |shard: &ShardDescriptor| {
            self.shard_view(&copy, shard, replicas.get(&shard.group).unwrap_or(&none))
        };
        let shards: Vec<ShardView> = copy.user_shards().map(shard).collect();
        ClusterView {
            cluster_id: self.info.cluster_id.clone(),
            version: copy.version,
            slots: self.info.slots,
            unowned_slots: Slots::within(
                Keyspace::default(),
                &copy.unowned_in(KeyspaceId::DEFAULT),
            ),
            balancer: copy.balancer,
            level,
            nodes: copy.nodes.iter().map(node).collect(),
            zones: zone_views(&copy, &zones),
            unavailable_shards: shards.iter().filter_map(UnavailableShard::of).collect(),
            faults: self.faults(),
            shards,
            operations: copy
                .operations
                .values()
                .map(|one| with_user(&copy, operation_view(&copy, one)))
                .collect(),
        }
    }

    pub(super) fn shard_view(
        &self,
        copy: &MetaState,
        shard: &ShardDescriptor,
        replicas: &[(NodeId, ReplicaReport)],
    ) -> ShardView {
        let now_ms = self.routing.unix_ms();
        let failed = |(node, report): &(NodeId, ReplicaReport)| {
            let node_id = shard.nodes.get(node).filter(|_| !report.halted.is_empty())?.clone();
            let Rebuilds { times, not_before_ms } =
                Rebuilds::of(copy, &shard.name, &node_id, now_ms);
            Some(FailedReplica {
                node_id,
                reason: report.halted.clone(),
                rebuilds: times,
                next_rebuild_unix_ms: not_before_ms,
            })
        };
        let leader = replicas.iter().find(|(_, report)| report.leads).map(|(node, _)| *node);
        let leader = leader.and_then(|node| shard.nodes.get(&node)).cloned();
        let closed = self.why_closed(shard.group).map(|why| format!("shard {} {why}", shard.name));
        let counted = replicas.iter().filter_map(|(_, report)| {
            Some((report.leads, report.applied_index, report.data_bytes?))
        });
        ShardView {
            shard_id: shard.name.clone(),
            keyspace: keyspace_name(copy, shard.keyspace.id),
            group: shard.group.0,
            slots: Slots::within(shard.keyspace, &shard.slots),
            epoch: shard.epoch.0,
            state: match (shard.is_frozen() || closed.is_some(), &leader) {
                (true, _) => "frozen",
                (_, None) => "no_leader",
                _ => "serving",
            },
            reason: why_unavailable(shard, leader.is_some(), replicas).or(closed),
            leader,
            replicas: shard.node_ids(&shard.membership.voters),
            learners: shard.node_ids(&shard.membership.learners),
            bytes: replicas.iter().map(|(_, report)| report.bytes).max().unwrap_or(0),
            data_bytes: counted.max().map(|(.., bytes)| bytes),
            applied_index: replicas.iter().map(|(_, r)| r.applied_index).max().unwrap_or(0),
            plugin: self.plugin_of(copy, &shard.plugin),
            operation: copy.operation_on(shard.group).map(|operation| operation.id.0),
            failed: replicas.iter().filter_map(failed).collect(),
        }
    }

    /// A plugin's name and version, from meta or the local module.
    pub(super) fn plugin_of(&self, copy: &MetaState, id: &PluginId) -> Plugin {
        let known = copy.plugins.get(id).map(|entry| Plugin {
            name: entry.description.name.clone(),
            version: entry.description.version.clone(),
            sha256: ModuleHash(*id).to_string(),
        });
        let own = || self.machine.plugin(id).as_ref().map(Plugin::of);
        known.or_else(own).unwrap_or_default()
    }

    fn call_to_begin(&self, request: &Request, options: SwitchOptions) -> AdminCall<'_> {
        let name = if options.refuse_breaks { "begin compatible" } else { "begin" };
        // The request as it came: its defaults may resolve differently for a retry.
        AdminCall::new(&self.meta_client, name, &[&request.encode()])
    }

    fn has_begun(&self, request_id: u64) -> bool {
        let is_known = |operation: &Operation| operation.request_id == request_id;
        request_id != 0 && self.meta.copy().operations.values().any(is_known)
    }

    /// Registers a node that is to join. This is one step and leaves no record, so the view has no id.
    pub async fn add_node(
        &self,
        node: String,
        address: String,
    ) -> Result<OperationView, ServiceError> {
        let call =
            AdminCall::new(&self.meta_client, "add node", &[node.as_bytes(), address.as_bytes()]);
        let done = done_at_once("add_node", format!("add {node}"));
        call.apply(check_new_node(self, node, address)).await?;
        Ok(done)
    }

    /// The operation once it is finished, or as it is when the time is up or the caller's deadline
    /// is near.
    pub async fn await_operation(
        &self,
        id: OperationId,
        within: Duration,
    ) -> Result<OperationView, ServiceError> {
        wait_for_operation(self, id).await;
        let mut copy = self.meta.subscribe();
        let is_over = |copy: &std::sync::Arc<MetaState>| {
            copy.operations
                .get(&id)
                .map_or(id < copy.next_operation, |operation| !operation.is_running())
        };
        // On a timeout, return the current state.
        let _ = tokio::time::timeout(caller::in_time(within), copy.wait_for(is_over)).await;
        let copy = copy.borrow().clone();
        let kept = || copy.receipts.values().find(|kept| kept.operation == Some(id.0));
        let listed = copy.operations.get(&id).map(|operation| operation_view(&copy, operation));
        listed.or_else(|| receipt_view(id, kept()?)).ok_or_else(|| no_operation(id))
    }

    /// [`Self::await_operation`] for a number that a caller gave: an unknown one is not found as
    /// soon as this node should have heard of it, whatever `within` is. The view names the operation's user,
    /// if the caller may know it.
    pub async fn find_operation(
        &self,
        id: OperationId,
        within: Duration,
    ) -> Result<OperationView, ServiceError> {
        wait_for_operation(self, id).await;
        if !self.meta.copy().operations.contains_key(&id) {
            return Err(no_operation(id));
        }
        let view = self.await_operation(id, within).await?;
        Ok(with_user(&self.meta.copy(), view))
    }

    /// Cancels an operation where that is safe: it rolls back.
    pub async fn cancel(&self, id: OperationId) -> Result<(), ServiceError> {
        let call = AdminCall::new(&self.meta_client, "cancel", &[&id.0.to_le_bytes()]);
        call.apply(Ok(Change::Cancel(id.0))).await?;
        Ok(())
    }

    /// Turns the balancer on or off.
    pub async fn set_balancer(&self, on: bool) -> Result<(), ServiceError> {
        let call = AdminCall::new(&self.meta_client, "balancer", &[&[u8::from(on)]]);
        call.apply(Ok(Change::Balancer(on))).await?;
        Ok(())
    }

    /// Whether the balancer is on, according to this node's copy.
    pub fn is_balancer_on(&self) -> bool {
        self.meta.copy().balancer
    }

    /// Transfers a shard's leadership to a node's replica.
    ///
    /// # Errors
    /// If the shard or the node does not exist, the node has no vote, or does not take over
    /// in time.
    pub async fn transfer_leader(&self, shard: &str, node: &str) -> Result<u64, ServiceError> {
        let call =
            AdminCall::new(&self.meta_client, "transfer", &[shard.as_bytes(), node.as_bytes()]);
        call.perform(self.voter_on(shard, node), |replica| async move {
            let table = self.routing.table();
            let route = table.named(shard)?;
            let order = TransferOrder { group: route.group.0, to: node.to_owned() };
            let Err(error) = self.agent.call_leader(route.group, order, HAND_OVER_WITHIN).await
            else {
                return Ok(replica);
            };
            let copy = self.meta.copy().clone();
            let survey = survey(&self.agent, &copy, route.group).await;
            match survey.and_then(|survey| survey.why_lost()) {
                Some(message) => Err(ServiceError::Conflict { message }),
                None => Err(self.routing.request_error(error, route)),
            }
        })
        .await
    }

    /// The number of a node's voting replica of a shard.
    ///
    /// # Errors
    /// If the shard or the node does not exist, or the node has no vote.
    pub fn voter_on(&self, shard: &str, node: &str) -> Result<u64, ServiceError> {
        let table = self.routing.table();
        let route = table.named(shard)?;
        let copy = self.meta.copy().clone();
        copy.node_named(node)?;
        let number = node_number(node);
        let voters = copy.shards.get(&route.group).map(|shard| &shard.membership.voters);
        let voter = voters.into_iter().flatten().find(|(_, on)| **on == number);
        let Some((replica, _)) = voter else {
            let message = format!("node {node} has no voting replica of shard {shard}");
            return Err(ServiceError::Conflict { message });
        };
        Ok(replica.0)
    }
}

async fn check_begin(
    admin: &AdminFront,
    call: &AdminCall<'_>,
    mut request: Request,
    request_id: u64,
    options: SwitchOptions,
) -> Result<Change, ServiceError> {
    if request.shard() == Some(META_NAME) {
        let message = format!("{META_NAME} keeps the cluster itself, and is looked after by it");
        return Err(ServiceError::invalid("shard_id", "a shard", &message));
    }
    let is_repeated = admin.has_begun(request_id);
    if !is_repeated {
        admin.check_target_disk(&request).await?;
    }
    match &mut request {
        Request::Create(CreateRequest { nodes, .. }) if nodes.is_empty() => {
            if !is_repeated {
                admin.wait_for_nodes().await;
            }
            *nodes = admin.with_absent_voter(nodes_of_new(admin).await?);
        }
        Request::RebuildShard(RebuildShardRequest { shard, from, force }) if !is_repeated => {
            admin.try_rebuild(shard, from, *force).await?;
        }
        Request::CreateKeyspace(creation) if !is_repeated => {
            admin.prepare_keyspace(call, creation).await?
        }
        Request::DeleteKeyspace(deletion) => check_name(&deletion.name)?,
        Request::ActivatePlugin(activation) if !is_repeated => {
            admin.keep_limits(activation, options).await;
            admin.check_caps(activation.keyspace, activation.allowance()).await?;
            admin.prepare_activation(call, activation).await?
        }
        Request::RollBackPlugin(back) if !is_repeated => admin.check_rollback_caps(back).await?,
        _ => {}
    }
    if options.refuse_breaks && !is_repeated {
        admin.refuse_breaks(request.clone(), options.within).await?;
    }
    Ok(Change::Begin(Begin::new(request, request_id, &Origin::Operator)))
}

/// Chooses reachable nodes for a new shard.
async fn nodes_of_new(admin: &AdminFront) -> Result<Vec<String>, ServiceError> {
    let now = Instant::now();
    let mut observed = Observed::new(now);
    observed.note_reports(&admin.agent.reports().await, now);
    observed.note_zones(&admin.agent.learn_zones().await);
    let nodes = observed.nodes_of_new(&admin.meta.copy(), REPLICAS, now);
    match nodes.is_empty() {
        true => Err(no_room()),
        false => Ok(nodes),
    }
}

fn check_new_node(
    admin: &AdminFront,
    node: String,
    address: String,
) -> Result<Change, ServiceError> {
    check_node_id(&node).map_err(|message| {
        ServiceError::invalid("node_id", "an id", &format!("node_id {message}"))
    })?;
    admin.check_address(&node, &address)?;
    let known = admin.meta.copy().nodes.get(&node).cloned();
    if known.is_some_and(|known| known.address != address || known.folder.is_some()) {
        return Err(ServiceError::Conflict { message: format!("there is a node {node} already") });
    }
    Ok(Change::PutNode(PutNode { node, address, joins: true, ..PutNode::default() }))
}

/// Waits briefly until this node's copy includes an operation, which another node may have started.
async fn wait_for_operation(admin: &AdminFront, id: OperationId) {
    let mut copy = admin.meta.subscribe();
    let knows = copy.wait_for(|copy| id < copy.next_operation);
    // After a timeout, the caller reports it as not found.
    let _ = tokio::time::timeout(KNOWN_WITHIN, knows).await;
}

fn no_operation(id: OperationId) -> ServiceError {
    ServiceError::NotFound { what: "operation".to_owned(), name: id.to_string() }
}

/// The request to split `shard`, from the names of both shards afterwards.
///
/// # Errors
/// Unless `new_shards` holds the shard's own name and one other.
pub fn split_request(shard: String, new_shards: &[String]) -> Result<Request, ServiceError> {
    let others: Vec<&String> = new_shards.iter().filter(|name| **name != shard).collect();
    let limit = match others.as_slice() {
        [new_shard] if new_shards.len() == 2 => {
            let new_shard = (*new_shard).clone();
            return Ok(Request::Split(SplitRequest { shard, new_shard }));
        }
        [_] => "two names",
        _ => "the shard's own name and a new one",
    };
    let message = format!("new_shards has to hold two names: {shard} and a new one");
    Err(ServiceError::invalid("new_shards", limit, &message))
}
