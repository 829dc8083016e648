//! Sheds load when the serving threads themselves are the bottleneck.
//!
//! Cheap calls never reach a full line: they wait in the runtime's run queue, and so do the links to other nodes.
//! Three measures follow each other:
//!
//! 1. Busy connections are read in turns, which keeps that queue short at once.
//! 2. If that goes on, their *share* of concurrent calls falls, so further calls wait in their clients.
//! 3. If a connection's callers give up, its calls beyond the share are let in and refused, which empties its client's
//!    queue. That holds on a calm node too, where the queue forms in front of the full share.
//! 4. If its calls come faster than they can be refused, the connection is told to go away. Its open calls end as
//!    usual, and the client drops its queue at no cost to the node.
//!
//! *Invariant:* a connection with few concurrent calls is neither limited nor refused, so a flood does not shut out
//! other clients.

mod policy;
mod turnstile;

use std::{
    sync::{
        Arc, LazyLock, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use prometheus::{IntGauge, register_int_gauge};
use raft_kv_service::ServiceError;
use tokio::{runtime::Handle, sync::Notify, task::JoinHandle, time::sleep};

use super::intake::Room;
use policy::Policy;
use turnstile::{Turnstile, has_backlog};

const SAMPLE_EVERY: Duration = Duration::from_millis(50);
/// The requests that keep one serving thread busy.
const BUSY_REQUESTS: usize = 384;
/// A connection follows the lowered share once it has this many concurrent calls.
const MANY_CALLS: usize = 16;
/// Streams that arrive together are a burst. After a flood of them, a connection takes a turn in any case.
const BURST: usize = 4;
const FLOOD: usize = 256;

static SHARE: LazyLock<IntGauge> = LazyLock::new(|| {
    let help =
        "Concurrent calls that one connection may have; it falls while the node is saturated";
    register_int_gauge!("raftkv_server_connection_share", help)
        .expect("the name is valid and used once")
});

/// The load of a node's serving threads. It is sampled only while many requests are under way.
pub(crate) struct Pressure {
    full_share: usize,
    share: AtomicUsize,
    is_sampled: AtomicBool,
    threads: usize,
    turnstile: Turnstile,
    /// The connections that follow the lowered share.
    limited: Mutex<Vec<Weak<Share>>>,
}

impl Pressure {
    pub(crate) fn new(full_share: usize) -> Arc<Self> {
        SHARE.set(full_share as i64);
        Arc::new(Pressure {
            full_share,
            share: AtomicUsize::new(full_share),
            is_sampled: AtomicBool::new(false),
            threads: Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers()),
            turnstile: Turnstile::default(),
            limited: Mutex::default(),
        })
    }

    fn is_busy(&self, room: &Room) -> bool {
        room.requests_under_way() > BUSY_REQUESTS * self.threads
    }

    async fn sample(self: Arc<Self>, room: Arc<Room>) {
        let mut policy = Policy::new(self.full_share);
        while !policy.is_calm() || self.is_busy(&room) {
            sleep(SAMPLE_EVERY).await;
            policy.note(self.turnstile.is_slow() || has_backlog() && self.is_busy(&room));
            self.follow(&policy);
        }
        self.is_sampled.store(false, Relaxed);
    }

    fn follow(&self, policy: &Policy) {
        let is_full = policy.share() == self.full_share;
        SHARE.set(policy.share() as i64);
        self.share.store(policy.share(), Relaxed);
        self.limited.lock().retain(|share| {
            let Some(share) = share.upgrade() else { return false };
            if is_full {
                share.release();
            }
            !is_full
        });
    }
}

/// One connection's share.
pub(crate) struct Share {
    pressure: Arc<Pressure>,
    connection: Weak<AtomicWaker>,
    /// Its calls that began during the sampling, or during its refusals.
    calls: AtomicUsize,
    /// Whether it has had any such call, which a link between nodes has not.
    has_calls: AtomicBool,
    is_limited: AtomicBool,
    refuses: AtomicBool,
    flooded: Notify,
}

impl Share {
    pub(crate) fn new(pressure: &Arc<Pressure>, connection: &Arc<AtomicWaker>) -> Arc<Self> {
        Arc::new(Share {
            pressure: Arc::clone(pressure),
            connection: Arc::downgrade(connection),
            calls: AtomicUsize::new(0),
            has_calls: AtomicBool::new(false),
            is_limited: AtomicBool::new(false),
            refuses: AtomicBool::new(false),
            flooded: Notify::new(),
        })
    }

    pub(crate) fn full(&self) -> usize {
        self.pressure.full_share
    }

    /// The calls that it may have at once, if that is less than the full share.
    pub(crate) fn lowered(&self) -> Option<usize> {
        self.is_limited.load(Relaxed).then(|| self.pressure.share.load(Relaxed))
    }

    /// Sets whether calls beyond the share are refused.
    pub(crate) fn set_refuses(&self, refuses: bool) {
        self.refuses.store(refuses, Relaxed);
    }

    /// Notes that refusals do not empty the client's queue.
    pub(crate) fn note_flood(&self) {
        if self.has_calls.load(Relaxed) {
            self.flooded.notify_one();
        }
    }

    /// Resolves when the connection has to take no further calls.
    pub(crate) async fn when_flooded(&self) {
        self.flooded.notified().await;
    }

    /// The turn that the connection has to wait for before it is read again, after this many new streams.
    pub(crate) fn turn_after(&self, streams: usize) -> Option<JoinHandle<()>> {
        if streams < BURST
            || !self.has_calls.load(Relaxed)
            || streams < FLOOD && !self.pressure.turnstile.is_crowded()
        {
            return None;
        }
        let pressure = Arc::clone(&self.pressure);
        // A task, because a connection that cannot write is not polled for reading, and would block the others.
        Some(tokio::spawn(async move { pressure.turnstile.pass().await }))
    }

    /// Counts a call, unless the node is calm.
    pub(crate) fn admit(self: &Arc<Self>, room: &Arc<Room>) -> Result<Option<Call>, ServiceError> {
        let pressure = &self.pressure;
        self.has_calls.store(true, Relaxed);
        let refuses = self.refuses.load(Relaxed);
        if !pressure.is_sampled.load(Relaxed) {
            let is_calm = !pressure.is_busy(room) && !pressure.turnstile.is_slow();
            if is_calm && !refuses {
                return Ok(None);
            }
            if !is_calm && !pressure.is_sampled.swap(true, Relaxed) {
                tokio::spawn(Arc::clone(pressure).sample(Arc::clone(room)));
            }
        }
        let (calls, share) = (self.calls.load(Relaxed), pressure.share.load(Relaxed));
        let is_lowered = share < pressure.full_share;
        if calls >= MANY_CALLS && is_lowered && !self.is_limited.swap(true, Relaxed) {
            pressure.limited.lock().push(Arc::downgrade(self));
        }
        if refuses && calls >= self.lowered().unwrap_or(pressure.full_share) {
            return Err(ServiceError::overload());
        }
        self.calls.fetch_add(1, Relaxed);
        Ok(Some(Call(Arc::clone(self))))
    }

    /// Wakes the connection to announce its limit: all its streams may wait for a shard that is stuck.
    fn release(&self) {
        self.is_limited.store(false, Relaxed);
        if let Some(connection) = self.connection.upgrade() {
            connection.wake();
        }
    }
}

/// A counted call.
pub(crate) struct Call(Arc<Share>);

impl Drop for Call {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Relaxed);
    }
}
