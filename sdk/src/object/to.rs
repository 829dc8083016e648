//! The builders of messages and HTTP calls: `cx.to`, `cx.keyspace` and `cx.http`.

use std::marker::PhantomData;
use std::ops::Deref;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::Serialize;

use super::json::{self, Writer};
use super::pending::wire;
use super::post::{Post, fail};
use super::reply::{self, Callback, NoReply, Posted, Reply, Takes};
use super::workflow::__private::Awaited;
use super::{Cx, Methods, QueryCx, added, call, cx};
use crate::Failure;
use crate::http::{Request, Response, terms};
use crate::mail::{Destination, Origin, Sender};

/// An object type with `#[message]` methods.
#[diagnostic::on_unimplemented(
    message = "`{Self}` takes no messages",
    note = "add `#[message]` to the methods that other objects call"
)]
pub trait Receiver: Methods {
    /// The result of [`Cx::to`]. It has `reply`, `after`, and a function for each `#[message]` method.
    type To: From<To<Own>>;
    /// The same for [`Workflow::to`](super::workflow::Workflow::to), whose functions give steps.
    type Steps: From<To<Own, Awaited>>;
}

impl Cx {
    /// Begins a message to an object of this plugin: `cx.to::<Stock>(sku).reply(Self::reserved, ()).reserve(2)`.
    /// With `.after(delay)` a timer sends it, unless this object is deleted first.
    pub fn to<O: Receiver>(&self, key: impl ToString) -> O::To {
        // An added type can be tested alone, in the place of the main one.
        let of =
            call::with(|call| if call.is_of::<O>() { call.object.scope } else { O::SCOPE }).name;
        added::check_listed(of).unwrap_or_else(fail);
        To::own(of, key.to_string()).into()
    }

    /// Begins a message to another keyspace. It waits until the operator grants that.
    pub fn keyspace(&self, name: impl ToString) -> To<Keyspace> {
        To::keyspace(name.to_string())
    }

    /// Begins a request to an endpoint that the operator names and grants.
    pub fn http(&self, endpoint: impl ToString) -> To<Endpoint> {
        To::endpoint(endpoint.to_string())
    }
}

/// Gives both contexts `sender`, `user` and `run`. Being behind them, it yields to a plugin's own trait with
/// such a method.
pub struct MessageCx(());

impl Deref for QueryCx {
    type Target = MessageCx;

    fn deref(&self) -> &MessageCx {
        &MessageCx(())
    }
}

impl MessageCx {
    /// The sender, if the call is a message. A message has no [caller](QueryCx::caller).
    #[must_use]
    pub fn sender(&self) -> Option<Sender> {
        match call::with(|call| call.reader.origin())? {
            Origin::Message(sender) => Some(sender),
            Origin::Callback { .. } | Origin::Dropped { .. } => None,
        }
    }

    /// In the callback of a request whose outcome is unknown: the endpoint's last response, if it gave one.
    #[must_use]
    pub fn last_response(&self) -> Option<Response> {
        call::with(|call| call.reader.last_response())
    }
}

/// A message that is being put together; [`mail`](crate::mail) has the guarantees.
///
/// If it cannot be sent, the whole call fails when its method returns: as `outbox_full`,
/// `message_too_large`, `invalid_destination` or `invalid_request`.
#[must_use = "nothing is sent until you name the method or the request"]
pub struct To<D, R = NoReply> {
    destination: D,
    reply: Option<Vec<u8>>,
    mark: PhantomData<*const R>,
}

/// The destination of [`Cx::to`].
pub struct Own {
    of: &'static str,
    key: String,
    time_ms: Option<u64>,
}

/// The destination of [`Cx::keyspace`].
pub struct Keyspace(String);

/// The destination of [`Cx::http`].
pub struct Endpoint {
    name: String,
    headers: Vec<(String, String)>,
}

impl<D, R> To<D, R> {
    fn new(destination: D) -> Self {
        Self { destination, reply: None, mark: PhantomData }
    }
}

impl<D> To<D> {
    /// Names the `#[callback]` method that gets the outcome, and its further arguments: `()`, one value, or
    /// a tuple. Without one, a refusal makes a dead letter.
    pub fn reply<S, M: Callback<S>>(
        self,
        _method: M,
        arguments: M::Arguments,
    ) -> To<D, Reply<M::Answer>> {
        let reply = reply::command::<S, M>(arguments).map_err(fail).ok();
        To { destination: self.destination, reply, mark: PhantomData }
    }
}

#[doc(hidden)]
impl<R> To<Own, R> {
    pub(super) fn own(of: &'static str, key: String) -> Self {
        Self::new(Own { of, key, time_ms: None })
    }

    pub fn __after(mut self, delay: Duration) -> Self {
        self.destination.time_ms = Some(cx::time_after(delay));
        self
    }

    pub fn __call<T>(
        self,
        method: &str,
        arguments: impl FnOnce(&mut Writer) -> Result<(), Failure>,
    ) -> R::Sent
    where
        R: Takes<T>,
    {
        let Own { of, key, time_ms } = self.destination;
        let mut command = Writer::new(&json::qualified(of, method));
        let (to, key, reply) = (Destination::Own, key.as_bytes(), self.reply.as_deref());
        arguments(&mut command).unwrap_or_else(fail);
        R::post(Post { to, key, payload: &command.finish(), reply, time_ms })
    }
}

impl<R> To<Keyspace, R> {
    pub(super) fn keyspace(name: String) -> Self {
        Self::new(Keyspace(name))
    }

    pub(super) fn post_call<T>(self, key: &str, method: &str, arguments: &impl Serialize) -> R::Sent
    where
        R: Takes<T>,
    {
        let mut command = format!("{method} ").into_bytes();
        json::write_sent(&mut command, "the arguments", arguments).unwrap_or_else(fail);
        wire::check_named(&self.destination.0, &command).unwrap_or_else(fail);
        self.post(key, command.strip_suffix(b" null").unwrap_or(&command))
    }

    pub(super) fn post<T>(self, key: impl AsRef<[u8]>, command: impl AsRef<[u8]>) -> R::Sent
    where
        R: Takes<T>,
    {
        let (to, reply) = (Destination::Keyspace(&self.destination.0), self.reply.as_deref());
        R::post(Post { to, key: key.as_ref(), payload: command.as_ref(), reply, time_ms: None })
    }
}

impl<R: Posted> To<Keyspace, R> {
    /// Calls a public method of an object, such as `add` or `Stock.supply`. The arguments are a struct or a
    /// map with their names, or `()`.
    pub fn call(self, key: &str, method: &str, arguments: &impl Serialize) {
        self.post_call(key, method, arguments);
    }

    /// Sends a command in the bytes that the keyspace's plugin takes.
    pub fn send(self, key: impl AsRef<[u8]>, command: impl AsRef<[u8]>) {
        self.post(key, command);
    }
}

impl<R: Takes<Response>> To<Endpoint, R> {
    pub(super) fn endpoint(name: String) -> Self {
        Self::new(Endpoint { name, headers: Vec::new() })
    }

    /// Adds a header.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.destination.headers.push((name.into(), value.into()));
        self
    }

    /// Sets the idempotency key. Make it from the effect's own id, such as `charge-ORDER`: the endpoint takes
    /// all requests with one key for the same.
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        self.header("idempotency-key", key)
    }

    /// Gives up this long after the request is sent, in place of 24 hours. No attempt begins later.
    pub fn deadline(self, time: Duration) -> Self {
        self.limit(terms::WITHIN, time.as_millis())
    }

    /// Gives up at this time.
    pub fn deadline_at(self, time: DateTime<Utc>) -> Self {
        self.limit(terms::DEADLINE, time.timestamp_millis().try_into().unwrap_or(0))
    }

    /// Gives up after this many attempts. A new leader of the shard counts from the start.
    pub fn attempts(self, count: u32) -> Self {
        self.limit(terms::ATTEMPTS, count.into())
    }

    /// Ends each attempt after this time, if that is shorter than the endpoint's `timeout`.
    pub fn timeout(self, time: Duration) -> Self {
        self.limit(terms::TIMEOUT, time.as_millis())
    }

    fn limit(self, name: &str, number: u128) -> Self {
        self.header(name, u64::try_from(number).unwrap_or(u64::MAX).to_string())
    }

    /// Sends a `GET` for a path below the endpoint's URL.
    pub fn get(self, path: &str) -> R::Sent {
        self.send(Request::new("GET", path))
    }

    /// Sends a `DELETE`.
    pub fn delete(self, path: &str) -> R::Sent {
        self.send(Request::new("DELETE", path))
    }

    /// Sends a `POST` with a JSON body.
    pub fn post(self, path: &str, body: &impl Serialize) -> R::Sent {
        self.send_json(Request::new("POST", path), body)
    }

    /// Sends a `PUT` with a JSON body.
    pub fn put(self, path: &str, body: &impl Serialize) -> R::Sent {
        self.send_json(Request::new("PUT", path), body)
    }

    /// Sends a `PATCH` with a JSON body.
    pub fn patch(self, path: &str, body: &impl Serialize) -> R::Sent {
        self.send_json(Request::new("PATCH", path), body)
    }

    /// Sends any request.
    pub fn send(self, mut request: Request) -> R::Sent {
        let Endpoint { name, headers } = self.destination;
        request.headers.extend(headers);
        R::request(&name, &request, self.reply.as_deref())
    }

    fn send_json(mut self, mut request: Request, body: &impl Serialize) -> R::Sent {
        json::write_sent(&mut request.body, "the body", body).unwrap_or_else(fail);
        request.headers.append(&mut self.destination.headers);
        if request.header("content-type").is_none() {
            request = request.with_header("content-type", "application/json");
        }
        self.send(request)
    }
}
