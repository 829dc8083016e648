//! A letter as operators see it, without its payload.

use bytes::Bytes;
use raft_kv_proto::v1::OutboxMessage;
use raft_kv_sandbox::split_call;
use raft_kv_sdk::http::Response;
use raft_kv_topology::mail::{DeadLetter, Letter, OutcomeKind, Scope};

use super::{DEAD, WAITING, token::StepToken};

/// Keys and errors are cut after this many bytes.
const SHOWN_BYTES: usize = 1024;
const LONGEST_METHOD: usize = 256;

/// `keyspace` is the sender's.
pub(super) fn of_letter(letter: &Letter, keyspace: &str) -> OutboxMessage {
    let (kind, method, key) = if letter.to.scope() == Scope::Endpoint {
        let line = str::from_utf8(&letter.key).ok().and_then(|line| line.split_once(' '));
        let (method, path) = line.unzip();
        ("endpoint", method, path.map_or(&letter.key[..], str::as_bytes))
    } else if letter.to.scope() == Scope::Runner {
        ("turn", None, StepToken::of(&letter.token).map_or(&[][..], |token| token.name.as_bytes()))
    } else {
        ("keyspace", split_call(&letter.payload).map(|(method, _)| method), &letter.key[..])
    };
    let destination = match letter.to.scope() {
        Scope::Own => keyspace,
        Scope::Runner => str::from_utf8(&letter.key).unwrap_or_default(),
        _ => &letter.to.name,
    };
    let method = method.filter(|name| name.len() <= LONGEST_METHOD).unwrap_or_default();
    let mut message = OutboxMessage::default();
    (message.state, message.sent_unix_ms) = (WAITING.to_owned(), letter.sent_ms);
    (message.kind, message.destination) = (kind.to_owned(), cut(destination));
    (message.sender, message.key) = (cut_key(&letter.from), cut_key(key));
    (message.method, message.bytes) = (method.to_owned(), letter.payload.len() as u32);
    message
}

pub(super) fn of_dead(dead: &DeadLetter, keyspace: &str) -> OutboxMessage {
    let outcome = match dead.outcome.kind() {
        _ if dead.outcome.is_done() => "done",
        OutcomeKind::Refused => "refused",
        _ => "unknown",
    };
    let mut message = of_letter(&dead.letter, keyspace);
    (message.state, message.outcome) = (DEAD.to_owned(), outcome.to_owned());
    message.callback_failed = dead.callback_error.is_some();
    message.error = cut(&dead.callback_error.clone().unwrap_or_else(|| failure_of(dead)));
    message
}

fn failure_of(DeadLetter { letter, outcome, .. }: &DeadLetter) -> String {
    let code = outcome.code;
    if letter.to.scope() == Scope::Endpoint && (300..600).contains(&code) {
        let body =
            Response::decode(&outcome.data).map(|response| response.body).unwrap_or_default();
        let colon = if body.is_empty() { "" } else { ": " };
        format!("status {code}{colon}{}", String::from_utf8_lossy(&body))
    } else if outcome.data.is_empty() {
        format!("code {code}")
    } else {
        String::from_utf8_lossy(&outcome.data).into_owned()
    }
}

pub(super) fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(SHOWN_BYTES)].to_owned()
}

fn cut_key(key: &[u8]) -> Bytes {
    match str::from_utf8(key) {
        Ok(text) => cut(text).into(),
        Err(_) => Bytes::copy_from_slice(&key[..key.len().min(SHOWN_BYTES)]),
    }
}
