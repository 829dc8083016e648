//! A cluster in memory. Meta and the shards change by the rules that serve: `MetaState::apply`,
//! `ShardChange::applied_to`, `ShardDescriptor::with_members`, `refound` and `next_step`.
//!
//! Raft is left out. A group has one record, which all its replicas share; it has a leader whenever a
//! majority of its voters works. Every node's copy of meta is up to date. Lagging replicas and
//! snapshots are the simulator's subject, but for [`Cluster::behind`].

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft_kv_formats::peer::{
    Checkpoint, MemberReport, MoveAnswer, MoveOrder, NodeReport, OrderResponse, ReplicaReport,
    SwitchTrial, order::Kind,
};
use raft_kv_interface::{Finding, FindingKind};
use raft_kv_topology::{
    ApplyState, Phase, PluginId, ShardChange, ShardDescriptor, ShardRecord, Slot, SlotRange,
    Surroundings, Zones, first_replica,
    meta::{
        Change, FolderId, HavePlugin, META_GROUP, META_NAME, MetaError, MetaReply, MetaState,
        NodeEntry, OperationId, PluginDescription, PutPlugin, REPLICAS,
    },
    node_number, refound,
};
use raft_lite::{Epoch, GroupId, MemberProgress, Membership, ReplicaId, RequestError};

use crate::{ChangeOutcome, Leader, NextMove, next_step};

/// The plugin that all shards run at first: `kv`, version `1`.
pub(super) const FIRST_PLUGIN: PluginId = [1; 32];
/// The slots of each shard at first.
pub(super) const SHARD_SLOTS: u32 = 8;

/// A test may change any field between two ticks.
#[derive(Default)]
pub(super) struct Cluster {
    pub(super) meta: MetaState,
    /// The groups as their own logs have them, meta's among them. Meta may not know yet.
    pub(super) groups: BTreeMap<GroupId, Group>,
    /// Nodes that do not answer.
    pub(super) dead: BTreeSet<String>,
    /// Nodes that answer, but whose replicas do not count as caught up and show no freeze.
    pub(super) behind: BTreeSet<String>,
    /// Nodes that report a full disk.
    pub(super) full: BTreeSet<String>,
    /// The controller sees a change of these with the next version of meta.
    pub(super) zones: Zones,
    /// Whether a group may come to depend on a zone, because the nodes or an operator leave no choice.
    pub(super) may_crowd: bool,
    /// The cluster's time.
    pub(super) now_ms: u64,
    /// The voters that each removal of a replica has left its group with.
    voters_left: Vec<usize>,
}

pub(super) struct Group {
    pub(super) record: ShardDescriptor,
    pub(super) state: ApplyState,
    /// The node that leads if it can. Otherwise the first voter that works does.
    pub(super) preferred: String,
    /// Replicas that are out of service, and why.
    pub(super) halted: BTreeMap<ReplicaId, String>,
    /// The indexes that the orders to fence replicas named.
    pub(super) differed: BTreeMap<ReplicaId, u64>,
    /// A shard with data is deleted by force only.
    pub(super) has_data: bool,
    /// The rest of each replica's report: its size, its load, its plugin's faults.
    pub(super) figures: ReplicaReport,
    /// The answer to a trial of another plugin.
    pub(super) trial: SwitchTrial,
    /// The findings of a trial, by the plugin that is tried.
    pub(super) findings: BTreeMap<PluginId, Vec<Finding>>,
    /// The calls after the first that the check before a switch takes, and all calls that it has had.
    pub(super) further_checks: usize,
    pub(super) checks: usize,
    /// The answer to a check of its stored data.
    pub(super) unreadable: Vec<String>,
    /// The state hashes that replicas report; 0 for the others.
    pub(super) hashes: BTreeMap<ReplicaId, u64>,
    /// The plugins that it was switched to, and when.
    pub(super) switches: Vec<(PluginId, u64)>,
}

impl Group {
    fn new(record: ShardDescriptor, state: ApplyState) -> Self {
        Group {
            record,
            state,
            preferred: String::new(),
            halted: BTreeMap::new(),
            differed: BTreeMap::new(),
            has_data: false,
            figures: ReplicaReport::default(),
            trial: SwitchTrial::default(),
            findings: BTreeMap::new(),
            further_checks: 0,
            checks: 0,
            unreadable: Vec::new(),
            hashes: BTreeMap::new(),
            switches: Vec::new(),
        }
    }

    /// The nodes of its voters, sorted.
    pub(super) fn voters(&self) -> Vec<String> {
        let mut nodes = self.record.node_ids(&self.record.membership.voters);
        nodes.sort();
        nodes
    }

    pub(super) fn replica_on(&self, node: &str) -> Option<ReplicaId> {
        self.record.membership.replica_on(node_number(node))
    }

    /// The record as a node's replica has it.
    fn record_on(&self, node: &str) -> Option<ShardRecord> {
        self.replica_on(node).map(|replica| self.record.clone().into_record(replica))
    }
}

impl Cluster {
    /// Nodes `node1`, `node2`, … and shards `shard_0`, `shard_1`, … with the groups 1, 2, …. Meta and all
    /// shards are on the first three nodes. The balancer is off.
    pub(super) fn new(nodes: u64, shards: u32) -> Self {
        let entry = |n: u64| {
            let address = format!("host{n}:1");
            (
                format!("node{n}"),
                NodeEntry { address, folder: Some(FolderId(n)), ..NodeEntry::default() },
            )
        };
        let meta = MetaState {
            version: 1,
            slots: shards * SHARD_SLOTS,
            next_group: GroupId(u64::from(shards) + 1),
            next_operation: OperationId(1),
            nodes: (1..=nodes).map(entry).collect(),
            ..MetaState::default()
        };
        let mut cluster = Cluster { meta, now_ms: 1_700_000_000_000, ..Cluster::default() };
        cluster.add_group(META_GROUP, META_NAME.to_owned(), Vec::new());
        for n in 0..shards {
            let slots =
                SlotRange { start: Slot(n * SHARD_SLOTS), end: Slot((n + 1) * SHARD_SLOTS) };
            cluster.add_group(GroupId(u64::from(n) + 1), format!("shard_{n}"), vec![slots]);
        }
        cluster.add_plugin(FIRST_PLUGIN, "1");
        cluster
    }

    fn add_group(&mut self, group: GroupId, name: String, slots: Vec<SlotRange>) {
        let record = ShardDescriptor {
            group,
            name,
            epoch: Epoch(1),
            slots,
            plugin: FIRST_PLUGIN,
            ..ShardDescriptor::default()
        };
        let nodes = self.meta.nodes.keys().take(REPLICAS).cloned().collect();
        self.put(record, nodes);
    }

    /// Has a shard begin on other nodes. Only before the first tick.
    pub(super) fn place(&mut self, shard: &str, nodes: &[&str]) {
        let record = self.named(shard).record.clone();
        self.put(record, nodes.iter().map(|node| (*node).to_owned()).collect());
    }

    /// Adds a group on these nodes, and puts it on record. Only before the first tick.
    pub(super) fn put(&mut self, mut record: ShardDescriptor, nodes: Vec<String>) {
        let replicas = (first_replica(record.group).0..).map(ReplicaId);
        let voters = replicas.zip(nodes.iter().map(|node| node_number(node))).collect();
        record.membership = Membership::of_voters(voters);
        record.nodes = nodes.into_iter().map(|node| (node_number(&node), node)).collect();
        self.meta.shards.insert(record.group, record.clone());
        self.groups.insert(record.group, Group::new(record, ApplyState::INITIAL));
    }

    /// Gives all nodes a version of the plugin `kv`.
    pub(super) fn add_plugin(&mut self, id: PluginId, version: &str) {
        let plugin = Bytes::copy_from_slice(&id);
        let description = PluginDescription {
            plugin: plugin.clone(),
            name: "kv".to_owned(),
            version: version.to_owned(),
            ..PluginDescription::default()
        };
        self.tell_meta(Change::PutPlugin(PutPlugin {
            description,
            node: "node1".to_owned(),
            folder: 1,
        }))
        .unwrap();
        for (node, NodeEntry { folder, .. }) in self.meta.nodes.clone() {
            let folder = FolderId::to_wire(folder);
            let have = HavePlugin { plugin: plugin.clone(), node, folder, refusal: String::new() };
            self.tell_meta(Change::HavePlugin(have)).unwrap();
        }
    }

    /// The group that meta knows by a name.
    pub(super) fn named(&self, name: &str) -> &Group {
        &self.groups[&self.meta.shard_named(name).unwrap().group]
    }

    pub(super) fn named_mut(&mut self, name: &str) -> &mut Group {
        let group = self.named(name).record.group;
        self.group_mut(group)
    }

    /// The names of all shards but meta, the oldest first.
    pub(super) fn shards(&self) -> Vec<String> {
        self.meta.user_shards().map(|shard| shard.name.clone()).collect()
    }

    /// Whether no removal of a replica has left a group with fewer voters.
    pub(super) fn has_kept_voters(&self, least: usize) -> bool {
        self.voters_left.iter().all(|left| *left >= least)
    }

    pub(super) fn group_mut(&mut self, group: GroupId) -> &mut Group {
        self.groups.get_mut(&group).unwrap()
    }

    /// Takes a node's replica of a shard out of service.
    pub(super) fn halt(&mut self, shard: &str, node: &str, reason: &str) {
        let group = self.named_mut(shard);
        let replica = group.replica_on(node).unwrap();
        group.halted.insert(replica, reason.to_owned());
    }

    /// Applies a command to meta, whether or not meta has a leader.
    pub(super) fn tell_meta(&mut self, change: Change) -> Result<MetaReply, MetaError> {
        self.meta.apply(&change.to_bytes(), self.now_ms).checked()
    }

    fn works(&self, group: &Group, node: &str) -> bool {
        let is_sound = |replica: ReplicaId| !group.halted.contains_key(&replica);
        !self.dead.contains(node) && group.replica_on(node).is_some_and(is_sound)
    }

    /// The node that leads a group.
    pub(super) fn leader(&self, group: GroupId) -> Result<String, RequestError> {
        let gone = || RequestError::Refused(format!("there is no group {group}"));
        let group = self.groups.get(&group).ok_or_else(gone)?;
        let mut able = group.voters();
        able.retain(|node| self.works(group, node));
        if 2 * able.len() <= group.record.membership.voters.len() {
            return Err(RequestError::NotLeader { leader: None });
        }
        Ok(if able.contains(&group.preferred) { group.preferred.clone() } else { able.remove(0) })
    }

    /// Has the next voter that works lead a group, if there is one.
    pub(super) fn move_leader(&mut self, group: GroupId) {
        let Ok(leader) = self.leader(group) else { return };
        let known = &self.groups[&group];
        let next =
            known.voters().into_iter().find(|node| *node != leader && self.works(known, node));
        self.group_mut(group).preferred = next.unwrap_or(leader);
    }

    /// Applies an empty entry to a group; gives its leader.
    pub(super) fn append(&mut self, group: GroupId) -> Result<String, RequestError> {
        let (leader, now_ms) = (self.leader(group)?, self.now_ms);
        let state = &mut self.group_mut(group).state;
        state.applied.index.0 += 1;
        state.time_ms = state.time_ms.max(now_ms);
        Ok(leader)
    }

    /// Applies a change that was proposed at `epoch`. Panics if it would halt a real replica.
    pub(super) fn change(
        &mut self,
        group: GroupId,
        epoch: Epoch,
        change: &ShardChange,
    ) -> Result<ChangeOutcome, RequestError> {
        let leader = self.append(group)?;
        let known = &self.groups[&group];
        if !known.record.is_current(epoch) {
            return Ok(ChangeOutcome::StaleEpoch);
        }
        let (record, has_data) = (known.record_on(&leader).unwrap(), known.has_data);
        let changed =
            match change.applied_to(&record, known.state, &*self).expect("no replica halts") {
                Ok(changed) => changed,
                Err(refusal) => return Ok(ChangeOutcome::Refused(refusal, refusal.to_string())),
            };
        self.check_unfreeze(&record, &changed.record);
        if let Some((child, state)) = changed.child {
            self.groups.insert(child.group, Group { has_data, ..Group::new(child.shard, state) });
        }
        let source = changed.absorbed.and_then(|(source, _)| self.groups.remove(&source));
        let now_ms = self.now_ms;
        let known = self.group_mut(group);
        if changed.record.plugin != record.plugin {
            known.switches.push((changed.record.plugin, now_ms));
        }
        known.has_data |= source.is_some_and(|source| source.has_data);
        (known.record, known.state) = (changed.record.shard.clone(), changed.state);
        Ok(ChangeOutcome::Applied(Box::new(changed.record.shard)))
    }

    /// Carries out an order at a node. An order for a group's leader reaches it from any node.
    pub(super) fn order(&mut self, node: &str, kind: Kind) -> Result<OrderResponse, RequestError> {
        if self.dead.contains(node) {
            return Err(RequestError::Unavailable(format!("node {node} is out of reach")));
        }
        let mut response = OrderResponse::default();
        match kind {
            Kind::Report(order) => {
                response.report = Some(self.node_report(node, self.groups.keys()).answering(order));
            }
            Kind::Look(look) => response.replica = self.report(GroupId(look.group), node),
            Kind::Change(order) => {
                let change = ShardChange::decode(&order.change).unwrap();
                self.change(GroupId(order.group), Epoch(order.epoch), &change)?;
            }
            Kind::Move(order) => response.r#move = Some(self.move_step(order)?),
            Kind::Found(order) => self.found(ShardDescriptor::decode(&order.record).unwrap()),
            Kind::Transfer(order) => self.group_mut(GroupId(order.group)).preferred = order.to,
            Kind::TrySwitch(order) => {
                let Group { trial, findings, unreadable, further_checks, checks, .. } =
                    self.group_mut(GroupId(order.group));
                response = with_findings(trial.clone());
                *checks += usize::from(order.check.is_some());
                if let Some(done) = order.check.filter(|done| done.len() < *further_checks) {
                    let resume = vec![0; done.len() + 1].into();
                    response.trial = Some(SwitchTrial { resume, ..Default::default() });
                } else if order.plugin.is_empty() {
                    response = with_findings(SwitchTrial {
                        breaks: unreadable.clone(),
                        ..Default::default()
                    });
                } else if let Some(findings) = findings.get(&order.plugin[..]) {
                    response = crate::trial_response(trial.clone(), findings);
                }
            }
            Kind::Fence(order) => {
                if let Some(group) = self.groups.get_mut(&GroupId(order.group)) {
                    let replica = ReplicaId(order.replica);
                    group.halted.insert(replica, order.reason);
                    group.differed.extend(order.differed_at.map(|index| (replica, index)));
                }
            }
            Kind::Flush(_) | Kind::CatchUp(_) => {}
            Kind::Level(_) => panic!("the controller does not raise the level"),
            Kind::Query(_)
            | Kind::Recall(_)
            | Kind::Room(_)
            | Kind::Zones(_)
            | Kind::MetaVersion(_)
            | Kind::Past(_)
            | Kind::Cut(_)
            | Kind::Wait(_)
            | Kind::Activity(_)
            | Kind::History(_)
            | Kind::Outbox(_)
            | Kind::Backlog(_)
            | Kind::Locks(_)
            | Kind::List(_)
            | Kind::Records(_)
            | Kind::PluginLog(_) => {
                panic!("the controller reads no data")
            }
        }
        Ok(response)
    }

    fn found(&mut self, record: ShardDescriptor) {
        let group = record.group;
        if self.groups.contains_key(&group) || self.meta.has_ended(group) {
            return;
        }
        let founded = match record.rebuilt_from {
            None => Group::new(record, ApplyState { time_ms: self.now_ms, ..ApplyState::INITIAL }),
            Some(old) => {
                let old = &self.groups[&old];
                let is_fenced = record.nodes.values().all(|node| !self.works(old, node));
                assert!(is_fenced, "a shard is rebuilt from a replica that is in service");
                let [record, from] = [record, old.record.clone()].map(of_any_replica);
                let new = refound(record, &from, &old.state, 0).expect("it owns the slots");
                Group { has_data: old.has_data, ..Group::new(new.record.shard, new.state) }
            }
        };
        self.groups.insert(group, founded);
    }

    /// Has a shard's leader take one step of a move that no controller waits for.
    pub(super) fn order_move(&mut self, shard: &str, from: &str, to: &str) {
        let record = &self.named(shard).record;
        let (group, epoch) = (record.group.0, record.epoch.0);
        let order = MoveOrder {
            group,
            from: from.to_owned(),
            to: to.to_owned(),
            epoch,
            partner: String::new(),
        };
        self.move_step(order).unwrap();
    }

    fn move_step(&mut self, order: MoveOrder) -> Result<MoveAnswer, RequestError> {
        let group = GroupId(order.group);
        let leader = self.leader(group)?;
        let progress = self.progress(&self.groups[&group]);
        let survived = self.survives_each_zone(group);
        let known = self.group_mut(group);
        let replica = known.replica_on(&leader).unwrap();
        let (epoch, members) = (known.record.epoch, &known.record.membership);
        let leader = Leader { replica, epoch, members, progress: &progress };
        let message = match next_step(leader, &order) {
            NextMove::Done => return Ok(MoveAnswer { done: true, message: String::new() }),
            NextMove::Wait(reason) => reason,
            NextMove::HandOver(to) => {
                known.preferred = known.record.node_of(to).unwrap().to_owned();
                "the leader changes".to_owned()
            }
            NextMove::Change(change) => {
                let after = known.record.with_members(known.record.epoch, &change);
                known.record =
                    after.ok_or_else(|| RequestError::Unavailable("it is busy".into()))?;
                let voters = known.record.membership.voters.len();
                if !change.remove.is_empty() {
                    self.voters_left.push(voters);
                }
                "the replicas change".to_owned()
            }
        };
        assert!(
            self.may_crowd || !survived || self.survives_each_zone(group),
            "{order:?} makes a group depend on a zone: {:?}",
            self.groups[&group].voters()
        );
        Ok(MoveAnswer { done: false, message })
    }

    fn progress(&self, group: &Group) -> Vec<MemberProgress> {
        let members = group.record.membership.members().into_iter();
        let progress = members.map(|(replica, node)| {
            let id = &group.record.nodes[&node];
            MemberProgress {
                replica,
                node,
                is_voter: group.record.membership.voters.contains_key(&replica),
                matched: group.state.applied.index,
                is_caught_up: self.works(group, id) && !self.behind.contains(id),
                gets_snapshot: false,
            }
        });
        progress.collect()
    }

    /// A node's report of its replica of a group, if it has one.
    pub(super) fn report(&self, group: GroupId, node: &str) -> Option<ReplicaReport> {
        let known = self.groups.get(&group)?;
        let mut record = known.record_on(node)?;
        let leads = self.leader(group).is_ok_and(|leader| leader == node);
        if self.behind.contains(node) && !leads && matches!(record.phase, Phase::Frozen(_)) {
            record.shard.phase = Phase::Serving;
        }
        let state_hash = known.hashes.get(&record.local.replica).copied().unwrap_or(0);
        let member = |p: MemberProgress| MemberReport {
            replica: p.replica.0,
            node: p.node.0,
            is_voter: p.is_voter,
            is_caught_up: p.is_caught_up,
        };
        Some(ReplicaReport {
            record: record.encode().into(),
            leads,
            checkpoints: vec![Checkpoint { index: 1, state_hash }],
            applied_index: known.state.applied.index.0,
            halted: known.halted.get(&record.local.replica).cloned().unwrap_or_default(),
            differed_at: known.differed.get(&record.local.replica).copied(),
            members: self.progress(known).into_iter().map(member).collect(),
            time_ms: known.state.time_ms,
            ..known.figures.clone()
        })
    }

    /// A node's report of its replicas among these groups.
    pub(super) fn node_report<'a>(
        &self,
        node: &str,
        groups: impl Iterator<Item = &'a GroupId>,
    ) -> NodeReport {
        NodeReport {
            replicas: groups.filter_map(|group| self.report(*group, node)).collect(),
            disk_full: self.full.contains(node),
            disk_room_bytes: 1 << 40,
            ..NodeReport::default()
        }
    }
}

/// All replicas of a group share one state here, so it does not matter whose record this is.
fn of_any_replica(shard: ShardDescriptor) -> ShardRecord {
    shard.into_record(ReplicaId::default())
}

impl Surroundings for Cluster {
    fn shard(&self, group: GroupId) -> Option<ShardRecord> {
        self.groups.get(&group).map(|group| of_any_replica(group.record.clone()))
    }

    fn last_removed(&self, _: GroupId) -> Option<ReplicaId> {
        None
    }

    fn is_empty(&self, record: &ShardDescriptor) -> Result<bool, String> {
        Ok(!self.groups[&record.group].has_data)
    }
}

/// A leader's answer, in which each break is also a finding.
fn with_findings(trial: SwitchTrial) -> OrderResponse {
    let finding = |line: &String| {
        let is_loss = line.starts_with(raft_kv_topology::LOSS);
        Finding::new(if is_loss { FindingKind::Loss } else { FindingKind::Other }, line)
    };
    let findings = Vec::from_iter(trial.breaks.iter().map(finding));
    crate::trial_response(trial, &findings)
}
