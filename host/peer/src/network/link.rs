//! A link: the connection on which one node sends its Raft messages and forwarded commands to another.
//!
//! The caller sends [`LINK_PREFACE`] to the other node's port. Then both send [`frames`]. The first
//! of each side holds its hello, or the reason why the caller is refused. One task a side does the rest:
//! it reads, writes what the [`Outbox`](super::outbox::Outbox) leaves to it, and watches for silence.
//!
//! An empty frame is a keep-alive. The caller sends one at each tick, and the callee only if bytes
//! have arrived since its last tick. So the caller notices a loss in either direction. The callee's
//! keep-alives carry its [vitals](super::vitals), and show the caller the link's [`stalls`].

mod frames;
mod messages;
mod stalls;
mod stream;

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use raft_kv_common::beat::next_beat;
use raft_kv_proto::v1::{Hello, LinkRefusal, PeerFrame};
use tokio::{net::TcpStream, time::timeout};
use tonic::{Code, Status};

use super::{MAX_FRAME_BYTES, outbox::Opened};
pub(super) use frames::{FrameReader, FrameWriter};
pub(super) use messages::Messages;
pub use stream::ByteStream;

/// How a link begins. No HTTP request begins like it, and an HTTP server refuses it at once.
pub const LINK_PREFACE: &[u8; 16] = b"\0raftkv link\r\n\r\n";
/// Time that a caller has for its preface and hello.
const HELLO_WITHIN: Duration = Duration::from_secs(5);
/// The largest first frame of a caller, which is not yet verified.
const MAX_HELLO_BYTES: usize = 16 << 10;
/// Makes a hello longer than any packet, jumbo frames included.
const PADDING: &[u8] = &[0; 10 << 10];
/// Time that the callee has to answer a hello.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// The keep-alive interval.
pub(super) const TICK: Duration = Duration::from_millis(500);

/// One end of a link.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Caller,
    Callee,
}

impl Side {
    /// Silent ticks after which the link is closed. Ticks are counted instead of time, so that a
    /// node that was stalled does not blame its peer.
    fn patience_ticks(self) -> u32 {
        match self {
            // A silent peer is detected within three seconds.
            Side::Caller => 5,
            // Not urgent for the callee, which only frees the connection.
            Side::Callee => 60,
        }
    }
}

/// A link before and during the hellos.
pub(super) struct Link {
    pub(super) reader: FrameReader,
    pub(super) writer: FrameWriter,
}

impl Link {
    pub(super) fn new(stream: ByteStream) -> Self {
        let (first, incoming, outgoing) = stream.split();
        Link { reader: FrameReader::new(&first, incoming), writer: FrameWriter::new(outgoing) }
    }

    /// Begins as the caller. Returns the callee's hello, or its refusal.
    pub(super) async fn greet(&mut self, hello: Hello) -> Result<Hello, Status> {
        self.greet_with(LINK_PREFACE, hello).await
    }

    /// The socket, outside any TLS session. Neither side may have sent more than its first frame.
    pub(super) fn into_socket(self) -> TcpStream {
        self.reader.incoming.reunite(self.writer.outgoing)
    }

    pub(super) async fn greet_with(
        &mut self,
        preface: &[u8],
        hello: Hello,
    ) -> Result<Hello, Status> {
        self.writer.add_preface(preface);
        let greeting = async {
            self.send_first(Ok(hello)).await?;
            self.reader.first(MAX_FRAME_BYTES).await
        };
        let answer = timeout(ANSWER_WITHIN, greeting).await;
        let answer = answer.map_err(|_| {
            Status::unavailable("it does not answer the hello, or large packets are lost")
        })??;
        if let Some(LinkRefusal { code, message }) = answer.refusal {
            return Err(Status::new(Code::from_i32(code), message));
        }
        answer.hello.ok_or_else(|| Status::internal("it did not say who it is"))
    }

    /// Begins as the callee. Returns the caller's hello.
    pub(super) async fn hello(&mut self) -> Result<Hello, Status> {
        let reading = async {
            self.reader.preface().await?;
            self.reader.first(MAX_HELLO_BYTES).await
        };
        let first = timeout(HELLO_WITHIN, reading).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no hello came"))??;
        first.hello.ok_or_else(|| Status::invalid_argument("the first frame has to hold the hello"))
    }

    /// Sends this side's first frame.
    pub(super) async fn send_first(&mut self, hello: Result<Hello, &Status>) -> Result<(), Status> {
        let mut frame = PeerFrame::default();
        match hello {
            Ok(hello) => (frame.hello, frame.padding) = (Some(hello), PADDING.into()),
            Err(status) => {
                let (code, message) = (status.code().into(), status.message().to_owned());
                frame.refusal = Some(LinkRefusal { code, message });
            }
        }
        self.writer.add(&frame);
        self.writer.flush().await.map_err(broken)
    }
}

/// Refuses a link from any peer, and returns its hello.
pub async fn refuse_link(stream: ByteStream, reason: Status) -> Option<Hello> {
    let mut link = Link::new(stream);
    // Closing with the hello unread would reset the connection, and might lose the reason.
    let hello = link.hello().await;
    // The caller may be gone.
    let _ = link.send_first(Err(hello.as_ref().err().unwrap_or(&reason))).await;
    hello.ok()
}

/// Runs a link after the hellos, and returns why it ended. Frames that arrive together are received as one.
pub(super) async fn run(
    side: Side,
    mut reader: FrameReader,
    outbox: Opened<'_>,
    mut receive: impl FnMut(PeerFrame),
) -> Status {
    let heard = AtomicBool::new(true);
    let reading = async {
        loop {
            match reader.take_all() {
                Ok(Some(frame)) => receive(frame),
                Ok(None) => {}
                Err(status) => return status,
            }
            if let Err(status) = reader.fill().await {
                return status;
            }
            heard.store(true, Relaxed);
        }
    };
    // The reader comes last: it alone can use up the task's turn.
    tokio::select! {
        biased;
        () = keep_alive(side, &heard, &outbox) => Status::unavailable("keep-alive timed out"),
        error = outbox.write() => broken(error),
        status = reading => status,
    }
}

/// Sends keep-alives. Resolves when the other side has been silent for too long.
async fn keep_alive(side: Side, heard: &AtomicBool, outbox: &Opened<'_>) {
    let mut silent_ticks = 0;
    while silent_ticks < side.patience_ticks() {
        next_beat(TICK).await;
        silent_ticks = if heard.swap(false, Relaxed) { 0 } else { silent_ticks + 1 };
        if side == Side::Caller || silent_ticks == 0 {
            outbox.send_keep_alive();
        }
    }
}

/// Not tonic's conversion: that can give `NotFound`, which tells a node that it was removed.
pub(super) fn broken(error: io::Error) -> Status {
    Status::unavailable(error.to_string())
}

#[cfg(test)]
mod tests;
