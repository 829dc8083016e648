//! The recovery phase: the cluster heals and converges, and its final state is checked.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use raft_kv_topology::{Phase, ShardDescriptor, Slot, count, meta::Operation};
use raft_lite::{GroupId, GroupStatus, INITIAL_POSITION, Membership, NodeId, ReplicaId};

use crate::{
    Sim,
    keyspaces::KeyspaceSlot,
    machine::{Place, after_write},
};

/// Steps after which a healed cluster must have settled: eight minutes by the controller's clock. A
/// merge may wait for one minute; after ten, the controller would roll back an operation that is stuck.
const STEPS_TO_SETTLE: u64 = 12_000;

impl Sim {
    /// No new faults occur from now on.
    pub(crate) fn calm_down(&mut self) {
        self.climate.reboot_asked = 0.0;
        self.climate.control = 1.0;
        self.climate.control_deposed = 0.0;
        self.climate.control_reads = 1.0;
        self.climate.control_cancels = 0.0;
        self.climate.control_wavers = 0.0;
        self.climate.control_late = 0.0;
        self.climate.orders_again = 0.0;
        self.climate.duties = 0.2;
        self.crashes = 0.0;
        self.network.lock().unwrap().calm_down();
    }

    /// Ends a node's faults, but for its partitions.
    pub(crate) fn heal_node(&mut self, id: NodeId) {
        self.network.lock().unwrap().lossy.remove(&id);
        let node = self.nodes.get_mut(&id).unwrap();
        node.pause_until(Duration::ZERO);
        node.rest_applier_until(Duration::ZERO);
        node.speed = 0.95;
        node.aside_speed = 0.5;
        node.slow_writes = 0.0;
        node.slow_publish = 0.0;
        node.machine.set_asks(1);
        if node.raft.is_none() && Some(id) != self.lost {
            self.start(id);
        }
    }

    /// Runs without faults until every member of every group applied the same.
    pub(crate) fn settle(&mut self) {
        self.calm_down();
        self.network.lock().unwrap().mend();
        self.control.heal();
        self.node_ids().into_iter().for_each(|id| self.heal_node(id));
        for step in 1..=STEPS_TO_SETTLE {
            self.step();
            if self.is_settled() {
                return;
            }
            if step.is_multiple_of(20) {
                self.expel_failed();
                self.begin_create();
            }
        }
        panic!("the cluster made no progress after it was healed:\n{}", self.picture());
    }

    /// All groups as all nodes see them.
    pub(crate) fn picture(&mut self) -> String {
        let mut picture = String::new();
        for group in self.groups.clone() {
            picture += &format!("group {group}: {:?}\n", self.progress(group));
        }
        for (id, node) in &self.nodes {
            for status in node.statuses(&self.groups) {
                picture += &format!("node {id}: {}\n", line(&status));
            }
            for record in node.machine.records() {
                let replica = record.local.replica;
                picture += &format!("node {id}: replica {replica} of {}\n", line_of(&record));
            }
        }
        for shard in self.meta.shards.values() {
            picture += &format!("meta: {}\n", line_of(shard));
        }
        for operation in self.meta.operations.values().filter(|operation| operation.is_running()) {
            picture += &format!("{operation:?}\n");
        }
        picture
    }

    /// Waits until all groups quiesce, if that is enabled. Then a group loses its leader, and must wake
    /// and elect another. Groups that can do without that node must quiesce again, and wake when it returns.
    pub(crate) fn rest(&mut self) {
        if self.climate.quiesce_after_ticks == 0 {
            return;
        }
        self.await_steps("fell asleep", Sim::all_sleep);
        let group = self.random_group();
        let Some((leader, status)) = self.leader(group) else {
            panic!("a group without a leader fell asleep");
        };
        if status.membership.voters.len() < 3 {
            return;
        }
        self.crash(leader);
        self.await_steps("woke and elected a leader", |sim| {
            sim.leader(group).is_some_and(|(node, _)| sim.nodes[&node].leads_settled(group))
        });
        if self.meta.shards.values().all(|shard| shard.membership.voters.len() >= 3) {
            self.await_steps("fell asleep without a node", Sim::all_sleep);
            self.settle();
            self.check_history();
        }
    }

    pub(crate) fn await_steps(&mut self, what: &str, is_so: impl Fn(&Sim) -> bool) {
        for _ in 0..STEPS_TO_SETTLE {
            self.step();
            if is_so(self) {
                return;
            }
        }
        panic!("the groups never {what}:\n{}", self.picture());
    }

    pub(crate) fn all_sleep(&self) -> bool {
        let statuses = self.nodes.values().flat_map(|node| node.statuses(&self.groups));
        statuses.into_iter().all(|status| status.asleep)
    }

    pub(crate) fn is_settled(&self) -> bool {
        !self.meta.operations.values().any(Operation::is_running)
            && self.keyspace_with_gap().is_none()
            && self.orders.is_empty()
            && self.control.is_idle()
            && self.clients.are_idle()
            && self.groups.iter().all(|group| {
                let mut statuses = BTreeMap::new();
                let mut leads = false;
                for (id, node) in &self.nodes {
                    if let Some((status, _)) = node.status(*group) {
                        statuses.insert(*id, status);
                        leads |= node.leads_settled(*group);
                    }
                }
                // A new leader's log may hold more than it knows to be committed.
                let Some(first) =
                    statuses.values().max_by_key(|status| status.epoch).filter(|_| leads)
                else {
                    return false;
                };
                let members = first.membership.members();
                let left = members.values().copied().filter(|node| Some(*node) != self.lost);
                let nodes = left.collect::<BTreeSet<_>>();
                let holders =
                    self.nodes_left().filter(|(_, node)| node.machine.replica(*group).is_some());
                let is_known = self.meta.shards.get(group).is_some_and(|shard| {
                    shard.epoch == first.epoch && shard.phase == Phase::Serving
                });
                is_known
                    && !first.membership.is_joint()
                    && nodes.iter().copied().eq(holders.map(|(id, _)| *id))
                    && first.applied > INITIAL_POSITION.index
                    && nodes.iter().eq(statuses.keys())
                    && statuses.values().all(|s| {
                        s.leader == first.leader
                            && s.applied == first.applied
                            && s.commit == s.applied
                            && s.membership == first.membership
                    })
            })
    }

    /// Checks that acknowledged writes took effect once, and that all members applied the same.
    pub(crate) fn check_history(&self) {
        let history = self.clients.history.lock();
        let mut places: BTreeMap<u64, Vec<(KeyspaceSlot, Place)>> = BTreeMap::new();
        for (slot, place, number) in self.invariants.slots.all() {
            places.entry(number).or_default().push((slot, place));
        }
        for (slot, acknowledged) in &history.acknowledged {
            for (number, place) in acknowledged {
                // Deleting a shard drops its sessions, so its successor treats a retry as a new
                // command.
                let created_then =
                    |(_, other): &&(KeyspaceSlot, Place)| other.created == place.created;
                let took_effect: Vec<_> =
                    places.get(number).into_iter().flatten().filter(created_then).collect();
                assert_eq!(took_effect, [&(*slot, *place)], "where command {number} took effect");
            }
        }
        for group in &self.groups {
            let left = self.nodes_left().map(|(_, node)| node);
            for node in left.filter(|node| node.machine.replica(*group).is_some()) {
                assert_eq!(node.machine.applied(*group), self.invariants.applied.newest(*group));
            }
        }
    }

    /// Checks that every slot has one owner, that the owner's replicas hold exactly the applied
    /// writes, and that no other node has data for the slot.
    pub(crate) fn check_slots(&self) {
        let known: Vec<GroupId> = self.meta.shards.keys().copied().collect();
        assert_eq!(known, self.groups, "the shards that the cluster knows of, and those there are");
        let mut writes: BTreeMap<KeyspaceSlot, BTreeMap<Place, u64>> = BTreeMap::new();
        for (slot, place, number) in self.invariants.slots.all() {
            writes.entry(slot).or_default().insert(place, number);
        }
        for Slot(slot) in self.invariants.keyspaces.all_slots() {
            let keyspace = self
                .meta
                .all_keyspaces()
                .map(|row| row.keyspace)
                .find(|it| it.range().contains(Slot(slot)));
            let owners: Vec<_> =
                self.nodes_left().map(|(id, n)| (*id, n.machine.owner(slot))).collect();
            let groups: BTreeSet<GroupId> = owners.iter().filter_map(|(_, group)| *group).collect();
            assert_eq!(
                groups.len(),
                usize::from(keyspace.is_some()),
                "slot {slot} belongs to {groups:?}"
            );
            let mut contents = Vec::new();
            for (id, owner) in owners {
                let content = self.nodes[&id].machine.content(slot);
                if owner.is_some() {
                    contents.push(content.unwrap_or_default());
                } else {
                    assert_eq!(content, None, "node {id} kept data of slot {slot}");
                }
            }
            let Some(keyspace) = keyspace else { continue };
            let content = &contents[0];
            assert!(contents.iter().all(|other| other == content), "slot {slot}: {contents:?}");
            let of_slot = writes.remove(&(keyspace.id, slot)).unwrap_or_default().into_iter();
            let last = of_slot.filter(|(place, _)| place.created == content.place.created);
            let hash = last.fold(0, |hash, (_, number)| after_write(hash, number));
            assert_eq!(hash, content.hash, "slot {slot} lost what it had");
        }
    }
}

/// A record on a line.
fn line_of(record: &ShardDescriptor) -> String {
    let ShardDescriptor { group, epoch, slots, phase, absorbed, .. } = record;
    let count = count(slots);
    format!("group {group} at epoch {epoch}: {count} slots, {phase:?}, absorbed {absorbed:?}")
}

/// A status on a line.
fn line(status: &GroupStatus) -> String {
    let GroupStatus { group, replica, role, term, commit, applied, epoch, asleep, halted, .. } =
        status;
    let part = |part: &BTreeMap<ReplicaId, NodeId>| {
        let members: Vec<String> =
            part.iter().map(|(replica, node)| format!("{replica} on {node}")).collect();
        members.join(", ")
    };
    let Membership { voters, outgoing, learners, .. } = &*status.membership;
    format!(
        "group {group} replica {replica} {role:?} of {} in term {term}, commit {commit}, applied \
         {applied}, epoch {epoch}, asleep: {asleep}, halted: {halted:?}: voters {}; outgoing {}; learners {}",
        status.leader.unwrap_or_default(),
        part(voters),
        part(outgoing),
        part(learners),
    )
}
