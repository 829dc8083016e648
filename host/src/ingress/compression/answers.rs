//! Sends long answers of JSON or text in gzip, to clients of HTTP that accept it (RFC 9110, 12.5.3).
//!
//! Most clients accept gzip by default, so it must not cost them much. An answer therefore stays as it is if it:
//! - has raw bytes, such as a value, or hardly shrinks;
//! - is a stream, whose parts have to leave at once;
//! - has an `ETag`, which clients send back as a version, and which would have to differ in gzip;
//! - finds no free thread. Once it has begun, it takes turns with the compressed messages.

use std::io::Write;

use axum::{
    body::{Body, HttpBody},
    response::Response,
};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures::stream;
use http::{HeaderMap, HeaderValue, Request, header};
use http_body_util::BodyExt;
use raft_kv_service::Answers;

use super::{THREADS, run_aside, run_in_turn};
use crate::ingress::{
    class::{Class, Framing},
    stack::{Answering, Member},
};

/// A shorter answer fits the first round trip of TCP, or nearly.
const LEAST_BYTES: u64 = 16 << 10;
/// An answer is compressed if this much of its beginning shrinks by a third. Base64 alone shrinks by a quarter.
const SAMPLE_BYTES: usize = 64 << 10;
/// The rest gives up its thread after each piece of this length.
const PIECE_BYTES: usize = 256 << 10;

/// A request whose answer may be compressed.
pub(in crate::ingress) struct Gzip {
    /// None until the node serves.
    answers: Option<Answers>,
}

impl Gzip {
    pub(in crate::ingress) fn of<B>(
        class: Class,
        request: &Request<B>,
        member: Option<&Member>,
    ) -> Option<Self> {
        let is_wanted =
            class.framing == Framing::Bytes && !class.is_head && accepts_gzip(request.headers());
        is_wanted.then(|| Gzip { answers: member.map(|member| member.admission.answers().clone()) })
    }

    pub(in crate::ingress) fn around(self, answer: Answering) -> Answering {
        Box::pin(async move {
            let response = answer.await?;
            if !is_long_text(&response) {
                return Ok(response);
            }
            Ok(Box::pin(self.compress(response)).await)
        })
    }

    async fn compress(self, response: Response) -> Response {
        let (mut head, body) = response.into_parts();
        let text = match body.collect().await {
            Ok(collected) => collected.to_bytes(),
            Err(error) => {
                let broken = stream::iter([Err::<Bytes, _>(error)]);
                return Response::from_parts(head, Body::from_stream(broken));
            }
        };
        let Some(mut compressed) = gzip_aside(text.clone()).await else {
            return Response::from_parts(head, Body::from(text));
        };
        // The copy is counted before the text gives its room back.
        if let Some(answers) = &self.answers {
            compressed = answers.hold(compressed);
        }
        head.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        head.headers.insert(header::CONTENT_LENGTH, HeaderValue::from(compressed.len()));
        // Only this form needs it: a cache may give the plain one to any client.
        head.headers.append(header::VARY, HeaderValue::from_static("accept-encoding"));
        Response::from_parts(head, Body::from(compressed))
    }
}

fn is_long_text(response: &Response) -> bool {
    let is_text = |kind: &HeaderValue| {
        ["application/json", "text/plain"]
            .iter()
            .any(|it| kind.as_bytes().starts_with(it.as_bytes()))
    };
    response.body().size_hint().exact().is_some_and(|length| length >= LEAST_BYTES)
        && response.status().is_success()
        && response.headers().get(header::CONTENT_TYPE).is_some_and(is_text)
        && !response.headers().contains_key(header::ETAG)
}

async fn gzip_aside(mut text: Bytes) -> Option<Bytes> {
    let thread = THREADS.try_acquire().ok()?;
    let sample = text.split_to(text.len().min(SAMPLE_BYTES));
    let mut encoder = run_aside(thread, move || begin_gzip(&sample)).await.ok()??;
    while !text.is_empty() {
        let piece = text.split_to(text.len().min(PIECE_BYTES));
        let write = move || encoder.write_all(&piece).is_ok().then_some(encoder);
        encoder = run_in_turn(write).await.ok()??;
    }
    Some(Bytes::from(encoder.finish().ok()?.into_boxed_slice()))
}

/// None if the sample hardly shrinks.
fn begin_gzip(sample: &[u8]) -> Option<GzEncoder<Vec<u8>>> {
    let mut encoder = GzEncoder::new(Vec::<u8>::new(), Compression::fast());
    encoder.write_all(sample).ok()?;
    encoder.flush().ok()?;
    (3 * encoder.get_ref().len() <= 2 * sample.len()).then_some(encoder)
}

/// Whether the client takes gzip, and does not prefer the plain answer.
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let (mut gzip, mut any, mut identity) = (None, 0.0, 0.0);
    for line in headers.get_all(header::ACCEPT_ENCODING) {
        for item in line.to_str().unwrap_or_default().split(',') {
            let (name, parameter) = item.split_once(';').unwrap_or((item, "q=1"));
            let number =
                parameter.trim().strip_prefix(['q', 'Q']).and_then(|it| it.strip_prefix('='));
            let weight = number.and_then(|number| number.parse::<f32>().ok()).unwrap_or(0.0);
            match name.trim() {
                "*" => any = weight,
                name if name.eq_ignore_ascii_case("gzip") => gzip = Some(weight),
                name if name.eq_ignore_ascii_case("identity") => identity = weight,
                _ => {}
            }
        }
    }
    let weight = gzip.unwrap_or(any);
    weight > 0.0 && weight >= identity
}

#[cfg(test)]
mod tests {
    use base64::{Engine, prelude::BASE64_STANDARD};

    use super::*;

    fn accepts(lines: &[&'static str]) -> bool {
        let line = |line: &&'static str| (header::ACCEPT_ENCODING, HeaderValue::from_static(line));
        accepts_gzip(&HeaderMap::from_iter(lines.iter().map(line)))
    }

    #[test]
    fn the_weights_decide_whether_a_client_gets_gzip() {
        for line in ["gzip", "GZip", "br, gzip, deflate", "*", "gzip ; Q=0.001", "*;q=0, gzip"] {
            assert!(accepts(&[line]), "{line}");
        }
        for line in ["", "br", "gzip;q=0", "gzip;q=0.000, *", "gzip;q=0.5, identity", "gzip;q=x"] {
            assert!(!accepts(&[line]), "{line}");
        }
        assert!(accepts(&["br", "gzip"]) && !accepts(&[]));
    }

    #[test]
    fn text_that_hardly_shrinks_is_not_compressed() {
        let noise = Vec::from_iter((0..SAMPLE_BYTES).map(|_| rand::random::<u8>()));
        assert!(begin_gzip(BASE64_STANDARD.encode(noise).as_bytes()).is_none());
        assert!(begin_gzip(&b"text".repeat(SAMPLE_BYTES / 4)).is_some());
    }
}
