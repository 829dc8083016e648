//! Tracks which other nodes are alive, from node heartbeats (*signs of life*).
//!
//! A node sends each peer one heartbeat for all groups, with its incarnation. It replaces the Raft
//! heartbeats of quiesced groups (`group/quiescence.rs`). Silence is counted in this node's own
//! ticks, so that a paused node does not consider the others dead.
//!
//! The heartbeat also says whether the disk is nearly full. While any voter's disk is, the leader
//! refuses writes that need space, since every replica would have to store them.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

use parking_lot::RwLock;
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use crate::{
    clock::BootTime,
    cluster_time::ClusterTime,
    message::{ClockSign, RaftMessage, SignOfLife},
    types::NodeId,
};

/// The silence of a node that was never heard.
const FOR_EVER: usize = usize::MAX;

/// The liveness of the other nodes, shared by all workers.
#[derive(Debug)]
pub(crate) struct Liveness {
    /// This node's incarnation, which differs at each start.
    start: u64,
    /// Ticks of silence after which a node counts as dead.
    dead_after_ticks: usize,
    /// This node's disk is nearly full.
    disk_full: AtomicBool,
    /// This or another node's disk is nearly full.
    any_disk_full: AtomicBool,
    peers: RwLock<BTreeMap<NodeId, PeerLife>>,
}

/// The liveness of one peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerLife {
    /// Ticks since it was last heard.
    pub(crate) silent_ticks: usize,
    /// When it was last heard.
    heard_at: BootTime,
    /// The incarnation that it last reported.
    start: u64,
    /// How often it has started, or come back after counting as dead.
    pub(crate) lives: u64,
    /// Whether it said that its disk is nearly full.
    pub(crate) disk_full: bool,
    /// Whether the transport had a connection to it when last asked.
    is_connected: bool,
    /// Whether it said that it answers term checks.
    checks_terms: bool,
}

impl PeerLife {
    /// Whether it can be asked to confirm reads, unless it is dead.
    pub(crate) fn checks_terms(&self) -> bool {
        self.checks_terms && self.is_connected
    }
}

impl Liveness {
    pub(crate) fn new(seed: u64, dead_after_ticks: usize) -> Self {
        Liveness {
            dead_after_ticks,
            start: SmallRng::seed_from_u64(seed).random(),
            disk_full: AtomicBool::new(false),
            any_disk_full: AtomicBool::new(false),
            peers: RwLock::default(),
        }
    }

    /// This node's heartbeat.
    pub(crate) fn sign(&self, clocks: ClockSign) -> RaftMessage {
        let disk_full = self.is_disk_full();
        let life = SignOfLife { start: self.start, disk_full, clocks, checks_terms: true };
        RaftMessage::sign_of_life(life)
    }

    /// A tick passes.
    pub(crate) fn tick(&self) {
        self.tick_at(BootTime::MAX);
    }

    /// A tick that was due at an earlier time. It does not count for the nodes that were heard since.
    pub(crate) fn tick_at(&self, due: BootTime) {
        for peer in self.peers.write().values_mut().filter(|peer| peer.heard_at <= due) {
            peer.silent_ticks = peer.silent_ticks.saturating_add(1);
        }
    }

    /// Whether a live node has been silent for at least half of `dead_after_ticks`.
    pub(crate) fn is_any_overdue(&self) -> bool {
        let overdue = self.dead_after_ticks / 2..self.dead_after_ticks;
        self.peers.read().values().any(|peer| overdue.contains(&peer.silent_ticks))
    }

    /// Takes a message in if it is a sign of life, and says whether it was. Any thread may call this.
    pub(crate) fn take_sign(
        &self,
        from: NodeId,
        message: &RaftMessage,
        time: &ClusterTime,
    ) -> bool {
        let Some(life) = message.life() else { return false };
        time.heard(from, &life.clocks);
        self.heard(from, &life, time.boot_time());
        true
    }

    /// Records a node's heartbeat.
    pub(crate) fn heard(&self, node: NodeId, life: &SignOfLife, now: BootTime) {
        let SignOfLife { start, disk_full, checks_terms, .. } = *life;
        let mut peers = self.peers.write();
        let before = peers.get(&node);
        let goes_on = before.is_some_and(|peer| peer.start == start && !self.is_dead(peer));
        let lives = before.map_or(0, |peer| peer.lives) + u64::from(!goes_on);
        peers.insert(
            node,
            PeerLife {
                silent_ticks: 0,
                heard_at: now,
                start,
                lives,
                disk_full,
                is_connected: true,
                checks_terms,
            },
        );
        self.look_at_disks(&peers);
    }

    /// Notes whether the transport has a connection to a node.
    pub(crate) fn note_connection(&self, node: NodeId, is_connected: bool) {
        if let Some(peer) = self.peers.write().get_mut(&node) {
            peer.is_connected = is_connected;
        }
    }

    /// Forgets the nodes that do not belong to the cluster any more.
    pub(crate) fn forget_others(&self, cluster: &[NodeId]) {
        let mut peers = self.peers.write();
        let before = peers.len();
        peers.retain(|node, _| cluster.contains(node));
        if peers.len() < before {
            self.look_at_disks(&peers);
        }
    }

    /// Notes whether this node's disk is nearly full.
    pub(crate) fn set_disk_full(&self, disk_full: bool) {
        self.disk_full.store(disk_full, Ordering::Relaxed);
        self.look_at_disks(&self.peers.read());
    }

    fn look_at_disks(&self, peers: &BTreeMap<NodeId, PeerLife>) {
        let own = self.disk_full.load(Ordering::Relaxed);
        let any = own || peers.values().any(|peer| peer.disk_full);
        self.any_disk_full.store(any, Ordering::Relaxed);
    }

    /// Whether this node's disk is nearly full.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.disk_full.load(Ordering::Relaxed)
    }

    /// Whether a node has been silent for so long that it counts as dead.
    pub(crate) fn is_dead(&self, peer: &PeerLife) -> bool {
        peer.silent_ticks >= self.dead_after_ticks
    }

    /// One of `nodes` whose disk is nearly full; `own` is this node. A dead node does not block
    /// writes.
    pub(crate) fn full_disk(
        &self,
        own: NodeId,
        nodes: impl FnOnce() -> Vec<NodeId>,
    ) -> Option<NodeId> {
        if !self.any_disk_full.load(Ordering::Relaxed) {
            return None;
        }
        let peers = self.peers.read();
        let is_full = |node: &NodeId| match peers.get(node) {
            _ if *node == own => self.disk_full.load(Ordering::Relaxed),
            peer => peer.is_some_and(|peer| peer.disk_full && !self.is_dead(peer)),
        };
        nodes().into_iter().find(is_full)
    }

    /// Whether a node does not answer: it is dead, or was never heard.
    pub(crate) fn is_silent(&self, node: NodeId) -> bool {
        self.silence(node) >= self.dead_after_ticks
    }

    /// Whether a node is dead and has no connection either. One that only stalls keeps its
    /// connections.
    pub(crate) fn is_gone(&self, node: NodeId) -> bool {
        self.peers.read().get(&node).is_some_and(|peer| self.is_dead(peer) && !peer.is_connected)
    }

    /// Ticks since a node was last heard.
    pub(crate) fn silence(&self, node: NodeId) -> usize {
        self.peers.read().get(&node).map_or(FOR_EVER, |peer| peer.silent_ticks)
    }

    /// All nodes that were ever heard.
    pub(crate) fn peers(&self) -> BTreeMap<NodeId, PeerLife> {
        self.peers.read().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    fn sign(start: u64, disk_full: bool) -> SignOfLife {
        SignOfLife { start, disk_full, ..SignOfLife::default() }
    }

    fn full_disk(liveness: &Liveness) -> Option<NodeId> {
        liveness.full_disk(OWN, || vec![OWN, OTHER])
    }

    #[test]
    fn a_full_disk_counts_as_long_as_its_node_lives() {
        let liveness = Liveness::new(7, 10);
        liveness.heard(OTHER, &sign(1, true), BootTime::ZERO);
        assert_eq!(full_disk(&liveness), Some(OTHER));
        (0..9).for_each(|_| liveness.tick());
        assert_eq!(full_disk(&liveness), Some(OTHER));
        liveness.tick();
        assert_eq!(full_disk(&liveness), None, "the dead keep nobody from writing");
        liveness.heard(OTHER, &sign(2, true), BootTime::ZERO);
        assert_eq!(full_disk(&liveness), Some(OTHER));
        liveness.heard(OTHER, &sign(2, false), BootTime::ZERO);
        assert_eq!(full_disk(&liveness), None);
        liveness.set_disk_full(true);
        assert_eq!(full_disk(&liveness), Some(OWN));
    }

    #[test]
    fn nodes_that_left_are_forgotten() {
        let liveness = Liveness::new(7, 10);
        liveness.heard(OTHER, &sign(1, true), BootTime::ZERO);
        liveness.forget_others(&[OWN, OTHER]);
        assert_eq!(full_disk(&liveness), Some(OTHER));
        liveness.forget_others(&[OWN]);
        assert!(liveness.peers().is_empty());
        assert_eq!(full_disk(&liveness), None);
    }

    #[test]
    fn a_node_that_was_dead_for_a_moment_has_another_life() {
        let liveness = Liveness::new(7, 10);
        let lives = |start| {
            liveness.heard(OTHER, &sign(start, false), BootTime::ZERO);
            liveness.peers()[&OTHER].lives
        };
        assert_eq!([lives(5), lives(5), lives(6)], [1, 1, 2]);
        (0..9).for_each(|_| liveness.tick());
        assert_eq!(lives(6), 2);
        (0..10).for_each(|_| liveness.tick());
        assert_eq!(lives(6), 3);
    }

    #[test]
    fn a_tick_that_is_counted_late_spares_the_nodes_heard_after_it_was_due() {
        let (liveness, third) = (Liveness::new(7, 10), NodeId(3));
        liveness.heard(OTHER, &sign(1, false), BootTime::from_millis(40));
        liveness.heard(third, &sign(1, false), BootTime::from_millis(60));
        liveness.tick_at(BootTime::from_millis(50));
        assert_eq!([liveness.silence(OTHER), liveness.silence(third)], [1, 0]);
    }

    #[test]
    fn a_node_is_overdue_from_half_of_its_time_until_it_is_dead() {
        let liveness = Liveness::new(7, 10);
        liveness.heard(OTHER, &sign(1, false), BootTime::ZERO);
        for ticks in 0..12 {
            assert_eq!(liveness.is_any_overdue(), (5..10).contains(&ticks), "after {ticks} ticks");
            liveness.tick();
        }
    }

    #[test]
    fn nodes_never_heard_of_are_silent() {
        let liveness = Liveness::new(7, 10);
        assert_eq!(liveness.silence(OTHER), FOR_EVER);
        liveness.heard(OTHER, &sign(1, false), BootTime::ZERO);
        liveness.tick();
        assert_eq!(liveness.silence(OTHER), 1);
    }
}
