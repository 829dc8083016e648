//! The errors of methods. A [`Failure`] carries one as the code `OBJECT + status` and the message
//! `name: text`.

use std::borrow::Cow;
use std::fmt;

use super::workflow::bugs::Witness;
use crate::{Failure, codes};

/// The result of a method that can refuse.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// The kind of an [`Error`], which decides its HTTP and gRPC status. Clients retry none of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument is wrong in any state: 400, `INVALID_ARGUMENT`.
    Invalid = 400,
    /// The caller may not do this: 403, `PERMISSION_DENIED`.
    Forbidden = 403,
    /// The call names something that does not exist: 404, `NOT_FOUND`.
    NotFound = 404,
    /// Something exists already, or is taken: 409, `ALREADY_EXISTS`.
    Conflict = 409,
    /// The object is not in the state that the call requires: 412, `FAILED_PRECONDITION`.
    Precondition = 412,
    /// A fault of the plugin or its data: 500, `INTERNAL`.
    Internal = 500,
    /// A bound is reached for now, as with a full outbox: 429, `RESOURCE_EXHAUSTED`.
    Exhausted = 429,
}

impl ErrorKind {
    const ALL: [Self; 7] = [
        Self::Invalid,
        Self::Forbidden,
        Self::NotFound,
        Self::Conflict,
        Self::Precondition,
        Self::Internal,
        Self::Exhausted,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::Invalid => "invalid",
            Self::Forbidden => "forbidden",
            Self::NotFound => "not_found",
            Self::Conflict => "conflict",
            Self::Precondition => "precondition",
            Self::Internal => "internal",
            Self::Exhausted => "exhausted",
        }
    }
}

/// A refusal by a method. The call's writes, timers, events and messages are dropped.
#[derive(Clone)]
pub struct Error {
    kind: ErrorKind,
    name: Cow<'static, str>,
    message: String,
    _witness: Witness,
}

impl PartialEq for Error {
    fn eq(&self, other: &Self) -> bool {
        (self.kind, &self.name, &self.message) == (other.kind, &other.name, &other.message)
    }
}

impl Eq for Error {}

impl fmt::Debug for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut members = formatter.debug_struct("Error");
        members.field("kind", &self.kind).field("name", &self.name);
        members.field("message", &self.message).finish()
    }
}

impl Error {
    /// An error that is named after its kind, such as `not_found`.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let mut error = Self::named(kind, kind.name(), message);
        if kind == ErrorKind::Internal {
            error._witness = Witness::of(&error.message);
        }
        error
    }

    #[doc(hidden)]
    pub fn named(kind: ErrorKind, name: &'static str, message: impl Into<String>) -> Self {
        Self { kind, name: name.into(), message: message.into(), _witness: Witness::default() }
    }

    /// Its kind.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Its name for programs: that of its kind, or of a [`Refusal`]'s variant in snake case.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its text for people.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }
}

impl From<ErrorKind> for Error {
    fn from(kind: ErrorKind) -> Self {
        Self::new(kind, kind.name().replace('_', " "))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::new(codes::OBJECT + error.kind as u32, error.to_string())
    }
}

impl From<Failure> for Error {
    fn from(Failure { code, message }: Failure) -> Self {
        let kind = ErrorKind::ALL.into_iter().find(|kind| codes::OBJECT + *kind as u32 == code);
        match kind.zip(message.split_once(": ")) {
            Some((kind, (name, text))) => {
                Self { name: name.to_owned().into(), ..Self::named(kind, "", text) }
            }
            None if code == codes::TOO_LONG => Self::named(ErrorKind::Invalid, "too_long", message),
            None => Self::named(ErrorKind::Internal, ErrorKind::Internal.name(), message),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.name, self.message)
    }
}

impl std::error::Error for Error {}

/// The error type of a method: [`Error`], or an enum with `#[derive(Refusal)]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the error of a method",
    note = "return `Result<T>`, or add `#[derive(Refusal)]` to an enum of your own"
)]
pub trait Refusal: Into<Error> {
    /// The name, kind and documentation of each variant, for the interface.
    const VARIANTS: &[(&str, ErrorKind, &str)] = &[];
}

impl Refusal for Error {}
impl Refusal for ErrorKind {}

/// Returns an error unless a condition holds: `ensure!(left > 0, Conflict, "{show} is sold out")`, or
/// `ensure!(left > 0, Booking::SoldOut)` with a [`Refusal`].
#[macro_export]
macro_rules! ensure {
    ($condition:expr, $kind:expr, $($text:tt)+) => {
        $crate::ensure!($condition, $crate::object::Error::new($kind, ::std::format!($($text)+)))
    };
    ($condition:expr, $error:expr $(,)?) => {
        let holds: bool = $condition;
        if !holds {
            return ::core::result::Result::Err(::core::convert::Into::into($error));
        }
    };
}
