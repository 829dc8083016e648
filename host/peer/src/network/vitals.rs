//! What each node tells all others about its disks and links.
//!
//! Vitals are the callee's keep-alives on a link, so they flow while its Raft threads stall, and every
//! node knows the same. A node whose vitals say that it is down takes no part in Raft, and the others
//! treat it like a dead one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_lite::{GroupId, NodeId, RaftMessage};
use tokio::sync::Notify;

use super::{Network, link::TICK};

/// The most broken links that a node names.
const MAX_BROKEN_LINKS: usize = 64;
/// A keep-alive that comes this long after its time is late. TCP resends a packet after 200 ms or more.
const LATE_BY: Duration = Duration::from_millis(150);

/// A node's health, by its own account. It is a message between nodes, so its tags must not change.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Vitals {
    /// It takes no part in Raft, because of its disk.
    #[prost(bool, tag = "1")]
    pub is_down: bool,
    /// A disk does not answer, or the Raft threads stall.
    #[prost(bool, tag = "2")]
    pub is_hung: bool,
    /// The disk of its log is much slower than the others', or was so lately.
    #[prost(bool, tag = "3")]
    pub is_slow: bool,
    /// A disk is nearly full.
    #[prost(bool, tag = "4")]
    pub is_full: bool,
    /// Its disks are far from full.
    #[prost(bool, tag = "5")]
    pub is_roomy: bool,
    /// The median time of a sync on the disk of its log; 0 until that is known.
    #[prost(uint64, tag = "6")]
    pub sync_micros: u64,
    /// Its wall clock differs from the majority's.
    #[prost(bool, tag = "7")]
    pub has_wrong_clock: bool,
    /// The nodes that it has no direct link to, each with its relay or an empty string.
    #[prost(btree_map = "string, string", tag = "8")]
    pub broken_links: BTreeMap<String, String>,
    /// It has refused calls for overload lately.
    #[prost(bool, tag = "9")]
    pub is_overloaded: bool,
    /// It enforces the users and grants of this version of the cluster's state.
    #[prost(uint64, tag = "10")]
    pub confirmed_version: u64,
    /// The nodes whose connections from this one keep breaking or stalling.
    #[prost(string, repeated, tag = "11")]
    pub unsteady_links: Vec<String>,
    /// Most shards have no majority that it reaches steadily.
    #[prost(bool, tag = "12")]
    pub is_cut_off: bool,
    /// The time of the slowest recent write on the disk of its log; 0 until that is known.
    #[prost(uint64, tag = "13")]
    pub slowest_write_micros: u64,
    /// The voters whose reads it forwards because they lag, and their longest recent lag.
    #[prost(uint64, tag = "14")]
    pub lagging_replicas: u64,
    /// See `lagging_replicas`.
    #[prost(uint64, tag = "15")]
    pub lag_ms: u64,
    /// The endpoints whose calls from this node keep failing.
    #[prost(string, repeated, tag = "16")]
    pub failing_endpoints: Vec<String>,
    /// When it sent this keep-alive, counted from the start of the connection. Release 0.3.0 does not say.
    #[prost(uint64, optional, tag = "17")]
    pub sent_ms: Option<u64>,
    /// The nodes whose connections from this one stall at least now and then.
    #[prost(string, repeated, tag = "18")]
    pub lossy_links: Vec<String>,
    /// The time of its oldest point of history; 0 if it has none.
    #[prost(uint64, tag = "30")]
    pub history_from_ms: u64,
    /// Why it has kept no history for a while, although it should.
    #[prost(string, tag = "31")]
    pub history_failure: String,
    /// Names the keyspace whose changes it has failed to mark for the longest time, and the cause.
    #[prost(string, tag = "32")]
    pub mark_failure: String,
}

/// The latest vitals of one node.
#[derive(Default)]
pub(super) struct Latest {
    vitals: Mutex<Option<(Instant, Vitals)>>,
    is_down: AtomicBool,
    /// It outlasts the link.
    confirmed_version: AtomicU64,
    /// Counts the reads from the node's link, and the vitals that came late.
    pub(super) reads: AtomicU64,
    pub(super) late: AtomicU64,
    /// Ends the orders that wait for the node: it is down, or their path is broken.
    pub(super) lost: Notify,
}

impl Latest {
    pub(super) fn get(&self) -> Option<Vitals> {
        self.vitals.lock().as_ref().map(|(_, vitals)| vitals.clone())
    }

    pub(super) fn set(&self, vitals: Vitals) {
        let is_down = vitals.is_down;
        self.confirmed_version.store(vitals.confirmed_version, Relaxed);
        let before = self.vitals.lock().replace((Instant::now(), vitals));
        if before.is_some_and(|(at, _)| at.elapsed() > TICK + LATE_BY) {
            self.late.fetch_add(1, Relaxed);
        }
        if !self.is_down.swap(is_down, Relaxed) && is_down {
            self.lost.notify_waiters();
        }
    }

    /// Whether the link carried vitals within the last two ticks.
    pub(super) fn is_fresh(&self) -> bool {
        self.vitals.lock().as_ref().is_some_and(|(at, _)| at.elapsed() < 2 * TICK)
    }

    pub(super) fn confirmed(&self) -> u64 {
        self.confirmed_version.load(Relaxed)
    }

    pub(super) fn forget(&self) {
        *self.vitals.lock() = None;
        self.is_down.store(false, Relaxed);
    }

    pub(super) fn is_down(&self) -> bool {
        self.is_down.load(Relaxed)
    }
}

impl Network {
    /// Publishes this node's vitals, with its broken links filled in. While it is down, only the messages
    /// of the groups in `leaving` pass: a removed replica needs them to free its space.
    pub fn set_vitals(&self, vitals: Vitals, leaving: BTreeSet<GroupId>) {
        *self.leaving.lock() = leaving;
        self.own.set(self.with_links(vitals));
    }

    fn with_links(&self, vitals: Vitals) -> Vitals {
        let peers = self.peers.read();
        let broken = peers.values().filter(|peer| peer.has_broken_link()).take(MAX_BROKEN_LINKS);
        let broken = broken.map(|it| (it.config.node_id.clone(), it.relay().unwrap_or_default()));
        let unsteady = peers.values().filter(|peer| peer.is_unsteady()).take(MAX_BROKEN_LINKS);
        let unsteady_links = unsteady.map(|peer| peer.config.node_id.clone()).collect();
        let lossy = peers.values().filter(|peer| peer.is_lossy()).take(MAX_BROKEN_LINKS);
        let lossy_links = lossy.map(|peer| peer.config.node_id.clone()).collect();
        Vitals { broken_links: broken.collect(), unsteady_links, lossy_links, ..vitals }
    }

    /// This node's vitals.
    pub fn own_vitals(&self) -> Vitals {
        self.with_links(self.own.get().unwrap_or_default())
    }

    /// The vitals of the connected nodes, by their ids.
    pub fn vitals(&self) -> BTreeMap<String, Vitals> {
        let peers = self.peers.read();
        let known =
            peers.values().filter_map(|peer| Some((peer.config.node_id.clone(), peer.vitals()?)));
        known.collect()
    }

    /// Whether this node counts as down.
    pub fn is_down(&self) -> bool {
        self.own.is_down()
    }

    /// Whether a node, which may be this one, hands its leaderships to others.
    pub fn gives_way(&self, node: NodeId) -> bool {
        self.vitals_of(node).is_some_and(|its| its.is_slow || its.is_cut_off)
    }

    /// Whether a node whose disk is nearly full may yet count as down, so that its shards go on without it.
    pub fn may_withdraw(&self, node: NodeId) -> bool {
        let has_others = self.peers.read().len() >= 2;
        has_others && self.vitals_of(node).is_some_and(|its| its.is_down || !its.is_full)
    }

    /// This node's own, unless `node` is a peer.
    fn vitals_of(&self, node: NodeId) -> Option<Vitals> {
        let peer = self.peers.read().get(&node).cloned();
        peer.map_or_else(|| self.own.get(), |peer| peer.vitals())
    }

    /// Whether another node keeps dropping out, without restarts. If most do, the fault is this node's.
    pub fn is_flapping(&self, node: NodeId) -> bool {
        let peers = self.peers.read();
        peers.get(&node).is_some_and(|peer| peer.is_flapping())
            && 2 * peers.values().filter(|peer| peer.is_flapping()).count() <= peers.len()
    }

    /// The number of this node's newest log write.
    pub fn log_writes(&self) -> u64 {
        self.memory.own().write
    }

    /// The time of the slowest log write that has ended since the last call.
    pub fn take_slowest_log_write(&self) -> Duration {
        self.memory.log.take_slowest_write()
    }

    /// Drops the Raft messages to or from this node while it is down.
    pub(super) fn mute(&self, messages: &mut Vec<RaftMessage>) {
        if self.is_down() {
            let leaving = self.leaving.lock();
            messages.retain(|message| leaving.contains(&message.group()));
        }
    }
}
