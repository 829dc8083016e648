//! The connection to one other node: its state, and the forwarded proposals that wait on it.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use parking_lot::Mutex;
use raft_lite::RequestError;

use super::{
    Forwarded, Peer, PeerConfig, long_polls::Lanes, outbox::Outbox, traffic::TrafficCounter,
};

impl Peer {
    pub(super) fn new(config: PeerConfig) -> Self {
        Peer {
            config,
            outbox: Outbox::new(),
            sent: TrafficCounter::default(),
            connected: AtomicBool::new(false),
            advertised: Mutex::default(),
            trouble: Mutex::new("the first DNS lookup or connection is under way".to_owned()),
            next_request: AtomicU64::new(0),
            dialer: OnceLock::new(),
            channel: OnceLock::new(),
            scan_channel: OnceLock::new(),
            lanes: Lanes::new(),
            waiting: Mutex::default(),
        }
    }

    /// Ends the connection for good.
    pub(super) fn hang_up(&self, reason: &str) {
        if let Some(dialer) = self.dialer.get() {
            dialer.abort();
        }
        self.disconnect(reason);
    }

    pub(super) fn answer(&self, id: u64, result: Forwarded) {
        if let Some(waiting) = self.waiting.lock().remove(&id) {
            // The caller may have given up.
            let _ = waiting.send(result);
        }
    }

    /// Whether a caller still waits for this request's answer.
    pub(super) fn is_awaited(&self, id: u64) -> bool {
        self.waiting.lock().contains_key(&id)
    }

    /// Drops the queued messages and fails all pending requests.
    pub(super) fn disconnect(&self, reason: &str) {
        self.connected.store(false, Ordering::Relaxed);
        let node = &self.config.node_id;
        for request in self.outbox.close() {
            // It was never sent, so it had no effect.
            let reason = format!("there is no connection to its leader {node}: {reason}");
            self.answer(request.id, Err(RequestError::Unavailable(reason)));
        }
        let waiting = std::mem::take(&mut *self.waiting.lock());
        for sender in waiting.into_values() {
            let reason = format!("the connection to the leader {node} broke: {reason}");
            // The caller may have given up.
            let _ = sender.send(Err(RequestError::OutcomeUnknown(reason)));
        }
    }
}
