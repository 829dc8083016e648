//! One watch. It has no queue: it reads a batch only when its client takes one.

use std::{
    mem,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use raft_kv_engine::{EventPage, EventRead, Position};
use raft_kv_plugin_kv::protocol::{decode_event, version};
use raft_kv_sandbox::Event;
use raft_kv_storage::SlotRange;
use tokio::{
    task::coop::consume_budget,
    time::{Instant, timeout_at},
};

use super::{
    EventKind, Selection, WatchFront,
    cursor::Cursor,
    hub::{Hub, Standing, Ticket},
};
use crate::ServiceError;

/// An event, as a client gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    /// Its kind, in a watch of keys.
    pub kind: Option<EventKind>,
    /// Its key or topic.
    pub topic: Bytes,
    /// Its value or data, unless the watch leaves them out.
    pub data: Bytes,
    /// The version of its command.
    pub version: u64,
}

/// The events of whole commands. A batch without any is a progress mark.
#[derive(Clone, Debug)]
pub struct WatchBatch {
    /// In order for each slot.
    pub events: Vec<WatchEvent>,
    /// Resumes after this batch.
    pub token: String,
}

enum Step {
    Reading,
    Parked(Ticket),
    /// History and other nodes are searched for the last range of `behind`.
    Fetching(BoxFuture<'static, Result<EventPage, ServiceError>>),
}

/// An open watch.
pub struct Watcher {
    front: Arc<WatchFront>,
    hub: Arc<Hub>,
    selection: Selection,
    /// All selected events below it were handed out, or are in `events`.
    cursor: Cursor,
    /// The cursor before the first page of the last batch with events.
    before_batch: Cursor,
    /// The rest of a round, in which each lagging range gets one page.
    behind: Vec<(SlotRange, Position)>,
    step: Step,
    events: Vec<WatchEvent>,
    /// The time of the next progress mark; none before the first.
    mark_at: Option<Instant>,
}

impl Watcher {
    pub(super) fn new(front: Arc<WatchFront>, selection: Selection, cursor: Cursor) -> Self {
        let hub = front.join(selection.keyspace, selection.slots);
        Watcher {
            front,
            hub,
            selection,
            cursor,
            before_batch: Cursor::default(),
            behind: Vec::new(),
            step: Step::Reading,
            events: Vec::new(),
            mark_at: None,
        }
    }

    /// The next batch. The first is an immediate progress mark. Dropping the future loses nothing.
    ///
    /// # Errors
    /// Each error ends the watch.
    pub async fn next(&mut self) -> Result<WatchBatch, ServiceError> {
        let gathered = match self.mark_at {
            Some(mark_at) => timeout_at(mark_at, self.gather()).await.ok(),
            None => None,
        };
        let gathered = gathered.unwrap_or_else(|| self.hub.check(self.selection.slots));
        self.front.authorize(&self.selection)?;
        if let Err(ServiceError::Compacted { .. }) = gathered {
            self.front.compactions.fetch_add(1, Relaxed);
        }
        gathered.map(|()| self.mark())
    }

    /// A progress mark with the newest token.
    pub fn mark(&mut self) -> WatchBatch {
        self.unpark();
        self.mark_at = Some(Instant::now() + self.selection.progress);
        self.front.events_sent.fetch_add(self.events.len() as u64, Relaxed);
        let token = self.front.issuer.write(&self.cursor, self.selection.keyspace);
        WatchBatch { events: mem::take(&mut self.events), token }
    }

    /// Takes back the last batch, which had events, so that it need not be held while there is no
    /// room for it. Returns the token just before it.
    pub fn rewind(&mut self) -> String {
        self.unpark();
        (self.step, self.behind) = (Step::Reading, Vec::new());
        self.cursor.clone_from(&self.before_batch);
        self.front.issuer.write(&self.cursor, self.selection.keyspace)
    }

    /// Returns once `events` has some. It never waits while it holds any.
    async fn gather(&mut self) -> Result<(), ServiceError> {
        while self.events.is_empty() {
            match &mut self.step {
                Step::Reading => {
                    consume_budget().await;
                    self.read_here()?;
                }
                Step::Parked(ticket) => {
                    let seen = (&mut ticket.woken).await.unwrap_or_default();
                    self.step = Step::Reading;
                    self.cursor.raise_to(self.selection.slots, &seen);
                }
                Step::Fetching(page) => {
                    let page = page.await;
                    self.step = Step::Reading;
                    self.take(page?)?;
                }
            }
        }
        Ok(())
    }

    /// Continues or begins a round, as far as this node's store and the size of a batch allow.
    fn read_here(&mut self) -> Result<(), ServiceError> {
        let Selection { keyspace, slots, with_data, .. } = self.selection;
        if self.behind.is_empty() {
            match self.hub.park(&self.cursor, slots, &self.selection.filter)? {
                Standing::Behind(behind) => self.behind = behind,
                Standing::Parked(ticket) => self.step = Step::Parked(ticket),
            }
        }
        let mut bytes = 0;
        while bytes < EventPage::FULL_BYTES
            && let Some(&(slots, from)) = self.behind.last()
        {
            let read = EventRead {
                keyspace,
                slots,
                from,
                filter: self.selection.filter.clone(),
                with_data,
            };
            let Some(page) = self.front.sources.store().read(&read) else {
                self.step = Step::Fetching(Arc::clone(&self.front.sources).search(read).boxed());
                break;
            };
            bytes += page.events.as_bytes().len();
            self.take(page)?;
        }
        Ok(())
    }

    /// Takes the page of the last range of `behind`.
    fn take(&mut self, page: EventPage) -> Result<(), ServiceError> {
        let Selection { keyspace, kinds, with_data, .. } = &self.selection;
        if kinds.is_some() && !page.is_kv {
            let shard = self.front.sources.shard_name(*keyspace, page.slots.start);
            return Err(ServiceError::NoEvents(format!(
                "these events of shard {shard} are not the key-value store's: watch topics instead"
            )));
        }
        let packed = Bytes::from(page.events.into_bytes());
        if self.events.is_empty() && !packed.is_empty() {
            self.before_batch.clone_from(&self.cursor);
        }
        for event in Event::all(&packed).map(|event| event.as_emitted()) {
            let Some(topic) = self.selection.shown(event.topic) else { continue };
            let (kind, data) = match (kinds, decode_event(event.data)) {
                (None, _) => (None, event.data),
                (Some(kinds), Some((kind, value))) if kinds.contains(&kind) => (Some(kind), value),
                (Some(_), Some(_)) => continue,
                (Some(_), None) => return Err(ServiceError::foreign_response("an unknown event")),
            };
            self.events.push(WatchEvent {
                kind,
                topic: packed.slice_ref(topic),
                data: if *with_data { packed.slice_ref(data) } else { Bytes::new() },
                version: version::pack(event.index, event.position).unwrap_or(version::NONE),
            });
        }
        self.cursor.raise(page.slots, page.to);
        if let Some((asked, from)) = self.behind.pop()
            && page.slots.end < asked.end
        {
            self.behind.push((SlotRange { start: page.slots.end, ..asked }, from));
        }
        Ok(())
    }

    fn unpark(&mut self) {
        match mem::replace(&mut self.step, Step::Reading) {
            Step::Parked(ticket) => {
                let seen = self.hub.unpark(ticket, &self.selection.filter);
                self.cursor.raise_to(self.selection.slots, &seen);
            }
            step => self.step = step,
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.unpark();
        self.hub.leave(self.selection.slots);
    }
}
