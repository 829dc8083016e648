//! A call's result and effects, and the comparison of two outcomes.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::workflows::{Decision, TURN_BEGINS, TURN_HOLDS, compared_row};
use super::{Call, Entry};
use crate::codes;

/// A node cuts a failure's message to this length, and a test host does not.
const MAX_MESSAGE_LEN: usize = 4 << 10;
/// The codes with which the SDK reports a fault of the plugin or of its data.
pub const FAULT_CODES: [u32; 3] = [codes::OBJECT + 500, codes::UNREADABLE, codes::UNWRITABLE];
/// The code of a full outbox, for which a timer only waits.
pub const NO_ROOM_CODE: u32 = codes::OBJECT + 429;

/// A call's result and effects. Queries and failed calls have no effects.
///
/// `==` is exact, which suits two runs of one module. [`differences`](Self::differences) compares two versions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The result.
    pub ending: Ending,
    /// The keys that it wrote, without their slot. `None` is a delete.
    pub writes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The topics and data of its events, in order.
    pub events: Vec<(Vec<u8>, Vec<u8>)>,
    /// The messages and HTTP calls that the outbox accepted, in order.
    pub messages: Vec<Message>,
    /// The earliest wake that it asked for.
    pub wake_ms: Option<u64>,
    /// Set if the rows were first migrated to another layout: the writes and the wake time are then not compared.
    pub has_incomparable_writes: bool,
    /// Set by [`judged`](Self::judged) if its answer or refusal is a fault for its kind of call.
    pub is_stuck: bool,
}

/// The result of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It succeeded, with this response.
    Answer(Vec<u8>),
    /// The plugin refused it.
    Refusal {
        /// The plugin's code.
        code: u32,
        /// The plugin's message.
        message: String,
    },
    /// The plugin crashed, or exceeded a limit.
    Fault {
        /// The cause.
        kind: FaultKind,
        /// The panic's or the host's message.
        message: String,
    },
}

impl Default for Ending {
    fn default() -> Self {
        Self::Answer(Vec::new())
    }
}

impl Ending {
    fn agrees_with(&self, other: &Self) -> bool {
        fn cut(message: &str) -> &str {
            &message[..message.floor_char_boundary(MAX_MESSAGE_LEN)]
        }
        match (self, other) {
            (Self::Refusal { code, message }, Self::Refusal { code: other, message: said }) => {
                code == other && cut(message) == cut(said)
            }
            (Self::Answer(answer), Self::Answer(other)) if answer != other => {
                Decision::read(answer).is_some_and(|own| Some(own) == Decision::read(other))
            }
            _ => self == other,
        }
    }

    /// Compares the endings of two calls that both have a fault.
    fn is_fault_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Fault { kind, .. }, Self::Fault { kind: other, .. }) => kind == other,
            (Self::Refusal { code, .. }, Self::Refusal { code: other, .. }) => code == other,
            (Self::Answer(_), Self::Answer(_)) => true,
            _ => false,
        }
    }
}

/// The cause of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A panic, or an exception that was not caught.
    Panic,
    /// An illegal instruction or memory access.
    Trap,
    /// The fuel limit was exceeded.
    OutOfFuel,
    /// The memory limit was exceeded.
    MemoryLimit,
    /// The call stack was exhausted.
    CallDepth,
    /// The plugin broke a rule of the ABI.
    BadCall,
}

impl FaultKind {
    pub(super) const ALL: [Self; 6] = [
        Self::Panic,
        Self::Trap,
        Self::OutOfFuel,
        Self::MemoryLimit,
        Self::CallDepth,
        Self::BadCall,
    ];

    /// Its name in a record, such as `out-of-fuel`.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Panic => "panic",
            Self::Trap => "trap",
            Self::OutOfFuel => "out-of-fuel",
            Self::MemoryLimit => "memory-limit",
            Self::CallDepth => "call-depth",
            Self::BadCall => "bad-call",
        }
    }
}

/// The arguments of an accepted `send`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// 0 for the own keyspace, 1 for another, 2 for an endpoint.
    pub kind: u32,
    /// The destination's name; empty for the own keyspace.
    pub to: String,
    /// The target's routing key, or the request's method and path.
    pub key: Vec<u8>,
    /// The target's command, or the request's headers and body.
    pub payload: Vec<u8>,
    /// The sending key.
    pub from: Vec<u8>,
    /// Empty without a callback.
    pub token: Vec<u8>,
}

impl Message {
    /// The payload without the message's cause, which the SDK writes as white space after JSON.
    #[must_use]
    pub fn content(&self) -> &[u8] {
        let json = self.payload.trim_ascii_end();
        if self.kind == 0 && json.ends_with(b"}") { json } else { &self.payload }
    }

    fn compared(&self) -> (u32, [&[u8]; 5]) {
        (self.kind, [self.to.as_bytes(), &self.key, self.content(), &self.from, &self.token])
    }
}

/// The parts in which two outcomes differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Differences {
    /// The responses or refusals.
    pub answers: bool,
    /// The written rows, or the wake times.
    pub writes: bool,
    /// The events.
    pub events: bool,
    /// The messages and HTTP calls.
    pub messages: bool,
    /// Only one call faults, or their faults differ. No other part is then set.
    pub faults: bool,
}

impl Differences {
    /// Whether the outcomes agree.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// The names of the parts that differ, such as `["answers", "writes"]`.
    #[must_use]
    pub fn names(self) -> Vec<&'static str> {
        let parts = [
            (self.answers, "answers"),
            (self.writes, "writes"),
            (self.events, "events"),
            (self.messages, "messages"),
            (self.faults, "faults"),
        ];
        parts.into_iter().filter_map(|(differs, name)| differs.then_some(name)).collect()
    }
}

impl Outcome {
    /// Marks the faults that depend on the call: a workflow's turn that holds its run, and a refused timer, which has
    /// no caller to tell. A timer that waits for room in the outbox has no fault.
    #[must_use]
    pub fn judged(self, call: &Call) -> Self {
        let is_stuck = match (call.entry, &self.ending) {
            (Entry::Wake, Ending::Refusal { code, .. }) => *code != NO_ROOM_CODE,
            (Entry::Query, Ending::Answer(answer)) => {
                call.input.starts_with(TURN_BEGINS) && answer.starts_with(TURN_HOLDS)
            }
            _ => false,
        };
        Self { is_stuck, ..self }
    }

    /// The kind of its fault. These count as panics: an object's internal error (status 500), a value that the SDK
    /// cannot decode or encode, and the endings that [`judged`](Self::judged) marks. Other refusals are no faults.
    #[must_use]
    pub fn fault(&self) -> Option<FaultKind> {
        match &self.ending {
            Ending::Fault { kind, .. } => Some(*kind),
            Ending::Refusal { code, .. } if FAULT_CODES.contains(code) => Some(FaultKind::Panic),
            _ => self.is_stuck.then_some(FaultKind::Panic),
        }
    }

    /// Whether it ended in a refusal or a fault, without an answer.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        !matches!(self.ending, Ending::Answer(_))
    }

    /// Whether it has a [fault](Self::fault).
    #[must_use]
    pub fn is_fault(&self) -> bool {
        self.fault().is_some()
    }

    /// Compares two outcomes of one call. Whatever only identifies the code is no difference: the hash of the source in
    /// a workflow's steps, and the text of a fault that both have, which holds line numbers. So two
    /// [`Ending::Fault`]s of one kind agree, as do two faults with one code, and two turns that hold their run.
    #[must_use]
    pub fn differences(&self, other: &Self) -> Differences {
        let has_other_ending = !self.ending.agrees_with(&other.ending);
        if self.is_fault() || other.is_fault() {
            let is_shared =
                self.is_fault() && other.is_fault() && self.ending.is_fault_like(&other.ending);
            return Differences {
                faults: has_other_ending && !is_shared,
                ..Differences::default()
            };
        }
        let is_comparable = !self.has_incomparable_writes && !other.has_incomparable_writes;
        let own_messages = self.messages.iter().map(Message::compared);
        let has_other_rows = self.compared_writes().ne(other.compared_writes());
        Differences {
            answers: has_other_ending,
            writes: is_comparable && (has_other_rows || self.wake_ms != other.wake_ms),
            events: self.events != other.events,
            messages: own_messages.ne(other.messages.iter().map(Message::compared)),
            faults: false,
        }
    }

    fn compared_writes(&self) -> impl Iterator<Item = (&Vec<u8>, Option<Cow<'_, [u8]>>)> {
        let writes = self.writes.iter();
        writes.map(|(key, value)| (key, value.as_deref().map(|value| compared_row(key, value))))
    }

    /// Whether a replay with this outcome passes: it does not fault, and it either mends a recorded fault or agrees
    /// with the recorded outcome.
    #[must_use]
    pub fn passes(&self, recorded: &Self) -> bool {
        !self.is_fault() && (recorded.is_fault() || self.differences(recorded).is_empty())
    }
}
