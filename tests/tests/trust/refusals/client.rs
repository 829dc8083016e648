//! A client that reads its answer only after it has sent the whole body, and fails if it cannot send it.

use std::{error::Error, future::poll_fn, net::SocketAddr};

use bytes::Bytes;
use hyper::Request;
use prost::Message;
use raft_kv_client::ClientTls;
use raft_kv_proto::{message, v1::PutRequest};
use raft_kv_tests::http::Response;
use raft_kv_tls::{Connector, Stream};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use super::SOON;

type Answer = Result<Response, Box<dyn Error + Send + Sync>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    Http2,
    Grpc,
}

#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) path: &'a str,
    /// The path over gRPC.
    pub(super) rpc: &'a str,
    pub(super) header: Option<(&'a str, &'a str)>,
    pub(super) tls: Option<&'a ClientTls>,
    /// The body's last byte is never sent.
    pub(super) stalls: bool,
}

impl Call<'_> {
    /// Sends a value of `bytes` on a new connection.
    pub(super) async fn send(
        &self,
        to: SocketAddr,
        protocol: Protocol,
        method: &str,
        bytes: usize,
    ) -> Answer {
        let tls = self.tls.map(|tls| match protocol {
            Protocol::Http1 => tls.for_http1(),
            _ => tls.clone(),
        });
        let stream = Connector::new(tls, SOON).stream(&to.to_string()).await?;
        let (mut head, mut host) = (Request::builder().method(method), "localhost");
        match self.header {
            Some(("host", value)) => host = value,
            Some((name, value)) => head = head.header(name, value),
            None => {}
        }
        let (mut path, mut body) = (self.path, vec![7; bytes]);
        if protocol == Protocol::Grpc {
            let put = message!(PutRequest { key: "key".into(), value: body.into() });
            let length = u32::try_from(put.encoded_len())?.to_be_bytes();
            (path, body) = (self.rpc, [&[0][..], &length, &put.encode_to_vec()].concat());
            head = head.header("content-type", "application/grpc");
        } else {
            head = head.header("content-length", bytes);
        }
        let head = head.uri(format!("http://{host}{path}")).body(())?;
        body.truncate(body.len() - usize::from(self.stalls));
        match protocol {
            Protocol::Http1 => timeout(SOON, over_http1(stream, head, body)).await?,
            _ => timeout(SOON, over_http2(stream, head, body.into(), !self.stalls)).await?,
        }
    }
}

async fn over_http1(mut stream: Stream, head: Request<()>, body: Vec<u8>) -> Answer {
    let (target, host) = (head.uri().path_and_query().unwrap(), head.uri().host().unwrap());
    let mut text = format!("{} {target} HTTP/1.1\r\nhost: {host}\r\n", head.method());
    for (name, value) in head.headers() {
        text += &format!("{name}: {}\r\n", value.to_str()?);
    }
    stream.write_all(&[text.as_bytes(), b"connection: close\r\n\r\n", &body].concat()).await?;
    stream.flush().await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let (head, mut body) = answer.split_once("\r\n\r\n").ok_or("there is no answer")?;
    if head.contains("transfer-encoding: chunked") {
        // An error is one line in one chunk.
        body = body.lines().nth(1).unwrap_or_default();
    }
    let status = head.split(' ').nth(1).ok_or("there is no status")?.parse()?;
    Ok(Response { status, headers: Vec::new(), body: body.into() })
}

async fn over_http2(stream: Stream, head: Request<()>, mut body: Bytes, ends: bool) -> Answer {
    let (client, connection) = h2::client::handshake(stream).await?;
    tokio::spawn(connection);
    let mut client = client.ready().await?;
    let (answer, mut upload) = client.send_request(head, body.is_empty())?;
    upload.reserve_capacity(body.len());
    while !body.is_empty() {
        let window = poll_fn(|context| upload.poll_capacity(context)).await;
        let piece = body.split_to(window.ok_or("the stream was reset")??.min(body.len()));
        upload.send_data(piece, ends && body.is_empty())?;
    }
    let (head, mut pieces) = answer.await?.into_parts();
    let mut body = Vec::new();
    while let Some(piece) = pieces.data().await {
        body.extend(piece?);
    }
    let headers = head.headers.iter();
    let headers = headers.map(|(name, value)| (name.to_string(), value.to_str().unwrap().into()));
    Ok(Response { status: head.status.as_u16(), headers: headers.collect(), body })
}
