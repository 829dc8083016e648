//! The nodes' latest reports, and whether there is a connection to each node. Decisions depend on this,
//! on meta's state and on the time only, so each can be tested without a cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_formats::peer::{Checkpoint, NodeReport, RefusedSnapshot, ReplicaReport};
use raft_kv_topology::{ShardDescriptor, ShardRecord, SlotRange, Zones, meta::MetaState};
use raft_lite::{Epoch, GroupId, Index, ReplicaId};

use crate::{patience::Waits, placement::Placement};

/// A node that has not reported for this long is down: two rounds of reports, plus a margin.
pub(crate) const DOWN_AFTER: Duration = Duration::from_secs(12);

/// The nodes' latest reports, and which nodes can be reached.
pub struct Observed {
    /// The start of the observation.
    began: Instant,
    nodes: BTreeMap<String, NodeSeen>,
    /// The sizes of the snapshots that nodes had no room for. A shard's reported size is an estimate, and
    /// can be lower.
    refused_bytes: BTreeMap<GroupId, u64>,
    /// The time since each running operation's last progress.
    pub(crate) waits: Waits,
    pub(crate) zones: Arc<Zones>,
    /// The nodes that have a slow disk, or keep dropping out.
    pub(crate) unfit_to_lead: BTreeSet<String>,
}

/// The observed state of a node.
struct NodeSeen {
    /// When it was first looked at.
    first: Instant,
    /// There is a connection to it.
    is_connected: bool,
    /// When it was last connected and reporting.
    well: Instant,
    report: Option<Report>,
}

/// A node's last report.
struct Report {
    at: Instant,
    disk_full: bool,
    room_bytes: u64,
    received_bytes: u64,
    refused_snapshots: Vec<RefusedSnapshot>,
    /// The digest of the reports that `replicas` was read from.
    digest: Option<u64>,
    replicas: BTreeMap<GroupId, ReplicaSeen>,
}

/// A replica, as its node reported it.
pub(crate) struct ReplicaSeen {
    pub(crate) replica: ReplicaId,
    /// The shard's epoch there, to which everything else here belongs.
    epoch: Epoch,
    slots: Vec<SlotRange>,
    pub(crate) leads: bool,
    data_bytes: Option<u64>,
    bytes: u64,
    pub(crate) applied: u64,
    operations: u64,
    /// Operations answered a second between the last two reports.
    rate: f64,
    /// Why it does not work; empty if it does.
    pub(crate) halted: String,
    /// The index at which its state differed from the majority's, if it was fenced for that.
    pub(crate) differed_at: Option<Index>,
    pub(crate) checkpoints: Vec<Checkpoint>,
}

impl Report {
    /// Whether the node would still take writes with this many bytes more.
    fn fits(&self, bytes: u64) -> bool {
        !self.disk_full && bytes <= self.room_bytes
    }

    fn of(report: &NodeReport, at: Instant, before: Option<Report>) -> Self {
        let replicas = match before {
            // Nothing has changed, so no operation was answered either.
            Some(mut before) if report.has_digest(before.digest) => {
                before.replicas.values_mut().for_each(|replica| replica.rate = 0.0);
                before.replicas
            }
            before => Report::replicas_of(report, at, before.as_ref()),
        };
        Report {
            at,
            disk_full: report.disk_full,
            room_bytes: report.disk_room_bytes,
            received_bytes: report.snapshot_bytes_received,
            refused_snapshots: report.refused_snapshots.clone(),
            digest: report.replicas_digest,
            replicas,
        }
    }

    fn replicas_of(
        report: &NodeReport,
        at: Instant,
        before: Option<&Report>,
    ) -> BTreeMap<GroupId, ReplicaSeen> {
        let replica = |report: &ReplicaReport| {
            let record = ShardRecord::decode(&report.record).ok()?;
            let earlier = before.and_then(|b| Some((b.at, b.replicas.get(&record.group)?)));
            let rate = earlier.map_or(0.0, |(then, replica)| {
                let answered = report.operations.saturating_sub(replica.operations);
                answered as f64 / at.saturating_duration_since(then).as_secs_f64().max(0.1)
            });
            let seen = ReplicaSeen {
                replica: record.local.replica,
                epoch: record.epoch,
                slots: record.slots.clone(),
                leads: report.leads,
                bytes: report.bytes,
                data_bytes: report.data_bytes,
                applied: report.applied_index,
                operations: report.operations,
                rate,
                halted: report.halted.clone(),
                differed_at: report.differed_at.map(Index),
                checkpoints: report.checkpoints.clone(),
            };
            Some((record.group, seen))
        };
        report.replicas.iter().filter_map(replica).collect()
    }
}

impl Observed {
    pub fn new(now: Instant) -> Self {
        Observed {
            began: now,
            nodes: BTreeMap::new(),
            refused_bytes: BTreeMap::new(),
            waits: Waits::default(),
            zones: Arc::default(),
            unfit_to_lead: BTreeSet::new(),
        }
    }

    /// Records the zones.
    pub fn note_zones(&mut self, zones: &Arc<Zones>) {
        self.zones = Arc::clone(zones);
    }

    /// Records the reports that were requested at `at`.
    pub fn note_reports(&mut self, reports: &BTreeMap<String, NodeReport>, at: Instant) {
        self.refused_bytes.clear();
        for (node, report) in reports {
            for refused in &report.refused_snapshots {
                let bytes = self.refused_bytes.entry(GroupId(refused.group)).or_default();
                *bytes = refused.bytes.max(*bytes);
            }
            let seen = self.nodes.entry(node.clone()).or_insert_with(|| NodeSeen::new(at));
            seen.report = Some(Report::of(report, at, seen.report.take()));
        }
    }

    /// Records which of the cluster's nodes are connected.
    pub(crate) fn note_links(
        &mut self,
        copy: &MetaState,
        is_connected: impl Fn(&str) -> bool,
        now: Instant,
    ) {
        self.nodes.retain(|node, _| copy.nodes.contains_key(node));
        for node in copy.nodes.keys() {
            if !self.nodes.contains_key(node) {
                self.nodes.insert(node.clone(), NodeSeen::new(now));
            }
        }
        for (node, seen) in &mut self.nodes {
            seen.is_connected = is_connected(node);
            if seen.is_connected && now < seen.last_word() + DOWN_AFTER {
                seen.well = now;
            }
        }
    }

    fn report(&self, node: &str, now: Instant) -> Option<&Report> {
        let report = self.nodes.get(node)?.report.as_ref()?;
        (now < report.at + DOWN_AFTER).then_some(report)
    }

    /// Whether a node that can be reached was never heard.
    pub(crate) fn lacks_reports(&self) -> bool {
        self.nodes.values().any(|seen| seen.is_connected && seen.report.is_none())
    }

    /// Whether a node has reported lately.
    pub(crate) fn is_up(&self, node: &str, now: Instant) -> bool {
        self.report(node, now).is_some()
    }

    /// Whether a node is down for certain. A new controller has not heard from any node yet.
    pub(crate) fn is_down(&self, node: &str, now: Instant) -> bool {
        let since = self.nodes.get(node).map_or(self.began, |seen| seen.first);
        !self.is_up(node, now) && now >= since + DOWN_AFTER
    }

    /// For how long a node has been out of reach, or silent.
    pub(crate) fn silence(&self, node: &str, now: Instant) -> Duration {
        let well = self.nodes.get(node).map_or(self.began, |seen| seen.well);
        now.saturating_duration_since(well)
    }

    /// Nodes that are up and not draining.
    pub(crate) fn usable<'a>(&self, copy: &'a MetaState, now: Instant) -> Vec<&'a str> {
        let nodes = copy.nodes.iter().filter(|(id, node)| !node.draining && self.is_up(id, now));
        nodes.map(|(id, _)| id.as_str()).collect()
    }

    /// When a node reported last, if it is up.
    pub(crate) fn reported(&self, node: &str, now: Instant) -> Option<Instant> {
        self.report(node, now).map(|report| report.at)
    }

    /// A node's report of its replica of a group, if the node is up.
    pub(crate) fn replica(&self, node: &str, group: GroupId, now: Instant) -> Option<&ReplicaSeen> {
        self.report(node, now)?.replicas.get(&group)
    }

    /// The replicas in a node's last report, however old that is.
    pub(crate) fn replicas_on(&self, node: &str) -> impl Iterator<Item = (&GroupId, &ReplicaSeen)> {
        let report = self.nodes.get(node).and_then(|seen| seen.report.as_ref());
        report.into_iter().flat_map(|report| &report.replicas)
    }

    /// The live nodes' reports of a shard at its current epoch.
    fn replicas<'a>(
        &'a self,
        shard: &'a ShardDescriptor,
        now: Instant,
    ) -> impl Iterator<Item = &'a ReplicaSeen> {
        let replicas = shard.nodes.values().filter_map(move |n| self.replica(n, shard.group, now));
        replicas.filter(|replica| replica.epoch == shard.epoch)
    }

    /// Bytes that a replica of a shard takes up, if a node said so since the shard changed.
    pub(crate) fn bytes_of(&self, shard: &ShardDescriptor, now: Instant) -> Option<u64> {
        self.replicas(shard, now).map(|replica| replica.bytes).max()
    }

    /// Bytes that a move of a shard copies, if a node reported them for its present slots. The epoch does
    /// not matter here: each step of a move raises it, and leaves the data as it is.
    pub(crate) fn bytes_to_move(&self, shard: &ShardDescriptor, now: Instant) -> Option<u64> {
        let replicas = shard.nodes.values().filter_map(|node| self.replica(node, shard.group, now));
        let sizes = replicas.filter(|replica| replica.slots == shard.slots).map(|one| one.bytes);
        let refused = self.refused_bytes.get(&shard.group).copied().unwrap_or(0);
        sizes.max().map(|reported| reported.max(refused))
    }

    /// The size of a shard for its keyspace's quota, by the most advanced replica that has counted its
    /// present slots.
    pub(crate) fn data_bytes_of(&self, shard: &ShardDescriptor, now: Instant) -> Option<u64> {
        let replicas = shard.nodes.values().filter_map(|node| self.replica(node, shard.group, now));
        let current = replicas.filter(|replica| replica.slots == shard.slots);
        let counted = current.filter_map(|replica| Some((replica.applied, replica.data_bytes?)));
        counted.max().map(|(_, bytes)| bytes)
    }

    /// Why a replica gets no snapshot, if its node or the sender has said so.
    pub(crate) fn why_no_snapshot(
        &self,
        shard: &ShardDescriptor,
        replica: ReplicaId,
        now: Instant,
    ) -> Option<String> {
        shard.nodes.values().find_map(|node| {
            let mut refused = self.report(node, now)?.refused_snapshots.iter();
            let found =
                refused.find(|one| (one.group, one.replica) == (shard.group.0, replica.0))?;
            Some(format!("node {node} {}", found.reason))
        })
    }

    /// Operations that a shard answers a second, if that is known since it changed.
    pub(crate) fn rate_of(&self, shard: &ShardDescriptor, now: Instant) -> Option<f64> {
        self.replicas(shard, now).map(|replica| replica.rate).reduce(|sum, rate| sum + rate)
    }

    /// Whether a shard has a leader. Nothing can be done to one that has none.
    pub(crate) fn is_led(&self, shard: &ShardDescriptor, now: Instant) -> bool {
        self.leader(shard, now).is_some()
    }

    /// The node that leads a shard, as far as nodes that are up said.
    pub(crate) fn leader<'a>(&self, shard: &'a ShardDescriptor, now: Instant) -> Option<&'a str> {
        let leads =
            |node: &&str| self.replica(node, shard.group, now).is_some_and(|replica| replica.leads);
        shard.nodes.values().map(String::as_str).find(leads)
    }

    /// The bytes that a node has received, and the index that its replica has applied.
    pub(crate) fn progress(&self, node: &str, group: GroupId) -> (u64, u64) {
        let report = self.nodes.get(node).and_then(|seen| seen.report.as_ref());
        let applied = report.and_then(|report| report.replicas.get(&group));
        (report.map_or(0, |r| r.received_bytes), applied.map_or(0, |replica| replica.applied))
    }

    /// Whether a node's disk is nearly full.
    pub(crate) fn is_full(&self, node: &str) -> bool {
        let report = self.nodes.get(node).and_then(|seen| seen.report.as_ref());
        report.is_some_and(|report| report.disk_full)
    }

    /// Whether there is a connection to a node.
    pub(crate) fn is_connected(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|seen| seen.is_connected)
    }

    /// The bytes that a node has room for beside the replicas that are on their way to it. `None` if it
    /// is down, out of reach or full.
    pub(crate) fn room(&self, copy: &MetaState, node: &str, now: Instant) -> Option<u64> {
        let report = self.report(node, now).filter(|r| !r.disk_full && self.is_connected(node))?;
        report.room_bytes.checked_sub(self.coming_to(copy, node, now))
    }

    /// Bytes of the replicas that are on their way to a node.
    fn coming_to(&self, copy: &MetaState, node: &str, now: Instant) -> u64 {
        let running = copy.operations.values().filter(|operation| operation.is_running());
        let groups = running.filter_map(|operation| operation.kind.brings_to(node));
        let sizes = groups.filter_map(|group| self.bytes_to_move(copy.shards.get(&group)?, now));
        sizes.fold(0, u64::saturating_add)
    }

    /// Why a node has no room for a replica of a shard, or of a new one. `None` if it has, or is silent.
    pub fn why_no_room(
        &self,
        copy: &MetaState,
        node: &str,
        shard: Option<&ShardDescriptor>,
        now: Instant,
    ) -> Option<String> {
        let bytes = shard.and_then(|shard| self.bytes_to_move(shard, now)).unwrap_or(0);
        let needed = self.coming_to(copy, node, now).saturating_add(bytes);
        let report = self.report(node, now).filter(|report| !report.fits(needed))?;
        Some(match report.disk_full {
            true => format!("the disk of node {node} is nearly full"),
            false => format!(
                "the disk of node {node} has room for {} MiB, and its new replicas need {} MiB",
                report.room_bytes >> 20,
                needed.div_ceil(1 << 20)
            ),
        })
    }

    /// Whether a suitable node that could not take a replica of a shard now may do so later.
    pub(crate) fn may_take_later(
        &self,
        copy: &MetaState,
        shard: &ShardDescriptor,
        is_suitable: impl Fn(&str) -> bool,
        now: Instant,
    ) -> bool {
        let has = |node: &str| shard.nodes.values().any(|on| on == node);
        let mut nodes = copy.nodes.iter().filter(|(_, node)| !node.draining);
        nodes.any(|(node, _)| !has(node) && is_suitable(node) && !self.is_down(node, now))
    }

    /// Up to `most` nodes for a new shard: those with room, in different zones, with the fewest replicas.
    pub fn nodes_of_new(&self, copy: &MetaState, most: usize, now: Instant) -> Vec<String> {
        let placement = Placement::new(self, copy, now);
        let able = placement.replicas().filter(|(node, _)| placement.has_room(node, 0));
        let mut nodes: Vec<(&str, usize)> = able.collect();
        nodes.sort_by_key(|(_, replicas)| *replicas);
        self.zones.choose(nodes.into_iter().map(|(node, _)| node.to_owned()).collect(), most)
    }
}

impl NodeSeen {
    fn new(now: Instant) -> Self {
        NodeSeen { first: now, is_connected: true, well: now, report: None }
    }

    /// The time of its last report, or of its first observation if it has not reported yet.
    fn last_word(&self) -> Instant {
        self.report.as_ref().map_or(self.first, |report| report.at)
    }
}
