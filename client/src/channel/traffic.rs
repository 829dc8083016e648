//! Counts the bytes that a connection receives, to tell a slow transfer from silence.

use std::{
    io,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::{Duration, Instant},
};

use raft_kv_tls::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A transfer is steady at this many bytes in this time. A proxy's control frames stay below that.
const STEP_BYTES: u64 = 4 << 10;
const STEP_WITHIN: Duration = Duration::from_millis(500);
/// The time that a new connection gets for its first byte.
const GREETING_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Traffic(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    bytes: u64,
    connected_at: Option<Instant>,
    last_step_at: Option<Instant>,
}

impl Traffic {
    pub fn bytes(&self) -> u64 {
        self.lock().bytes
    }

    /// Whether a transfer is arriving, behind which other answers have to wait.
    pub fn is_steady(&self) -> bool {
        self.lock().last_step_at.is_some_and(|at| at.elapsed() < STEP_WITHIN)
    }

    /// Whether the connection was made, and has had the time to answer.
    pub fn is_established(&self) -> bool {
        let counts = self.lock();
        counts.bytes > 0 || counts.connected_at.is_some_and(|at| at.elapsed() > GREETING_WITHIN)
    }

    pub(super) fn count(self: Arc<Self>, stream: Stream) -> Counted {
        self.lock().connected_at = Some(Instant::now());
        Counted { stream, traffic: self }
    }

    fn add(&self, bytes: u64) {
        let mut counts = self.lock();
        if counts.bytes % STEP_BYTES + bytes >= STEP_BYTES {
            counts.last_step_at = Some(Instant::now());
        }
        counts.bytes += bytes;
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Counted {
    stream: Stream,
    traffic: Arc<Traffic>,
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        read.map_ok(|()| self.traffic.add((buffer.filled().len() - before) as u64))
    }
}

impl AsyncWrite for Counted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
