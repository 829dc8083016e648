//! Runs the callbacks of an object's messages.
//!
//! A callback's method and arguments are a row of the object, so `cx.delete()` cancels it. The row's id is its
//! [cause](super::cause) in hex, so that a new object of the same key gets none of its predecessor's answers.

use super::arguments::Arguments;
use super::cause::{self, Cause};
use super::machine::{self, Kind, key_text};
use super::rows::{self, Address};
use super::{Error, ErrorKind, Methods, added, call, json};
use crate::mail::{Origin, Outcome, Refused};
use crate::timers::Scope;
use crate::{Context, Failure, Response, codes};

/// `TYPE/mID` for a message, and `TYPE/hID` for an HTTP call.
pub(super) struct Token<'a> {
    pub(super) of: &'a str,
    pub(super) is_http: bool,
    pub(super) id: &'a str,
}

impl<'a> Token<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        [self.of, if self.is_http { "/h" } else { "/m" }, self.id].concat().into()
    }

    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (of, rest) = str::from_utf8(bytes).ok()?.split_once('/')?;
        Some(Self { of, is_http: rest.starts_with('h'), id: rest.strip_prefix(['h', 'm'])? })
    }
}

pub(super) fn route<O: Methods>(context: &Context<'_>, token: &[u8]) -> Result<Response, Failure> {
    let Token { of, id, .. } = Token::decode(token).ok_or_else(|| {
        let message =
            "the callback's token is another plugin's, or a workflow's while this version has none";
        Failure::new(codes::MALFORMED, message)
    })?;
    if of.is_empty() {
        return run::<O>(Scope::MAIN, context, id);
    }
    let added = added::find::<O>(of.as_bytes()).ok_or_else(|| {
        let message = format!("the callback's type {} no longer exists", json::shown(of));
        Error::named(ErrorKind::NotFound, "unknown_type", message)
    })?;
    (added.on_callback)(added.scope, context, id)
}

pub(super) fn run<O: Methods>(
    scope: &'static Scope,
    context: &Context<'_>,
    id: &str,
) -> Result<Response, Failure> {
    let key = context.key();
    let object = Address { scope, key: key_text(&key)? };
    let row = object.row(rows::CALLBACKS, id)?;
    let Some(command) = context.get(&row) else { return Ok(Response::empty()) };
    context.delete(&row);
    let (name, arguments) = machine::split(&command);
    let mut callbacks =
        O::methods(scope.name).iter().filter(|method| method.kind == Kind::Callback);
    let method = callbacks.find(|method| method.name.as_bytes() == name).ok_or_else(|| {
        let message = format!("{object}: its callback {} no longer exists", name.escape_ascii());
        Error::named(ErrorKind::NotFound, "unknown_method", message)
    })?;
    let _acting = cause::act(Cause::from_hex(id), &[]);
    machine::run(scope, method, Arguments::stored(arguments), (context, Some(context)))
}

/// Removes a callback that will never run.
pub(super) fn forget(context: &Context<'_>, token: &[u8]) -> Result<Response, Failure> {
    if let Some(Token { of, id, .. }) = Token::decode(token) {
        context.delete(&rows::callback(of, key_text(&context.key())?, id)?);
    }
    Ok(Response::empty())
}

fn running() -> (Vec<u8>, Outcome) {
    match call::with(|call| call.reader.origin()) {
        Some(Origin::Callback { token, outcome }) => (token, outcome),
        // Only the timer `$refuse` runs a callback without one.
        _ => {
            let message = "an operator dropped the delayed message before it was sent";
            let failure = Failure::from(Error::named(ErrorKind::Precondition, "dropped", message));
            (Vec::new(), Outcome::Refused(failure.into()))
        }
    }
}

/// The running callback's outcome.
pub fn outcome() -> Outcome {
    running().1
}

/// Whether the running callback is that of an HTTP call.
pub fn is_from_endpoint() -> bool {
    Token::decode(&running().0).is_some_and(|token| token.is_http)
}

impl Refused {
    /// The error of the target's method. It is `Internal` if the target is no object.
    #[must_use]
    pub fn error(&self) -> Error {
        self.failure().into()
    }
}
