//! Delivers a watch's batches to its client, in the format of gRPC or of server-sent events.
//!
//! Each watch is a task, because hyper does not poll the body of a client that does not read.
//!
//! Invariants:
//! - a connection holds one piece of a watch at a time, and the next batch is read only after it is sent;
//! - a message longer than a piece is kept only with room in the [`Outbox`];
//! - credentials are checked after a batch is read and before it is sent.

mod outbox;
mod outlet;

use std::{convert::Infallible, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use raft_kv_service::{
    CallOptions, DEFAULT_PROGRESS, ServiceError, WatchBatch, WatchEvent, WatchRequest, Watcher,
};
use tokio::{task::spawn_blocking, time::sleep};

use super::Parts;
use crate::ingress::Pass;

pub(crate) use outbox::Outbox;
pub(super) use outbox::Reservation;
pub(super) use outlet::{Outlet, PIECE_BYTES};

/// The reason that clients are given for [`End::Stopping`].
pub(super) const STOPPING: &str =
    "the node is stopping: resume on another node with the last token";
/// A longer message is encoded on a blocking thread.
const INLINE_BYTES: usize = 1 << 20;
/// A batch that is read again can have grown, so it waits for this much more room.
const GROWTH_BYTES: usize = 512 << 10;

#[derive(Clone, Copy)]
pub(super) enum Subject {
    Keys,
    Topics,
}

/// A protocol's messages.
pub(super) trait Format: Copy + Send + 'static {
    /// An upper bound on the bytes that an event adds to a message.
    fn event_bytes(event: &WatchEvent) -> usize;

    fn encode(self, batch: WatchBatch) -> Bytes;
}

/// Why a watch ends.
pub(super) enum End {
    Stopping,
    Failed(ServiceError),
    /// Its last message may be incomplete.
    Cut(ServiceError),
}

impl From<ServiceError> for End {
    fn from(error: ServiceError) -> Self {
        End::Failed(error)
    }
}

/// A watch that a client asks for.
pub(super) struct Opening {
    pub(super) subject: Subject,
    pub(super) object_type: Option<String>,
    pub(super) request: WatchRequest,
    pub(super) call: CallOptions,
    pub(super) pass: Option<Pass>,
}

impl Opening {
    /// The pieces of the watch's messages, and then its end. Dropping the stream ends the watch.
    pub(super) async fn open<F: Format>(
        self,
        parts: Arc<Parts>,
        format: F,
    ) -> Result<impl Stream<Item = Result<Bytes, End>> + Send + 'static, ServiceError> {
        let Opening { subject, object_type, request, call, pass } = self;
        let progress = request.progress.unwrap_or(DEFAULT_PROGRESS);
        let mut watcher = match subject {
            Subject::Keys if object_type.is_some() => {
                let message =
                    "only a watch of topics has a type: give the object's key as the topic";
                return Err(ServiceError::invalid("type", "none for keys", message));
            }
            Subject::Keys => parts.watches.watch_keys(request, call).await?,
            Subject::Topics => {
                Box::pin(watch_topics(&parts, object_type.as_deref(), request, call)).await?
            }
        };
        let token = watcher.next().await?.token;
        let (outlet, pieces) = Outlet::new();
        let mut delivery = Delivery { parts, watcher, pass, format, progress, outlet, token };
        let delivering = async move {
            let Err(end) = delivery.run().await;
            Err(end)
        };
        let (delivering, end) = delivering.remote_handle();
        tokio::spawn(delivering);
        Ok(pieces.map(Ok).chain(end.into_stream()))
    }
}

/// In a keyspace of objects, a watch has the events of one type.
async fn watch_topics(
    parts: &Parts,
    object_type: Option<&str>,
    request: WatchRequest,
    call: CallOptions,
) -> Result<Watcher, ServiceError> {
    let is_of_objects = match object_type {
        Some(_) => true,
        // Of the main type's selections, only the empty prefix also matches other types.
        None if request.is_prefix && request.topic.is_empty() => {
            match parts.objects.describe(None, call).await {
                Err(ServiceError::NoObjects { .. }) => false,
                described => described.map(|_| true)?,
            }
        }
        None => false,
    };
    if !is_of_objects {
        return parts.watches.watch_topics(request, call).await;
    }
    let added = parts.objects.added_type(object_type, call).await?;
    parts.watches.watch_objects(added, request, call).await
}

struct Delivery<F> {
    parts: Arc<Parts>,
    watcher: Watcher,
    pass: Option<Pass>,
    format: F,
    progress: Duration,
    outlet: Outlet,
    /// The token at the start, or before the batch that waits for room.
    token: String,
}

impl<F: Format> Delivery<F> {
    async fn run(&mut self) -> Result<Infallible, End> {
        self.outlet.send(self.mark()).await;
        let mut stopped = pin!(self.parts.admission.stopped());
        let mut reserved = None;
        loop {
            let (batch, is_last) = tokio::select! {
                biased;
                () = &mut stopped => (Ok(self.watcher.mark()), true),
                batch = self.watcher.next() => (batch, false),
            };
            self.pass.as_mut().map_or(Ok(()), Pass::renew)?;
            let batch = batch?;
            let bytes = batch.events.iter().map(F::event_bytes).sum();
            if bytes <= PIECE_BYTES {
                reserved = None;
                self.outlet.send(self.format.encode(batch)).await;
            } else if let Some(room) = self.parts.outbox.try_reserve(bytes, reserved.take()) {
                // The rare steps are boxed, so that an idle watch stays small.
                Box::pin(self.send_long(batch, bytes, room)).await?;
            } else {
                drop(batch);
                self.token = self.watcher.rewind();
                reserved = Box::pin(self.wait_for_room(bytes + GROWTH_BYTES)).await?;
            }
            if is_last {
                return Err(End::Stopping);
            }
        }
    }

    /// A progress mark that repeats `token`.
    fn mark(&self) -> Bytes {
        self.format.encode(WatchBatch { events: Vec::new(), token: self.token.clone() })
    }

    async fn send_long(
        &mut self,
        batch: WatchBatch,
        bytes: usize,
        room: Reservation,
    ) -> Result<(), End> {
        let format = self.format;
        // The room stays with the batch even if the client leaves meanwhile.
        let encode = move || (format.encode(batch), room);
        let (message, _room) = if bytes <= INLINE_BYTES {
            encode()
        } else {
            let encoded = spawn_blocking(encode).await;
            encoded.map_err(|error| ServiceError::Internal(error.to_string()))?
        };
        self.outlet.send_at_pace(&message, &self.parts.outbox).await.map_err(End::Cut)
    }

    /// Sends progress marks until there is room; none if the node stops first.
    async fn wait_for_room(&mut self, bytes: usize) -> Result<Option<Reservation>, End> {
        let parts = Arc::clone(&self.parts);
        let mut room = pin!(parts.outbox.reserve(bytes));
        loop {
            tokio::select! {
                room = &mut room => return Ok(Some(room)),
                () = parts.admission.stopped() => return Ok(None),
                () = sleep(self.progress) => {}
            }
            // The first in the queue already holds a part of its room.
            let mark = self.mark();
            self.outlet.send_at_pace(&mark, &parts.outbox).await.map_err(End::Cut)?;
        }
    }
}
