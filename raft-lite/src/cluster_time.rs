//! The time that the cluster's nodes agree on.
//!
//! A wall clock may be wrong by years, and may jump; boot time does neither. So a node counts in
//! its own boot time, and learns the offsets of the other wall clocks from node heartbeats (*signs
//! of life*). Each heartbeat echoes the last one from its receiver. That gives the round trip, half
//! of which bounds the reading's error.
//!
//! The *median* of all wall clocks is the cluster's time if a majority of the nodes agrees with it.
//! Otherwise the time is unknown and only boot time counts: late replicated time keeps a value too
//! long, but early time loses it. A group that starts has no boot time reference, and falls back on
//! [`ClusterTime::unanimous`].
//!
//! Invariants:
//! - a node's own wall clock counts as much as any other one, and alone only in a
//!   cluster of one node;
//! - between two comparisons of the clocks the agreed time advances with boot time, so no wall
//!   clock's jump is followed before the others are consulted.
//!
//! Boot time itself can pause on some machines: see `pace.rs`.

mod pace;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::Duration,
};

use pace::Pace;
use parking_lot::Mutex;

use crate::{
    clock::{BootTime, Clock},
    config::Config,
    message::ClockSign,
    types::NodeId,
};

/// Readings older than this are ignored.
const LONGEST_SILENCE: Duration = Duration::from_secs(10);
/// Two clocks may drift apart by one part in this many.
const DRIFT: i64 = 1000;
/// Sentinel for an unknown offset.
const NONE: i64 = i64::MIN;

/// A node's view of its peers' clocks and of the cluster's time.
pub(crate) struct ClusterTime {
    clock: Arc<dyn Clock>,
    tolerance_us: i64,
    election_timeout: Duration,
    /// Only leases depend on the pace of boot time.
    has_leases: bool,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    /// Unix time less boot time by the median of all clocks, in microseconds.
    median_us: AtomicI64,
    /// The same if a majority agrees with it, else [`NONE`].
    agreed_us: AtomicI64,
    /// The same if at least two clocks are heard and all agree with it, else [`NONE`].
    unanimous_us: AtomicI64,
    /// How far this node's wall clock is ahead of the median.
    own_ahead_us: AtomicI64,
    /// Whether a majority agrees, and this node does not.
    is_off: AtomicBool,
    /// Whether this node's boot time fell behind that of most others.
    is_slow: AtomicBool,
}

/// The health of a node's clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockStatus {
    /// How far the node's wall clock is ahead of the cluster's time, in milliseconds.
    pub ahead_ms: i64,
    /// Whether a majority of the nodes agrees on the cluster's time.
    pub has_majority: bool,
    /// Whether the node's wall clock is further off than is tolerated, so that it does
    /// not count.
    pub is_off: bool,
    /// Whether its boot time recently fell behind the other nodes', as after a machine pause. Its
    /// leaders then serve no lease reads. Never set on a node without lease reads.
    pub is_slow: bool,
}

/// Another node's clocks.
#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    /// The peer's boot time when it sent its last heartbeat, and the local one on arrival.
    last: Option<(u64, BootTime)>,
    reading: Option<Reading>,
    pace: Pace,
}

/// A reading of a node's wall clock.
#[derive(Clone, Copy, Debug)]
struct Reading {
    /// The wall clock minus this node's boot time.
    offset_us: i64,
    /// The error bound, in either direction.
    error_us: i64,
    at: BootTime,
}

impl Reading {
    /// This reading with its error widened by the drift until `now`.
    fn aged(self, now: BootTime) -> Self {
        let age = micros(now.saturating_sub(self.at));
        Reading { error_us: self.error_us.saturating_add(age / DRIFT), at: now, ..self }
    }

    /// The more precise of this and a newer reading; the newer one if they contradict.
    fn or(self, newer: Self) -> Self {
        let older = self.aged(newer.at);
        let apart = older.offset_us.abs_diff(newer.offset_us);
        let is_possible = apart <= older.error_us.saturating_add(newer.error_us).unsigned_abs();
        if is_possible && older.error_us < newer.error_us { older } else { newer }
    }

    fn agrees_with(&self, other: &Self, tolerance_us: i64) -> bool {
        let most = tolerance_us.saturating_add(self.error_us).saturating_add(other.error_us);
        self.offset_us.abs_diff(other.offset_us) <= most.unsigned_abs()
    }
}

/// The median of all readings (of two, the earlier), and whether more than half of
/// `nodes` agree with it.
fn median(readings: &mut [Reading], nodes: usize, tolerance_us: i64) -> (Reading, bool) {
    readings.sort_by_key(|reading| reading.offset_us);
    let median = readings[(readings.len() - 1) / 2];
    let agree = readings.iter().filter(|reading| reading.agrees_with(&median, tolerance_us));
    let is_majority = 2 * agree.count() > nodes;
    (median, is_majority)
}

fn micros(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}

impl ClusterTime {
    /// Knows this node's clock only, until [`ClusterTime::look`] is called.
    pub(crate) fn new(clock: Arc<dyn Clock>, config: &Config) -> Self {
        let own = own_reading(&*clock).offset_us;
        ClusterTime {
            clock,
            tolerance_us: micros(config.clock_tolerance),
            election_timeout: config.election_timeout(),
            has_leases: config.lease_reads,
            peers: Mutex::default(),
            median_us: AtomicI64::new(own),
            agreed_us: AtomicI64::new(NONE),
            unanimous_us: AtomicI64::new(NONE),
            own_ahead_us: AtomicI64::new(0),
            is_off: AtomicBool::new(false),
            is_slow: AtomicBool::new(false),
        }
    }

    /// The clock fields of a node heartbeat for `to`.
    pub(crate) fn sign(&self, to: NodeId) -> ClockSign {
        let now = self.clock.now();
        let last = self.peers.lock().get(&to).and_then(|peer| peer.last);
        let (echoed_us, held) =
            last.map_or((0, Duration::ZERO), |(sent, came)| (sent, now.saturating_sub(came)));
        ClockSign {
            boot_us: micros(now).unsigned_abs(),
            unix_ms: self.clock.unix_millis(),
            echoed_us,
            held_us: micros(held).unsigned_abs(),
        }
    }

    /// Records the clock fields of a peer's heartbeat.
    pub(crate) fn heard(&self, from: NodeId, sign: &ClockSign) {
        let now = self.clock.now();
        let mut peers = self.peers.lock();
        let peer = peers.entry(from).or_default();
        peer.last = Some((sign.boot_us, now));
        let sent = sign.echoed_us.checked_add(sign.held_us).filter(|_| sign.echoed_us != 0);
        // An echo from before this node rebooted can give a negative round trip: ignore that.
        let trip = sent.and_then(|sent| micros(now).unsigned_abs().checked_sub(sent));
        let trip_us = trip.and_then(|trip| i64::try_from(trip).ok());
        if let (Some(trip_us), Ok(unix_ms)) = (trip_us, i64::try_from(sign.unix_ms)) {
            let error_us = trip_us / 2;
            let shown = unix_ms.saturating_mul(1000).saturating_add(error_us);
            let newer = Reading { offset_us: shown.saturating_sub(micros(now)), error_us, at: now };
            peer.reading = Some(peer.reading.map_or(newer, |older| older.or(newer)));
        }
        if peer.pace.heard(sign, trip_us, now, self.election_timeout) {
            self.compare_pace(&peers, now);
        }
    }

    /// This node's time since boot.
    pub(crate) fn boot_time(&self) -> BootTime {
        self.clock.now()
    }

    /// Looks whether this node's boot time fell behind that of most nodes that are heard.
    fn compare_pace(&self, peers: &BTreeMap<NodeId, Peer>, now: BootTime) {
        let is_heard = |peer: &&Peer| {
            peer.last.is_some_and(|(_, came)| now.saturating_sub(came) < self.election_timeout)
        };
        let heard = peers.values().filter(is_heard).count();
        let ahead = peers.values().filter(|peer| peer.pace.is_slow(now)).count();
        let is_slow = self.has_leases && 2 * ahead > heard;
        if is_slow == self.is_slow.swap(is_slow, Ordering::Relaxed) {
            return;
        }
        if is_slow {
            tracing::warn!(
                "this node's time since boot fell behind the other nodes': its machine stood still \
                 or its clock runs slow. Reads are confirmed by a quorum until it keeps up; if the \
                 machine is moved or restored while it runs, set lease-reads = false"
            );
        } else {
            tracing::info!("this node's time since boot keeps up with the others' again");
        }
    }

    /// Recomputes the cluster's time. `others` are all other nodes of the cluster.
    pub(crate) fn look(&self, others: &[NodeId]) {
        let own = own_reading(&*self.clock);
        let now = own.at;
        let mut readings = vec![own];
        let mut peers = self.peers.lock();
        peers.retain(|node, _| others.contains(node));
        for reading in peers.values().filter_map(|peer| peer.reading) {
            let is_recent = now.saturating_sub(reading.at) < LONGEST_SILENCE;
            let reading = reading.aged(now);
            // A reading whose error exceeds the tolerance would agree with anything.
            if is_recent && reading.error_us <= self.tolerance_us {
                readings.push(reading);
            }
        }
        self.compare_pace(&peers, now);
        drop(peers);
        let (median, has_majority) = median(&mut readings, others.len() + 1, self.tolerance_us);
        self.median_us.store(median.offset_us, Ordering::Relaxed);
        let agreed = if has_majority { median.offset_us } else { NONE };
        self.agreed_us.store(agreed, Ordering::Relaxed);
        let is_unanimous = readings.len() > 1
            && readings.iter().all(|reading| reading.agrees_with(&median, self.tolerance_us));
        let unanimous = if is_unanimous { median.offset_us } else { NONE };
        self.unanimous_us.store(unanimous, Ordering::Relaxed);
        self.own_ahead_us.store(own.offset_us.saturating_sub(median.offset_us), Ordering::Relaxed);
        let is_off = has_majority && !own.agrees_with(&median, self.tolerance_us);
        if is_off != self.is_off.swap(is_off, Ordering::Relaxed) {
            self.report(is_off);
        }
    }

    fn report(&self, is_off: bool) {
        let ahead_ms = self.status().ahead_ms;
        if is_off {
            tracing::warn!(
                "this node's wall clock is {ahead_ms} ms ahead of what most nodes show: it is \
                 ignored; set the clock (is a time service running?)"
            );
        } else {
            tracing::info!(
                "this node's wall clock is no longer outvoted: it agrees with a majority, or no \
                 majority agrees on the time; it is {ahead_ms} ms ahead of the median"
            );
        }
    }

    /// The cluster's time, since 1970, if a majority agrees on it.
    pub(crate) fn agreed(&self, now: BootTime) -> Option<Duration> {
        let offset = self.agreed_us.load(Ordering::Relaxed);
        (offset != NONE).then(|| unix_time(now, offset))
    }

    /// The time that all nodes which are heard agree on, if they are at least two. They may be a
    /// minority of the cluster.
    pub(crate) fn unanimous(&self, now: BootTime) -> Option<Duration> {
        let offset = self.unanimous_us.load(Ordering::Relaxed);
        (offset != NONE).then(|| unix_time(now, offset))
    }

    /// This node's wall clock.
    pub(crate) fn own(&self) -> Duration {
        Duration::from_millis(self.clock.unix_millis())
    }

    /// The best estimate: the median of all clocks heard, or this node's own if there is no other.
    pub(crate) fn estimate(&self, now: BootTime) -> Duration {
        unix_time(now, self.median_us.load(Ordering::Relaxed))
    }

    pub(crate) fn status(&self) -> ClockStatus {
        ClockStatus {
            ahead_ms: self.own_ahead_us.load(Ordering::Relaxed) / 1000,
            has_majority: self.agreed_us.load(Ordering::Relaxed) != NONE,
            is_off: self.is_off.load(Ordering::Relaxed),
            is_slow: self.is_slow(),
        }
    }

    /// Whether this node's boot time is too slow to measure leases by.
    pub(crate) fn is_slow(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed)
    }
}

fn own_reading(clock: &dyn Clock) -> Reading {
    let at = clock.now();
    let unix_ms = i64::try_from(clock.unix_millis()).unwrap_or(i64::MAX);
    Reading { offset_us: unix_ms.saturating_mul(1000).saturating_sub(micros(at)), error_us: 0, at }
}

fn unix_time(now: BootTime, offset_us: i64) -> Duration {
    Duration::from_micros(u64::try_from(micros(now).saturating_add(offset_us)).unwrap_or(0))
}

#[cfg(test)]
mod tests;
