//! The types by which the compiler matches a callback with its message's answer.

use std::any::{TypeId, type_name};
use std::marker::PhantomData;

use super::json::{self, Writer};
use super::post::{Post, fail, post, post_http};
use super::{Cx, Methods, call, callback, machine::Data};
use crate::mail::Outcome;
use crate::{Buffer, Failure, codes, http};

/// The `T` of a callback's [`Outcome<T>`]: a type that is passed as JSON, an [`http::Response`], an answer of
/// [`shipped`](super::shipped), or a [`Buffer`] for plain bytes.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the answer of a message",
    note = "add `#[stored]` to a type of your own"
)]
pub trait Answer: Sized {
    /// Reads the target's response. An error makes a dead letter.
    fn read(bytes: &[u8]) -> Result<Self, String>;
}

#[diagnostic::do_not_recommend]
impl<T: Data + 'static> Answer for T {
    fn read(bytes: &[u8]) -> Result<Self, String> {
        // A newer handler may answer where this version expects nothing.
        let bytes = if TypeId::of::<T>() == TypeId::of::<()>() { b"null" } else { bytes };
        serde_json::from_slice(bytes).map_err(|error| json::problem(&error))
    }
}

impl Answer for http::Response {
    fn read(bytes: &[u8]) -> Result<Self, String> {
        Self::decode(bytes)
    }
}

impl Answer for Buffer {
    fn read(bytes: &[u8]) -> Result<Self, String> {
        Ok(bytes.into())
    }
}

impl http::Response {
    /// Reads the body as JSON, after any byte-order mark.
    pub fn json<T: serde::de::DeserializeOwned>(&self) -> super::Result<T> {
        let body = self.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&self.body);
        serde_json::from_slice(body).map_err(|error| {
            let message = format!("the response's body cannot be read: {}", json::problem(&error));
            super::Error::new(super::ErrorKind::Internal, message)
        })
    }
}

/// The running callback's outcome, with its answer read.
pub fn typed_outcome<T: Answer>() -> Result<Outcome<T>, Failure> {
    let unreadable = |problem| {
        let method = call::with(|call| call.method.to_owned());
        Failure::new(
            codes::UNREADABLE,
            format!("the callback {method} cannot read its answer: {problem}"),
        )
    };
    Ok(match callback::outcome() {
        Outcome::Done(answer) => {
            Outcome::Done(answer.as_deref().map(T::read).transpose().map_err(unreadable)?)
        }
        Outcome::Refused(refused) => Outcome::Refused(refused),
        Outcome::Unknown(reason) => Outcome::Unknown(reason),
    })
}

/// Marks a message without a callback.
pub struct NoReply;

/// Marks one whose callback takes an `Outcome<T>`.
pub struct Reply<T>(PhantomData<T>);

/// A mark that suits the answer `T`.
#[diagnostic::on_unimplemented(message = "the callback must take `Outcome<{T}>`")]
pub trait Takes<T> {
    /// Nothing, or a workflow's step.
    type Sent;
    /// Sends a message.
    fn post(message: Post<'_>) -> Self::Sent;
    /// Sends a request to an endpoint.
    fn request(endpoint: &str, request: &http::Request, reply: Option<&[u8]>) -> Self::Sent;
}

/// The mark of a method's message, which nothing awaits.
pub trait Posted: Takes<Self::Answer, Sent = ()> {
    /// The answer that its callback takes.
    type Answer;
}

impl Posted for NoReply {
    type Answer = ();
}

impl<T> Posted for Reply<T> {
    type Answer = T;
}

macro_rules! posted {
    ($($mark:ty),*) => {$(
        impl<T> Takes<T> for $mark {
            type Sent = ();

            fn post(message: Post<'_>) {
                post(message).unwrap_or_else(fail);
            }

            fn request(endpoint: &str, request: &http::Request, reply: Option<&[u8]>) {
                post_http(endpoint, request, reply, None).unwrap_or_else(fail);
            }
        }
    )*};
}

posted!(NoReply, Reply<T>);

/// A method with the signature of a callback. `S` tells the signatures apart.
#[diagnostic::on_unimplemented(
    message = "this is no callback",
    note = "name a method such as `#[callback] fn paid(&mut self, cx: &Cx, outcome: Outcome<()>, sum: u64)`"
)]
pub trait Callback<S>: 'static {
    /// Its object's type.
    type Owner: Methods;
    /// The `T` of its outcome.
    type Answer;
    /// Its further arguments: `()`, one value, or a tuple.
    type Arguments;
    /// Writes them under these names.
    fn write(
        arguments: Self::Arguments,
        names: &[&str],
        writer: &mut Writer,
    ) -> Result<(), Failure>;
}

macro_rules! callbacks {
    ($([$($list:tt)*])*) => {$(
        callbacks!(@ [] $($list)*);
        callbacks!(@ [Cx] $($list)*);
    )*};
    (@ [$($cx:ty)?] $($place:literal $value:ident $kind:ident),*) => {
        #[allow(unused_parens)]
        #[diagnostic::do_not_recommend]
        impl<M, O, T, R, $($kind: Data),*> Callback<(O, T, R, ($($cx,)?), ($($kind,)*))> for M
        where
            M: Fn(&mut O, $(&$cx,)? Outcome<T>, $($kind),*) -> R + 'static,
            O: Methods,
        {
            type Owner = O;
            type Answer = T;
            type Arguments = ($($kind),*);

            fn write(
                ($($value),*): Self::Arguments,
                _names: &[&str],
                _writer: &mut Writer,
            ) -> Result<(), Failure> {
                $(_writer.stored(_names[$place], &$value)?;)*
                Ok(())
            }
        }
    };
}

callbacks!([] [0 a A] [0 a A, 1 b B] [0 a A, 1 b B, 2 c C] [0 a A, 1 b B, 2 c C, 3 d D]);

/// A callback's name and arguments, as its row holds them.
pub(super) fn command<S, M: Callback<S>>(arguments: M::Arguments) -> Result<Vec<u8>, Failure> {
    let is_own = call::with(|call| call.is_of::<M::Owner>());
    let method = M::Owner::callback(TypeId::of::<M>()).filter(|_| is_own).ok_or_else(|| {
        let message = format!(
            "`reply` takes a `#[callback]` method of the sending type, not {}",
            type_name::<M>()
        );
        Failure::new(codes::UNWRITABLE, message)
    })?;
    let mut writer = Writer::new(method.name);
    M::write(arguments, method.arguments, &mut writer)?;
    Ok(writer.finish())
}
