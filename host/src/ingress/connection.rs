//! Accepts connections, within the file descriptor limit.
//!
//! The database and the log need descriptors too, and a node that cannot open a log file must exit.
//! So connections get only a share. A connection is closed soon if it is silent, or stalls in the
//! preface that distinguishes HTTP/1, HTTP/2 and peer links. One whose client reads nothing is
//! closed when others need the memory of its responses.

mod bare_errors;
mod deputy;
mod frames;
mod listener;
mod places;
mod replay;
mod untaken;

use std::{
    future::pending,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{FutureExt, future};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
    service::TowerToHyperService,
};
use parking_lot::Mutex;
use raft_kv_common::bounds::Bound;
use raft_kv_peer::{ByteStream, Coalesced, LINK_PREFACE, RELAY_PREFACE, refuse_link};
use rustix::process::{Resource, getrlimit};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    net::TcpStream,
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};
use tower::service_fn;

use super::{
    MAX_BATCH_CALLS, NodeTls,
    limits::{OpenConnection, ServerLimits, pressure::Share},
    screen::Arrival,
    stack::{Entrance, Handlers, Stage, Visitor},
    status::node_unavailable,
};
use bare_errors::{Explained, Unanswered};
use frames::{Framed, Streams};
use places::Places;
use replay::Replayed;
use untaken::Untaken;

pub(crate) use deputy::{Deputy, InProcess};
pub(crate) use listener::{EtcdPort, Listener, Port};
pub(crate) use places::{Claim, Guest};

/// HTTP/2 flow-control windows.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Limit of unsent bytes in the kernel. Without it, a client that reads nothing costs megabytes.
const UNSENT_BYTES: u32 = 128 << 10;
/// The kernel probes a connection that is idle for this long, and then at this interval. It closes the
/// connection once the client's machine has not answered for the time `silence`.
const KEEP_ALIVE_AFTER: Duration = Duration::from_secs(15);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Bytes of a request's headers: room for the longest key, percent-encoded.
const MAX_HEADER_BYTES: u32 = 256 << 10;
/// Streams per connection that were reset before the node accepted them. While the node stalls,
/// clients keep replacing timed-out requests with new ones.
const MAX_GIVEN_UP_STREAMS: usize = 16 << 10;
/// Resets by the node over the life of a connection. One is due when the body of a request arrives after its
/// refusal, so honest callers cause them too; without a limit they would pile up for a client that reads nothing.
const MAX_LOCAL_RESETS: usize = 16 << 10;
/// How an HTTP/2 connection begins.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Timeout for the TLS handshake and the preface.
const PREFACE_WITHIN: Duration = Duration::from_secs(5);
/// When the node stops, a client has this long to read the end of its watches.
const WATCHES_END_WITHIN: Duration = Duration::from_millis(500);
/// The pause after a connection could not be accepted.
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(50);
/// Connections get 1/N of the process's file descriptors.
const SHARE: u64 = 2;
/// Minimum interval between warnings.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// A client's stream, with its first bytes and its unsent ones.
type Buffered<T> = Framed<Coalesced<Replayed<T>>>;

/// State shared by all connections.
struct Server {
    builder: auto::Builder<TokioExecutor>,
    /// For etcd's ports. As in etcd, gRPC responses have no date.
    etcd_builder: auto::Builder<TokioExecutor>,
    /// None once the node stops.
    connections: Mutex<Option<Connections>>,
    tls: Arc<NodeTls>,
    entrance: Arc<Entrance>,
}

/// The open connections. Each holds a receiver until it ends.
pub(crate) struct Connections(watch::Sender<()>);

impl Connections {
    /// Has each connection close once its requests are answered, and waits for all of them.
    pub(crate) async fn shutdown(self) {
        self.0.send_replace(());
        self.0.closed().await;
    }
}

/// A connection's protocol, detected from its first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Speech {
    Http,
    Link,
}

/// Accepts connections until `stop` resolves, and returns those still open.
pub(crate) async fn accept(
    entrance: Entrance,
    handlers: impl Handlers,
    listener: &Listener,
    stop: impl Future<Output = ()>,
) -> Connections {
    let mut places = Places::new(entrance.limits.connections.min(half_of_file_handles()));
    let mut etcd_builder = connection_builder(&entrance.limits);
    etcd_builder.http2().auto_date_header(false);
    let server = Arc::new(Server {
        etcd_builder,
        builder: connection_builder(&entrance.limits),
        connections: Mutex::new(Some(Connections(watch::Sender::new(())))),
        tls: Arc::clone(&listener.tls),
        entrance: Arc::new(entrance),
    });
    let mut told = None;
    tokio::pin!(stop);
    loop {
        let accepted = tokio::select! {
            () = &mut stop => break,
            accepted = listener.accept() => accepted,
        };
        let trouble = match accepted {
            Ok((stream, port)) => {
                places.tell_strangers(listener.tls.is_on() || server.entrance.auth.checks_users());
                let (server, handlers) = (Arc::clone(&server), handlers.clone());
                if places.give(|guest| server.serve(stream, port, guest, handlers)) {
                    continue;
                }
                "clients have all the connections that they can have (max-connections)".to_owned()
            }
            Err(error) => {
                // Probably out of file descriptors, so a later attempt may succeed.
                sleep(ACCEPT_AGAIN_AFTER).await;
                format!("cannot accept a connection: {error}")
            }
        };
        if told.is_none_or(|told: Instant| told.elapsed() >= TELL_EVERY) {
            tracing::warn!("{trouble}; raise the limit of open files (ulimit -n) for more");
            told = Some(Instant::now());
        }
    }
    server.connections.lock().take().expect("it is taken once")
}

impl Server {
    /// Serves one connection until it ends.
    async fn serve(
        self: Arc<Self>,
        stream: TcpStream,
        port: Port,
        guest: Guest,
        mut handlers: impl Handlers,
    ) {
        let _open = OpenConnection::count();
        let Ok(caller) = stream.peer_addr() else { return };
        let (entrance, tls) = (Arc::clone(&self.entrance), Arc::clone(&self.tls));
        let (silence, member) = (entrance.limits.silence, self.entrance.stage.member());
        prepare(&stream, silence);
        let opening = async {
            let (mut stream, presented) = tls.open(stream, caller.ip()).await?;
            let (speech, first) = speech_of(&mut stream).await?;
            Some((stream, presented, speech, first))
        };
        // Boxed, so that the state of a handshake is not kept for as long as the connection.
        let opened = timeout(PREFACE_WITHIN, Box::pin(opening)).await;
        let Ok(Some((stream, presented, speech, first))) = opened else { return };
        let arrival = Arrival { tls, port, from: caller.ip(), presented };
        let stopping = self.connections.lock().as_ref().map(|open| open.0.subscribe());
        // A node that stops waits for the connections that hold one.
        let Some(mut stopping) = stopping else { return };
        let claim = guest.claim();
        if speech == Speech::Link {
            let stream = ByteStream::new(stream, first, arrival.node());
            // The guest keeps the connection's place until the link ends.
            return self.serve_link(stream, &arrival, claim).await;
        }
        let throttle = member.map(|member| member.throttle.watch(caller.ip())).unwrap_or_default();
        let (address, watches, lasting) = (caller, Arc::default(), Arc::default());
        let share = Share::new(&entrance.pressure, &lasting);
        let streams = Streams::new(Arc::clone(&share), &lasting);
        let batched = Arc::new(Semaphore::new(entrance.limits.share().max(MAX_BATCH_CALLS)));
        let visitor = Arc::new(Visitor {
            entrance,
            address,
            arrival,
            guest,
            throttle,
            watches,
            lasting,
            share,
            batched,
        });
        let delays_stop = delays_stop(stopping.clone(), &visitor);
        let (untaken, excess) = (Arc::new(Untaken::default()), streams.excess.clone());
        let (stream, unanswered) = http_stream(first, stream, streams, Arc::clone(&untaken));
        let (serving, counted) = (Arc::clone(&visitor), Arc::clone(&untaken));
        let service = service_fn(move |request| {
            let (counted, answer) = (Arc::clone(&counted), serving.serve(request, &mut handlers));
            answer.map(move |Ok(answer)| Ok(counted.count(answer)))
        });
        let (builder, service) = (self.builder_for(&visitor), TowerToHyperService::new(service));
        // This runs in the order of the streams, unlike their tasks.
        let service = hyper::service::service_fn(move |request| match excess.admit() {
            Ok(()) => hyper::service::Service::call(&service, request).right_future(),
            Err(refusal) => future::err(refusal).left_future(),
        });
        let share = Arc::clone(&visitor.share);
        let served = async move {
            let mut connection = pin!(builder.serve_connection(stream, service));
            tokio::select! {
                biased;
                _ = stopping.changed() => {}
                () = claim.refused() => {}
                () = share.when_flooded() => {}
                ended = connection.as_mut() => return ended,
            }
            connection.as_mut().graceful_shutdown();
            connection.await
        };
        let room_is_short = || member.is_some_and(|member| member.admission.answers().are_many());
        tokio::select! {
            ended = served => if let Err(error) = ended {
                tracing::debug!("a connection ended: {error}");
                unanswered.explain(error).await;
            },
            () = visitor.throttle.is_surplus() => tracing::debug!("{caller} has too many connections"),
            () = delays_stop => tracing::debug!("{caller} did not read the end of a watch"),
            () = untaken.stalls(silence, room_is_short) => {
                Bound::Silence.reached();
                tracing::debug!("a client that takes no answers was cut off");
            }
        }
    }

    fn builder_for(&self, visitor: &Visitor) -> &auto::Builder<TokioExecutor> {
        if visitor.arrival.etcd_port().is_some() { &self.etcd_builder } else { &self.builder }
    }

    async fn serve_link(&self, stream: ByteStream, arrival: &Arrival, claim: Claim) {
        if let Err(refusal) = arrival.admit_node() {
            refuse_link(stream, refusal).await;
            return;
        }
        match &self.entrance.stage {
            Stage::Member(member) => {
                Arc::clone(&member.network).accept(stream, move || claim.confirm()).await;
            }
            Stage::Waiting(introduction) => {
                introduction.refuse(stream, node_unavailable(introduction.hindrance())).await;
            }
        }
    }
}

/// Resolves if the node stops and a watch of this connection does not end.
async fn delays_stop(mut stopping: watch::Receiver<()>, visitor: &Visitor) {
    let _ = stopping.changed().await;
    sleep(WATCHES_END_WITHIN).await;
    if !visitor.has_watches() {
        pending().await
    }
}

/// How many connections leave enough for the node's own files.
fn half_of_file_handles() -> usize {
    let handles = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(handles / SHARE).unwrap_or(usize::MAX)
}

/// Detects the protocol, and returns it with the bytes read. Hyper's own detection of the HTTP
/// version has no timeout.
async fn speech_of(stream: &mut (impl AsyncRead + Unpin)) -> Option<(Speech, Vec<u8>)> {
    let (mut first, mut length) = ([0; PREFACE.len()], 0);
    loop {
        length += stream.read(&mut first[length..]).await.ok().filter(|read| *read > 0)?;
        let said = &first[..length];
        let of_nodes = [LINK_PREFACE, RELAY_PREFACE];
        if of_nodes.iter().any(|preface| said.starts_with(*preface)) {
            return Some((Speech::Link, said.to_vec()));
        }
        let may_be_http2 = length < PREFACE.len() && PREFACE.starts_with(said);
        if !may_be_http2 && !of_nodes.iter().any(|preface| preface.starts_with(said)) {
            return Some((Speech::Http, said.to_vec()));
        }
    }
}

/// The stream that hyper is given, of a connection that began with `first`.
fn http_stream<T: AsyncWrite + Unpin>(
    first: Vec<u8>,
    stream: T,
    streams: Streams,
    untaken: Arc<Untaken>,
) -> (TokioIo<Explained<Buffered<T>>>, Unanswered<Buffered<T>>) {
    let is_http1 = !first.starts_with(PREFACE);
    let stream = Coalesced::new(Replayed::new(first, stream));
    let stream = Framed::new(stream, (!is_http1).then_some(streams));
    let (stream, unanswered) = Explained::new(stream, is_http1, untaken);
    (TokioIo::new(stream), unanswered)
}

fn prepare(stream: &TcpStream, silence: Duration) {
    let keep_alive =
        TcpKeepalive::new().with_time(KEEP_ALIVE_AFTER).with_interval(KEEP_ALIVE_INTERVAL);
    // Without `TCP_NODELAY`, small responses wait for the client's ACK. Without `TCP_USER_TIMEOUT`,
    // large ones wait forever for a client that reads nothing.
    let prepared = stream
        .set_nodelay(true)
        .and_then(|()| SockRef::from(stream).set_tcp_user_timeout(Some(silence)))
        .and_then(|()| SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES))
        .and_then(|()| SockRef::from(stream).set_tcp_keepalive(&keep_alive));
    if let Err(error) = prepared {
        tracing::debug!("cannot set a connection up: {error}");
    }
}

fn connection_builder(limits: &ServerLimits) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // Without `half_close`: the end of a client's stream is the only sign that it has given a request up.
    builder.http1().timer(TokioTimer::new()).header_read_timeout(limits.idle_timeout);
    builder
        .http2()
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        // `Streams` announces and enforces the limit.
        .max_concurrent_streams(None)
        .max_pending_accept_reset_streams(MAX_GIVEN_UP_STREAMS)
        .max_local_error_reset_streams(MAX_LOCAL_RESETS)
        .max_header_list_size(MAX_HEADER_BYTES)
        .keep_alive_interval(Duration::from_secs(20))
        .keep_alive_timeout(Duration::from_secs(10));
    builder
}

#[cfg(test)]
mod tests {
    use std::{
        io,
        pin::Pin,
        task::{Context, Poll},
    };

    use axum::Router;
    use tokio::{
        io::{AsyncWriteExt, duplex, join},
        net::TcpListener,
        sync::mpsc,
    };

    use super::*;

    /// Takes every write whole, and reports each one.
    struct Writes(mpsc::UnboundedSender<Vec<u8>>);

    impl AsyncWrite for Writes {
        fn poll_write(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            Poll::Ready(self.0.send(bytes.to_vec()).map(|()| bytes.len()).map_err(io::Error::other))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// The writes that it takes to answer requests which arrive together over HTTP/2.
    async fn writes_for(requests: u8, answer_bytes: usize) -> usize {
        const FILLING: u8 = 0xf7;
        let (mut client, incoming) = duplex(4096);
        // Empty SETTINGS; then HEADERS that end their streams, with `GET http /` from HPACK's static table.
        client.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        for stream in (0..requests).map(|request| 2 * request + 1) {
            client.write_all(&[0, 0, 3, 1, 5, 0, 0, 0, stream, 0x82, 0x86, 0x84]).await.unwrap();
        }
        let (sender, mut written) = mpsc::unbounded_channel();
        let streams = Streams::fixed(ServerLimits::default().share(), &Arc::default());
        let (stream, _) =
            http_stream(PREFACE.to_vec(), join(incoming, Writes(sender)), streams, Arc::default());
        let router =
            Router::<()>::new().fallback(move || async move { vec![FILLING; answer_bytes] });
        let builder = connection_builder(&ServerLimits::default());
        tokio::spawn(
            builder.serve_connection(stream, TowerToHyperService::new(router)).into_owned(),
        );
        let (mut writes, mut answered_bytes) = (0, 0);
        while answered_bytes < usize::from(requests) * answer_bytes {
            let write = timeout(Duration::from_secs(60), written.recv()).await.unwrap().unwrap();
            answered_bytes += write.iter().filter(|byte| **byte == FILLING).count();
            writes += 1;
        }
        writes
    }

    #[tokio::test]
    async fn short_answers_over_http2_share_their_writes() {
        for answer_bytes in [100, 300, 1000] {
            let writes = writes_for(60, answer_bytes).await;
            assert!(writes <= 12, "{writes} writes for answers of {answer_bytes} bytes");
        }
    }

    #[tokio::test]
    async fn a_preface_is_recognised_in_pieces_and_no_byte_is_lost() {
        let texts: [(&[u8], _); 3] =
            [(LINK_PREFACE, Speech::Link), (PREFACE, Speech::Http), (b"PUT /", Speech::Http)];
        for (text, expected) in texts {
            let mut stream = text[..1].chain(&text[1..3]).chain(&text[3..]).chain(&b"rest"[..]);
            let (speech, first) = speech_of(&mut stream).await.unwrap();
            let mut all = Vec::new();
            Replayed::new(first, stream).read_to_end(&mut all).await.unwrap();
            assert_eq!((speech, all), (expected, [text, b"rest"].concat()));
        }
        assert_eq!(speech_of(&mut &PREFACE[..9]).await, None);
    }

    #[tokio::test]
    async fn an_accepted_connection_has_tcp_keep_alive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        prepare(&stream, ServerLimits::default().silence);
        assert!(SockRef::from(&stream).keepalive().unwrap());
    }
}
