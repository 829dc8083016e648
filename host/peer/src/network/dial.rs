//! Keeping the connection to one node.

use std::{
    convert::Infallible,
    io::{self, ErrorKind},
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use raft_kv_common::beat::next_beat;
use raft_kv_pacing::Backoff;
use raft_kv_proto::v1::{Hello, PeerFrame, raft_client::RaftClient};
use raft_kv_tls::TlsError;
use tokio::time::sleep;
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};

use super::{
    MAX_FRAME_BYTES, Network, Peer, PeerConfig, Route,
    calls::REDIAL_CLOSED_PORT,
    directory::Directory,
    link::{self, ByteStream, Link, Side, TICK},
    memory::Memory,
    outbox::Outbox,
    paths::silence,
    peer::Path,
    vitals::Latest,
    wire,
};

/// Bounds of the reconnect back-off.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
pub(super) const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Over gRPC, a silent peer is detected after the sum of these two.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(1000);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_millis(2000);
/// The flow-control window, sized for large answers.
const WINDOW_BYTES: u32 = 8 << 20;

/// Makes the links to one node.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) peer: Arc<Peer>,
    pub(super) hello: Hello,
    pub(super) memory: Arc<Memory>,
    pub(super) directory: Arc<Directory>,
    pub(super) network: Weak<Network>,
}

/// A link whose hellos are verified.
pub(super) struct Connected {
    link: Link,
    path: Path,
    theirs: Hello,
}

impl Connected {
    pub(super) fn is_relayed(&self) -> bool {
        self.path.relay.is_some()
    }
}

impl Caller {
    /// Connects and reconnects until aborted.
    pub(super) async fn keep_connected(self) {
        let Caller { peer, memory, .. } = &self;
        let PeerConfig { node_id: node, dial, .. } = &peer.config;
        let mut backoff = Backoff::new(SHORTEST_PAUSE, LONGEST_PAUSE);
        let mut last_said = String::new();
        // The task may be restarting after a panic.
        peer.disconnect("it is not made yet");
        loop {
            let found = self.find().await;
            let is_closed = found.as_ref().is_err_and(is_port_closed);
            let failure = match found {
                Ok(connected) => {
                    backoff.reset();
                    last_said.clear();
                    describe(&self.stay_connected(connected).await)
                }
                Err(status) => {
                    if status.code() == Code::NotFound {
                        memory.note_removed();
                    }
                    describe(&status)
                }
            };
            peer.disconnect(&failure);
            failure.clone_into(&mut peer.trouble.lock());
            // Log a repeated failure only once.
            if failure != last_said {
                tracing::warn!("no connection to node {node} at {dial}: {failure}");
                last_said = failure;
            }
            let longest = if is_closed { REDIAL_CLOSED_PORT } else { LONGEST_PAUSE };
            sleep(Backoff::jitter(backoff.pause().min(longest))).await;
            backoff.advance();
        }
    }

    /// Uses a link, and those on better paths after it. Returns why the last one ended.
    async fn stay_connected(&self, mut connected: Connected) -> Status {
        let PeerConfig { node_id: node, dial, .. } = &self.peer.config;
        self.peer.note_return(connected.theirs.log.unwrap_or_default().start);
        loop {
            let is_relayed = connected.is_relayed();
            let Connected { link, path, theirs } = connected;
            match &path.relay {
                None => tracing::info!("connected to node {node} at {dial}"),
                Some(relay) => tracing::warn!(
                    "the link to node {node} at {dial} fails: connected through node {relay}"
                ),
            }
            *self.peer.advertised.lock() = theirs.address;
            self.peer.take_path(path);
            // Futures of their own, so that the link's traffic does not poll them.
            let mut better = FuturesUnordered::from_iter([self.better(is_relayed)]);
            let mut express = FuturesUnordered::from_iter([self.keep_express_link()]);
            let running = self.run(link, &self.peer.outbox, &self.peer.latest);
            self.peer.connected.store(true, Ordering::Relaxed);
            connected = tokio::select! {
                biased;
                Some(better) = better.next() => better,
                Some(never) = express.next() => match never {},
                status = running => return status,
            };
            drop(express);
            self.peer.end_link("its path fails");
        }
    }

    /// Keeps a second link on the present path. It rests while either is silent: the heartbeats of a leader
    /// whose appends are stuck must stop too.
    async fn keep_express_link(&self) -> Infallible {
        loop {
            if self.peer.latest.is_fresh()
                && let Ok(express) =
                    self.connect(Path::new(self.peer.path().route.clone(), None)).await
            {
                let heard = Arc::default();
                let has_broken = tokio::select! {
                    _ = self.run(express.link, &self.peer.express, &heard) => true,
                    () = silence(&heard) => false,
                    () = silence(&self.peer.latest) => false,
                };
                self.peer.express.close();
                if has_broken {
                    // If the first link ends too, this future is dropped meanwhile.
                    sleep(TICK).await;
                    self.peer.note_break(true);
                }
            }
            next_beat(TICK).await;
        }
    }

    /// Opens `outbox` at once. The future sends what it is given and reads the answers until the link ends, and
    /// returns why it did.
    fn run<'a>(
        &'a self,
        link: Link,
        outbox: &'a Outbox,
        heard: &Arc<Latest>,
    ) -> impl Future<Output = Status> + use<'a> {
        let Caller { peer, memory, .. } = self;
        let (to, sender, tell_folders) = (Arc::clone(peer), Arc::clone(memory), memory.teller());
        let outbox = outbox.open(link.writer, move |frame, messages| {
            // Callers may have given up while their requests were queued.
            frame.requests.retain(|request| to.is_awaited(request.id));
            frame.written = sender.own().write;
            tell_folders(frame);
            to.sent.count(frame, messages);
        });
        let stalled = Arc::clone(peer);
        let reader = link.reader.noting(heard).on_stall(move || stalled.note_stall());
        link::run(Side::Caller, reader, outbox, move |frame: PeerFrame| {
            // Answers hold no Raft messages, so even a replaced folder may use them.
            memory.hear(&peer.config.node_id, frame.folders);
            for response in frame.responses {
                peer.answer(response.id, wire::result(response));
            }
        })
    }

    /// Opens a link. It is established once the peer's hello is verified.
    pub(super) async fn connect(&self, path: Path) -> Result<Connected, Status> {
        let Caller { hello: wanted, memory, directory, .. } = self;
        let mut link = open_link(&path.route).await?;
        let hello = Hello {
            level: memory.levels.cluster().to_wire(),
            log: Some(memory.own()),
            remembered: Some(memory.of(&wanted.to)),
            ..wanted.clone()
        };
        let theirs = link.greet(hello).await?;
        if (&theirs.cluster_id, &theirs.from) != (&wanted.cluster_id, &wanted.to) {
            let message = format!("it says it is node {} of {}", theirs.from, theirs.cluster_id);
            return Err(Status::failed_precondition(message));
        }
        memory.levels.check(&theirs).map_err(Status::unavailable)?;
        if !memory.check(&theirs.from, theirs.remembered) {
            return Err(Status::failed_precondition("this node's data folder is old"));
        }
        memory.follow_level(&theirs).map_err(Status::unavailable)?;
        theirs.others.iter().for_each(|other| directory.hint(&other.node_id, &other.address));
        Ok(Connected { link, path, theirs })
    }
}

/// A dedicated gRPC connection to another node.
pub(super) async fn channel(route: &Route) -> Result<Channel, tonic::transport::Error> {
    route.connector.channel(endpoint(route)?).await
}

pub(super) fn endpoint(route: &Route) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{route}"))?
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        // Each late frame of a dropped stream counts as an error, and the limit is for the connection's life.
        .http2_max_local_error_reset_streams(None)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES))
}

pub(super) fn client(channel: Channel) -> RaftClient<Channel> {
    RaftClient::new(channel)
        .max_decoding_message_size(MAX_FRAME_BYTES)
        .max_encoding_message_size(MAX_FRAME_BYTES)
}

pub(super) async fn open_link(route: &Route) -> Result<Link, Status> {
    let opened = route.connector.stream(&route.address).await;
    let stream = opened.map_err(|error| {
        let mut status = Status::unavailable(error.to_string());
        if let TlsError::Io(error) = error
            && error.kind() == ErrorKind::ConnectionRefused
        {
            status.set_source(Arc::new(error));
        }
        status
    })?;
    Ok(Link::new(ByteStream::new(stream, Vec::new(), None)))
}

/// Whether [`open_link`] found the machine, but no process at the port.
fn is_port_closed(status: &Status) -> bool {
    let source = std::error::Error::source(status).and_then(|source| source.downcast_ref());
    source.is_some_and(|error: &io::Error| error.kind() == ErrorKind::ConnectionRefused)
}

/// Makes a link that carries only the hellos. Returns the other node's, if it accepts the link.
pub(super) async fn greet(route: &Route, hello: Hello) -> Option<Hello> {
    open_link(route).await.ok()?.greet(hello).await.ok()
}

/// A short description of a failure, preferring its root cause.
pub fn describe(status: &Status) -> String {
    let mut source = std::error::Error::source(status);
    while let Some(deeper) = source.and_then(|source| source.source()) {
        source = Some(deeper);
    }
    match source {
        Some(source) => source.to_string(),
        None if status.code() == Code::FailedPrecondition => {
            format!("it refuses this node: {}", status.message())
        }
        None => status.message().to_owned(),
    }
}
