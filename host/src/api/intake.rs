//! Requests on their way in.
//!
//! A request takes up room from its first byte on, long before it is known what it asks for. So there
//! are only so many at once, and so many bytes of those that have not come whole; and one that stops on
//! its way, or comes too slowly, is given up. Operators are let in whatever clients do, and so are short
//! requests of other nodes. Any client can pose as a node, so those have no more time than others.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use axum::{
    BoxError,
    body::{Body, BodyDataStream, HttpBody},
    response::Response,
};
use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture, stream};
use http::Request;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};
use tonic::Status;
use tower::Service;

use super::{
    grpc::status_of,
    http::is_grpc,
    limits::{ServerLimits, refuse},
    places::{is_of_node, is_of_operator},
};
use crate::{bounds::Bound, service::ServiceError};

/// More of a body that is one message is read only to be dropped.
const LARGEST_BODY: usize = 48 << 20;
/// Bytes of a long request that have to come in a second, at least.
const LEAST_PACE: usize = 256 << 10;
/// Between two looks at whether there is room again.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The stream that clients keep open for requests to come. It takes up no request's place.
const PIPELINE: &str = "/raftkv.v1.StateMachine/Pipeline";
/// So many for each connection that there may be: the client library opens no more.
const PIPELINES: usize = 2;
/// The stream that another node keeps open.
const EXCHANGE: &str = "/raftkv.v1.Raft/Exchange";
/// Bytes of a node's request that need no room: enough for a hello and an order.
const FREE_BYTES_OF_NODES: usize = 16 << 10;

/// Lets requests in, as far as there is room.
#[derive(Clone, Debug)]
pub(super) struct Intake<S> {
    inner: S,
    room: Arc<Room>,
}

#[derive(Debug)]
struct Room {
    requests: Arc<Semaphore>,
    pipelines: Arc<Semaphore>,
    bytes: Semaphore,
    /// Held by the stream that goes on without room.
    turn: Arc<Semaphore>,
    silence: Duration,
}

impl<S> Intake<S> {
    pub(super) fn new(inner: S, limits: ServerLimits) -> Self {
        let semaphore = |most: usize| Semaphore::new(most.min(Semaphore::MAX_PERMITS));
        let room = Room {
            requests: Arc::new(semaphore(limits.requests)),
            pipelines: Arc::new(semaphore(limits.connections.saturating_mul(PIPELINES))),
            bytes: semaphore(limits.incoming_bytes),
            turn: Arc::new(semaphore(1)),
            silence: limits.silence,
        };
        Intake { inner, room: Arc::new(room) }
    }
}

impl<S, B> Service<Request<B>> for Intake<S>
where
    S: Service<Request<Body>, Response = Response, Error = Infallible>,
    S::Future: Send + 'static,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let path = request.uri().path();
        if is_of_operator(path) {
            return Box::pin(self.inner.call(request.map(Body::new)));
        }
        let (is_grpc, is_stream) = (is_grpc(request.headers()), path == PIPELINE);
        let (places, bound) = match is_stream {
            true => (&self.room.pipelines, Bound::MaxConnections),
            false => (&self.room.requests, Bound::MaxRequests),
        };
        let (place, free_bytes) = if is_of_node(path) {
            (None, FREE_BYTES_OF_NODES)
        } else if let Ok(place) = Arc::clone(places).try_acquire_owned() {
            (Some(Arc::new(place)), 0)
        } else {
            return Box::pin(async move { Ok(refuse(bound, is_grpc)) });
        };
        // The path decides how a body is read, whatever its content type says.
        let is_own_service = path.starts_with("/raftkv.v1.");
        let sequel = match path {
            EXCHANGE => Sequel::Trusted,
            _ if is_own_service && !is_stream => Sequel::End,
            _ => Sequel::Watched,
        };
        let arriving = Arriving {
            _place: place.clone(),
            room: Arc::clone(&self.room),
            messages: (is_own_service || path.starts_with("/grpc.")).then(Messages::default),
            sequel,
            has_message: false,
            free_bytes,
            is_stream,
            held: 0,
            turn: None,
            come: 0,
            waited: Duration::ZERO,
            is_refused: false,
        };
        let answer = self.inner.call(request.map(|body| arriving.watch(Body::new(body))));
        Box::pin(async move {
            let _place = place;
            answer.await
        })
    }
}

/// The part of a body behind its first message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sequel {
    /// More messages, under the same bounds.
    Watched,
    /// A node's messages. They are read only if the hello in the first one was accepted.
    Trusted,
    /// Nothing.
    End,
}

/// A request whose body is on its way.
struct Arriving {
    _place: Option<Arc<OwnedSemaphorePermit>>,
    room: Arc<Room>,
    /// None if the body is one message.
    messages: Option<Messages>,
    sequel: Sequel,
    /// Whether the first message has come whole.
    has_message: bool,
    /// Bytes of a message that need no room.
    free_bytes: usize,
    /// Whether there may be any time between two messages.
    is_stream: bool,
    /// What it has taken of the room for bytes.
    held: usize,
    /// It goes on without more of that, until the message is whole that is on its way.
    turn: Option<OwnedSemaphorePermit>,
    /// How many bytes have come, and for how long they were waited for; of a stream's current message.
    come: usize,
    waited: Duration,
    /// What else comes of it is dropped.
    is_refused: bool,
}

impl Arriving {
    /// The body, for as long as it goes on and there is room.
    fn watch(self, body: Body) -> Body {
        if body.is_end_stream() {
            return Body::empty();
        }
        let pieces =
            stream::unfold((self, body.into_data_stream()), |(mut this, mut body)| async move {
                let piece = this.next(&mut body).await?;
                Some((piece, (this, body)))
            });
        // It may be asked again after its end.
        Body::from_stream(pieces.fuse())
    }

    /// The next piece of the body.
    async fn next(&mut self, body: &mut BodyDataStream) -> Option<Result<Bytes, BoxError>> {
        if self.is_at(Sequel::End) {
            return None;
        }
        if self.is_at(Sequel::Trusted) {
            return Some(body.next().await?.map_err(axum::Error::into_inner));
        }
        let piece = self.receive(body).await?;
        if self.is_at(Sequel::End) {
            // The last piece is held back: tonic would wait for the end with the decoded message.
            while let Some(more) = self.receive(body).await {
                match more {
                    Ok(more) if more.is_empty() => {}
                    Ok(_) => {
                        let status = Status::invalid_argument("the call takes only one message");
                        return Some(Err(status.into()));
                    }
                    Err(error) => return Some(Err(error)),
                }
            }
        }
        Some(piece)
    }

    /// Whether the first message is whole, and this follows it.
    fn is_at(&self, sequel: Sequel) -> bool {
        self.has_message && self.sequel == sequel
    }

    /// The next piece, if it comes in time and finds room.
    async fn receive(&mut self, body: &mut BodyDataStream) -> Option<Result<Bytes, BoxError>> {
        let (asked, rests) = (Instant::now(), self.rests());
        let patience = if rests { Duration::MAX } else { self.patience() };
        let Ok(piece) = timeout(patience, body.next()).await else {
            self.refuse();
            let reason = "the request did not come in time: it stopped, or was too slow";
            return Some(Err(Status::deadline_exceeded(Bound::Silence.refusal(reason)).into()));
        };
        if !rests {
            self.waited += asked.elapsed();
        }
        let data = match piece? {
            Ok(data) => data,
            Err(error) => return Some(Err(error.into_inner())),
        };
        if self.is_refused {
            return Some(Ok(Bytes::new()));
        }
        if let Err(status) = self.take(&data).await {
            self.refuse();
            return Some(Err(status.into()));
        }
        Some(Ok(data))
    }

    /// Whether there may be nothing to come for now.
    fn rests(&self) -> bool {
        self.is_stream && self.messages.as_ref().is_some_and(Messages::is_between)
    }

    /// How long the next piece of something that has begun may take.
    fn patience(&self) -> Duration {
        let silence = self.room.silence;
        let at_least_pace = Duration::from_secs((self.come / LEAST_PACE) as u64);
        (silence + at_least_pace).saturating_sub(self.waited).min(silence)
    }

    /// Some more has come.
    async fn take(&mut self, data: &[u8]) -> Result<(), Status> {
        self.come += data.len();
        let held = match &mut self.messages {
            Some(messages) => {
                let has_ended = messages.pass(data);
                self.has_message |= has_ended;
                if has_ended && self.is_stream {
                    (self.come, self.waited) = (messages.held, Duration::ZERO);
                    self.turn = None;
                }
                match self.sequel {
                    Sequel::End if self.has_message => self.held,
                    Sequel::Trusted if self.has_message => 0,
                    _ => messages.held.saturating_sub(self.free_bytes),
                }
            }
            None => LARGEST_BODY.min(self.come),
        };
        if held <= self.held {
            self.room.bytes.add_permits(self.held - held);
            self.held = held;
        } else if self.turn.is_none() {
            let more = u32::try_from(held - self.held).unwrap_or(u32::MAX);
            self.turn = self.find_room(more).await?;
            if self.turn.is_none() {
                self.held = held;
            }
        }
        Ok(())
    }

    /// Takes room for so many bytes more. A stream waits for it: its end would leave many callers in doubt.
    /// So that streams do not wait for each other, one of them has its turn instead.
    async fn find_room(&self, more: u32) -> Result<Option<OwnedSemaphorePermit>, Status> {
        let Room { bytes, turn, silence, .. } = &*self.room;
        let looking = async {
            loop {
                if let Ok(room) = bytes.try_acquire_many(more) {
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
        let found = timeout(*silence, looking).await.ok().flatten();
        found.ok_or_else(|| status_of(ServiceError::of_bound(Bound::MaxIncomingBytes)))
    }

    fn refuse(&mut self) {
        (self.is_refused, self.turn) = (true, None);
        self.room.bytes.add_permits(std::mem::take(&mut self.held));
    }
}

impl Drop for Arriving {
    fn drop(&mut self) {
        self.room.bytes.add_permits(self.held);
    }
}

/// Finds where gRPC's messages end: before each stand five bytes, the last four of which are its length.
#[derive(Default)]
struct Messages {
    prefix: [u8; 5],
    /// Bytes of the prefix that are here.
    filled: usize,
    /// Bytes of the message that are not.
    missing: usize,
    /// Bytes of it that are.
    held: usize,
}

impl Messages {
    /// Whether no message is on its way.
    fn is_between(&self) -> bool {
        self.filled == 0
    }

    /// Takes note of more bytes. Tells whether a message ended with them.
    fn pass(&mut self, mut data: &[u8]) -> bool {
        let mut has_ended = false;
        while !data.is_empty() {
            if self.filled < self.prefix.len() {
                let (taken, rest) = data.split_at(data.len().min(self.prefix.len() - self.filled));
                self.prefix[self.filled..][..taken.len()].copy_from_slice(taken);
                self.filled += taken.len();
                data = rest;
                let [_, length @ ..] = self.prefix;
                self.missing = u32::from_be_bytes(length) as usize;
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
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    fn room(bytes: usize) -> Arc<Room> {
        let places = || Arc::new(Semaphore::new(9));
        let bytes = Semaphore::new(bytes);
        let silence = Duration::from_millis(100);
        let turn = Arc::new(Semaphore::new(1));
        Arc::new(Room { requests: places(), pipelines: places(), bytes, turn, silence })
    }

    fn arriving(room: &Arc<Room>, is_grpc: bool, is_stream: bool) -> Arriving {
        let place = Arc::clone(&room.requests).try_acquire_owned().unwrap();
        Arriving {
            _place: Some(Arc::new(place)),
            room: Arc::clone(room),
            messages: is_grpc.then(Messages::default),
            sequel: Sequel::Watched,
            has_message: false,
            free_bytes: 0,
            is_stream,
            held: 0,
            turn: None,
            come: 0,
            waited: Duration::ZERO,
            is_refused: false,
        }
    }

    /// These pieces, each after a pause, and then nothing more.
    fn slowly(pieces: Vec<&'static [u8]>, pause: Duration) -> Body {
        let pieces = stream::iter(pieces).then(move |piece| async move {
            sleep(pause).await;
            Ok::<_, Infallible>(piece)
        });
        Body::from_stream(pieces.chain(stream::pending()))
    }

    #[test]
    fn of_grpc_only_what_is_not_whole_is_held_however_it_is_cut() {
        let one = [0_u8, 0, 0, 0, 3, 7, 7, 7];
        let two = [0, 0, 0, 1, 0];
        let sent = [&one[..], &[0; 5], &one, &two, &[7; 255]].concat();
        for size in 1..sent.len() {
            let mut messages = Messages::default();
            let ended = sent.chunks(size).filter(|piece| messages.pass(piece)).count();
            assert!((1..=3).contains(&ended), "{size}: {ended}");
            assert!(messages.held == 255 && !messages.is_between(), "{size}");
            assert!(messages.pass(&[7]));
            assert!(messages.held == 0 && messages.is_between(), "{size}");
        }
    }

    #[tokio::test]
    async fn what_is_on_its_way_has_only_so_much_room_and_gives_it_back() {
        let room = room(10);
        let mut first = arriving(&room, false, false);
        first.take(&[0; 4]).await.unwrap();
        first.take(&[0; 4]).await.unwrap();
        let mut second = arriving(&room, true, false);
        second.take(&[0, 0, 0, 0, 9]).await.unwrap();
        let refused = second.take(&[0; 8]).await.unwrap_err();
        assert!(refused.message().contains("max-incoming-bytes"), "{refused:?}");
        // A stream goes on.
        let mut third = arriving(&room, true, true);
        third.take(&[0, 0, 0, 0, 9]).await.unwrap();
        let (taken, ()) = tokio::join!(third.take(&[0; 8]), async { drop(first) });
        taken.unwrap();
        third.take(&[0]).await.unwrap();
        assert_eq!(room.bytes.available_permits(), 10);
    }

    #[tokio::test]
    async fn streams_that_have_all_the_room_do_not_wait_for_each_other() {
        async fn finish(stream: &mut Arriving) -> Result<(), Status> {
            for _ in 0..4 {
                stream.take(&[7]).await?;
                tokio::task::yield_now().await;
            }
            Ok(())
        }
        let room = room(10);
        let mut streams = [arriving(&room, true, true), arriving(&room, true, true)];
        for stream in &mut streams {
            stream.take(&[0, 0, 0, 0, 9, 7, 7, 7, 7, 7]).await.unwrap();
        }
        assert_eq!(room.bytes.available_permits(), 0);
        let [first, second] = &mut streams;
        let (first, second) = tokio::join!(finish(first), finish(second));
        first.and(second).unwrap();
        assert_eq!((room.bytes.available_permits(), room.turn.available_permits()), (10, 1));
    }

    #[tokio::test]
    async fn the_rest_of_a_body_that_was_refused_is_dropped() {
        let room = room(4);
        let sent = ["more", "than", "fits"].map(Ok::<_, Infallible>);
        let body = Body::from_stream(stream::iter(sent));
        let mut pieces = arriving(&room, false, false).watch(body).into_data_stream();
        assert_eq!(pieces.next().await.unwrap().unwrap(), "more");
        pieces.next().await.unwrap().unwrap_err();
        assert_eq!(room.bytes.available_permits(), 4);
        assert_eq!(pieces.next().await.unwrap().unwrap(), "");
        assert!(pieces.next().await.is_none() && pieces.next().await.is_none());
    }

    #[tokio::test]
    async fn a_body_that_stalls_or_trickles_is_given_up() {
        let room = room(1000);
        for (pieces, pause) in [(1, 0), (1000, 30)] {
            let body = slowly(vec![&b"x"[..]; pieces], Duration::from_millis(pause));
            let watched = arriving(&room, false, false).watch(body);
            let status = Status::from_error(watched.collect().await.unwrap_err().into_inner());
            assert_eq!(status.code(), tonic::Code::DeadlineExceeded);
            assert!(status.message().contains("silence-ms"), "{status:?}");
        }
    }

    #[tokio::test]
    async fn a_stream_may_rest_between_two_messages_and_not_within_one() {
        let (whole, begun): (&[u8], &[u8]) = (&[0, 0, 0, 0, 1, 7], &[0, 0]);
        let body = slowly(vec![whole, whole, begun], Duration::from_millis(300));
        let mut pieces = arriving(&room(9), true, true).watch(body).into_data_stream();
        for expected in [whole, whole, begun] {
            assert_eq!(pieces.next().await.unwrap().unwrap(), expected);
        }
        pieces.next().await.unwrap().unwrap_err();
    }

    #[tokio::test]
    async fn the_only_message_of_a_call_is_not_decoded_before_its_body_ends() {
        let whole: &[u8] = &[0, 0, 0, 0, 1, 7];
        let mut call = arriving(&room(9), true, false);
        call.sequel = Sequel::End;
        let mut pieces = call.watch(slowly(vec![whole], Duration::ZERO)).into_data_stream();
        pieces.next().await.unwrap().unwrap_err();
    }

    #[tokio::test]
    async fn only_a_short_message_of_a_node_needs_no_room() {
        let mut call = arriving(&room(0), true, false);
        call.free_bytes = 2;
        call.take(&[0, 0, 0, 0, 9, 7, 7]).await.unwrap();
        call.take(&[7]).await.unwrap_err();
    }
}
