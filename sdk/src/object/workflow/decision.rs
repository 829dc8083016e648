//! The result of a turn. The function only reads; a command [stores](super::commit) what it has decided.

use serde::{Deserialize, Serialize};

use super::earlier::Stop;
use super::entry::Entry;
use super::journal::{Counts, Problem, is_default};
use super::store::parse;
use crate::object::{json, post::Target};
use crate::{Failure, codes};

/// The end of a workflow's function.
#[derive(Deserialize, Serialize)]
pub enum End {
    /// It returned this JSON.
    Done(String),
    /// It returned or threw an error.
    Failed {
        /// The error's name for programs.
        name: String,
        /// Its text.
        message: String,
    },
    /// It begins again with these arguments.
    Restart(String),
}

/// Why the function has seen a step's outcome.
#[derive(Clone, Copy, Deserialize, PartialEq, Serialize)]
pub(super) enum Seen {
    /// It was the next in the order.
    Answer,
    /// The step takes the oldest signal of its name.
    Signal,
    Due,
    Cancelled,
}

#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Letter {
    /// The step that gets its outcome.
    pub(super) step: Option<usize>,
    pub(super) to: Target,
    /// Its key, payload and cause. They follow the decision's JSON, which would have to escape them.
    #[serde(skip)]
    pub(super) parts: [Vec<u8>; 3],
}

#[derive(Default, Deserialize, Serialize)]
pub(super) struct Decision {
    /// The journal's nonce and counts at the turn's beginning.
    pub(super) base: u64,
    pub(super) counts: Counts,
    pub(super) nonce: u64,
    pub(super) now_ms: u64,
    /// The new steps. One that has an ending joins the order for the next turn.
    pub(super) steps: Vec<Entry>,
    pub(super) letters: Vec<Letter>,
    pub(super) seen: Vec<(usize, Seen)>,
    /// The ids of questions, with their answers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) answers: Vec<(u64, End)>,
    /// The waits whose condition has become true.
    pub(super) released: Vec<usize>,
    /// The calls that are to stop.
    pub(super) recalled: Vec<usize>,
    /// The calls that a restart leaves under way, and how many from earlier restarts are to stop.
    pub(super) left: Vec<(usize, Stop)>,
    pub(super) stops_earlier: usize,
    /// These two are those of [`Turns`](super::journal::Turns).
    pub(super) rounds: usize,
    pub(super) restarted_at: Option<usize>,
    /// The run's error, if its end is that of a cancelled run.
    pub(super) cancelled: Option<Problem>,
    /// The end of the first sleep.
    pub(super) due_ms: Option<u64>,
    pub(super) is_calling: bool,
    /// Whether the function has drawn a random number after a signal.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_salted: bool,
    /// Whether steps are left for the next decision.
    pub(super) is_cut: bool,
    /// Whether the run needs another turn, even without a new input.
    pub(super) has_more: bool,
    pub(super) end: Option<End>,
    /// The position in the order from which the run would be resumed after a failure.
    pub(super) resume_from: usize,
}

impl Decision {
    /// Whether it may stop requests, of which the node has to know.
    pub(super) fn recalls(&self) -> bool {
        !self.recalled.is_empty() || self.stops_earlier > 0
    }

    /// Adds its parts, each after its length.
    pub(super) fn encode(&self, bytes: &mut Vec<u8>) -> Result<(), Failure> {
        let mut head = Vec::new();
        json::write(&mut head, "the decision", self)?;
        for part in [&head].into_iter().chain(self.letters.iter().flat_map(|it| &it.parts)) {
            bytes.extend((part.len() as u32).to_le_bytes());
            bytes.extend_from_slice(part);
        }
        Ok(())
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Result<Self, Failure> {
        let mut next = || {
            let len = bytes.split_off(..4).and_then(<[u8]>::first_chunk);
            let part = len.and_then(|len| bytes.split_off(..u32::from_le_bytes(*len) as usize));
            part.ok_or_else(|| Failure::new(codes::MALFORMED, "the decision is cut short"))
        };
        let mut decision: Self = parse(next()?)?;
        for part in decision.letters.iter_mut().flat_map(|letter| &mut letter.parts) {
            *part = next()?.to_vec();
        }
        Ok(decision)
    }
}
