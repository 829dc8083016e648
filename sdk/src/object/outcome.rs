//! Turns the value that a method returns into a response or a failure.

use serde_json::Value;

use super::{Error, ErrorKind, Refusal, Result, json, machine::Data};
use crate::{Failure, Response};

/// A type that a method returns. `#[methods]` finds the parameters with a [`Probe`](super::probe::Probe).
pub trait Returned<const IS_RESULT: bool, const IS_TAGGED: bool> {
    /// The type as a `Result`.
    type Outcome;
    /// Converts it.
    fn outcome(self) -> Self::Outcome;
}

impl<T> Returned<false, false> for T {
    type Outcome = Result<T>;

    fn outcome(self) -> Result<T> {
        Ok(self)
    }
}

impl<T> Returned<true, false> for T {
    type Outcome = T;

    fn outcome(self) -> T {
        self
    }
}

/// An alias of a `Result` whose error is data. The callers of released plugins expect `{"Ok": ..}`.
impl<T, E: Data> Returned<true, true> for Result<T, E> {
    type Outcome = Result<Self>;

    fn outcome(self) -> Result<Self> {
        let Err(error) = &self else { return Ok(self) };
        let message = match serde_json::to_value(error) {
            Ok(Value::String(text)) => text,
            Ok(other) => other.to_string(),
            Err(error) => error.to_string(),
        };
        Err(Error::new(ErrorKind::Precondition, message))
    }
}

/// A method's result as a `Result`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the result of a method",
    note = "return a `Result`, or a type that can be passed as JSON"
)]
pub trait Outcome {
    /// The type of a success.
    type Value: Data;
    /// The type of a failure.
    type Error: Refusal;
    /// The response or the failure.
    fn respond(self) -> Result<Response, Failure>;
}

impl<T: Data, E: Refusal> Outcome for Result<T, E> {
    type Value = T;
    type Error = E;

    fn respond(self) -> Result<Response, Failure> {
        let mut bytes = crate::Buffer::new();
        json::write_sent(&mut bytes, "the result", &self.map_err(Into::<Error>::into)?)?;
        Ok(bytes.into())
    }
}
