//! A deterministic simulation of a cluster: one thread, driven by one seed.
//!
//! It runs the production workers and appliers, the rules of shards and meta (`raft-kv-topology`),
//! and the controller (`raft-kv-controller`). In-memory disks lose unsynced writes; the network
//! drops, delays, reorders and duplicates messages; clocks drift and processes pause. Meanwhile
//! replicas are added and removed, shards are split, merged, created and deleted, and clients write
//! and read. The invariants in `invariants/` are checked after each step. A failing seed always
//! fails in the same way.
//!
//! A run has a fault phase (the *storm*), a phase with only a healthy majority (the *outage*), and a
//! recovery phase (the *peace*). *True time* is the simulation's global time, as opposed to a node's clocks.
//!
//! Each seed also runs the simulations in `mail.rs` and `transactions.rs`.
//!
//! *Architecture invariant:* the decisions of raft-lite, the rules and the controller stay in those
//! crates. This crate provides only their environment and workload.
//!
//! ```text
//! make sim SIM_SEEDS=1000 SIM_FROM=1
//! ```

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, reason = "it is a test")]

mod bugs;
mod clients;
mod climate;
mod clock;
mod command_line;
mod control;
mod duties;
mod history;
mod invariants;
mod keyspaces;
mod log;
mod losses;
mod machine;
mod mail;
mod members;
mod network;
mod node;
mod operator;
mod orders;
mod outage;
mod peace;
mod quorums;
mod storm;
mod summary;
#[cfg(test)]
mod tests;
mod transactions;

use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
    sync::{Arc, Mutex},
    time::Duration,
};

use raft_kv_topology::{
    ShardDescriptor, Slot, SlotRange, first_replica,
    meta::{Change, FolderId, MetaError, MetaReply, MetaState, NodeEntry, OperationId},
    node_number,
};
use raft_lite::{Config, Epoch, GroupId, Index, LogStore, Membership, NodeId, ReplicaId};
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use clients::Clients;
use climate::Climate;
use clock::FIRST_UNIX_MILLIS;
use control::Control;
use invariants::{Invariants, check_local_ownership, check_promoted, check_replaced, check_time};
use machine::{EntryId, Event, Snapshots};
use network::Network;
use node::SimNode;
use orders::Orders;
use quorums::Quorums;
use summary::Summary;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    command_line::run()
}

/// The size of a run.
#[derive(Clone, Copy, Debug, clap::Args)]
struct Options {
    /// Nodes, some of which have replicas at the beginning.
    #[arg(long, default_value_t = Options::default().nodes, value_parser = clap::value_parser!(u64).range(1..))]
    nodes: u64,
    /// Raft groups.
    #[arg(long, default_value_t = Options::default().groups, value_parser = clap::value_parser!(u64).range(1..))]
    groups: u64,
    /// Steps of the storm; peace follows.
    #[arg(long, default_value_t = Options::default().steps)]
    steps: u64,
}

impl Default for Options {
    fn default() -> Self {
        Options { nodes: 5, groups: 2, steps: 1000 }
    }
}

/// Injects faults into a cluster, then heals it and waits for it to converge.
///
/// # Panics
/// If an invariant is broken, a history is not linearizable, or the cluster makes
/// no progress once a majority is healed.
fn run(seed: u64, options: Options) -> Summary {
    run_in(Climate::draw(&mut SmallRng::seed_from_u64(seed)), seed, options)
}

fn run_in(climate: Climate, seed: u64, options: Options) -> Summary {
    let mut sim = Sim::new(seed, climate, options.nodes, options.groups);
    sim.storm(options.steps);
    sim.outage();
    sim.settle();
    if climate.ends_with_move {
        sim.outage_after_move();
        sim.settle();
    }
    sim.check_history();
    sim.check_slots();
    sim.rest();
    sim.summary()
}

/// The minimum number of slots. Each initial group gets at least one.
const FEWEST_SLOTS: u32 = 12;

/// The most true time that passes in a step.
const LONGEST_STEP: Duration = Duration::from_millis(10);

struct Sim {
    rng: SmallRng,
    /// True time.
    now: Duration,
    network: Arc<Mutex<Network>>,
    nodes: BTreeMap<NodeId, SimNode>,
    /// The groups that have a replica somewhere.
    groups: Vec<GroupId>,
    /// The machine versions from which `groups` was computed.
    versions: BTreeMap<NodeId, u64>,
    /// Meta's state. The meta group never fails in the simulation.
    meta: Arc<MetaState>,
    control: Control,
    orders: Orders,
    /// Each change of members holds a clone until it is answered: it may be in no log yet.
    proposed: Arc<()>,
    clients: Clients,
    /// Changes of shards and members that took effect.
    changed: BTreeSet<(GroupId, Index)>,
    invariants: Invariants,
    quorums: Quorums,
    starts: u64,
    climate: Climate,
    /// Whether clients are writing.
    is_busy: bool,
    /// A node that a test has stopped for good.
    lost: Option<NodeId>,
    /// Voters that were lost with their disks.
    wiped: Vec<(GroupId, ReplicaId)>,
    /// A newly elected leader that is due for a fault, and the step of that fault.
    doomed: Option<(NodeId, u64)>,
    /// How likely a node is to crash at a given point of a round.
    crashes: f64,
    seed: u64,
    summary: Summary,
}

/// A node's name, from which its `NodeId` is derived.
fn name_of(node: u64) -> String {
    format!("node{node}")
}

/// The record of a group that is there from the beginning, on the first `founders` nodes.
fn first_record(group: u64, groups: u64, slots: u32, founders: u64) -> ShardDescriptor {
    let names = (1..=founders).map(name_of);
    let nodes: BTreeMap<NodeId, String> = names.map(|name| (node_number(&name), name)).collect();
    let replicas = (first_replica(GroupId(group)).0..).map(ReplicaId);
    let range = |slot| SlotRange { start: Slot(slot), end: Slot(slot + 1) };
    ShardDescriptor {
        group: GroupId(group),
        name: format!("s{group}"),
        epoch: Epoch(1),
        slots: (group as u32 - 1..slots).step_by(groups as usize).map(range).collect(),
        membership: Membership::of_voters(replicas.zip(nodes.keys().copied()).collect()),
        nodes,
        ..ShardDescriptor::default()
    }
}

/// Meta's state right after bootstrap.
fn first_meta(nodes: u64, slots: u32, records: &[ShardDescriptor]) -> MetaState {
    let entry = |node| {
        let entry = NodeEntry {
            address: name_of(node),
            folder: Some(FolderId(node)),
            ..NodeEntry::default()
        };
        (name_of(node), entry)
    };
    MetaState {
        version: 1,
        slots,
        next_group: GroupId(records.len() as u64 + 1),
        next_operation: OperationId(1),
        nodes: (1..=nodes).map(entry).collect(),
        shards: records.iter().map(|record| (record.group, record.clone())).collect(),
        ..MetaState::default()
    }
}

impl Sim {
    fn new(seed: u64, climate: Climate, nodes: u64, groups: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let slots = FEWEST_SLOTS.max(groups as u32);
        let founders = nodes.min(climate.founders);
        let records: Vec<ShardDescriptor> =
            (1..=groups).map(|group| first_record(group, groups, slots, founders)).collect();
        let meta =
            Arc::new(MetaState { level: climate.level, ..first_meta(nodes, slots, &records) });
        let snapshots = Arc::<Snapshots>::default();
        let ids: Vec<NodeId> = (1..=nodes).map(|node| node_number(&name_of(node))).collect();
        let mut sim_nodes = BTreeMap::new();
        for id in &ids {
            let mut node = SimNode::new(*id, Arc::clone(&snapshots), Arc::clone(&meta), &mut rng);
            node.clock_stops = !climate.lease_reads;
            node.machine.set_writes_per_flush(climate.writes_per_flush);
            for record in &records {
                if let Some(replica) = record.membership.replica_on(*id) {
                    let record = record.clone().into_record(replica);
                    node.machine.found(record, FIRST_UNIX_MILLIS);
                }
            }
            sim_nodes.insert(*id, node);
        }
        let mut sim = Sim {
            rng,
            now: Duration::ZERO,
            network: Arc::new(Mutex::new(Network::new(ids.clone()))),
            nodes: sim_nodes,
            groups: (1..=groups).map(GroupId).collect(),
            versions: BTreeMap::new(),
            control: Control::new(seed),
            meta,
            orders: Orders::default(),
            proposed: Arc::default(),
            clients: Clients::default(),
            changed: BTreeSet::new(),
            invariants: Invariants::default(),
            quorums: Quorums::default(),
            starts: 0,
            climate,
            is_busy: true,
            lost: None,
            wiped: Vec::new(),
            doomed: None,
            crashes: 0.0,
            seed,
            summary: Summary::default(),
        };
        if climate.keyspaces > 0.0 {
            sim.allow_keyspaces();
        }
        sim.invariants.keyspaces.check_meta(&sim.meta);
        ids.into_iter().for_each(|id| sim.start(id));
        sim
    }

    fn config(&self) -> Config {
        Config {
            tick_interval: Duration::from_millis(20),
            apply_backlog_bytes: 2048,
            compact_threshold_entries: 8,
            compact_interval_ticks: 8,
            log_bytes_for_laggards: 4096,
            log_bytes_for_snapshots: self.climate.log_bytes_for_snapshots,
            apply_patience: Duration::from_millis(500),
            node_log_bytes: self.climate.node_bytes,
            node_cache_bytes: self.climate.node_bytes,
            node_apply_backlog_bytes: self.climate.node_bytes,
            promotion_lag_entries: 8,
            // Small messages expose more intermediate states.
            max_message_bytes: self.climate.max_message_bytes,
            max_in_flight_bytes: self.climate.max_in_flight_bytes,
            max_uncommitted_bytes: 4096,
            quiesce_after_ticks: self.climate.quiesce_after_ticks,
            log_cache_bytes: self.climate.log_cache_bytes,
            lease_reads: self.climate.lease_reads,
            seed: self.seed ^ (self.starts << 32),
            ..Default::default()
        }
    }

    /// Starts a node from what its disk holds.
    fn start(&mut self, id: NodeId) {
        self.starts += 1;
        self.network.lock().unwrap().down.remove(&id);
        let config = self.config();
        self.nodes.get_mut(&id).unwrap().start(config, Arc::clone(&self.network));
    }

    /// Simulates a power failure: a suffix of the unsynced writes is lost.
    fn crash(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).unwrap();
        self.summary.crashes += u64::from(node.crash(&mut self.rng));
        self.network.lock().unwrap().down.insert(id);
        self.orders.forget(id);
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability.min(1.0))
    }

    /// Advances time, runs a round on every live node, and checks the invariants.
    fn step(&mut self) {
        self.advance();
        self.deliver_orders();
        operator::attend(self);
        control::step(self);
        self.look_after_nodes();
        self.send_again();
        self.look();
        self.check();
    }

    fn advance(&mut self) {
        self.summary.steps += 1;
        let time = LONGEST_STEP.mul_f64(self.rng.random_range(0.01..1.0));
        self.now += time;
        for node in self.nodes.values_mut() {
            node.pass(self.now, time);
        }
        self.deliver();
        for id in self.node_ids() {
            let speed = self.nodes[&id].speed;
            if self.rng.random_bool(speed) {
                self.run_node(id);
            }
        }
    }

    fn deliver(&mut self) {
        let mut network = self.network.lock().unwrap();
        let due = network.due(self.now, &mut self.rng);
        network.end_fetches(self.now, &mut self.rng);
        drop(network);
        for (from, to, message) in due {
            if message.asks_for_vote() && self.chance(self.climate.reboot_asked) {
                self.crash(to);
                self.start(to);
            }
            self.nodes.get_mut(&to).unwrap().receive(from, message);
        }
    }

    /// Runs a round of a node and then its applier, which may lag behind. Now and
    /// then the node crashes in the midst of it.
    fn run_node(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).unwrap();
        if node.run(&mut self.rng, self.crashes).is_err() {
            self.crash(id);
        }
    }

    /// Applies a change to meta.
    fn tell_meta(&mut self, change: Change) -> Result<MetaReply, MetaError> {
        let now_ms = FIRST_UNIX_MILLIS + self.now.as_millis() as u64;
        let reply = Arc::make_mut(&mut self.meta).apply(&change.to_bytes(), now_ms).checked()?;
        self.invariants.keyspaces.check_meta(&self.meta);
        Ok(reply)
    }

    fn check(&mut self) {
        let mut elected = None;
        let mut moved = false;
        for (id, node) in &self.nodes {
            for appended in node.log.take_appended() {
                self.invariants.logs.check(*id, &appended);
            }
            for replaced in node.log.take_replaced() {
                check_replaced(*id, &replaced);
            }
            for event in node.machine.take_events() {
                match &event {
                    Event::Changed(EntryId { group, index, .. }, change)
                        if self.changed.insert((*group, *index)) =>
                    {
                        self.summary.count(change);
                    }
                    Event::Moved(EntryId { group, index, .. }, change)
                        if self.changed.insert((*group, *index)) =>
                    {
                        self.summary.count_move(change);
                        check_promoted(&self.nodes, *group, change);
                    }
                    Event::WentWithSnapshot => self.summary.went_with_snapshot += 1,
                    _ => {}
                }
                self.invariants.check_event((*id, &node.machine), event);
            }
            let version = node.machine.version();
            if self.versions.insert(*id, version) != Some(version) {
                moved = true;
                let records = node.machine.records();
                self.invariants.keyspaces.check_records(&records);
                self.invariants.destroyed.check(*id, &records);
                self.invariants.owners.check(&records);
                self.quorums.note_records(&records);
                check_local_ownership(*id, &records);
            }
            for group in node.log.groups() {
                let replica = node.machine.replica(group);
                let state = node.log_state(group).filter(|s| replica.is_some() || s.is_ballot());
                if let Some(state) = state {
                    self.invariants.ballots.check(*id, group, replica, &state);
                }
            }
            let honest_majority = 2 * self.climate.lying_clocks < self.nodes.len() as u64;
            for group in node.groups() {
                if honest_majority && self.climate.set_time == 0.0 {
                    check_time(*id, group, node.machine.applied(group).time_ms, self.now);
                }
                elected =
                    self.invariants.check_running(*id, node, group).then_some(*id).or(elected);
            }
        }
        self.summary.elections = self.invariants.elections.count();
        self.invariants.leases.check();
        self.invariants.serving.end();
        if moved {
            self.find_groups();
        }
        if let Some(leader) = elected
            && self.chance(self.climate.strike_elected)
        {
            // Immediately, or while its followers catch up.
            let steps = if self.chance(0.5) { 0 } else { self.rng.random_range(1..8) };
            self.doomed = Some((leader, self.summary.steps + steps));
        }
    }

    fn node_ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// The nodes that are not permanently lost.
    fn nodes_left(&self) -> impl Iterator<Item = (&NodeId, &SimNode)> {
        self.nodes.iter().filter(|(id, _)| Some(**id) != self.lost)
    }

    fn find_groups(&mut self) {
        let replicas = self.nodes_left().flat_map(|(_, node)| node.machine.records());
        let groups: BTreeSet<GroupId> = replicas.map(|record| record.group).collect();
        self.groups = groups.into_iter().collect();
    }

    fn random_node(&mut self) -> NodeId {
        let ids = self.node_ids();
        *pick(&mut self.rng, &ids)
    }

    fn summary(&self) -> Summary {
        let history = self.clients.history.lock();
        let acknowledged: usize = history.acknowledged.values().map(Vec::len).sum();
        let installed: u64 = self.nodes.values().map(|node| node.machine.installed()).sum();
        Summary {
            seeds: 1,
            acknowledged: acknowledged as u64,
            reads: history.reads as u64,
            lease_reads: history.lease_reads as u64,
            follower_reads: history.follower_reads as u64,
            rejected: history.rejected as u64,
            snapshots: installed,
            reused_ranges: self.invariants.keyspaces.reuses() as u64,
            ..self.summary
        }
    }
}

/// A uniformly random choice.
fn pick<'a, T>(rng: &mut SmallRng, choices: &'a [T]) -> &'a T {
    &choices[rng.random_range(0..choices.len())]
}
