//! gRPC's length-prefixed messages, for streams that clients keep open and for the shortcut of unary calls.
//!
//! Tonic has one buffer for each direction of a stream, and neither ever shrinks: an idle pipeline would keep
//! the memory of its largest request and of its largest answer. Here each message and each frame owns its
//! memory, and an idle stream has none. The format is in gRPC's `PROTOCOL-HTTP2.md`. The entrance has inflated
//! the compressed messages.

use std::{
    convert::Infallible,
    marker::PhantomData,
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::{
    body::{Body, BodyDataStream},
    response::Response,
};
use bytes::{Buf, BufMut, Bytes};
use futures::{Stream, StreamExt, future, stream};
use http::{HeaderMap, HeaderValue, header};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use raft_kv_proto::{decode_message, encode_message};
use tonic::Status;

use super::status::{complete, oversized_message};
use crate::ingress::{PREFIX_BYTES, message_length};

/// The factor by which the buffer of a message grows. A length that is only announced takes no memory.
const GROWTH: usize = 8;
/// A frame takes no further message once it has this length.
const FRAME_BYTES: usize = 16 << 10;

/// The decoded messages of a request's body. It must not be polled after an error.
pub(in crate::api) struct Messages<U> {
    body: BodyDataStream,
    /// The unread rest of the newest piece of the body.
    piece: Bytes,
    /// The beginning of a message that spans pieces, with its prefix.
    partial: Vec<u8>,
    limit: usize,
    /// The refusal of a longer message.
    oversized: fn(usize) -> Status,
    decoded: PhantomData<fn() -> U>,
}

impl<U> Messages<U> {
    /// Reads messages of at most `limit` bytes.
    pub(in crate::api) fn new(body: Body, limit: usize) -> Self {
        let body = body.into_data_stream();
        let (piece, partial, oversized) = (Bytes::new(), Vec::new(), oversized_message);
        Messages { body, piece, partial, limit, oversized, decoded: PhantomData }
    }

    /// Replaces the refusal of a message above the limit.
    pub(in crate::api) fn refusing_with(self, oversized: fn(usize) -> Status) -> Self {
        Messages { oversized, ..self }
    }

    /// The next message, not decoded.
    pub(in crate::api) fn poll_bytes(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            if let Some(message) = self.take_message()? {
                return Poll::Ready(Some(Ok(message)));
            }
            self.piece = match ready!(self.body.poll_next_unpin(context)) {
                Some(piece) => piece.map_err(|error| Status::from_error(error.into_inner()))?,
                None if self.partial.is_empty() => return Poll::Ready(None),
                None => Err(Status::internal("the stream ends within a message"))?,
            };
        }
    }

    /// The length of the message that `bytes` begin with, prefix included. None until the prefix is whole.
    fn length_of(&self, bytes: &[u8]) -> Result<Option<usize>, Status> {
        let Some(&prefix) = bytes.first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };
        match message_length(prefix) {
            _ if prefix[0] != 0 => Err(Status::internal(
                "the message's flag must be 0, or 1 in a call that has a grpc-encoding",
            )),
            length if length > self.limit => Err((self.oversized)(self.limit)),
            length => Ok(Some(PREFIX_BYTES + length)),
        }
    }

    /// Takes the next message from the received bytes, if it is complete.
    fn take_message(&mut self) -> Result<Option<Bytes>, Status> {
        if self.partial.is_empty()
            && let Some(length) = self.length_of(&self.piece)?
            && length <= self.piece.len()
        {
            self.piece.advance(PREFIX_BYTES);
            return Ok(Some(self.piece.split_to(length - PREFIX_BYTES)));
        }
        while !self.piece.is_empty() {
            let wanted = self.length_of(&self.partial)?.unwrap_or(PREFIX_BYTES);
            let had = self.partial.len();
            let more = self.piece.split_to(self.piece.len().min(wanted - had));
            if self.partial.capacity() < had + more.len() {
                self.partial.reserve_exact(wanted.min(GROWTH * (had + more.len())) - had);
            }
            self.partial.extend_from_slice(&more);
            if self.length_of(&self.partial)? == Some(self.partial.len()) {
                return Ok(Some(Bytes::from(mem::take(&mut self.partial)).split_off(PREFIX_BYTES)));
            }
        }
        // Even an empty piece keeps the connection's buffer.
        self.piece = Bytes::new();
        Ok(None)
    }
}

impl<U: Message + Default + 'static> Stream for Messages<U> {
    type Item = Result<U, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_bytes(context).map(|message| Some(message?.and_then(decode_message)))
    }
}

/// Encodes the first messages, at least one, and tells how many. The frame is allocated once.
pub(super) fn frame<'a, T: Message + 'a>(
    messages: impl IntoIterator<Item = &'a T> + Copy,
) -> (Bytes, usize) {
    let (mut bytes, mut count) = (0, 0);
    for message in messages {
        bytes += PREFIX_BYTES + message.encoded_len();
        count += 1;
        if bytes >= FRAME_BYTES {
            break;
        }
    }
    let mut frame = Vec::with_capacity(bytes);
    for message in messages.into_iter().take(count) {
        let length = message.encoded_len();
        frame.put_u8(0);
        frame.put_u32(u32::try_from(length).expect("an answer is far below 4 GiB"));
        encode_message(message, length, &mut frame);
    }
    (frame.into(), count)
}

/// The response of a stream. It ends with the first error among the frames, else with OK.
pub(in crate::api) fn response(
    frames: impl Stream<Item = Result<Bytes, Status>> + Send + 'static,
) -> Response {
    let frames = frames.chain(stream::iter([Err(Status::ok(""))]));
    let frames = frames.scan(false, |has_ended, frame| {
        let had_ended = mem::replace(has_ended, frame.is_err());
        let frame = frame.map_or_else(|status| Frame::trailers(trailers(&status)), Frame::data);
        future::ready((!had_ended).then_some(Ok::<_, Infallible>(frame)))
    });
    response_with_body(Body::new(StreamBody::new(frames)))
}

/// The response of a unary call that succeeded.
pub(in crate::api) fn unary_response(frame: Bytes) -> Response {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let frames = [Frame::data(frame), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
    response_with_body(Body::new(StreamBody::new(stream::iter(frames))))
}

fn response_with_body(body: Body) -> Response {
    let mut response = Response::new(body);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    // The code is added first, and cannot fail.
    if let Err(error) = status.add_header(&mut trailers) {
        tracing::debug!("cannot describe the end of a stream: {error}");
    }
    complete(&mut trailers);
    trailers
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;
    use raft_kv_proto::{message, v1::GetRequest};
    use tonic::Code;

    use super::*;

    async fn read(bytes: &[u8], piece_bytes: usize) -> Result<Vec<GetRequest>, Code> {
        let piece = |piece| Ok::<_, Infallible>(Bytes::copy_from_slice(piece));
        let pieces: Vec<_> = bytes.chunks(piece_bytes).map(piece).collect();
        let messages = Messages::new(Body::from_stream(stream::iter(pieces)), 400);
        messages.try_collect().await.map_err(|status| status.code())
    }

    #[tokio::test]
    async fn messages_are_read_however_their_body_is_cut() {
        let get = |bytes| message!(GetRequest { key: vec![7; bytes].into(), consistency: 0 });
        let sent = [3, 0, 300, 0, 0, 1].map(get);
        let (bytes, count) = frame(&sent);
        assert_eq!(count, sent.len());
        for piece_bytes in 1..=bytes.len() {
            assert_eq!(read(&bytes, piece_bytes).await.unwrap(), sent, "{piece_bytes}");
        }
    }

    #[tokio::test]
    async fn messages_that_are_cut_off_compressed_malformed_or_too_long_are_refused() {
        let cases: [(&[u8], Code); 5] = [
            (&[0, 0, 0], Code::Internal),
            (&[0, 0, 0, 0, 2, 10], Code::Internal),
            (&[1, 0, 0, 0, 0], Code::Internal),
            (&[0, 0, 0, 0, 1, 255], Code::Internal),
            (&[0, 0, 0, 2, 0], Code::InvalidArgument),
        ];
        for (bytes, code) in cases {
            for piece_bytes in [1, bytes.len()] {
                assert_eq!(read(bytes, piece_bytes).await, Err(code), "{bytes:?}");
            }
        }
    }
}
