//! Keeping the connection to one node.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use raft_kv_proto::{
    Backoff,
    v1::{Hello, PeerFrame, raft_client::RaftClient},
};
use tokio::time::sleep;
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};

use super::{
    MAX_FRAME_BYTES, Peer, Route,
    directory::Directory,
    link::{self, ByteStream, Link, Side},
    memory::Memory,
    wire,
};

/// Bounds of the reconnect back-off.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Over gRPC, a silent peer is detected after the sum of these two.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(1000);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_millis(2000);
/// The flow-control window, sized for large answers.
const WINDOW_BYTES: u32 = 8 << 20;

/// Connects and reconnects to a node until aborted.
pub(super) async fn keep_connected(
    peer: Arc<Peer>,
    hello: Hello,
    memory: Arc<Memory>,
    directory: Arc<Directory>,
) {
    let mut backoff = Backoff::new(SHORTEST_PAUSE, LONGEST_PAUSE);
    let mut last_said = String::new();
    let node = peer.config.node_id.clone();
    // The task may be restarting after a panic.
    peer.disconnect("it is not made yet");
    loop {
        let hello = Hello {
            level: memory.levels.cluster().to_wire(),
            log: Some(memory.own()),
            remembered: Some(memory.of(&node)),
            ..hello.clone()
        };
        let failure = match connect(&peer, hello, &memory, &directory).await {
            Ok(link) => {
                tracing::info!("connected to node {node} at {}", peer.config.dial);
                backoff.reset();
                last_said.clear();
                describe(&run(&peer, link, &memory).await)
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
            tracing::warn!("no connection to node {node} at {}: {failure}", peer.config.dial);
            last_said = failure;
        }
        sleep(Backoff::jitter(backoff.pause())).await;
        backoff.advance();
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

async fn open_link(route: &Route) -> Result<Link, Status> {
    let opened = route.connector.stream(&route.address).await;
    let stream = opened.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(Link::new(ByteStream::new(stream, Vec::new(), None)))
}

/// Opens the link. It is established once the peer's hello is verified.
async fn connect(
    peer: &Peer,
    wanted: Hello,
    memory: &Memory,
    directory: &Directory,
) -> Result<Link, Status> {
    let mut link = open_link(&peer.config.dial).await?;
    let theirs = link.greet(wanted.clone()).await?;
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
    *peer.advertised.lock() = theirs.address;
    Ok(link)
}

/// Makes a link that carries only the hellos. Returns the other node's, if it accepts the link.
pub(super) async fn greet(route: &Route, hello: Hello) -> Option<Hello> {
    open_link(route).await.ok()?.greet(hello).await.ok()
}

/// Sends what the outbox is given and reads the answers, until the link ends. Returns why it did.
async fn run(peer: &Arc<Peer>, link: Link, memory: &Arc<Memory>) -> Status {
    let (to, sender, tell_folders) = (Arc::clone(peer), Arc::clone(memory), memory.teller());
    let outbox = peer.outbox.open(link.writer, move |frame, messages| {
        // Callers may have given up while their requests were queued.
        frame.requests.retain(|request| to.is_awaited(request.id));
        frame.written = sender.own().write;
        tell_folders(frame);
        to.sent.count(frame, messages);
    });
    peer.connected.store(true, Ordering::Relaxed);
    let receive = |frame: PeerFrame| {
        // Answers hold no Raft messages, so even a replaced folder may use them.
        memory.hear(&peer.config.node_id, frame.folders);
        for response in frame.responses {
            peer.answer(response.id, wire::result(response));
        }
    };
    link::run(Side::Caller, link.reader, outbox, receive).await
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
