//! Gives a JSON body to the errors that hyper answers by itself over HTTP/1.
//!
//! hyper answers a head that it cannot parse with an empty 400, 414 or 431, and a head that stops
//! half way with nothing. It has no hook for either, so the connection's stream steps in.
//!
//! Invariant: bytes of a body are never replaced. Over HTTP/1 the stream takes vectored writes, so
//! hyper does not copy bodies, and [`Untaken`] counts every piece until it is written.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::BoxError;
use bytes::{Buf, Bytes};
use http::StatusCode;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf},
    sync::oneshot,
    time::timeout,
};

use super::untaken::Untaken;
use crate::ingress::error::ApiError;

/// hyper's own errors are shorter: a status line and three headers.
const MAX_BARE_BYTES: usize = 256;
/// Time that a client has to take the 408.
const TAKEN_WITHIN: Duration = Duration::from_secs(1);

/// A connection's stream. See the module.
pub(super) struct Explained<T> {
    /// The stream, and where it goes when hyper is done with it. None only while this is dropped.
    inner: Option<(T, oneshot::Sender<T>)>,
    untaken: Arc<Untaken>,
    is_http1: bool,
    /// Whether bytes were read since the last write.
    is_asked: bool,
    /// The unwritten part of the answer that replaces hyper's.
    replacement: Bytes,
}

/// Receives the stream of a connection that ends while its client waits for an answer.
pub(super) struct Unanswered<T>(oneshot::Receiver<T>);

impl<T: AsyncWrite + Unpin> Explained<T> {
    pub(super) fn new(stream: T, is_http1: bool, untaken: Arc<Untaken>) -> (Self, Unanswered<T>) {
        let (sender, receiver) = oneshot::channel();
        let (inner, replacement) = (Some((stream, sender)), Bytes::new());
        let stream = Explained { inner, untaken, is_http1, is_asked: false, replacement };
        (stream, Unanswered(receiver))
    }

    fn stream(&mut self) -> Pin<&mut T> {
        Pin::new(&mut self.inner.as_mut().expect("only drop takes the stream").0)
    }

    /// Notes a write that begins with `bytes`. Returns whether these are replaced.
    fn replaces(&mut self, bytes: &[u8]) -> bool {
        self.is_asked = false;
        if !self.is_http1 {
            return false;
        }
        let error = bare_error(bytes).filter(|_| self.untaken.is_empty());
        let Some(error) = error else { return false };
        self.replacement = error.into_last_http1_answer();
        true
    }

    fn poll_replacement(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.replacement.is_empty() {
            let rest = self.replacement.clone();
            match ready!(self.stream().poll_write(context, &rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.replacement.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// The error that a head stands for, if hyper made it. The node's own errors have a content type.
fn bare_error(head: &[u8]) -> Option<ApiError> {
    let (status, code, message) = match head.strip_prefix(b"HTTP/1.")?.get(2..5)? {
        b"400" => {
            (StatusCode::BAD_REQUEST, "invalid_argument", "the request is not valid HTTP/1.1")
        }
        b"414" => (
            StatusCode::URI_TOO_LONG,
            "uri_too_long",
            "the URL is longer than 64 KiB: use the headers raftkv-key, raftkv-prefix and \
             raftkv-cursor",
        ),
        b"431" => (
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            "headers_too_large",
            "the request has more than 100 headers, or its head is longer than 408 KiB",
        ),
        _ => return None,
    };
    // A long value that begins like an error must not be read through at every write.
    if head.len() > MAX_BARE_BYTES {
        return None;
    }
    let head = std::str::from_utf8(head).ok()?;
    let is_bare = head.ends_with("\r\n\r\n") && !head.contains("\r\ncontent-type:");
    is_bare.then(|| ApiError::new(status, code, message))
}

impl<T: AsyncWrite + Unpin> Unanswered<T> {
    /// Sends a 408 if the connection ended with `error` because a head stopped half way. An idle
    /// connection is closed without an answer.
    pub(super) async fn explain(mut self, error: BoxError) {
        // hyper's other timeouts have a source.
        if !error.downcast_ref().is_some_and(hyper::Error::is_timeout) || error.source().is_some() {
            return;
        }
        let Ok(mut stream) = self.0.try_recv() else { return };
        let message = "the head of the request did not come in time";
        let error = ApiError::new(StatusCode::REQUEST_TIMEOUT, "request_timeout", message);
        let answer = error.into_last_http1_answer();
        let sending = async {
            stream.write_all(&answer).await?;
            stream.shutdown().await
        };
        // The client may be gone.
        let _ = timeout(TAKEN_WITHIN, sending).await;
    }
}

impl<T> Drop for Explained<T> {
    fn drop(&mut self) {
        if let Some((stream, sender)) = self.inner.take()
            && self.is_asked
        {
            // If nobody waits for the stream, it is closed here.
            let _ = sender.send(stream);
        }
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Explained<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(self.stream().poll_read(context, buffer))?;
        self.is_asked |= buffer.filled().len() > before;
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Explained<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.replaces(bytes) {
            return Poll::Ready(Ok(bytes.len()));
        }
        self.stream().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Some(first) = parts.first()
            && self.replaces(first)
        {
            return Poll::Ready(Ok(first.len()));
        }
        self.stream().poll_write_vectored(context, parts)
    }

    /// h2 flushes after each data frame that it does not copy into its buffer, which costs a system call
    /// for every second answer. It copies frames below 256 bytes if writes are vectored, else below 1 KiB.
    fn is_write_vectored(&self) -> bool {
        self.is_http1
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_replacement(context))?;
        self.stream().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_replacement(context))?;
        self.stream().poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use hyper_util::{
        rt::{TokioExecutor, TokioIo, TokioTimer},
        server::conn::auto,
        service::TowerToHyperService,
    };
    use tokio::io::{AsyncReadExt, duplex};

    use super::*;

    /// All that a client receives which sends this and then waits.
    async fn received_after(sent: &str) -> String {
        let (mut client, stream) = duplex(4096);
        client.write_all(sent.as_bytes()).await.unwrap();
        let (stream, unanswered) = Explained::new(stream, true, Arc::default());
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder.http1().timer(TokioTimer::new()).header_read_timeout(Duration::from_millis(50));
        let service = TowerToHyperService::new(Router::<()>::new());
        let ended = builder.serve_connection(TokioIo::new(stream), service).await;
        unanswered.explain(ended.unwrap_err()).await;
        let mut received = String::new();
        client.read_to_string(&mut received).await.unwrap();
        received
    }

    #[tokio::test]
    async fn a_head_that_stops_half_way_gets_a_408_and_an_idle_connection_none() {
        let received = received_after("GET /status HTTP/1.1\r\nhost: loc").await;
        assert!(received.starts_with("HTTP/1.1 408 "), "{received}");
        assert!(received.contains(r#"{"error":{"code":"request_timeout","#), "{received}");
        let received = received_after("GET /status HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
        assert_eq!(received.matches("HTTP/1.1 ").count(), 1, "{received}");
    }
}
