//! The connection to one other node: its state, and the forwarded proposals that wait on it.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_common::track_record::{Rule, TrackRecord};
use raft_lite::{GroupId, RequestError};
use tokio::{
    sync::{Notify, oneshot},
    task::AbortHandle,
    time::{sleep, timeout},
};
use tonic::transport::Channel;

use super::{
    Forwarded, PeerConfig, Route, Vitals, long_polls::Lanes, outbox::Outbox,
    traffic::TrafficCounter, vitals::Latest,
};

/// Why a connected node is not used.
pub const BAD_DISK: &str = "its disk hangs or is full";
/// The time for forwarded proposals to be answered before a link is replaced, and the polling interval.
const DRAIN_WITHIN: Duration = Duration::from_secs(1);
const DRAIN_PAUSE: Duration = Duration::from_millis(2);
const BROKEN_AFTER: Duration = Duration::from_secs(2);
/// If a new link is made within this time, the node was answering, and the fault lay with the old link's path.
const REPLACED_WITHIN: Duration = Duration::from_secs(1);
/// The capacity of the express link's only queue: over 50,000 heartbeats.
const EXPRESS_BYTES: usize = 4 << 20;

/// The connections to one other node.
pub(super) struct Peer {
    pub(super) config: PeerConfig,
    pub(super) outbox: Outbox,
    /// That of the express link.
    pub(super) express: Outbox,
    pub(super) sent: TrafficCounter,
    pub(super) connected: AtomicBool,
    /// Tells when a link ends.
    pub(super) unlinked: Notify,
    pub(super) latest: Arc<Latest>,
    /// The address in its hello on the last connection.
    pub(super) advertised: Mutex<String>,
    /// Why the last connection attempt failed.
    pub(super) trouble: Mutex<String>,
    /// When it was last refused for its election timeout.
    pub(super) mistimed_at: Mutex<Option<Instant>>,
    pub(super) next_request: AtomicU64,
    /// The task that maintains the link.
    pub(super) dialer: OnceLock<AbortHandle>,
    /// Forwarded proposals that were not answered yet.
    pub(super) waiting: Mutex<BTreeMap<u64, (GroupId, oneshot::Sender<Forwarded>)>>,
    is_draining: AtomicBool,
    disconnected_at: Mutex<Instant>,
    path: Mutex<Arc<Path>>,
    /// Which start of the node was reached last.
    start: AtomicU64,
    /// The connections to that start which broke, on any path.
    link_record: Mutex<TrackRecord>,
    /// The stalls of those connections.
    stall_record: Mutex<TrackRecord>,
    /// The same stalls, by a rule that fewer of them meet.
    loss_record: Mutex<TrackRecord>,
    /// The failures of the direct path.
    pub(super) path_record: Mutex<TrackRecord>,
}

/// The way that a link takes, and the gRPC connections that follow it. They connect when they are used.
pub(super) struct Path {
    pub(super) route: Route,
    /// The id of the node in between.
    pub(super) relay: Option<String>,
    pub(super) orders: OnceLock<Channel>,
    /// Unread scans can take all streams of a connection, or get it closed.
    pub(super) scans: OnceLock<Channel>,
    pub(super) lanes: Lanes,
}

impl Path {
    pub(super) fn new(route: Route, relay: Option<String>) -> Self {
        Path { route, relay, orders: OnceLock::new(), scans: OnceLock::new(), lanes: Lanes::new() }
    }
}

impl Peer {
    pub(super) fn new(config: PeerConfig, queue_bytes: usize) -> Self {
        Peer {
            path: Mutex::new(Arc::new(Path::new(config.dial.clone(), None))),
            config,
            outbox: Outbox::with_capacity(queue_bytes),
            express: Outbox::with_capacity(EXPRESS_BYTES),
            sent: TrafficCounter::default(),
            connected: AtomicBool::new(false),
            unlinked: Notify::new(),
            latest: Arc::default(),
            advertised: Mutex::default(),
            trouble: Mutex::new("the first DNS lookup or connection is under way".to_owned()),
            mistimed_at: Mutex::default(),
            next_request: AtomicU64::new(0),
            dialer: OnceLock::new(),
            waiting: Mutex::default(),
            is_draining: AtomicBool::new(false),
            disconnected_at: Mutex::new(Instant::now()),
            start: AtomicU64::new(0),
            link_record: Mutex::new(TrackRecord::new(Rule::LINK)),
            stall_record: Mutex::new(TrackRecord::new(Rule::STALLS)),
            loss_record: Mutex::new(TrackRecord::new(Rule::LOSS)),
            path_record: Mutex::new(TrackRecord::new(Rule::PATH)),
        }
    }

    pub(super) fn path(&self) -> Arc<Path> {
        Arc::clone(&self.path.lock())
    }

    pub(super) fn take_path(&self, path: Path) {
        let mut present = self.path.lock();
        if present.relay.is_some() || path.relay.is_some() {
            *present = Arc::new(path);
        }
    }

    /// Its settings, with the route of the present path.
    pub(super) fn present_config(&self) -> PeerConfig {
        PeerConfig { dial: self.path().route.clone(), ..self.config.clone() }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connected.load(Ordering::Relaxed)
    }

    /// Whether it is connected, and takes part in Raft.
    pub(super) fn is_up(&self) -> bool {
        self.is_connected() && !self.latest.is_down()
    }

    pub(super) fn is_direct(&self) -> bool {
        self.is_connected() && self.path.lock().relay.is_none()
    }

    /// Whether it is reached through a relay, or not at all for longer than reconnecting takes.
    pub(super) fn has_broken_link(&self) -> bool {
        match self.is_connected() {
            true => !self.is_direct(),
            false => self.disconnected_at.lock().elapsed() > BROKEN_AFTER,
        }
    }

    pub(super) fn relay(&self) -> Option<String> {
        self.path.lock().relay.clone().filter(|_| self.is_connected())
    }

    pub(super) fn vitals(&self) -> Option<Vitals> {
        self.latest.get().filter(|_| self.is_connected())
    }

    /// Notes that this start of the node was reached after a time without a link.
    pub(super) fn note_return(&self, start: u64) {
        if self.start.swap(start, Ordering::Relaxed) == start {
            self.note_break(self.disconnected_at.lock().elapsed() < REPLACED_WITHIN);
        } else {
            *self.link_record.lock() = TrackRecord::new(Rule::LINK);
            *self.stall_record.lock() = TrackRecord::new(Rule::STALLS);
            *self.loss_record.lock() = TrackRecord::new(Rule::LOSS);
            self.latest.forget();
        }
    }

    /// Notes that a connection broke although the node kept running. If that keeps happening while the node
    /// `was_answering`, the direct path has failed, whatever its probes say.
    pub(super) fn note_break(&self, was_answering: bool) {
        self.note_failure(&self.link_record, was_answering);
    }

    /// Notes that the network held up a connection while both nodes ran. If that keeps happening, the direct path
    /// has failed too.
    pub(super) fn note_stall(&self) {
        self.loss_record.lock().note(true, Instant::now());
        self.note_failure(&self.stall_record, true);
    }

    fn note_failure(&self, record: &Mutex<TrackRecord>, blames_path: bool) {
        let now = Instant::now();
        let keeps_failing = record.lock().note(true, now);
        let was_direct = self.path.lock().relay.is_none();
        self.path_record.lock().note(keeps_failing && blames_path && was_direct, now);
    }

    /// Whether its connections keep breaking or stalling.
    pub(super) fn is_unsteady(&self) -> bool {
        let now = Instant::now();
        [&self.link_record, &self.stall_record].iter().any(|it| it.lock().is_failing(now))
    }

    /// Whether its connections stall at least now and then.
    pub(super) fn is_lossy(&self) -> bool {
        self.loss_record.lock().is_failing(Instant::now())
    }

    /// Whether it has been unsteady lately.
    pub(super) fn is_flapping(&self) -> bool {
        let now = Instant::now();
        [&self.link_record, &self.stall_record].iter().any(|it| it.lock().is_on_probation(now))
    }

    /// Whether a relay is better than the direct path for now.
    pub(super) fn avoids_direct_path(&self) -> bool {
        self.path_record.lock().is_failing(Instant::now())
    }

    /// Why no proposal is forwarded to it for now, although it may be connected.
    pub(super) fn hindrance(&self) -> Option<&'static str> {
        let is_draining = self.is_draining.load(Ordering::Relaxed);
        let is_down = self.latest.is_down() && self.is_connected();
        is_down.then_some(BAD_DISK).or(is_draining.then_some("its link is being replaced"))
    }

    /// Holds new proposals back until the link ends, and waits for the answers to the others. If they
    /// take too long, it lets proposals pass again and returns false.
    pub(super) async fn drain(&self) -> bool {
        self.is_draining.store(true, Ordering::Relaxed);
        let answered = async {
            while !self.waiting.lock().is_empty() {
                sleep(DRAIN_PAUSE).await;
            }
        };
        let is_drained = timeout(DRAIN_WITHIN, answered).await.is_ok();
        self.is_draining.store(is_drained, Ordering::Relaxed);
        is_drained
    }

    /// Ends the connection for good.
    pub(super) fn hang_up(&self, reason: &str) {
        if let Some(dialer) = self.dialer.get() {
            dialer.abort();
        }
        self.disconnect(reason);
    }

    pub(super) fn answer(&self, id: u64, result: Forwarded) {
        if let Some((_, waiting)) = self.waiting.lock().remove(&id) {
            // The caller may have given up.
            let _ = waiting.send(result);
        }
    }

    /// Whether a caller still waits for this request's answer.
    pub(super) fn is_awaited(&self, id: u64) -> bool {
        self.waiting.lock().contains_key(&id)
    }

    /// Ends a link that no other replaces.
    pub(super) fn disconnect(&self, reason: &str) {
        if self.connected.swap(false, Ordering::Relaxed) {
            *self.disconnected_at.lock() = Instant::now();
        }
        self.end_link(reason);
    }

    /// Drops the queued messages and fails all pending requests.
    pub(super) fn end_link(&self, reason: &str) {
        self.unlinked.notify_waiters();
        let node = &self.config.node_id;
        self.express.close();
        for request in self.outbox.close() {
            // It was never sent, so it had no effect.
            let reason = format!("there is no connection to its leader {node}: {reason}");
            self.answer(request.id, Err(RequestError::Unavailable(reason)));
        }
        let waiting = std::mem::take(&mut *self.waiting.lock());
        for (_, sender) in waiting.into_values() {
            let reason = format!("the connection to the leader {node} broke: {reason}");
            // The caller may have given up.
            let _ = sender.send(Err(RequestError::OutcomeUnknown(reason)));
        }
        self.is_draining.store(false, Ordering::Relaxed);
    }
}
