//! Reads a response from the network, and turns a call's end into an outcome for the log.

use std::io::Read;

use flate2::read::MultiGzDecoder;
use raft_kv_sdk::{
    http::calls::{Answer, End, MAX_RESPONSE_LEN},
    mail,
};
use raft_kv_topology::mail::Outcome;
use reqwest::header::CONTENT_ENCODING;

use super::Endpoint;

/// With `decodes`, a body in gzip is decoded. A workflow's step has `room`, which is awaited before its answer can
/// exceed that of a callback: until then the rest of the body stays with the service.
pub(super) async fn read(
    mut from: reqwest::Response,
    of: &Endpoint,
    decodes: bool,
    mut room: Option<impl Future<Output = ()>>,
) -> reqwest::Result<Answer> {
    let (may_grow, mut len) = (decodes && from.headers().contains_key(CONTENT_ENCODING), 0);
    let headers = from.headers().iter().map(|(name, value)| {
        (name.as_str().to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned())
    });
    let mut answer =
        Answer::new(from.status().as_u16(), headers, |name| of.sets_header(name), room.is_some());
    while !answer.is_cut()
        && let Some(chunk) = from.chunk().await?
    {
        len += chunk.len();
        if let Some(room) = room.take_if(|_| may_grow || len > MAX_RESPONSE_LEN) {
            room.await;
        }
        answer.push(&chunk);
    }
    if decodes {
        answer.decode(gunzip);
    }
    Ok(answer)
}

/// Up to `most` decoded bytes, and whether they are sound.
pub fn gunzip(body: &[u8], most: usize) -> (Vec<u8>, bool) {
    let mut plain = Vec::new();
    let is_sound = MultiGzDecoder::new(body).take(most as u64).read_to_end(&mut plain).is_ok();
    (plain, is_sound)
}

/// A call's end as an order carries it.
pub fn outcome_of(End { outcome, response }: End) -> Outcome {
    let mut outcome = match outcome {
        mail::Outcome::Done(Some(response)) => Outcome::done(response),
        mail::Outcome::Done(None) => Outcome::answer_not_kept(),
        mail::Outcome::Refused(refused) => Outcome::refused(refused.code, refused.data),
        mail::Outcome::Unknown(reason) => Outcome::unknown(reason),
        other => unreachable!("no call ends as {other:?}"),
    };
    outcome.response = response.unwrap_or_default().into();
    outcome
}
