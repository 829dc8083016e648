//! The service `Watch`: one stream, with its watches.
//!
//! A watch is a position in the plugin's history, without a queue. It is *parked* in the keyspace's [`feed`],
//! *woken* by it, or *behind* it and reading with its own [`cursor`].
//!
//! Invariants:
//! - one task sends all responses, so progress at a revision follows every event up to it;
//! - a revision's events are in one response, or in fragments with nothing between them;
//! - the next page is read only when the connection has the last one.

mod batch;
mod cursor;
mod feed;
mod sender;
mod watcher;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use raft_kv_common::bounds::Bound;
use raft_kv_plugin_etcd::protocol::{MAX_KEY_BYTES, NO_END, Position, Refusal, Request};
use raft_kv_service::Consistency;
use raft_lite::Tenant;
use tokio::{
    sync::mpsc::{UnboundedSender, unbounded_channel},
    task::yield_now,
    time::{Instant, MissedTickBehavior, interval_at},
};
use tonic::Status;

use crate::{
    Sink,
    api::{self, WatchResponse, watch_request::RequestUnion},
    error,
    front::decode,
    store::Store,
};
use feed::{Feed, WakeUp};
use sender::Sender;
use watcher::Watcher;

pub(crate) use feed::FeedSlot;

/// The id in a response that concerns no single watch.
const NO_WATCH: i64 = -1;
/// Bytes of a key range that cost its watch one extra `max-watches` permit.
const PLACE_BYTES: usize = 1024;
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// Why a watch cannot go on.
enum Stop {
    /// With the revision of the last compaction.
    Compacted(i64),
    Refused(String),
    /// This ends its stream too.
    Failed(Status),
}

impl From<Status> for Stop {
    fn from(status: Status) -> Self {
        Stop::Failed(status)
    }
}

/// Serves a stream. Its watches continue after the client closes its side.
pub(crate) async fn serve(
    store: Store,
    mut requests: impl Stream<Item = Result<Bytes, Status>> + Unpin,
    sink: &mut impl Sink,
) -> Result<(), Status> {
    let feed = store.tenant.feed.join(&store);
    let (mut end, mut failure) = (feed.end.clone(), feed.failure.clone());
    let (waker, mut wake_ups) = unbounded_channel();
    let mut stream = Watches {
        store,
        sink,
        feed,
        waker,
        end: Position::default(),
        watchers: BTreeMap::new(),
        behind: BTreeSet::new(),
        next_id: 0,
        asked_progress: None,
        asked_again: None,
        served: Position::default(),
        serves_oldest: false,
    };
    let mut ticks = interval_at(Instant::now() + PROGRESS_EVERY, PROGRESS_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut has_requests = true;
    loop {
        let (mut woken, mut is_tick) = (Vec::new(), false);
        // The steps are boxed, so that an idle stream stays small.
        tokio::select! {
            biased;
            _ = failure.changed() => return Err(failure.borrow().clone().unwrap_or_else(error::timed_out)),
            request = requests.next(), if has_requests => match request {
                Some(request) => Box::pin(stream.take(decode(request?)?)).await?,
                None => has_requests = false,
            },
            _ = ticks.tick() => is_tick = true,
            wake_up = wake_ups.recv() => woken.extend(wake_up),
            _ = end.changed(), if stream.asked_progress.is_some() => {}
            () = yield_now(), if !stream.behind.is_empty() => {}
        }
        // In this order, every watch with an event before the end is woken or behind.
        stream.end = *end.borrow_and_update();
        woken.extend(std::iter::from_fn(|| wake_ups.try_recv().ok()));
        Box::pin(stream.round(woken, is_tick)).await?;
    }
}

struct Watches<'a, S> {
    store: Store,
    sink: &'a mut S,
    feed: Arc<Feed>,
    waker: UnboundedSender<WakeUp>,
    /// The feed's end when this round began. No later event was sent.
    end: Position,
    watchers: BTreeMap<i64, Watcher>,
    /// The positions and ids of the watches that need queries.
    behind: BTreeSet<(Position, i64)>,
    next_id: i64,
    /// A progress request waits until all watches have come this far.
    asked_progress: Option<Position>,
    /// The newest of the later requests. It does not replace the first, which might then never be reached.
    asked_again: Option<Position>,
    /// The position whose watches have their turn.
    served: Position,
    /// Turns go to the oldest and the newest position alternately, so that neither holds up the other.
    serves_oldest: bool,
}

impl<S: Sink> Watches<'_, S> {
    async fn take(&mut self, request: api::WatchRequest) -> Result<(), Status> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(request).await,
            Some(RequestUnion::CancelRequest(request)) => {
                self.cancel(request.watch_id, "", 0).await
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.feed.hurry();
                let status = self.store.query_on(&Request::Status(()), Consistency::Linearizable);
                let asked = Position::after(status.await?.revision);
                self.asked_again = self.asked_progress.and(Some(asked));
                self.asked_progress.get_or_insert(asked);
                Ok(())
            }
            None => Ok(()),
        }
    }

    async fn create(&mut self, mut request: api::WatchCreateRequest) -> Result<(), Status> {
        if request.key.is_empty() {
            request.key = Bytes::from_static(&[0]);
        }
        let status = self.store.query_on(&Request::Status(()), Consistency::Linearizable).await?;
        let start = Some(request.start_revision).filter(|start| *start > 0);
        let next = start.map_or(Position::after(status.revision), Position::start_of);
        let created = WatchResponse { created: true, ..self.response(NO_WATCH, status.revision) };
        let watch_id = match self.add(request, next) {
            Ok(id) => id,
            Err(cancel_reason) => {
                return self.send(WatchResponse { canceled: true, cancel_reason, ..created }).await;
            }
        };
        self.send(WatchResponse { watch_id, ..created }).await?;
        if next.revision < status.compacted {
            self.cancel(watch_id, "", status.compacted).await?;
        }
        Ok(())
    }

    /// Adds a watch and gives its id, or the reason for refusing it.
    fn add(&mut self, mut request: api::WatchCreateRequest, next: Position) -> Result<i64, String> {
        if request.start_revision < 0 {
            return Err(Refusal::Compacted.status().1.to_owned());
        }
        let (key, end) = (&request.key, &request.range_end);
        if let Some(reason) = self.store.watch_refusal(key, end) {
            return Err(reason);
        }
        if key.len().max(end.len()) > MAX_KEY_BYTES {
            return Err(Refusal::KeyTooLong.status().1.to_owned());
        }
        if !end.is_empty() && end != NO_END && key >= end {
            return Err("mvcc: watcher range is empty".to_owned());
        }
        if request.watch_id != 0 && self.watchers.contains_key(&request.watch_id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
        }
        let places = 1 + (key.len() + end.len()) / PLACE_BYTES;
        let place =
            self.store.front.watches.take_for(Tenant(self.store.options.keyspace.0), places);
        let Some(place) = place else {
            return Err(Bound::MaxWatches.refusal("the keyspace or the node has too many watches"));
        };
        if request.watch_id == 0 {
            request.watch_id =
                (self.next_id..).find(|id| !self.watchers.contains_key(id)).expect("few are taken");
            self.next_id = request.watch_id + 1;
        }
        let watcher = Watcher::new(&request, next, Arc::clone(&self.feed), place);
        watcher.park(self.waker.clone());
        self.watchers.insert(request.watch_id, watcher);
        Ok(request.watch_id)
    }

    /// Ends a watch. An unknown id gets no response.
    async fn cancel(&mut self, id: i64, reason: &str, compact_revision: i64) -> Result<(), Status> {
        let Some(next) = self.watchers.remove(&id).map(|watcher| watcher.cursor.next) else {
            return Ok(());
        };
        self.behind.remove(&(next, id));
        let revision = (self.feed.end.borrow().revision - 1).max(compact_revision);
        let (cancel_reason, response) = (reason.to_owned(), self.response(id, revision));
        self.send(WatchResponse { canceled: true, cancel_reason, compact_revision, ..response })
            .await
    }

    /// Serves all woken watches, and one that is behind. Then it sends the progress that is due.
    async fn round(&mut self, woken: Vec<WakeUp>, is_tick: bool) -> Result<(), Status> {
        for WakeUp { id, serial, next } in woken {
            if let Some(watcher) = self.watchers.get_mut(&id).filter(|one| one.serial == serial) {
                watcher.cursor.next = next;
                self.advance(id, false).await?;
            }
        }
        if let Some(id) = self.pop_behind() {
            self.advance(id, true).await?;
        }
        self.answer_progress().await?;
        if is_tick {
            self.report_progress().await?;
        }
        Ok(())
    }

    fn pop_behind(&mut self) -> Option<i64> {
        let mut next = self.behind.range((self.served, i64::MIN)..=(self.served, i64::MAX)).next();
        if next.is_none() {
            self.serves_oldest = !self.serves_oldest;
            next = if self.serves_oldest { self.behind.first() } else { self.behind.last() };
        }
        let (position, id) = *next?;
        self.served = position;
        self.behind.remove(&(position, id));
        Some(id)
    }

    /// Sends a watch its next events. It is then parked, behind or cancelled.
    async fn advance(&mut self, id: i64, may_query: bool) -> Result<(), Status> {
        let watcher = self.watchers.get_mut(&id).expect("a cancelled watch is not served");
        let mut sender =
            Sender { store: &self.store, sink: &mut *self.sink, watcher, end: self.end };
        let mut sent = sender.send_kept().await;
        if may_query && sent.is_ok() && sender.watcher.cursor.next < self.end {
            sent = Box::pin(sender.send_page()).await;
        }
        match sent {
            Ok(()) if watcher.cursor.next < self.end => {
                self.behind.insert((watcher.cursor.next, id));
            }
            Ok(()) => {
                watcher.cursor.finish(self.end);
                watcher.park(self.waker.clone());
            }
            Err(Stop::Compacted(revision)) => self.cancel(id, "", revision).await?,
            Err(Stop::Refused(reason)) => self.cancel(id, &reason, 0).await?,
            Err(Stop::Failed(status)) => return Err(status),
        }
        Ok(())
    }

    /// Answers a progress request once all watches are at the end. As in etcd, one that starts in the future
    /// holds it back: its client would resume it from the reported revision.
    async fn answer_progress(&mut self) -> Result<(), Status> {
        let end = self.end;
        if self.asked_progress.is_none_or(|asked| asked > end)
            || !self.behind.is_empty()
            || self.watchers.values().any(|watcher| watcher.start > end)
        {
            return Ok(());
        }
        self.asked_progress = self.asked_again.take().filter(|again| *again > end);
        self.send(self.response(NO_WATCH, end.revision - 1)).await
    }

    /// Sends progress notifications to the watches that want them and had no event since the last
    /// tick.
    async fn report_progress(&mut self) -> Result<(), Status> {
        let (end, now) = (self.end, Instant::now().into_std());
        let due = Vec::from_iter(self.watchers.iter_mut().filter_map(|(id, one)| {
            let is_behind = self.behind.contains(&(one.cursor.next, *id));
            (!is_behind && one.takes_progress(end, now)).then_some(*id)
        }));
        for id in due {
            self.send(self.response(id, end.revision - 1)).await?;
        }
        Ok(())
    }

    fn response(&self, watch_id: i64, revision: i64) -> WatchResponse {
        WatchResponse { header: self.store.header(revision), watch_id, ..WatchResponse::default() }
    }

    async fn send(&mut self, response: WatchResponse) -> Result<(), Status> {
        self.sink.send(response).await
    }
}
