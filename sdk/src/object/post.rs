//! Sends an object's messages, at once or by a timer.
//!
//! A delayed message is a timer whose method is `$send`. A module that cannot send lacks that method, so
//! after a rollback the timer fails and waits for the next upgrade.
//! If an operator drops it, a timer with the method `$refuse` runs its callback.

use serde::{Deserialize, Serialize};

use super::callback::{self, Token};
use super::cause::{self, Cause};
use super::pending::{Pass, wire};
use super::rows::{self, Address};
use super::{Error, ErrorKind, Methods, call, json, machine::key_text};
use crate::mail::{Destination, Message};
use crate::timers::Scope;
use crate::{Context, Failure, http};

const TIMER_PREFIX: &str = "raftkv:send:";
const METHOD: &[u8] = b"$send ";
const REFUSE: &[u8] = b"$refuse ";

/// A message of the running call's object.
#[derive(Clone, Copy)]
pub struct Post<'a> {
    /// Its keyspace or endpoint.
    pub to: Destination<'a>,
    /// The target's routing key.
    pub key: &'a [u8],
    /// The target's command.
    pub payload: &'a [u8],
    /// A callback's name, a space and its arguments.
    pub reply: Option<&'a [u8]>,
    /// The time of a delayed message.
    pub time_ms: Option<u64>,
}

/// Sends a message, or schedules it.
pub fn post(post: Post<'_>) -> Result<(), Failure> {
    let post = Post { payload: &wire::outgoing(post.to, post.payload), ..post };
    call::with(|call| {
        if post.reply.is_some() || post.time_ms.is_some() {
            call.require_alive();
        }
        match post.time_ms {
            Some(time_ms) => schedule(call.writer(), call.object, post, time_ms),
            None => send(call.writer(), call.object, post),
        }
    })
}

/// The same for a request to an endpoint.
pub fn post_http(
    endpoint: &str,
    request: &http::Request,
    reply: Option<&[u8]>,
    time_ms: Option<u64>,
) -> Result<(), Failure> {
    let to = Destination::Endpoint(endpoint);
    check_request(to, request)?;
    let (key, payload) = request.encode();
    post(Post { to, key: &key, payload: &payload, reply, time_ms })
}

pub(super) fn check_request(to: Destination<'_>, request: &http::Request) -> Result<(), Failure> {
    request.check().map_err(|problem| {
        Error::named(ErrorKind::Invalid, "invalid_request", format!("{to}: {problem}")).into()
    })
}

/// Makes a failure the result of the running call.
pub fn fail(failure: Failure) {
    call::with(|call| call.check::<()>(Err(failure)));
}

/// Gives `work` the message, and then returns its callback's stored key. A failure comes before any write.
fn with_message(
    context: &Context<'_>,
    object: Address<'_>,
    (post, cause): (Post<'_>, Option<Cause>),
    work: impl FnOnce(Message<'_>) -> Result<(), Failure>,
) -> Result<Option<crate::Buffer>, Failure> {
    let message = Message::new(post.to, post.key, post.payload).with_sender(object.key.as_bytes());
    let Some(reply) = post.reply else { return work(message).map(|()| None) };
    // The handler has the message's cause, so the callback needs another.
    let id = cause.map_or_else(|| Cause::draw(context), |cause| cause.derive(0, u64::MAX)).hex();
    let is_http = matches!(post.to, Destination::Endpoint(_));
    let row = object.row(rows::CALLBACKS, &id)?;
    rows::check_value(reply)?;
    work(message.with_token(&Token { of: object.scope.name, is_http, id: &id }.encode()))?;
    Ok(Some(row))
}

fn send(context: &Context<'_>, object: Address<'_>, post: Post<'_>) -> Result<(), Failure> {
    let cause = cause::derive(context, &cause::texts(post.to, post.key, post.payload));
    let row = with_message(context, object, (post, cause), |message| match (post.to, cause) {
        (Destination::Own, Some(Cause(cause))) => {
            let payload = &cause::stamp(message, &cause);
            context.send_for(&cause, Message { payload, ..message })
        }
        (Destination::Endpoint(_), Some(Cause(cause))) => context.send_for(&cause, message),
        // Another keyspace would not answer a repeat, so only timers and delays give it a cause.
        _ => context.send_for(&cause::stored(), message),
    })?;
    if let Some((row, reply)) = row.zip(post.reply) {
        context.put(&row, reply);
    }
    Ok(())
}

/// The arguments of `$send`. The callback's row is written when the message goes.
#[derive(Serialize, Deserialize)]
struct Delayed {
    to: Target,
    key: Bytes,
    payload: Bytes,
    reply: Option<Bytes>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Target {
    Own,
    Keyspace(String),
    Endpoint(String),
}

impl From<Destination<'_>> for Target {
    fn from(to: Destination<'_>) -> Self {
        match to {
            Destination::Own => Self::Own,
            Destination::Keyspace(name) => Self::Keyspace(name.into()),
            Destination::Endpoint(name) => Self::Endpoint(name.into()),
        }
    }
}

impl Target {
    pub(super) fn destination(&self) -> Destination<'_> {
        match self {
            Self::Own => Destination::Own,
            Self::Keyspace(name) => Destination::Keyspace(name),
            Self::Endpoint(name) => Destination::Endpoint(name),
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Bytes {
    Text(String),
    /// One character for each byte.
    Latin1(String),
}

impl Bytes {
    pub(super) fn new(bytes: &[u8]) -> Self {
        match str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.into()),
            Err(_) => Self::Latin1(bytes.iter().copied().map(char::from).collect()),
        }
    }

    pub(super) fn into_vec(self) -> Vec<u8> {
        match self {
            Self::Text(text) => text.into(),
            Self::Latin1(text) => text.chars().map(|one| one as u8).collect(),
        }
    }
}

fn schedule(
    context: &Context<'_>,
    object: Address<'_>,
    post: Post<'_>,
    time_ms: u64,
) -> Result<(), Failure> {
    let [to, key, content] = cause::texts(post.to, post.key, post.payload);
    let cause = cause::derive_or_draw(context, &[b"delay", to, key, content]);
    with_message(context, object, (post, Some(cause)), |message| message.check())?;
    let delayed = Delayed {
        to: post.to.into(),
        key: Bytes::new(post.key),
        payload: Bytes::new(post.payload),
        reply: post.reply.map(Bytes::new),
    };
    let mut command = METHOD.to_vec();
    json::write(&mut command, "the message", &delayed)?;
    rows::check_value(&command)?;
    // Timers of one time fire in the order of their names.
    let (index, position, ordinal) =
        (context.log_index(), context.position(), context.next_generator());
    let name = format!("{TIMER_PREFIX}{index:016x}{position:06x}{ordinal:06x}{}", cause.hex());
    let row = object.row(rows::CALLS, &name)?;
    object.scope.set(context, &name, time_ms)?;
    context.put(&row, &command);
    Ok(())
}

/// A timer's call in another layout. Of a delayed message, only the callback changes.
pub(super) fn convert_timer(pass: Pass<'_>, command: &[u8]) -> Result<Vec<u8>, String> {
    let Some(method) = [METHOD, REFUSE].into_iter().find(|method| command.starts_with(method))
    else {
        return pass.call(command);
    };
    let mut delayed: Delayed =
        serde_json::from_slice(&command[method.len()..]).map_err(|error| error.to_string())?;
    let Some(reply) = delayed.reply else { return Ok(command.to_vec()) };
    delayed.reply = Some(Bytes::new(&pass.call(&reply.into_vec())?));
    let mut converted = method.to_vec();
    json::write(&mut converted, "the message", &delayed).map_err(|failure| failure.message)?;
    Ok(converted)
}

/// The call that replaces a dropped timer's, if that was a delayed message with a callback.
pub(super) fn refusal(command: &[u8]) -> Option<Vec<u8>> {
    // Every plugin has this code, so it does without the parser.
    let stored =
        command.strip_prefix(METHOD).filter(|json| !json.ends_with(br#""reply":null}"#))?;
    Some([REFUSE, stored].concat())
}

/// Sends or refuses a timer's delayed message, and says whether it had one.
pub(super) fn send_delayed<O: Methods>(
    scope: &'static Scope,
    context: &Context<'_>,
    name: &str,
) -> Result<bool, Failure> {
    if !name.starts_with(TIMER_PREFIX) {
        return Ok(false);
    }
    let own_key = context.key();
    let object = Address { scope, key: key_text(&own_key)? };
    let row = object.row(rows::CALLS, name)?;
    let command = context.get(&row);
    let command = command.as_deref().map_or(&[][..], Vec::as_slice);
    let Some(stored) = command.strip_prefix(METHOD).or(command.strip_prefix(REFUSE)) else {
        return Ok(false);
    };
    let Delayed { to, key, payload, reply } = serde_json::from_slice(stored)
        .map_err(|error| json::unreadable("a delayed message", &error))?;
    let to = to.destination();
    let (key, payload, reply) = (&key.into_vec(), &payload.into_vec(), reply.map(Bytes::into_vec));
    context.delete(&row);
    match reply.as_deref() {
        Some(reply) if command.starts_with(REFUSE) => {
            context.put(&object.row(rows::CALLBACKS, "")?, reply);
            callback::route::<O>(
                context,
                &Token { of: scope.name, is_http: false, id: "" }.encode(),
            )?;
        }
        reply => {
            // The name from an older SDK has random digits too.
            let cause = Cause::from_hex(name);
            let _acting = cause::act(cause, cause.as_ref().map_or(name.as_bytes(), |it| &it.0));
            send(context, object, Post { to, key, payload, reply, time_ms: None })?;
        }
    }
    Ok(true)
}
