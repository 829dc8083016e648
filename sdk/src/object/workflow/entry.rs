//! The stored form of a step.

use serde::{Deserialize, Serialize};

use super::journal::is_default;
use crate::mail::{Outcome, Refused};
use crate::object::{json::shown, post::Bytes};

#[derive(Clone, Copy, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Call,
    Http,
    Sleep,
    Signal,
    Patch,
    /// No step. An older SDK quotes this name in its error.
    #[serde(rename = "this run needs a plugin that was built with SDK 0.3 or later")]
    Seal,
    #[serde(rename = "this run needs a plugin that was built with SDK 0.4 or later")]
    NewerSeal,
}

#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    /// An object's key, an endpoint, or the name of a signal or a patch.
    pub(super) target: String,
    pub(super) method: String,
    /// The fingerprint of its message.
    pub(super) hash: u32,
    /// That of the code which began it, or 0 from an older SDK.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) code: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_child: bool,
    /// Whether it has been asked to stop, or been handed over at a restart.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_stopped: bool,
    /// Whether its signal is a [question](super::questions).
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_asked: bool,
    /// Whether its child is known not to have begun.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) lacks_child: bool,
    pub(super) started_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) due_ms: Option<u64>,
    /// The time of its outcome, and the outcome.
    pub(super) end: Option<(u64, Ending)>,
    /// Whether the outcome's data has a row of its own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_long: bool,
    /// The layout of a child's result that SDK 0.3.0 has put into such a row, once a step has passed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) data_layout: Option<u32>,
    /// The last response to a request whose outcome is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_response: Option<Data>,
    /// What its signal adds to the source of the run's random numbers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) salt: u32,
    /// Its attempts, and the error of the last that failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tried: Option<(u32, String)>,
}

/// Bytes, which become text only if they are stored within JSON.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(from = "Bytes", into = "Bytes")]
pub(super) struct Data(pub(super) Vec<u8>);

impl From<Bytes> for Data {
    fn from(bytes: Bytes) -> Self {
        Self(bytes.into_vec())
    }
}

impl From<Data> for Bytes {
    fn from(data: Data) -> Self {
        String::from_utf8(data.0).map_or_else(|error| Self::new(error.as_bytes()), Self::Text)
    }
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Ending {
    /// A signal has no data after its time-out.
    Done(Option<Data>),
    Refused(u32, Data),
    Unknown(String),
    Cancelled,
}

impl From<Outcome> for Ending {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Done(answer) => Self::Done(answer.map(Data)),
            Outcome::Refused(Refused { code, data }) => Self::Refused(code, Data(data)),
            Outcome::Unknown(reason) => Self::Unknown(reason),
        }
    }
}

impl Ending {
    pub(super) fn done(json: impl Into<Vec<u8>>) -> Self {
        Self::Done(Some(Data(json.into())))
    }

    /// That of a wait whose time has come.
    pub(super) fn due(kind: Kind) -> Self {
        if kind == Kind::Signal { Self::Done(None) } else { Self::done("null") }
    }

    /// `None` for a cancelled step.
    pub(super) fn into_outcome(self) -> Option<Outcome> {
        Some(match self {
            Self::Done(answer) => Outcome::Done(answer.map(|data| data.0)),
            Self::Refused(code, Data(data)) => Outcome::Refused(Refused { code, data }),
            Self::Unknown(reason) => Outcome::Unknown(reason),
            Self::Cancelled => return None,
        })
    }
}

impl Entry {
    pub(super) fn new(kind: Kind, target: &str) -> Self {
        let (method, hash, code, is_child, started_ms, due_ms) = Default::default();
        let (end, is_long, last_response, tried) = Default::default();
        Self {
            kind,
            target: target.to_owned(),
            method,
            hash,
            code,
            is_child,
            is_stopped: false,
            is_asked: false,
            lacks_child: false,
            started_ms,
            due_ms,
            end,
            is_long,
            data_layout: None,
            last_response,
            salt: 0,
            tried,
        }
    }

    pub(super) fn is_pending(&self) -> bool {
        self.end.is_none() && self.kind != Kind::Patch
    }

    /// Whether it can be given up, since nothing was sent for it.
    pub(super) fn is_wait(&self) -> bool {
        matches!(self.kind, Kind::Sleep | Kind::Signal)
    }

    /// Whether a wait with a time may have ended at that time, or may yet.
    pub(super) fn may_time_out(&self) -> bool {
        match &self.end {
            Some((ended_ms, Ending::Done(_))) if self.kind == Kind::Sleep => {
                Some(*ended_ms) >= self.due_ms
            }
            Some((_, ending)) => matches!(ending, Ending::Done(None)),
            None => true,
        }
    }

    /// Whether an older SDK would take it for another step: a time-out for a signal, for one.
    pub(super) fn is_new_kind(&self) -> bool {
        match self.kind {
            Kind::Signal => self.due_ms.is_some(),
            Kind::Sleep => !self.method.is_empty(),
            _ => self.is_child,
        }
    }

    pub(super) fn data(&mut self) -> Option<&mut Vec<u8>> {
        match &mut self.end {
            Some((_, Ending::Done(Some(Data(data))) | Ending::Refused(_, Data(data)))) => {
                Some(data)
            }
            _ => None,
        }
    }

    pub(super) fn is_like(&self, other: &Self) -> bool {
        (self.kind, &self.target, &self.method, self.is_child)
            == (other.kind, &other.target, &other.method, other.is_child)
    }

    /// The same for steps that are alike.
    pub(super) fn likeness(&self) -> u64 {
        let parts = [&[self.kind as u8], self.target.as_bytes(), &[0xff], self.method.as_bytes()];
        hash(parts.into_iter().flatten())
    }

    /// It leaves out keys and paths, so that the runs which break alike are counted together.
    pub(super) fn describe(&self) -> String {
        match self.kind {
            Kind::Call if self.is_child => format!("a child of the workflow {:?}", self.method),
            Kind::Call => format!("a call of {:?}", self.method),
            Kind::Http => format!("a request to {:?}", self.target),
            Kind::Sleep if self.method.is_empty() => "a sleep".to_owned(),
            Kind::Sleep => "a wait for a condition".to_owned(),
            Kind::Signal => format!("a wait for the signal {:?}", shown(&self.target)),
            Kind::Patch | Kind::Seal | Kind::NewerSeal => {
                format!("the patch {:?}", shown(&self.target))
            }
        }
    }

    /// The part that [`Self::describe`] leaves out.
    pub(super) fn detail(&self) -> &str {
        if self.kind == Kind::Http { &self.method } else { &self.target }
    }

    pub(super) fn size(&self) -> usize {
        let outcome = match &self.end {
            Some((_, Ending::Done(Some(data)) | Ending::Refused(_, data))) => data.0.len(),
            _ => self.last_response.as_ref().map_or(0, |data| data.0.len()),
        };
        self.target.len() + self.method.len() + outcome
    }
}

/// FNV-1a.
fn hash<'a>(bytes: impl IntoIterator<Item = &'a u8>) -> u64 {
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.into_iter().fold(0xcbf2_9ce4_8422_2325, mix)
}

/// The sum of the hashes of a message's key and of its payload's members. Their order does not count, since a
/// `HashMap` is written in another one each time.
pub(super) fn fingerprint(key: &[u8], payload: &[u8]) -> u32 {
    let members = payload.split(|byte| matches!(byte, b',' | b'{' | b'}' | b'[' | b']'));
    let hashes = members.chain([key]).map(hash);
    // Squared, or changes in the last bytes of two members could cancel out.
    hashes.fold(0, |sum, hash| sum.wrapping_add((hash.wrapping_mul(hash) >> 32) as u32))
}
