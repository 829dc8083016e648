//! The reader of one keyspace's history on one node. It runs while a stream holds it, and keeps its newest
//! batches for a moment, so that streams which keep up need no query of their own.

use std::{
    collections::VecDeque,
    convert::Infallible,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{FutureExt, future::RemoteHandle};
use parking_lot::Mutex;
use prost::Message;
use raft_kv_plugin_etcd::protocol::{Event, Position, Reply, Request};
use raft_kv_service::service::{Consistency, ServiceError};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::Status;

use crate::{error::status_of, store::Store};

/// Older batches are dropped beyond this size, and all of them after this time without a change.
const KEPT_BYTES: usize = 256 << 10;
const KEPT_FOR: Duration = Duration::from_secs(1);
/// The pause after the node has refused a query for lack of room.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// All events between two positions.
pub(super) struct Batch {
    pub from: Position,
    pub next: Position,
    pub events: Vec<(Position, Event)>,
    /// The store's revision when they were read.
    pub revision: i64,
    bytes: usize,
}

impl Batch {
    /// None if the events are compacted.
    pub fn of(from: Position, reply: Reply) -> Option<Self> {
        let (mut at, mut bytes) = (from, 0);
        let place = |event: Event| {
            if event.kv.mod_revision != at.revision {
                at = Position::start_of(event.kv.mod_revision);
            }
            let position = at;
            at.ordinal += 1;
            bytes += size_of_event(&event);
            (position, event)
        };
        let events = reply.events.into_iter().map(place).collect();
        Some(Batch { from, next: reply.next?, events, revision: reply.revision, bytes })
    }

    pub fn covers(&self, position: Position) -> bool {
        (self.from..self.next).contains(&position)
    }
}

/// The memory that an event takes.
pub(super) fn size_of_event(event: &Event) -> usize {
    size_of::<Event>() + event.encoded_len()
}

/// The newest part of the history.
#[derive(Default)]
pub(super) struct Tail {
    pub batches: VecDeque<Arc<Batch>>,
    /// The history is known to reach this far.
    pub end: Position,
    /// Why the reader has ended.
    pub failure: Option<Status>,
}

pub(super) struct Feed {
    pub tail: watch::Receiver<Tail>,
    /// Dropping it ends the reader.
    _reader: Mutex<RemoteHandle<()>>,
}

/// A keyspace's feed, if it has one.
#[derive(Default)]
pub(crate) struct FeedSlot(Mutex<Weak<Feed>>);

impl FeedSlot {
    pub(super) fn join(&self, store: &Store) -> Arc<Feed> {
        let mut slot = self.0.lock();
        if let Some(feed) = slot.upgrade().filter(|feed| feed.tail.borrow().failure.is_none()) {
            return feed;
        }
        let ((sender, tail), store) = (watch::channel(Tail::default()), store.clone());
        let reading = async move {
            let Err(status) = read(&store, &sender).await;
            sender.send_modify(|tail| tail.failure = Some(status));
        };
        let (reading, reader) = reading.remote_handle();
        tokio::spawn(reading);
        let feed = Arc::new(Feed { tail, _reader: Mutex::new(reader) });
        *slot = Arc::downgrade(&feed);
        feed
    }
}

async fn read(store: &Store, tail: &watch::Sender<Tail>) -> Result<Infallible, Status> {
    let status = store.query_on(&Request::Status(()), Consistency::Linearizable).await?;
    let (mut from, mut index) = (Position::after(status.revision), 0);
    tail.send_modify(|tail| tail.end = from);
    loop {
        let request = Request::Changes(from);
        let mut waiting = pin!(store.wait(&request, index));
        let answered = match timeout(KEPT_FOR, &mut waiting).await {
            Ok(answered) => answered,
            Err(_) => {
                tail.send_if_modified(|tail| {
                    tail.batches.clear();
                    false
                });
                waiting.await
            }
        };
        let reply;
        (reply, index) = match answered {
            Ok(answered) => answered,
            Err(ServiceError::CallerLimit { .. } | ServiceError::ResourceExhausted { .. }) => {
                sleep(BUSY_PAUSE).await;
                continue;
            }
            // The index is one of another Raft group.
            Err(ServiceError::InvalidArgument { .. }) if index != 0 => {
                index = 0;
                continue;
            }
            Err(error) => return Err(status_of(error)),
        };
        let newest = Position::after(reply.revision);
        // After a compaction the streams learn from their own queries which watches have lost events.
        let batch = Batch::of(from, reply);
        let next = batch.as_ref().map_or(newest, |batch| batch.next);
        if next != from {
            from = next;
            tail.send_modify(|tail| tail.push(batch, next));
        }
        if from < newest {
            index = 0;
        }
    }
}

impl Tail {
    fn push(&mut self, batch: Option<Batch>, end: Position) {
        self.end = end;
        self.batches.extend(batch.map(Arc::new));
        let mut bytes: usize = self.batches.iter().map(|batch| batch.bytes).sum();
        while bytes > KEPT_BYTES && self.batches.len() > 1 {
            bytes -= self.batches.pop_front().map_or(0, |batch| batch.bytes);
        }
    }
}
