//! The record of the import `origin`: a message's sender, or a callback's outcome.

use crate::{Failure, http};

const OWN_KEYSPACE: u8 = 1;
const OTHER_KEYSPACE: u8 = 2;
const CALLBACK: u8 = 3;
const DROPPED: u8 = 4;

const DONE: u8 = 0;
const ANSWER_NOT_KEPT: u8 = 1;
const REFUSED: u8 = 2;
const UNKNOWN: u8 = 3;
/// Its code is the length of the reason, which the response follows.
const UNKNOWN_AFTER_RESPONSE: u8 = 4;

/// The cause of a command that no client sent.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Origin {
    /// The command is a message.
    Message(Sender),
    /// A message of this key has ended. The command is empty, and its failure makes a dead letter.
    Callback {
        /// The message's token.
        token: Vec<u8>,
        /// Its end.
        outcome: Outcome,
    },
    /// An operator dropped a dead letter whose callback had failed: remove the rows kept for it. The command
    /// is empty, and its failure is ignored.
    Dropped {
        /// The message's token.
        token: Vec<u8>,
    },
}

/// The sender of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sender {
    /// `None` for the plugin's own keyspace.
    pub keyspace: Option<String>,
    /// The sending key. It does not tell an object's type.
    pub key: Vec<u8>,
}

/// The end of a message or an HTTP call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome<T = Vec<u8>> {
    /// It took effect. The answer is `None` if it exceeded 16 KiB, 256 KiB from an endpoint, or 2 MiB for a workflow's step.
    Done(Option<T>),
    /// It had no effect.
    Refused(Refused),
    /// It may have taken effect, so do not undo it. The text has the reason.
    Unknown(String),
}

/// A target's failure, or an endpoint's final 4xx response. After a request's deadline or its last attempt,
/// it can also be a response that is otherwise retried.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refused {
    /// The failure's code, or the HTTP status.
    pub code: u32,
    /// The failure's message, or the encoded response.
    pub data: Vec<u8>,
}

impl Refused {
    /// The endpoint's response, if one refused.
    #[must_use]
    pub fn response(&self) -> Option<http::Response> {
        http::Response::decode(&self.data).ok().filter(|response| {
            (300..600).contains(&self.code) && u32::from(response.status) == self.code
        })
    }

    /// The target's failure, or one with the endpoint's status.
    #[must_use]
    pub fn failure(&self) -> Failure {
        match self.response() {
            Some(_) => Failure::new(self.code, format!("the endpoint answered {}", self.code)),
            None => Failure::new(self.code, String::from_utf8_lossy(&self.data)),
        }
    }
}

impl From<Failure> for Refused {
    fn from(Failure { code, message }: Failure) -> Self {
        Self { code, data: message.into() }
    }
}

/// The code, the token and the data.
fn callback_parts(record: &[u8]) -> Option<(u32, &[u8], &[u8])> {
    let (code, rest) = record.split_first_chunk()?;
    let (len, rest) = rest.split_first_chunk()?;
    let (token, data) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    Some((u32::from_le_bytes(*code), token, data))
}

pub(super) fn last_response(record: &[u8]) -> Option<http::Response> {
    let (code, _, data) =
        callback_parts(record.strip_prefix(&[CALLBACK, UNKNOWN_AFTER_RESPONSE])?)?;
    http::Response::decode(data.get(code as usize..)?).ok()
}

impl Origin {
    pub(super) fn decode(record: &[u8]) -> Option<Self> {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        match *record {
            [kind @ (OWN_KEYSPACE | OTHER_KEYSPACE), len, ref rest @ ..] => {
                let (name, key) = rest.split_at_checked(len.into())?;
                let keyspace = (kind == OTHER_KEYSPACE).then(|| text(name));
                Some(Self::Message(Sender { keyspace, key: key.into() }))
            }
            [CALLBACK, kind, ref rest @ ..] => {
                let (code, token, data) = callback_parts(rest)?;
                let outcome = match kind {
                    DONE => Outcome::Done(Some(data.into())),
                    ANSWER_NOT_KEPT => Outcome::Done(None),
                    REFUSED => Outcome::Refused(Refused { code, data: data.into() }),
                    UNKNOWN_AFTER_RESPONSE => Outcome::Unknown(text(data.get(..code as usize)?)),
                    UNKNOWN | 5.. => Outcome::Unknown(text(data)),
                };
                Some(Self::Callback { token: token.into(), outcome })
            }
            [DROPPED, ref token @ ..] => Some(Self::Dropped { token: token.into() }),
            _ => None,
        }
    }

    #[cfg(not(target_arch = "wasm32"))]
    pub(crate) fn encode(&self, last_response: Option<&http::Response>) -> Vec<u8> {
        match self {
            Self::Message(Sender { keyspace: None, key }) => {
                [&[OWN_KEYSPACE, 0], &key[..]].concat()
            }
            Self::Message(Sender { keyspace: Some(name), key }) => {
                [&[OTHER_KEYSPACE, name.len() as u8], name.as_bytes(), key].concat()
            }
            Self::Dropped { token } => [&[DROPPED], &token[..]].concat(),
            Self::Callback { token, outcome } => {
                let last = last_response.map(http::Response::encode);
                let (kind, code, data): (_, u32, &[u8]) = match outcome {
                    Outcome::Done(Some(answer)) => (DONE, 0, answer),
                    Outcome::Done(None) => (ANSWER_NOT_KEPT, 0, &[]),
                    Outcome::Refused(Refused { code, data }) => (REFUSED, *code, data),
                    Outcome::Unknown(reason) => match &last {
                        Some(last) => (
                            UNKNOWN_AFTER_RESPONSE,
                            reason.len() as u32,
                            &[reason.as_bytes(), last].concat(),
                        ),
                        None => (UNKNOWN, 0, reason.as_bytes()),
                    },
                };
                let len = token.len() as u32;
                [&[CALLBACK, kind][..], &code.to_le_bytes(), &len.to_le_bytes(), token, data]
                    .concat()
            }
        }
    }
}
