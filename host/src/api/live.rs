//! Delivers the updates of live queries to a client, as gRPC messages or server-sent events.
//!
//! The invariants are those of [watches](super::watch), whose memory for long messages this shares. An update
//! is taken only when the connection can send it, so a slow client gets the latest one.

use std::{convert::Infallible, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use http::Extensions;
use raft_kv_proto::v1::LiveQuery;
use raft_kv_service::{EndUser, LiveUpdate, MAX_LIVE_RESULT_BYTES, ServiceError, Subscription};
use tokio::time::sleep;

use super::{
    Parts,
    watch::{End, Outlet, PIECE_BYTES, Reservation},
};
use crate::ingress::{Pass, call_of};

/// The longest request.
pub(super) const REQUEST_BYTES: usize = 256 << 10;
/// The reason that clients are given for [`End::Stopping`].
pub(super) const STOPPING: &str = "the node is stopping: subscribe on another node";
const HEARTBEAT: Duration = Duration::from_secs(5);

/// The content of a message.
pub(super) enum Message<'a> {
    Heartbeat,
    Result { id: &'a str, tag: &'a str, json: &'a str },
    Error { id: &'a str, error: ServiceError },
}

/// The pieces of a subscription's messages, and then its end. Dropping the stream ends it.
pub(super) fn open(
    parts: Arc<Parts>,
    queries: Vec<LiveQuery>,
    mut extensions: Extensions,
    encode: fn(Message<'_>) -> Bytes,
) -> Result<impl Stream<Item = Result<Bytes, End>> + Send + 'static, ServiceError> {
    let call = call_of(&extensions);
    let client = Client { user: extensions.remove(), pass: extensions.remove(), encode };
    let subscription = parts.live.subscribe(queries, client.user.clone(), call);
    let subscription = subscription.map_err(|error| client.shown(error))?;
    let (outlet, pieces) = Outlet::new();
    let mut delivery = Delivery { parts, subscription, client, outlet };
    let delivering = async move {
        let Err(end) = delivery.run().await;
        Err(match end {
            End::Failed(error) => End::Failed(delivery.client.shown(error)),
            other => other,
        })
    };
    let (delivering, end) = delivering.remote_handle();
    tokio::spawn(delivering);
    Ok(pieces.map(Ok).chain(end.into_stream()))
}

struct Client {
    user: Option<Arc<EndUser>>,
    pass: Option<Pass>,
    encode: fn(Message<'_>) -> Bytes,
}

impl Client {
    fn shown(&self, error: ServiceError) -> ServiceError {
        if self.user.is_some() { error.without_internals() } else { error }
    }

    /// The time until the next heartbeat, or until the token expires.
    fn quiet_time(&self) -> Duration {
        self.user.as_ref().map_or(HEARTBEAT, |user| user.expires_in().min(HEARTBEAT))
    }

    /// Encodes an update or a heartbeat, if the credentials still hold.
    fn message(&mut self, update: Option<LiveUpdate>) -> Result<Bytes, ServiceError> {
        self.pass.as_mut().map_or(Ok(()), Pass::renew)?;
        Ok((self.encode)(match &update {
            None => Message::Heartbeat,
            Some(LiveUpdate { id, outcome, .. }) => match &outcome.result {
                Ok(json) => Message::Result { id, tag: &outcome.tag, json },
                Err(error) => Message::Error { id, error: self.shown(error.clone()) },
            },
        }))
    }
}

struct Delivery {
    parts: Arc<Parts>,
    subscription: Subscription,
    client: Client,
    outlet: Outlet,
}

impl Delivery {
    async fn run(&mut self) -> Result<Infallible, End> {
        let mut stopped = pin!(self.parts.admission.stopped());
        let mut update = None;
        loop {
            let message = self.client.message(update)?;
            if message.len() <= PIECE_BYTES {
                self.outlet.send(message).await;
            } else {
                // Boxed, so that an idle subscription stays small.
                Box::pin(self.send_long(message)).await?;
            }
            update = tokio::select! {
                biased;
                () = &mut stopped => return Err(End::Stopping),
                update = self.subscription.next() => Some(update?),
                () = sleep(self.client.quiet_time()) => None,
            };
        }
    }

    async fn send_long(&mut self, mut message: Bytes) -> Result<(), End> {
        let mut held = None;
        let _room = loop {
            if let Some(room) = self.parts.outbox.try_reserve(message.len(), held) {
                break room;
            }
            // The result may grow during the wait.
            let bytes = message.len().max(MAX_LIVE_RESULT_BYTES) + PIECE_BYTES;
            drop(message);
            held = Some(self.wait_for_room(bytes).await?);
            message = self.client.message(self.subscription.again()?)?;
        };
        self.outlet.send_at_pace(&message, &self.parts.outbox).await.map_err(End::Cut)
    }

    async fn wait_for_room(&mut self, bytes: usize) -> Result<Reservation, End> {
        let mut room = pin!(self.parts.outbox.reserve(bytes));
        loop {
            tokio::select! {
                room = &mut room => return Ok(room),
                () = self.parts.admission.stopped() => return Err(End::Stopping),
                () = sleep(self.client.quiet_time()) => {}
            }
            let heartbeat = self.client.message(None)?;
            self.outlet.send_at_pace(&heartbeat, &self.parts.outbox).await.map_err(End::Cut)?;
        }
    }
}
