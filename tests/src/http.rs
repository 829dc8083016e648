//! Blocking HTTP/1.1 connections without pooling or retries, so that tests control which connection
//! carries each request.
//!
//! [`Connection`] is hyper's client. [`RawConnection`] is for requests that hyper would not send:
//! malformed, unfinished or abandoned ones.

mod raw;

use std::{
    future::poll_fn,
    io,
    net::{SocketAddr, TcpStream},
    pin::pin,
    sync::LazyLock,
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, executor, future::Fuse};
use http_body_util::{BodyExt, Full};
use hyper::{
    Request,
    client::conn::http1,
    header::{CONTENT_LENGTH, HOST},
};
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
pub use raw::RawConnection;
use serde_json::Value;
use tokio::{
    runtime::{self, Runtime},
    task::coop::unconstrained,
    time::timeout,
};

/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Watches the sockets and timers. A test may have no runtime, or block the only thread of its own.
static REACTOR: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.expect("a thread can be started")
});

#[derive(Clone, Debug)]
pub struct Response {
    pub status: u16,
    /// Names in lower case, and values.
    pub headers: Vec<(String, String)>,
    /// The body, without any framing.
    pub body: Vec<u8>,
}

impl Response {
    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.headers.iter();
        headers.find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON.
    ///
    /// # Panics
    /// If it is not JSON.
    pub fn json(&self) -> Value {
        let parsed = serde_json::from_slice(&self.body);
        parsed.unwrap_or_else(|error| panic!("not JSON ({error}): {}", self.text()))
    }

    /// Code and message of an error.
    ///
    /// # Panics
    /// If the body is not `{"error": {"code", "message"}}`.
    pub fn error(&self) -> (String, String) {
        let json = self.json();
        let part = |name: &str| match json["error"][name].as_str() {
            Some(text) if !text.is_empty() => text.to_owned(),
            _ => panic!("an error without {name}: {json}"),
        };
        (part("code"), part("message"))
    }
}

/// The half of hyper's connection that owns the socket.
type Driver = http1::Connection<TokioIo<tokio::net::TcpStream>, Full<Bytes>>;

/// A connection that is kept until it is dropped.
#[derive(Debug)]
pub struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    /// Polled during requests instead of spawned, so that a drop closes the socket at once.
    driver: Box<Fuse<Driver>>,
}

impl Connection {
    /// Connects.
    ///
    /// # Errors
    /// If the connection fails.
    pub fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = connect(address)?;
        stream.set_nonblocking(true)?;
        let stream = block_on(async { tokio::net::TcpStream::from_std(stream) })??;
        let handshake = block_on(http1::handshake(TokioIo::new(stream)))?;
        let (sender, driver) = handshake.map_err(io::Error::other)?;
        Ok(Self { sender, driver: Box::new(driver.fuse()) })
    }

    /// Asks for a target: a path, and a query if any.
    ///
    /// # Errors
    /// If the connection breaks or the response is not HTTP.
    pub fn get(&mut self, target: &str) -> io::Result<Response> {
        self.request("GET", target, b"")
    }

    /// Sends a request with a body and reads the answer.
    ///
    /// # Errors
    /// If the connection breaks or the response is not HTTP.
    pub fn request(&mut self, method: &str, target: &str, body: &[u8]) -> io::Result<Response> {
        self.request_with_headers(method, target, &[], body)
    }

    /// Sends a request with extra headers. `Host` defaults to `localhost`.
    ///
    /// # Errors
    /// If the connection breaks or the response is not HTTP.
    pub fn request_with_headers(
        &mut self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> io::Result<Response> {
        let mut request =
            Request::builder().method(method).uri(target).header(CONTENT_LENGTH, body.len());
        if !headers.iter().any(|(name, _)| HOST == *name) {
            request = request.header(HOST, "localhost");
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(Bytes::copy_from_slice(body)));
        let request = request.expect("a malformed request is sent over a RawConnection");
        let mut answer = pin!(exchange(&mut self.sender, request));
        let answer = poll_fn(|context| {
            // The driver's errors reach the request too. It is polled twice: when it flushes the end
            // of a body after the answer, hyper only reports being ready at the next poll, and
            // asks for none.
            for _ in 0..2 {
                let _ = self.driver.poll_unpin(context);
            }
            answer.poll_unpin(context)
        });
        block_on(answer)?.map_err(io::Error::other)
    }
}

async fn exchange(
    sender: &mut http1::SendRequest<Full<Bytes>>,
    request: Request<Full<Bytes>>,
) -> hyper::Result<Response> {
    sender.ready().await?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = body.collect().await?.to_bytes().to_vec();
    // A refusal can overtake the request's body: this sends the rest, unless the node has closed.
    let _ = sender.ready().await;
    let headers = head.headers.iter().map(|(name, value)| header(name.as_str(), value.as_bytes()));
    Ok(Response { status: head.status.as_u16(), headers: headers.collect(), body })
}

fn header(name: &str, value: &[u8]) -> (String, String) {
    (name.to_ascii_lowercase(), String::from_utf8_lossy(value).into_owned())
}

fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Runs a future on this thread, within [`TIMEOUT`]. The caller may be a task of Tokio, whose
/// budget is not renewed while it blocks.
fn block_on<T>(future: impl Future<Output = T>) -> io::Result<T> {
    let _reactor = REACTOR.enter();
    Ok(executor::block_on(unconstrained(timeout(TIMEOUT, future)))?)
}

/// The path of a key: every byte but letters and digits percent-encoded.
pub fn path_of(key: &[u8]) -> String {
    format!("/kv/{}", percent_encode(key, NON_ALPHANUMERIC))
}

/// A part of a query: percent-encoded in the same way.
pub fn encoded(part: &[u8]) -> String {
    percent_encode(part, NON_ALPHANUMERIC).to_string()
}
