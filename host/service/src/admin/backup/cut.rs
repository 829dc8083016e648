//! Coordinates a consistent cut: the state of all shards of some keyspaces at one moment.
//!
//! Each step is one order to each node:
//!
//! 1. *Prepare* finds the nodes that answer, and wakes the shards. An attempt that cannot succeed ends here.
//! 2. *Drain* refuses new locks of transactions, and waits for the others. A paused shard could not decide those.
//! 3. *Pause* holds new proposals back. The leaders apply those under way, and name their positions.
//! 4. *Pin* keeps a snapshot of each replica that is at its leader's position.
//! 5. *Confirm* reads each position again, linearizably, and ends the pause.
//! 6. *Keep* stores the cut as a mark of history, if each shard was noted for that in step 4.
//!
//! A cut that is only a mark has the step *Note* in place of *Pin*.
//!
//! *Invariant:* a cut counts only if its shards have each slot once, and none has a lock or has moved on between steps 3
//! and 5. All were then at these positions during step 4. The pause only helps this succeed, so no clock or
//! time-out decides whether a cut is right. The coordinator keeps nothing: any node serves the later calls.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use raft_kv_engine::ShardReader;
use raft_kv_peer::{Call, reply_to};
use raft_kv_proto::{
    FeatureLevel, message,
    v1::{
        self, CutOrder, CutReport, CutShard,
        cut_order::{Purpose, Step},
    },
};
use raft_kv_storage::node_number;
use raft_kv_users::Role;
use raft_lite::{GroupId, NodeId, RequestError};
use tokio::time::timeout;

use super::{BackupFront, ShardStream};
use crate::{
    ETCD_PLUGIN, KeyspaceId, KeyspaceRoute, Routing, ServiceError,
    agent::{Cuts, LONGEST_PAUSE, Orders},
    caller, current_keyspace,
};

/// The time for a node to take a step.
const REPORT_WITHIN: Duration = Duration::from_secs(3);
/// A mark goes on without the nodes that take longer for its first step.
const PREPARED_FOR_MARK_WITHIN: Duration = Duration::from_secs(1);

impl BackupFront {
    /// Makes one attempt at a cut. The answer says why it failed, if it did.
    ///
    /// # Errors
    /// If the request is malformed, or the caller lacks the role `backup` in one of the keyspaces.
    pub async fn take_cut(
        &self,
        request: v1::TakeCutRequest,
    ) -> Result<v1::TakeCutResponse, ServiceError> {
        let routing = &self.routing;
        check(&request)?;
        if request.keyspaces.iter().any(|name| routing.keyspace_named(name).is_none()) {
            self.meta_client.catch_up_with_meta().await?;
        }
        let (table, mut keyspaces) = (routing.table(), BTreeMap::new());
        for name in &request.keyspaces {
            let Some(found) = routing.keyspace_named(name).and_then(|id| table.keyspace(id).ok())
            else {
                let failure = format!("there is no keyspace {name}");
                return Ok(message!(v1::TakeCutResponse { failure, retryable: true }));
            };
            keyspaces.insert(found.keyspace.id.0, Arc::clone(found));
        }
        let terms = CutOrder { max_pause_ms: request.max_pause_ms, ..CutOrder::default() };
        self.attempt(keyspaces, self.nodes(), terms).await
    }

    /// Makes one attempt at a mark of history. `terms` has its purpose, its longest pause and its operation.
    ///
    /// # Errors
    /// If one of the keyspaces does not serve.
    pub(crate) async fn take_mark(
        &self,
        ids: &BTreeSet<KeyspaceId>,
        terms: CutOrder,
    ) -> Result<v1::TakeCutResponse, ServiceError> {
        let (table, mut keyspaces, mut holders) =
            (self.routing.table(), BTreeMap::new(), BTreeSet::new());
        for id in ids {
            keyspaces.insert(id.0, Arc::clone(table.keyspace(*id)?));
            holders.extend(table.shards_of(*id).flat_map(|route| route.nodes.iter().copied()));
        }
        let mut nodes = self.nodes();
        nodes.retain(|node, id| holders.contains(node) && self.routing.is_reachable(id));
        self.attempt(keyspaces, nodes, terms).await
    }

    async fn attempt(
        &self,
        keyspaces: BTreeMap<u64, Arc<KeyspaceRoute>>,
        nodes: Nodes,
        terms: CutOrder,
    ) -> Result<v1::TakeCutResponse, ServiceError> {
        let order = CutOrder {
            cut: rand::random::<u64>().max(1),
            keyspaces: keyspaces.keys().copied().collect(),
            is_tenant: caller::user().is_some_and(|user| user.check_role(Role::Backup).is_err()),
            ..terms
        };
        let attempt = Attempt {
            orders: Arc::clone(&self.orders),
            cuts: Arc::clone(&self.cuts),
            routing: Arc::clone(&self.routing),
            has_history: self.meta.level() >= FeatureLevel::DEFAULTS,
            nodes,
            keyspaces,
            order,
            refusal: None,
            response: message!(v1::TakeCutResponse { retryable: true }),
        };
        // In a task, so that the pause ends early even if the caller goes away.
        tokio::spawn(attempt.run()).await.map_err(|error| ServiceError::Internal(error.to_string()))
    }

    /// [`BackupFront::read_shard`] at a cut. Another keyspace than the call's, such as a deleted one, needs the
    /// cluster's role.
    ///
    /// # Errors
    /// [`ServiceError::NotLeader`] names a node that has the shard; [`ServiceError::Conflict`] if none has.
    pub async fn read_cut(
        &self,
        cut: u64,
        keyspace: KeyspaceId,
        request: v1::ReadShardRequest,
    ) -> Result<ShardStream, ServiceError> {
        let (routing, slot) = (&self.routing, request.slot & !raft_kv_proto::rows::MAIL_MARK);
        let is_own = keyspace == current_keyspace();
        if let Some(user) = caller::user().filter(|_| !is_own) {
            user.check_role(Role::Backup)?;
        }
        if let Some((reader, lease)) = self.cuts.pinned(cut, keyspace, slot) {
            self.check_stranger_after_deletion(&reader)?;
            return self.stream(reader, request, self.long_read()?, Some(lease)).await;
        }
        // A moment of history may have a slot that no shard owns any more.
        let located = is_own.then(|| self.locate(slot).map(|(.., route)| route));
        let order = CutOrder { cut, slot, keyspaces: vec![keyspace.0], ..CutOrder::default() };
        let (nodes, mut answered) = (self.nodes(), 0);
        let mut reports = order_all(&self.orders, &nodes, &order, Step::Find);
        while let Some((node, report)) = reports.next().await {
            match report {
                Ok(report) if !report.shards.is_empty() => {
                    let name = located.and_then(Result::ok).map(|route| route.name.to_string());
                    let (error, at) =
                        (RequestError::NotLeader { leader: Some(node) }, routing.node_at(node));
                    return Err(ServiceError::of_request(error, &name.unwrap_or_default(), at));
                }
                Ok(_) => answered += 1,
                Err(_) => {}
            }
        }
        let Some(route) = located.transpose()? else {
            let message = format!("no node has slot {slot} of the moment any more: open it again");
            return Err(ServiceError::Conflict { message });
        };
        let shard = route.name.to_string();
        if 2 * answered < nodes.len() && routing.leader_of(&route).is_none() {
            let reason = "this node cannot reach the nodes that may have its snapshot".to_owned();
            return Err(ServiceError::ShardUnavailable { shard, reason });
        }
        let message = format!(
            "no node has the snapshot of shard {shard} any more: nodes have stopped, their disks are \
             nearly full, or its lease has ended"
        );
        Err(ServiceError::Conflict { message })
    }

    /// Refuses a caller without a user who reads a deleted `etcd` keyspace: the node can no longer tell
    /// whether etcd's users guarded it.
    fn check_stranger_after_deletion(&self, reader: &ShardReader) -> Result<(), ServiceError> {
        let is_deleted = self.routing.table().keyspace(reader.shard().keyspace.id).is_err();
        let is_etcd = reader.plugin_label().is_some_and(|label| label.name == ETCD_PLUGIN);
        if caller::user().is_some() || !is_deleted || !is_etcd {
            return Ok(());
        }
        let message = "etcd's users may have guarded this deleted keyspace, so its history needs a \
                       user of the node, and this node checks none: add one with the role backup \
                       and run `raft-kv-client auth on`";
        Err(ServiceError::Unauthenticated { message: message.to_owned() })
    }

    /// Renews a cut's lease on the nodes that have it.
    pub async fn renew_cut(&self, cut: u64) {
        self.tell_all(cut, Step::Renew).await;
    }

    /// Drops a cut. A node that is out of reach does so when the lease ends.
    pub async fn release_cut(&self, cut: u64) {
        self.tell_all(cut, Step::Release).await;
    }

    async fn tell_all(&self, cut: u64, step: Step) {
        let order = CutOrder { cut, ..CutOrder::default() };
        order_all(&self.orders, &self.nodes(), &order, step).count().await;
    }

    fn nodes(&self) -> Nodes {
        self.meta.copy().nodes.keys().map(|id| (node_number(id), id.clone())).collect()
    }
}

fn check(request: &v1::TakeCutRequest) -> Result<(), ServiceError> {
    if !(1..=LONGEST_PAUSE.as_millis()).contains(&u128::from(request.max_pause_ms)) {
        let limit = format!("1 to {}", LONGEST_PAUSE.as_millis());
        let message = format!("max_pause_ms has to be {limit}, not {}", request.max_pause_ms);
        return Err(ServiceError::invalid("max_pause_ms", &limit, &message));
    }
    if request.keyspaces.is_empty() {
        return Err(ServiceError::invalid(
            "keyspaces",
            "at least one",
            "name the keyspaces of the cut",
        ));
    }
    let Some(user) = caller::user() else { return Ok(()) };
    request.keyspaces.iter().try_for_each(|name| user.check_role_in(name, Role::Backup))
}

/// Nodes with their ids.
type Nodes = BTreeMap<NodeId, String>;
/// Positions by their groups.
type Shards = BTreeMap<u64, CutShard>;

fn order_all<'a>(
    orders: &'a Orders,
    nodes: &Nodes,
    order: &CutOrder,
    step: Step,
) -> FuturesUnordered<impl Future<Output = (NodeId, Result<CutReport, RequestError>)> + use<'a>> {
    nodes
        .keys()
        .map(|node| order_one(orders, *node, CutOrder { step: step.into(), ..order.clone() }))
        .collect()
}

/// Has a node take a step, which may be this one.
async fn order_one(
    orders: &Orders,
    node: NodeId,
    order: CutOrder,
) -> (NodeId, Result<CutReport, RequestError>) {
    let within = match (order.purpose(), order.step()) {
        (Purpose::Mark | Purpose::RoutineMark, Step::Prepare) => PREPARED_FOR_MARK_WITHIN,
        _ => REPORT_WITHIN,
    };
    let report = match timeout(within, orders.order(node, order.into_order())).await {
        Ok(response) => response.and_then(reply_to::<CutOrder>),
        Err(_) => Err(RequestError::Unavailable("no answer in time".to_owned())),
    };
    (node, report)
}

struct Attempt {
    orders: Arc<Orders>,
    cuts: Arc<Cuts>,
    routing: Arc<Routing>,
    /// Whether the cluster's level has marks.
    has_history: bool,
    /// The nodes that have answered every step.
    nodes: Nodes,
    keyspaces: BTreeMap<u64, Arc<KeyspaceRoute>>,
    order: CutOrder,
    /// A node's last refusal, which may explain a failure.
    refusal: Option<String>,
    response: v1::TakeCutResponse,
}

impl Attempt {
    async fn run(mut self) -> v1::TakeCutResponse {
        match self.take().await {
            Ok(shards) => {
                (self.response.cut, self.response.retryable) = (self.order.cut, false);
                let plugins = shards.into_values().map(|shard| (shard.plugin, shard.keyspace));
                for (plugin, keyspace) in BTreeMap::from_iter(plugins) {
                    let mut module = v1::CutModule::default();
                    module.sha256 = hex::encode(plugin);
                    module.keyspace = self.keyspaces[&keyspace].name.to_string();
                    self.response.modules.push(module);
                }
            }
            Err(failure) => {
                self.step(Step::Release).await;
                self.response.failure = match self.refusal {
                    Some(refusal) => format!("{failure} ({refusal})"),
                    None => failure,
                };
            }
        }
        self.response
    }

    async fn take(&mut self) -> Result<Shards, String> {
        let prepared = self.step(Step::Prepare).await;
        if self.is_backup() && prepared.iter().all(|report| !report.pin_refusal.is_empty()) {
            return Err("no node can keep a snapshot".to_owned());
        }
        if !self.is_backup() && prepared.iter().all(|report| !report.mark_refusal.is_empty()) {
            self.response.retryable =
                prepared.is_empty() || !prepared.iter().all(|report| report.is_refusal_lasting);
            return Err("no node that has its shards keeps history now".to_owned());
        }
        self.check_cover(&shards_in(prepared))?;
        if let Some(group) = self.step(Step::Drain).await.iter().find_map(|it| it.locked_group) {
            return Err(format!(
                "a transaction keeps a slot of shard {} locked: see `raft-kv-client shard locks`",
                self.name_of(group)
            ));
        }
        let shards = shards_in(self.step(Step::Pause).await);
        self.check_cover(&shards)?;
        self.order.shards = shards.values().cloned().collect();
        if self.is_backup() {
            self.cuts.catch_up_with_cut(&self.order).await;
        }
        self.order.unix_ms = if self.has_history { self.routing.unix_ms() } else { 0 };
        let fixed = self.step(if self.is_backup() { Step::Pin } else { Step::Note }).await;
        let noted = noted_in(&fixed);
        self.order.shards.clear();
        let confirmed = shards_in(self.step(Step::Confirm).await);
        self.check_all(&shards, &confirmed, "did not stand still within the pause")?;
        if self.is_backup() {
            self.check_all(&shards, &shards_in(fixed), "has no snapshot on any node")?;
        }
        match self.keep(&shards, &noted).await {
            Err(failure) if !self.is_backup() => Err(failure),
            _ => Ok(shards),
        }
    }

    /// Makes a confirmed cut a mark.
    async fn keep(&mut self, shards: &Shards, noted: &Shards) -> Result<(), String> {
        self.check_all(shards, noted, "is in no node's history")?;
        self.order.shards = shards.values().cloned().collect();
        let stored = noted_in(&self.step(Step::Keep).await);
        self.check_all(shards, &stored, "has no node that could keep the moment")?;
        self.response.moment_unix_ms = self.order.unix_ms;
        Ok(())
    }

    fn is_backup(&self) -> bool {
        self.order.purpose() == Purpose::Backup
    }

    fn check_all(&self, shards: &Shards, found: &Shards, problem: &str) -> Result<(), String> {
        match shards.values().find(|shard| found.get(&shard.group) != Some(*shard)) {
            Some(shard) => Err(format!("shard {} {problem}", self.name_of(shard.group))),
            None => Ok(()),
        }
    }

    fn name_of(&self, group: u64) -> String {
        let route = self.routing.route_of(GroupId(group));
        route.map_or_else(|_| format!("of group {group}"), |route| route.name.to_string())
    }

    async fn step(&mut self, step: Step) -> Vec<CutReport> {
        let answers: Vec<_> =
            order_all(&self.orders, &self.nodes, &self.order, step).collect().await;
        let (mut reports, is_backup) = (Vec::new(), self.is_backup());
        for (node, answer) in answers {
            let id = &self.nodes[&node];
            match answer {
                Ok(report) => {
                    let own = if is_backup { &report.pin_refusal } else { &report.mark_refusal };
                    for refusal in [own, &report.pause_refusal] {
                        if !refusal.is_empty() {
                            self.refusal = Some(format!("node {id}: {refusal}"));
                        }
                    }
                    self.response.paused_micros =
                        self.response.paused_micros.max(report.paused_micros);
                    reports.push(report);
                }
                Err(_) => drop(self.nodes.remove(&node)),
            }
        }
        reports
    }

    /// Checks that the shards have each slot of the keyspaces exactly once.
    fn check_cover(&self, shards: &Shards) -> Result<(), String> {
        let mut ranges = BTreeMap::<u64, BTreeSet<([u32; 2], u64)>>::new();
        for shard in shards.values() {
            let own =
                shard.slot_bounds.as_chunks::<2>().0.iter().map(|range| (*range, shard.group));
            ranges.entry(shard.keyspace).or_default().extend(own);
        }
        for (id, space) in &self.keyspaces {
            let mut own = ranges.remove(id).unwrap_or_default().into_iter();
            let end = own.try_fold(
                0,
                |next: u32, ([start, end], _)| {
                    if start == next { Ok(end) } else { Err(next.min(start)) }
                },
            );
            if end != Ok(space.keyspace.slots) {
                let (Ok(slot) | Err(slot)) = end;
                let table = self.routing.table();
                let owner = space
                    .keyspace
                    .absolute(slot)
                    .and_then(|slot| table.holder(space.keyspace.id, slot).ok());
                return Err(match owner {
                    Some(route) => format!(
                        "shard {} has no leader that answers, or is being changed",
                        route.name
                    ),
                    None => format!("no shard owns slot {slot} of keyspace {}", space.name),
                });
            }
        }
        Ok(())
    }
}

/// If two nodes report a group, either will do: both are linearizable reads, or pins of one position.
fn shards_in(reports: Vec<CutReport>) -> Shards {
    reports.into_iter().flat_map(|report| report.shards).map(|shard| (shard.group, shard)).collect()
}

fn noted_in(reports: &[CutReport]) -> Shards {
    let noted = reports.iter().flat_map(|report| &report.noted);
    noted.map(|shard| (shard.group, shard.clone())).collect()
}
