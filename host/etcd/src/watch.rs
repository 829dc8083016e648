//! The service `Watch`: one stream, with its watches.
//!
//! A watch is a position in the plugin's history, without a queue. It takes batches from the keyspace's
//! [`feed`], or from a query of its stream if it is behind that.
//!
//! Invariants:
//! - one task sends all responses, so progress at a revision follows every event up to it;
//! - a revision's events are in one response, or in fragments with nothing between them;
//! - the next batch is taken only when the connection has the last response.

mod feed;
mod watcher;

use std::{collections::BTreeMap, future::ready, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use prost::Message;
use raft_kv_common::bounds::Bound;
use raft_kv_plugin_etcd::protocol::{Event, MAX_KEY_BYTES, NO_END, Position, Refusal, Request};
use raft_kv_service::service::{Consistency, Share};
use raft_kv_users::Role;
use raft_lite::Tenant;
use tokio::{
    sync::watch::Receiver,
    time::{Instant, MissedTickBehavior, interval_at, sleep},
};
use tonic::Status;

use crate::{
    MAX_REQUEST_BYTES, Sink,
    api::{self, WatchResponse, watch_request::RequestUnion},
    error,
    front::decode,
    store::Store,
};
pub(crate) use feed::FeedSlot;
use feed::{Batch, Tail};
use watcher::Watcher;

/// The id in a response that concerns no single watch.
const NO_WATCH: i64 = -1;
const MAX_WATCHES: usize = 8192;
/// Bytes of a key range that cost its watch one extra `max-watches` permit.
const PLACE_BYTES: usize = 1024;
const PROGRESS_EVERY: Duration = Duration::from_secs(5);
const ROOM_PAUSE: Duration = Duration::from_millis(100);
/// The events of unfinished revisions that a stream may hold while `answer-bytes` is half full.
const SCARCE_PARTIAL_BYTES: usize = 4 << 20;
/// The reason as etcd gives it, with the code in front.
const DENIED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

/// Serves a stream. Its watches continue after the client closes its side.
pub(crate) async fn serve(
    store: Store,
    mut requests: impl Stream<Item = Result<Bytes, Status>> + Unpin,
    sink: &mut impl Sink,
) -> Result<(), Status> {
    let feed = store.tenant.feed.join(&store);
    let mut stream = Watches {
        partial: store.admission().answers().share(0),
        store,
        sink,
        tail: feed.tail.clone(),
        watchers: BTreeMap::new(),
        next_id: 0,
        asked_progress: None,
        asked_again: None,
        serves_oldest: false,
    };
    let mut ticks = interval_at(Instant::now() + PROGRESS_EVERY, PROGRESS_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut has_requests = true;
    loop {
        let was_behind = stream.catch_up().await?;
        while stream.answer_progress().await? {}
        tokio::select! {
            biased;
            request = requests.next(), if has_requests => match request {
                Some(request) => stream.take(decode(request?)?).await?,
                None => has_requests = false,
            },
            _ = ticks.tick() => stream.report_progress().await?,
            () = ready(()), if was_behind => {}
            changed = stream.tail.changed() => changed.map_err(|_| error::timed_out())?,
        }
    }
}

struct Watches<'a, S> {
    store: Store,
    sink: &'a mut S,
    tail: Receiver<Tail>,
    watchers: BTreeMap<i64, Watcher>,
    next_id: i64,
    /// A progress request waits until all watches have come this far.
    asked_progress: Option<Position>,
    /// The newest of the later requests. It does not replace the first, which might then never be reached.
    asked_again: Option<Position>,
    /// Turns go to the oldest and the newest position alternately, so that neither holds up the other.
    serves_oldest: bool,
    /// The memory budget held for the watchers' unfinished revisions.
    partial: Share,
}

impl<S: Sink> Watches<'_, S> {
    async fn take(&mut self, request: api::WatchRequest) -> Result<(), Status> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(request).await,
            Some(RequestUnion::CancelRequest(request)) => {
                self.cancel(request.watch_id, "", 0).await
            }
            Some(RequestUnion::ProgressRequest(_)) => {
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
        let watch_id = match self.add(&request, next) {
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
    fn add(&mut self, request: &api::WatchCreateRequest, next: Position) -> Result<i64, String> {
        let (key, end) = (&request.key, &request.range_end);
        if !self.store.allows(Role::Read, key, end) {
            return Err(DENIED.to_owned());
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
        let Some(place) = place.filter(|_| self.watchers.len() < MAX_WATCHES) else {
            let reason = "the stream, the keyspace or the node has too many watches";
            return Err(Bound::MaxWatches.refusal(reason));
        };
        let mut id = request.watch_id;
        if id == 0 {
            id =
                (self.next_id..).find(|id| !self.watchers.contains_key(id)).expect("few are taken");
            self.next_id = id + 1;
        }
        self.watchers.insert(id, Watcher::new(request, next, place));
        Ok(id)
    }

    /// Ends a watch. An unknown id gets no response.
    async fn cancel(&mut self, id: i64, reason: &str, compact_revision: i64) -> Result<(), Status> {
        if self.watchers.remove(&id).is_none() {
            return Ok(());
        }
        let revision = (self.tail.borrow().end.revision - 1).max(compact_revision);
        let (cancel_reason, response) = (reason.to_owned(), self.response(id, revision));
        self.send(WatchResponse { canceled: true, cancel_reason, compact_revision, ..response })
            .await
    }

    /// Delivers one batch, if a watch is behind the feed, and says whether one was.
    async fn catch_up(&mut self) -> Result<bool, Status> {
        let (from, kept) = {
            let tail = self.tail.borrow_and_update();
            tail.failure.clone().map_or(Ok(()), Err)?;
            self.serves_oldest = !self.serves_oldest;
            let behind = self.watchers.values().map(|one| one.next).filter(|next| *next < tail.end);
            let from = if self.serves_oldest { behind.min() } else { behind.max() };
            let Some(from) = from else { return Ok(false) };
            (from, tail.batches.iter().rfind(|batch| batch.covers(from)).cloned())
        };
        if let Some(batch) = kept {
            return self.deliver(&batch).await.map(|()| true);
        }
        // A batch of its own stays in `answer-bytes` until the client has read it.
        if self.store.admission().answers().are_many() {
            sleep(ROOM_PAUSE).await;
            return Ok(true);
        }
        let request = Request::Changes(from);
        let reply = Box::pin(self.store.query_on(&request, Consistency::Linearizable)).await?;
        let compacted = reply.compacted;
        match Batch::of(from, reply) {
            Some(batch) => self.deliver(&batch).await?,
            None => {
                for id in self.ids(|watcher| watcher.next <= from) {
                    self.cancel(id, "", compacted).await?;
                }
            }
        }
        Ok(true)
    }

    async fn deliver(&mut self, batch: &Batch) -> Result<(), Status> {
        let mut partial_bytes: usize = self.watchers.values().map(|one| one.partial_bytes).sum();
        let had_partial = partial_bytes > 0;
        for id in self.ids(|watcher| batch.covers(watcher.next)) {
            let watcher = self.watchers.get_mut(&id).expect("it was just listed");
            partial_bytes -= watcher.partial_bytes;
            let (events, wants_fragments) = (watcher.advance(batch), watcher.wants_fragments);
            let own_bytes = watcher.partial_bytes;
            // Its user's roles may have changed.
            if !self.store.allows(Role::Read, &watcher.key, &watcher.range_end) {
                self.cancel(id, DENIED, 0).await?;
                continue;
            }
            self.send_events(id, batch.revision, events, wants_fragments).await?;
            if own_bytes > 0 && partial_bytes + own_bytes > self.most_partial_bytes() {
                let reason = "the events of one revision are too long: list the keys again";
                self.cancel(id, &Bound::RequestBytes.refusal(reason), 0).await?;
                continue;
            }
            partial_bytes += own_bytes;
        }
        if had_partial || partial_bytes > 0 {
            self.partial.set(partial_bytes);
        }
        Ok(())
    }

    fn most_partial_bytes(&self) -> usize {
        let admission = self.store.admission();
        match admission.answers().are_many() {
            true => SCARCE_PARTIAL_BYTES,
            false => admission.limits().request_bytes,
        }
    }

    async fn send_events(
        &mut self,
        id: i64,
        revision: i64,
        events: Vec<Event>,
        wants_fragments: bool,
    ) -> Result<(), Status> {
        let mut events = events.into_iter().peekable();
        while events.peek().is_some() {
            let (mut response, mut bytes) = (self.response(id, revision), 0);
            while let Some(event) = events.next_if(|event| {
                let is_first = bytes == 0;
                bytes += event.encoded_len();
                is_first || !wants_fragments || bytes < MAX_REQUEST_BYTES
            }) {
                response.events.push(event);
            }
            response.fragment = events.peek().is_some();
            self.send(response).await?;
        }
        Ok(())
    }

    /// Answers a progress request once all watches are at one revision, which the store has reached.
    /// Says whether it did.
    async fn answer_progress(&mut self) -> Result<bool, Status> {
        let Some(asked) = self.asked_progress else { return Ok(false) };
        let mut positions = self.watchers.values().map(|watcher| watcher.next);
        let reached = positions.next().unwrap_or(asked);
        let is_real = reached == asked || (asked..=self.tail.borrow().end).contains(&reached);
        if !is_real || reached.ordinal != 0 || positions.any(|other| other != reached) {
            return Ok(false);
        }
        self.asked_progress = self.asked_again.take().filter(|again| *again > reached);
        self.send(self.response(NO_WATCH, reached.revision - 1)).await.map(|()| true)
    }

    /// Sends progress notifications to the watches that want them and had no event since the last
    /// round.
    async fn report_progress(&mut self) -> Result<(), Status> {
        let (end, now) = (self.tail.borrow().end, Instant::now().into_std());
        let watchers = self.watchers.iter_mut();
        let due = Vec::from_iter(
            watchers.filter_map(|(id, one)| one.takes_progress(end, now).then_some(*id)),
        );
        for id in due {
            self.send(self.response(id, end.revision - 1)).await?;
        }
        Ok(())
    }

    fn ids(&self, test: impl Fn(&Watcher) -> bool) -> Vec<i64> {
        self.watchers.iter().filter(|(_, watcher)| test(watcher)).map(|(id, _)| *id).collect()
    }

    fn response(&self, watch_id: i64, revision: i64) -> WatchResponse {
        WatchResponse { header: self.store.header(revision), watch_id, ..WatchResponse::default() }
    }

    async fn send(&mut self, response: WatchResponse) -> Result<(), Status> {
        self.sink.send(response).await
    }
}
