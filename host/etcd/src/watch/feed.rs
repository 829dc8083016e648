//! The reader of one keyspace's history on one node. It runs while a stream holds it.
//!
//! A watch that has seen everything is *parked* here, and its stream sleeps until its range changes. The newest
//! batches are kept for a moment, so that it then needs no query of its own. While the writes concern no watch,
//! the reader pauses, and so takes many of them with one query.
//!
//! Invariants:
//! - the kept batches have whole revisions, and reach the end without a gap;
//! - a parked watch has no event before the end: its wake-up is sent before the end moves.

use std::{
    collections::{BTreeMap, VecDeque},
    convert::Infallible,
    ops::Range,
    pin::pin,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use futures::{FutureExt, future::RemoteHandle};
use parking_lot::Mutex;
use raft_kv_plugin_etcd::protocol::{Position, Reply, Request, changes::Interest};
use raft_kv_service::Consistency;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc::UnboundedSender, watch},
    time::timeout,
};
use tonic::Status;

use super::batch::{Batch, Events, size_of_event};
use crate::store::Store;

/// Batches are dropped after this time, and all but the newest beyond this size.
const KEPT_FOR: Duration = Duration::from_secs(1);
const KEPT_BYTES: usize = 1 << 20;
/// The feed skips a longer revision, so that only its own watches wait for it.
const REVISION_BYTES: usize = 4 << 20;
/// A pause takes this part of the time for which all watches have been quiet. Timers cannot make a shorter one.
const PAUSE_DIVISOR: u32 = 100;
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(10);
const TURNS: usize = 4;
/// The memory for the searches of all watches.
const SEARCH_BYTES: usize = 4 << 20;

/// Bounds the streams of a keyspace that hold events which are not encoded yet. No client is waited for in a turn.
pub(super) struct Turns(Arc<Semaphore>);
pub(super) type Turn = OwnedSemaphorePermit;

impl Turns {
    fn new() -> Self {
        Turns(Arc::new(Semaphore::new(TURNS)))
    }

    pub async fn take(&self) -> Turn {
        Arc::clone(&self.0).acquire_owned().await.expect("the semaphore is never closed")
    }
}

/// Tells a stream that a watch may have events from `next` on.
#[derive(Clone, Copy)]
pub(super) struct WakeUp {
    pub id: i64,
    /// Unique in the node, whereas a client can use an id again.
    pub serial: u64,
    pub next: Position,
}

pub(super) struct Parked {
    pub interest: Arc<Interest>,
    pub wake_up: WakeUp,
    /// It holds at most one wake-up for each watch.
    pub stream: UnboundedSender<WakeUp>,
}

/// The newest part of the history, and the watches that wait for more.
#[derive(Default)]
struct Tail {
    batches: VecDeque<Arc<Batch>>,
    bytes: usize,
    end: watch::Sender<Position>,
    parked: BTreeMap<u64, Parked>,
    /// When a watch was last parked or woken, or progress was asked for.
    last_active: Option<Instant>,
    pause_ends: Arc<Notify>,
    /// The last batches that watches have read from a plugin which cannot select events.
    recalled: VecDeque<Arc<Batch>>,
}

pub(super) struct Feed {
    tail: Arc<Mutex<Tail>>,
    /// The history is known to reach this far.
    pub end: watch::Receiver<Position>,
    /// Why the reader has ended.
    pub failure: watch::Receiver<Option<Status>>,
    /// For long events from the kept batches, which must not wait behind queries.
    pub live_turns: Turns,
    pub query_turns: Turns,
    pub search_room: Arc<Semaphore>,
    /// Dropping it ends the reader.
    _reader: Mutex<RemoteHandle<()>>,
}

/// A keyspace's feed, if it has one.
#[derive(Default)]
pub(crate) struct FeedSlot(Mutex<Weak<Feed>>);

impl FeedSlot {
    pub(super) fn join(&self, store: &Store) -> Arc<Feed> {
        let mut slot = self.0.lock();
        if let Some(feed) = slot.upgrade().filter(|feed| feed.failure.borrow().is_none()) {
            return feed;
        }
        let (tail, (failed, failure)) = (Tail::default(), watch::channel(None));
        let (end, tail) = (tail.end.subscribe(), Arc::new(Mutex::new(tail)));
        let reader = Reader { store: store.for_feed(), tail: Arc::clone(&tail), index: 0 };
        let reading = async move {
            let Err(status) = reader.run().await;
            failed.send_replace(Some(status));
        };
        let (reading, reader) = reading.remote_handle();
        tokio::spawn(reading);
        let feed = Arc::new(Feed {
            tail,
            end,
            failure,
            live_turns: Turns::new(),
            query_turns: Turns::new(),
            search_room: Arc::new(Semaphore::new(SEARCH_BYTES)),
            _reader: Mutex::new(reader),
        });
        *slot = Arc::downgrade(&feed);
        feed
    }
}

impl Feed {
    /// Parks a watch, or wakes it at once if the end has passed it.
    pub fn park(&self, watch: Parked) {
        let mut tail = self.tail.lock();
        tail.end_pause();
        if watch.wake_up.next < *self.end.borrow() {
            let _ = watch.stream.send(watch.wake_up);
        } else {
            tail.parked.insert(watch.wake_up.serial, watch);
        }
    }

    /// Has the reader move the end without a pause.
    pub fn hurry(&self) {
        self.tail.lock().end_pause();
    }

    pub fn forget(&self, serial: u64) {
        self.tail.lock().parked.remove(&serial);
    }

    /// A watch's events within a span before the end, if all of it is kept.
    pub fn kept(&self, interest: &Interest, span: Range<Position>) -> Option<Events> {
        if span.is_empty() {
            return Some(Events::new());
        }
        let tail = self.tail.lock();
        let first = tail.batches.partition_point(|batch| batch.next <= span.start);
        tail.batches.get(first).filter(|batch| batch.covers(span.start))?;
        let batches = Vec::from_iter(tail.batches.range(first..).cloned());
        drop(tail);
        Some(batches.iter().flat_map(|batch| batch.select(interest, span.clone())).collect())
    }

    pub fn recalled(&self, position: Position) -> Option<Arc<Batch>> {
        self.tail.lock().recalled.iter().find(|batch| batch.covers(position)).cloned()
    }

    pub fn remember(&self, batch: Arc<Batch>) {
        let mut tail = self.tail.lock();
        tail.recalled.push_front(batch);
        tail.recalled.truncate(TURNS);
    }
}

struct Reader {
    store: Store,
    tail: Arc<Mutex<Tail>>,
    /// The next query waits for a change after this log index.
    index: u64,
}

impl Reader {
    async fn run(mut self) -> Result<Infallible, Status> {
        let status = self.store.query_on(&Request::Status(()), Consistency::Linearizable).await?;
        let mut end = Position::after(status.revision);
        self.tail.lock().advance(None, end);
        // The events in `end..from`, which are the beginning of a revision.
        let (mut from, mut events) = (end, Vec::new());
        loop {
            let reply = self.changes(from).await?;
            let newest = Position::after(reply.revision);
            events.extend(reply.events);
            match reply.next {
                Some(next) if next.revision > end.revision => {
                    let whole = events.partition_point(|one| one.kv.mod_revision < next.revision);
                    let whole = events.drain(..whole).collect();
                    let batch = Batch::new(end, Position::start_of(next.revision), whole);
                    (from, end) = (next, batch.next);
                    self.tail.lock().advance(Some(batch), end);
                }
                Some(next) if events.iter().map(size_of_event).sum::<usize>() < REVISION_BYTES => {
                    from = next;
                }
                // Each watch learns from its own query what it has missed, or that this is compacted.
                next => {
                    end = next.map_or(newest, |next| Position::after(next.revision));
                    from = end;
                    events.clear();
                    self.tail.lock().advance(None, end);
                }
            }
            if from < newest {
                self.index = 0;
            } else {
                events.shrink_to_fit();
                let pause = self.tail.lock().pause();
                if let Some(pause) = pause {
                    pause.await;
                }
            }
        }
    }

    async fn changes(&mut self, from: Position) -> Result<Reply, Status> {
        let request = Request::Changes(from);
        let mut waiting = pin!(self.store.wait(&request, self.index));
        let early = timeout(KEPT_FOR, &mut waiting).await;
        self.tail.lock().trim();
        let (reply, index) = match early {
            Ok(answered) => answered?,
            Err(_) => waiting.await?,
        };
        self.index = index;
        Ok(reply)
    }
}

impl Tail {
    /// Moves the end. Without a batch the events in between are unknown, and concern every watch.
    fn advance(&mut self, batch: Option<Batch>, end: Position) {
        let (from, now) = (*self.end.borrow(), Instant::now());
        self.parked.retain(|_, Parked { interest, wake_up, stream }| {
            let is_due =
                wake_up.next < end && batch.as_ref().is_none_or(|one| one.touches(interest));
            if is_due {
                self.last_active = Some(now);
                let _ = stream.send(WakeUp { next: wake_up.next.max(from), ..*wake_up });
            }
            !is_due
        });
        match batch {
            Some(batch) => {
                self.bytes += batch.bytes;
                self.batches.push_back(Arc::new(batch));
                self.trim();
            }
            None => (self.batches, self.bytes) = (VecDeque::new(), 0),
        }
        self.end.send_replace(end);
    }

    /// The pause that is due. It listens for its end from this call on.
    fn pause(&self) -> Option<impl Future<Output = ()> + use<>> {
        let time = LONGEST_PAUSE.min(self.last_active?.elapsed() / PAUSE_DIVISOR);
        let ended = || Arc::clone(&self.pause_ends).notified_owned();
        (time >= SHORTEST_PAUSE).then(|| timeout(time, ended()).map(drop))
    }

    fn end_pause(&mut self) {
        self.last_active = Some(Instant::now());
        self.pause_ends.notify_waiters();
    }

    fn trim(&mut self) {
        let is_old = |batch: &Batch| batch.read_at.elapsed() >= KEPT_FOR;
        self.recalled.retain(|batch| !is_old(batch));
        while let Some(first) = self.batches.front()
            && (is_old(first) || (self.bytes > KEPT_BYTES && self.batches.len() > 1))
        {
            self.bytes -= first.bytes;
            self.batches.pop_front();
        }
    }
}
