//! The stored form of a run.
//!
//! - Steps are numbered in the order in which the function began them.
//! - `order` has each step that has an outcome, once, in the order in which the function sees them.
//! - Both only grow, until a restart begins a new journal with another `id`.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::http::Response;
use crate::mail::{Outcome, Refused};
use crate::object::{json::shown, post::Bytes};
use crate::{QueryContext, entropy};

/// Every outcome replays all earlier ones, so these bound the fuel of a command.
pub(super) const MAX_STEPS: usize = 200;
pub(super) const MAX_BYTES: usize = 256 * 1024;
/// Calls that are under way may answer beyond `MAX_BYTES`. Past this, only short answers are kept.
const MAX_KEPT_BYTES: usize = 2 * MAX_BYTES;
const SHORT_ANSWER_BYTES: usize = 1024;
/// The time for which an ended run is kept: 7 days.
const KEPT_MS: u64 = 7 * 86_400_000;
pub(super) const CANCELLED: &str = "cancelled";

/// The state of a run.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "RunStatus")]
#[non_exhaustive]
pub enum Status {
    /// It waits for a step.
    Running,
    /// It returned a result.
    Done,
    /// It returned an error.
    Failed,
    /// A cancellation ended it.
    Cancelled,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct Problem {
    pub(super) name: String,
    pub(super) message: String,
}

/// The part of a run that lists show. The host reads its `status`, which must come first.
#[derive(Clone, Deserialize, PartialEq, Serialize)]
pub(super) struct Summary {
    pub(super) status: Status,
    pub(super) workflow: String,
    pub(super) cancelling: bool,
    pub(super) started_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ended_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<Problem>,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Journal {
    pub(super) summary: Summary,
    /// Part of its callbacks' tokens, so that a later run of this name gets none of its answers.
    pub(super) id: u64,
    /// The source of its random numbers. No query shows it.
    pub(super) seed: [u64; 4],
    /// The time of its start, or of its last restart.
    pub(super) began_ms: u64,
    pub(super) arguments: Box<RawValue>,
    pub(super) steps: Vec<Entry>,
    pub(super) order: Vec<usize>,
    /// The names and JSON values of the signals that no step has taken, oldest first.
    pub(super) signals: Vec<(String, String)>,
    /// Whether a cancellation has yet to reject a step.
    pub(super) owes_cancel: bool,
    pub(super) result: Option<Box<RawValue>>,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Call,
    Http,
    Sleep,
    Signal,
    Patch,
}

/// A recorded step.
#[derive(Deserialize, Serialize)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    /// An object's key, an endpoint, or the name of a signal or a patch.
    pub(super) target: String,
    pub(super) method: String,
    /// The fingerprint of its message.
    pub(super) hash: u32,
    pub(super) started_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) due_ms: Option<u64>,
    /// The time of its outcome, and the outcome.
    pub(super) end: Option<(u64, Ending)>,
    /// The last response to a request whose outcome is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_response: Option<Bytes>,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Ending {
    Done(Option<Bytes>),
    Refused(u32, Bytes),
    Unknown(String),
    Cancelled,
}

impl Ending {
    pub(super) fn done(json: impl Into<String>) -> Self {
        Self::Done(Some(Bytes::Text(json.into())))
    }

    /// `None` for a cancelled step.
    pub(super) fn outcome(&self) -> Option<Outcome> {
        Some(match self.clone() {
            Self::Done(answer) => Outcome::Done(answer.map(Bytes::into_vec)),
            Self::Refused(code, data) => Outcome::Refused(Refused { code, data: data.into_vec() }),
            Self::Unknown(reason) => Outcome::Unknown(reason),
            Self::Cancelled => return None,
        })
    }
}

impl Entry {
    pub(super) fn new(kind: Kind, target: &str) -> Self {
        let (target, method) = (target.to_owned(), String::new());
        let (due_ms, end, last_response) = Default::default();
        Self { kind, target, method, hash: 0, started_ms: 0, due_ms, end, last_response }
    }

    pub(super) fn is_pending(&self) -> bool {
        self.end.is_none() && self.kind != Kind::Patch
    }

    /// Whether it can be given up, since nothing was sent for it.
    pub(super) fn is_wait(&self) -> bool {
        matches!(self.kind, Kind::Sleep | Kind::Signal)
    }

    /// It leaves out keys and paths, so that the runs which break alike are counted together.
    pub(super) fn describe(&self) -> String {
        match self.kind {
            Kind::Call => format!("a call of {:?}", self.method),
            Kind::Http => format!("a request to {:?}", self.target),
            Kind::Sleep => "a sleep".to_owned(),
            Kind::Signal => format!("a wait for the signal {:?}", shown(&self.target)),
            Kind::Patch => format!("the patch {:?}", shown(&self.target)),
        }
    }

    fn size(&self) -> usize {
        let outcome = match &self.end {
            Some((_, Ending::Done(Some(data)) | Ending::Refused(_, data))) => data.len(),
            _ => self.last_response.as_ref().map_or(0, Bytes::len),
        };
        self.target.len() + self.method.len() + outcome
    }
}

impl Journal {
    pub(super) fn new(
        context: &QueryContext<'_>,
        workflow: &str,
        arguments: Box<RawValue>,
    ) -> Self {
        let (mut random, now_ms) = ([[0; 8]; 5], context.time_ms());
        entropy::fill(context.seed(), context.next_generator().into(), random.as_flattened_mut());
        let [id, seed @ ..] = random.map(u64::from_le_bytes);
        let summary = Summary {
            status: Status::Running,
            workflow: workflow.to_owned(),
            cancelling: false,
            started_ms: now_ms,
            ended_ms: None,
            error: None,
        };
        let (steps, order, signals, owes_cancel, result) = Default::default();
        Self {
            summary,
            id,
            seed,
            began_ms: now_ms,
            arguments,
            steps,
            order,
            signals,
            owes_cancel,
            result,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.summary.status == Status::Running
    }

    pub(super) fn cancel(&mut self) {
        (self.summary.cancelling, self.owes_cancel) = (true, true);
    }

    pub(super) fn size(&self) -> usize {
        self.arguments.get().len() + self.steps.iter().map(Entry::size).sum::<usize>()
    }

    pub(super) fn endings(&self) -> impl Iterator<Item = &Ending> {
        self.steps.iter().filter_map(|entry| Some(&entry.end.as_ref()?.1))
    }

    pub(super) fn settle(&mut self, step: usize, now_ms: u64, ending: Ending) {
        self.steps[step].end = Some((now_ms, ending));
        self.order.push(step);
    }

    fn room(&self) -> usize {
        MAX_KEPT_BYTES.saturating_sub(self.size()).max(SHORT_ANSWER_BYTES)
    }

    /// Without room for it, only its status is kept.
    pub(super) fn keep_last_response(&mut self, step: usize, response: &Response) {
        let whole = Some(response.encode()).filter(|data| data.len() <= self.room());
        let data = whole.unwrap_or_else(|| Response::new(response.status).encode());
        self.steps[step].last_response = Some(Bytes::new(&data));
    }

    /// The seed after a restart. It follows from this one, so that a restore keeps the later causes too.
    pub(super) fn next_seed(&self) -> [u64; 4] {
        let (mut seed, mut random) = ([0; 32], [[0; 8]; 4]);
        seed.copy_from_slice(self.seed.map(u64::to_le_bytes).as_flattened());
        entropy::fill(seed, u64::MAX, random.as_flattened_mut());
        random.map(u64::from_le_bytes)
    }

    /// The cause of a step's message. It counts the steps of the same target and method, since the step's
    /// number and its arguments can differ after a restore.
    pub(super) fn cause(&self, step: usize) -> Vec<u8> {
        let Entry { kind, target, method, .. } = &self.steps[step];
        let is_alike =
            |one: &&Entry| (one.kind, &one.target, &one.method) == (*kind, target, method);
        let earlier = self.steps[..step].iter().filter(is_alike).count() as u64;
        [self.seed.map(u64::to_le_bytes).as_flattened(), &earlier.to_le_bytes(), method.as_bytes()]
            .concat()
    }

    /// Records the outcome of a message.
    pub(super) fn answer(&mut self, step: usize, now_ms: u64, outcome: Outcome) {
        let room = self.room();
        let ending = match outcome {
            Outcome::Done(answer) => {
                Ending::Done(answer.as_deref().filter(|data| data.len() <= room).map(Bytes::new))
            }
            Outcome::Refused(Refused { code, data }) => {
                Ending::Refused(code, Bytes::new(&data[..data.len().min(room)]))
            }
            Outcome::Unknown(reason) => Ending::Unknown(reason),
        };
        self.settle(step, now_ms, ending);
    }

    /// The time and the number of the sleep that ends first.
    pub(super) fn next_sleep(&self) -> Option<(u64, usize)> {
        let pending = self.steps.iter().enumerate().filter(|(_, entry)| entry.is_pending());
        pending.filter_map(|(step, entry)| Some((entry.due_ms?, step))).min()
    }

    /// The time of the run's timer.
    pub(super) fn due_ms(&self) -> Option<u64> {
        match self.summary.ended_ms {
            Some(ended_ms) => Some(ended_ms.saturating_add(KEPT_MS)),
            None => self.next_sleep().map(|(due_ms, _)| due_ms),
        }
    }

    pub(super) fn end(&mut self, now_ms: u64, status: Status) {
        let summary = &mut self.summary;
        (summary.status, summary.ended_ms, summary.cancelling) = (status, Some(now_ms), false);
        self.signals.clear();
        for step in 0..self.steps.len() {
            if self.steps[step].is_pending() && self.steps[step].is_wait() {
                self.settle(step, now_ms, Ending::Cancelled);
            }
        }
    }

    pub(super) fn fail(&mut self, now_ms: u64, name: &str, message: &str) {
        let is_cancelled = self.summary.cancelling && name == CANCELLED;
        let message = message[..message.floor_char_boundary(SHORT_ANSWER_BYTES)].to_owned();
        self.summary.error = Some(Problem { name: shown(name).to_owned(), message });
        self.end(now_ms, if is_cancelled { Status::Cancelled } else { Status::Failed });
    }
}

/// The sum of the FNV-1a hashes of a message's key and of its payload's members. Their order does not
/// count, since a `HashMap` is written in another one each time.
pub(super) fn fingerprint(key: &[u8], payload: &[u8]) -> u32 {
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let members = payload.split(|byte| matches!(byte, b',' | b'{' | b'}' | b'[' | b']'));
    let hashes = members.chain([key]).map(|part| part.iter().fold(0xcbf2_9ce4_8422_2325, mix));
    // Squared, or changes in the last bytes of two members could cancel out.
    hashes.fold(0, |sum, hash| sum.wrapping_add((hash.wrapping_mul(hash) >> 32) as u32))
}
