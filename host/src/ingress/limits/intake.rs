//! Admission control for requests that are still arriving.
//!
//! A request uses memory from its first byte, long before it is parsed. So concurrent requests and
//! the bytes of incomplete ones are bounded, and a stalled or slow request is aborted. Probes,
//! metrics and short peer requests are admitted under any client load. Any client can pose as a
//! node, so peer requests have the same timeouts. Health calls need no credentials, so they use
//! none of the clients' permits ("places"). Watches and waiting queries are long-lived, so they
//! have separate permits.

mod inflater;
mod unread;

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    BoxError,
    body::{Body, BodyDataStream, HttpBody},
};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use http::{Method, Request, Version, header};
use raft_kv_common::{bounds::Bound, memory};
use raft_kv_service::{Pacer, ServiceError};
use raft_lite::{Budget, Tenant};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};
use tonic::Status;

use super::{
    ServerLimits,
    turns::{Paused, Turns},
    watches::{Source, Watch, Watches},
};
use crate::ingress::{
    class::{Class, Framing, Kind},
    compression::Compressed,
    refusal::{Refusal, drain, status::status_of},
    stack::{Answer, Answering, holding},
};
use inflater::Inflater;
use unread::{Declared, Progress, Unread};

/// Bytes of a single-message body beyond this are read only to be discarded.
const LARGEST_BODY: usize = 48 << 20;
/// Minimum transfer rate of a long request, in bytes per second.
const LEAST_PACE: usize = 256 << 10;
/// Polling interval while waiting for the byte budget.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Pipelines per allowed connection. The client library opens no more.
const PIPELINES: usize = 2;
/// Bytes exempt from the budget: enough for a node's hello or order, and any health request.
const FREE_BYTES: usize = 16 << 10;
/// Health checks at once, and as many watches.
pub(crate) const MAX_HEALTH_CALLS: usize = 1024;

/// The permits and the byte budget of incoming requests.
#[derive(Debug)]
pub(crate) struct Room {
    requests: Arc<Semaphore>,
    most_requests: usize,
    pipelines: Arc<Semaphore>,
    /// The places of watches and waiting queries.
    lasting: Arc<Budget>,
    /// The places of streams that renew leases, which watches must not keep out.
    renewals: Arc<Budget>,
    checks: Turns,
    watches: Arc<Watches>,
    bytes: Semaphore,
    most_bytes: usize,
    /// Held by the one stream that may exceed the byte budget.
    turn: Arc<Semaphore>,
    pub(crate) paused: Arc<Paused>,
    silence: Duration,
    /// None until the node serves.
    pacer: Option<Arc<Pacer>>,
}

/// A permit that a request shares with its body.
type Place = Arc<dyn Send + Sync>;

/// An admitted request's permit.
pub(crate) enum Ticket {
    /// It takes none of the clients' places.
    Free,
    Place(Place),
    Watch(Watch),
}

impl Room {
    pub(crate) fn new(limits: ServerLimits, pacer: Option<Arc<Pacer>>) -> Arc<Self> {
        let semaphore = |most: usize| Semaphore::new(most.min(Semaphore::MAX_PERMITS));
        let pipelines = limits.connections.saturating_mul(PIPELINES);
        let watches = match pipelines < MAX_HEALTH_CALLS {
            true => Watches::new(pipelines, Bound::MaxConnections),
            false => Watches::new(MAX_HEALTH_CALLS, Bound::HealthCalls),
        };
        Arc::new(Room {
            requests: Arc::new(semaphore(limits.requests)),
            most_requests: limits.requests.min(Semaphore::MAX_PERMITS),
            pipelines: Arc::new(semaphore(pipelines)),
            lasting: Budget::new(limits.watches),
            renewals: Budget::new(limits.watches.max(pipelines.saturating_mul(2))),
            checks: Turns::new(MAX_HEALTH_CALLS),
            watches,
            bytes: semaphore(limits.incoming_bytes),
            most_bytes: limits.incoming_bytes.min(Semaphore::MAX_PERMITS),
            turn: Arc::new(semaphore(1)),
            paused: Arc::new(Paused::new(limits.paused_pipelines)),
            silence: limits.silence,
            pacer,
        })
    }

    pub(super) fn requests_under_way(&self) -> usize {
        self.most_requests - self.requests.available_permits()
    }

    pub(in crate::ingress) fn check(
        &self,
        class: Class,
        from: IpAddr,
        tenant: impl FnOnce() -> Tenant,
    ) -> Result<Ticket, Refusal> {
        let (places, bound) = match class.kind {
            Kind::Probe | Kind::Metrics | Kind::HealthCheck | Kind::Node | Kind::Webhook => {
                return Ok(Ticket::Free);
            }
            Kind::HealthWatch => {
                let watch = self.watches.begin(Source::of(from));
                return Ok(Ticket::Watch(watch.ok_or(self.watches.bound)?));
            }
            Kind::Watch if class.renews_leases() => {
                let place = self.renewals.take_for(tenant(), 1).ok_or(Bound::MaxConnections)?;
                return Ok(Ticket::Place(Arc::new(place)));
            }
            Kind::Watch | Kind::Wait => {
                let place = self.lasting.take_for(tenant(), 1).ok_or(Bound::MaxWatches)?;
                return Ok(Ticket::Place(Arc::new(place)));
            }
            Kind::Pipeline => (&self.pipelines, Bound::MaxConnections),
            Kind::Ordinary | Kind::Batch | Kind::Routing => (&self.requests, Bound::MaxRequests),
        };
        let place = Arc::clone(places).try_acquire_owned().map_err(|_| bound)?;
        Ok(Ticket::Place(Arc::new(place)))
    }

    /// Gives `next` the request, with a body that is bounded in bytes and time.
    pub(in crate::ingress) fn serve<F>(
        self: &Arc<Self>,
        class: Class,
        ticket: Ticket,
        mut request: Request<Body>,
        next: impl FnOnce(Request<Body>) -> F,
    ) -> Answering
    where
        F: Future<Output = Answer> + Send + 'static,
    {
        if class.is_of_operator() {
            if class.is_head || request.method() == Method::GET {
                return Box::pin(next(request));
            }
            // The router refuses the method, and the body has no place in which to be drained later.
            let (draining, answer) = (drain(class, &mut request), next(request));
            return Box::pin(answer.then(|answer| draining.map(|()| answer)));
        }
        let (place, watch) = match ticket {
            Ticket::Free => (None, None),
            Ticket::Place(place) => (Some(place), None),
            Ticket::Watch(watch) => (None, Some(watch)),
        };
        let is_withheld = request.headers().contains_key(header::EXPECT);
        let arriving = Arriving {
            paced_since: (request.version() < Version::HTTP_2).then(Instant::now),
            place: place.clone(),
            room: Arc::clone(self),
            messages: (class.framing != Framing::Bytes).then(Messages::default),
            sequel: if class.framing == Framing::OneMessage {
                Sequel::End
            } else {
                Sequel::Watched
            },
            has_message: false,
            free_bytes: if place.is_some() { 0 } else { FREE_BYTES },
            is_stream: class.rests(),
            keeps_room: false,
            held: 0,
            turn: None,
            come: 0,
            waited: Duration::ZERO,
            progress: if is_withheld { Progress::Withheld } else { Progress::Coming },
        };
        let compressed = request.extensions_mut().remove::<Compressed>();
        let answer = next(request.map(|body| match compressed {
            Some(call) => Inflater::wrap(arriving, body, call),
            None => arriving.watch(body),
        }));
        if class.kind == Kind::HealthCheck {
            return Box::pin(check_health(Arc::clone(self), answer, class));
        }
        if let Some(watch) = watch {
            return Box::pin(watch_health(watch, self.watches.bound, answer, class));
        }
        if class.kind == Kind::Watch {
            return holding(place, answer);
        }
        Box::pin(async move {
            let _place = place;
            answer.await
        })
    }
}

/// Answers a health check. At the limit, the oldest check is displaced.
async fn check_health(
    room: Arc<Room>,
    answer: impl Future<Output = Answer>,
    class: Class,
) -> Answer {
    let mut turn = room.checks.begin();
    tokio::select! {
        biased;
        answered = answer => answered,
        () = turn.lost() => Ok(Refusal::from(Bound::HealthCalls).into_response(class)),
    }
}

/// Answers a watch of health, until it is displaced.
async fn watch_health(
    mut watch: Watch,
    bound: Bound,
    answer: impl Future<Output = Answer>,
    class: Class,
) -> Answer {
    let answer = tokio::select! {
        biased;
        answered = answer => answered?,
        () = watch.lost() => return Ok(Refusal::from(bound).into_response(class)),
    };
    Ok(answer.map(|body| watch.guard(body)))
}

/// The expected content of a body after its first message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sequel {
    /// More messages, under the same bounds.
    Watched,
    /// Nothing.
    End,
}

/// A request whose body is being received.
struct Arriving {
    /// None over HTTP/2, where a body that is not read uses up the window of other requests.
    paced_since: Option<Instant>,
    place: Option<Place>,
    room: Arc<Room>,
    /// None if the body is one message.
    messages: Option<Messages>,
    sequel: Sequel,
    /// Whether the first message is complete.
    has_message: bool,
    /// Bytes of a message that are exempt from the budget.
    free_bytes: usize,
    /// Whether the body may be idle indefinitely between messages.
    is_stream: bool,
    /// Whether a stream's complete message keeps its room, until the [`Inflater`] has handed it over.
    keeps_room: bool,
    /// Bytes taken from the budget.
    held: usize,
    /// Lets the stream exceed the budget until its current message is complete.
    turn: Option<OwnedSemaphorePermit>,
    /// Bytes received, and time spent waiting for them. For a stream, of its current message only.
    come: usize,
    waited: Duration,
    progress: Progress,
}

impl Arriving {
    /// Wraps the body so that it fails if it stalls or exceeds the budget.
    fn watch(self, body: Body) -> Body {
        if body.is_end_stream() {
            return Body::empty();
        }
        let declared = self.messages.is_none().then(|| body.size_hint().lower());
        let pieces =
            stream::unfold(Unread(Some((self, body.into_data_stream()))), |mut rest| async {
                let (this, body) = rest.0.as_mut()?;
                Some((this.next(body).await?, rest))
            });
        // Fused, because it may be polled again after its end.
        let body = Body::from_stream(pieces.fuse());
        match declared {
            Some(missing) => Body::new(Declared { body, missing }),
            None => body,
        }
    }

    /// The next piece of the body.
    async fn next(&mut self, body: &mut BodyDataStream) -> Option<Result<Bytes, BoxError>> {
        if self.is_at(Sequel::End) {
            return None;
        }
        let piece = self.receive(body).await?;
        if self.is_at(Sequel::End) {
            // The last piece is held back: tonic would wait for the end with the decoded message.
            while let Some(more) = self.receive(body).await {
                match more {
                    Ok(more) if more.is_empty() => {}
                    Ok(_) => return Some(Err(second_message().into())),
                    Err(error) => return Some(Err(error)),
                }
            }
        }
        Some(piece)
    }

    /// Whether the first message is complete, and `sequel` is expected after it.
    fn is_at(&self, sequel: Sequel) -> bool {
        self.has_message && self.sequel == sequel
    }

    /// The next chunk, if it arrives in time and fits the budget.
    async fn receive(&mut self, body: &mut BodyDataStream) -> Option<Result<Bytes, BoxError>> {
        if self.progress == Progress::Withheld {
            self.progress = Progress::Coming;
        }
        let piece = if self.rests() {
            body.next().await
        } else if let Some(piece) = body.next().now_or_never() {
            // Most bodies arrive with their heads, and need neither a clock nor a timer.
            piece
        } else {
            let asked = Instant::now();
            let Ok(piece) = timeout(self.patience(), body.next()).await else {
                self.refuse();
                let reason = "the request did not come in time: it stopped, or was too slow";
                return Some(Err(Status::deadline_exceeded(Bound::Silence.refusal(reason)).into()));
            };
            self.waited += asked.elapsed();
            piece
        };
        let data = match piece {
            Some(Ok(data)) => data,
            end => {
                self.progress = Progress::Ended;
                return end.map(|failed| failed.map_err(axum::Error::into_inner));
            }
        };
        if self.progress == Progress::Refused {
            return Some(Ok(Bytes::new()));
        }
        if let Err(status) = self.take(&data).await {
            self.refuse();
            return Some(Err(status.into()));
        }
        if let (Some(began), Some(pacer)) = (self.paced_since, &self.room.pacer) {
            let to_come = usize::try_from(HttpBody::size_hint(body).lower()).unwrap_or(usize::MAX);
            pacer.receive(data.len(), self.come, self.come.saturating_add(to_come), began).await;
        }
        Some(Ok(data))
    }

    /// Whether the stream is between messages, where no timeout applies.
    fn rests(&self) -> bool {
        self.is_stream && self.messages.as_ref().is_some_and(Messages::is_between)
    }

    /// The timeout for the next chunk of an incomplete message.
    fn patience(&self) -> Duration {
        let silence = self.room.silence;
        let at_least_pace = Duration::from_secs((self.come / LEAST_PACE) as u64);
        (silence + at_least_pace).saturating_sub(self.waited).min(silence)
    }

    /// Accounts for a received chunk.
    async fn take(&mut self, data: &[u8]) -> Result<(), Status> {
        self.come += data.len();
        let held = match &mut self.messages {
            _ if self.progress == Progress::Draining => 0,
            Some(messages) => {
                let has_ended = messages.pass(data);
                self.has_message |= has_ended;
                if has_ended && self.is_stream {
                    (self.come, self.waited) = (messages.held, Duration::ZERO);
                    if self.keeps_room {
                        return Ok(());
                    }
                    self.turn = None;
                }
                match self.sequel {
                    Sequel::End if self.has_message => self.held,
                    _ => messages.held.saturating_sub(self.free_bytes),
                }
            }
            None => LARGEST_BODY.min(self.come),
        };
        self.hold(held).await
    }

    /// Takes bytes from the budget, or gives some back, so that the request has `held`.
    async fn hold(&mut self, held: usize) -> Result<(), Status> {
        if held <= self.held {
            self.room.bytes.add_permits(self.held - held);
            self.held = held;
        } else if self.turn.is_none() {
            let more = u32::try_from(held - self.held).unwrap_or(u32::MAX);
            self.turn = Box::pin(self.find_room(more)).await?;
            if self.turn.is_none() {
                self.held = held;
            }
        }
        Ok(())
    }

    /// Takes `more` bytes from the budget, if the node has the memory. A stream waits for them, because aborting
    /// it would leave many outcomes unknown. To prevent deadlock, one stream at a time may exceed the budget.
    async fn find_room(&self, more: u32) -> Result<Option<OwnedSemaphorePermit>, Status> {
        let Room { bytes, most_bytes, turn, paused, silence, .. } = &*self.room;
        let mut bound = Bound::MaxIncomingBytes;
        let looking = async {
            loop {
                let other_bytes = most_bytes.saturating_sub(bytes.available_permits() + self.held);
                if memory::lacks_room(self.held + more as usize, other_bytes) {
                    bound = Bound::NodeMemoryBytes;
                } else if let Ok(room) = bytes.try_acquire_many(more) {
                    room.forget();
                    return Some(None);
                }
                if !self.is_stream {
                    return None;
                }
                if let Ok(turn) = Arc::clone(turn).try_acquire_owned() {
                    return Some(Some(turn));
                }
                sleep(LOOK_EVERY).await;
            }
        };
        let found = tokio::select! {
            biased;
            found = timeout(*silence, looking) => found.ok().flatten(),
            evicted = paused.eviction() => return Err(evicted),
        };
        found.ok_or_else(|| status_of(ServiceError::of_bound(bound)))
    }

    fn refuse(&mut self) {
        (self.progress, self.turn) = (Progress::Refused, None);
        self.release();
    }

    fn release(&mut self) {
        self.room.bytes.add_permits(std::mem::take(&mut self.held));
    }
}

impl Drop for Arriving {
    fn drop(&mut self) {
        self.room.bytes.add_permits(self.held);
    }
}

fn second_message() -> Status {
    Status::invalid_argument("the call takes only one message")
}

/// A compression flag and a length, big endian, precede each message.
pub(crate) const PREFIX_BYTES: usize = 5;

/// The length of the message that follows a prefix.
pub(crate) fn message_length([_, length @ ..]: [u8; PREFIX_BYTES]) -> usize {
    u32::from_be_bytes(length) as usize
}

/// Finds where gRPC's messages end, without keeping them.
#[derive(Default)]
struct Messages {
    prefix: [u8; PREFIX_BYTES],
    /// Prefix bytes received.
    filled: usize,
    /// Message bytes still to come.
    missing: usize,
    /// Message bytes received.
    held: usize,
}

impl Messages {
    fn is_between(&self) -> bool {
        self.filled == 0
    }

    /// Advances over `data`. Returns whether a message ended in it.
    fn pass(&mut self, mut data: &[u8]) -> bool {
        let mut has_ended = false;
        while !data.is_empty() {
            if self.filled < self.prefix.len() {
                let (taken, rest) = data.split_at(data.len().min(self.prefix.len() - self.filled));
                self.prefix[self.filled..][..taken.len()].copy_from_slice(taken);
                self.filled += taken.len();
                data = rest;
                self.missing = message_length(self.prefix);
            } else {
                let (taken, rest) = data.split_at(data.len().min(self.missing));
                self.missing -= taken.len();
                self.held += taken.len();
                data = rest;
            }
            if self.filled == self.prefix.len() && self.missing == 0 {
                (self.filled, self.held) = (0, 0);
                has_ended = true;
            }
        }
        has_ended
    }
}

#[cfg(test)]
mod tests;
