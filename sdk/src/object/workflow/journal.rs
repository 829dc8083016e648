//! The stored form of a run.
//!
//! - Steps are numbered in the order in which the function began them.
//! - The *order* has each step that has an outcome, once, in the order in which the function sees them.
//! - Both only grow, until a restart begins a new journal with another `id`.
//!
//! A short run is one row, which a module of an older SDK can take over. A long one has [pages](super::pages).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::children::Parent;
use super::entry::{Ending, Entry, Kind};
use super::pages::Pages;
use super::store::parse;
use crate::object::json::{self, shown};
use crate::{Failure, QueryContext, entropy};

pub(super) const MAX_STEPS: usize = 50_000;
pub(super) const MAX_RUN_BYTES: usize = 128 << 20;
/// Of a run's arguments, its result, or a signal's value.
pub(super) const MAX_VALUE_BYTES: usize = 256 * 1024;
const MESSAGE_BYTES: usize = 1024;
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

/// The part of a run that lists show. The host reads its `status`, which must come first, and `held`.
#[derive(Clone, Deserialize, PartialEq, Serialize)]
pub(super) struct Summary {
    pub(super) status: Status,
    pub(super) workflow: String,
    pub(super) cancelling: bool,
    pub(super) started_ms: u64,
    /// Why it cannot go on. An older SDK would keep that in `error` after the run's end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) held: Option<String>,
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
    /// These three have what is not in its pages.
    pub(super) steps: Vec<Entry>,
    pub(super) order: Vec<usize>,
    /// The names and JSON values of the signals that no step has taken, oldest first.
    pub(super) signals: Vec<(String, String)>,
    /// Whether a cancellation has yet to reject a step.
    pub(super) owes_cancel: bool,
    pub(super) result: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) turns: Turns,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pages: Option<Pages>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) parent: Option<Parent>,
}

/// The state of a run between turns. An older SDK drops it, and leaves a run that has seen all of its outcomes.
#[derive(Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(super) struct Turns {
    /// The outcomes at the end of the order that the function has yet to see.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) unseen: usize,
    /// That of the last decision. Only the instance that made it may go on, and only a decision from here counts.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) nonce: u64,
    /// Whether that decision left steps for the next.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_cut: bool,
    /// Whether a letter asks for a turn.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_asked: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) asked_ms: u64,
    /// Since when it needs a turn.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) since_ms: u64,
    /// Whether it began with `workflows: 2`.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_second: bool,
    /// Whether its turns are too much for a command.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_aside: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) counts: Counts,
    /// The decisions to end it that have yielded to a signal.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) yielded: u8,
    /// The restarts in a row that came before any step.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) idle_restarts: usize,
    /// The last time at which its timer fired. No sleep ends before that has happened.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) rung_ms: u64,
    /// The time to which its timer is set.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) timer_ms: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) strike: Strike,
    /// The steps whose method has trapped.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) trapped: BTreeMap<usize, Resend>,
}

/// How many inputs of any kind, signals and cancellations a run has had.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct Counts {
    pub(super) inputs: u64,
    pub(super) signals: u64,
    pub(super) cancels: u64,
}

/// How far a cancellation has got.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct Strike {
    /// The calls below this number have been asked to stop.
    pub(super) recalled: usize,
    /// The awaited sleeps and signals below this number are rejected, once no call is under way.
    pub(super) doomed: usize,
    /// The call on which it has been spent.
    pub(super) spent_on: Option<usize>,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Resend {
    Waiting,
    Due,
    Sent,
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub(super) fn cut(message: &str) -> String {
    message[..message.floor_char_boundary(MESSAGE_BYTES)].to_owned()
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
            held: None,
            ended_ms: None,
            error: None,
        };
        let (steps, order, signals, owes_cancel, result, pages, parent) = Default::default();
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
            turns: Turns { is_second: super::rules().is_second, ..Turns::default() },
            pages,
            parent,
        }
    }

    pub(super) fn read(row: &[u8]) -> Result<Self, Failure> {
        let mut journal: Self = parse(row)?;
        journal.steps.pop_if(|last| last.kind == Kind::Seal);
        Ok(journal)
    }

    /// A run that an older SDK would get wrong has a last step which that cannot read.
    pub(super) fn write(&mut self) -> Result<Vec<u8>, Failure> {
        let is_new = self.pages.is_some()
            || self.parent.is_some()
            || !self.turns.trapped.is_empty()
            || self.steps.iter().any(Entry::is_new_kind);
        self.steps.extend((is_new && self.is_running()).then(|| Entry::new(Kind::Seal, "")));
        let mut row = Vec::with_capacity(1024);
        let written = json::write(&mut row, "the journal", self);
        self.steps.pop_if(|last| last.kind == Kind::Seal);
        written.map(|()| row)
    }

    pub(super) fn is_running(&self) -> bool {
        self.summary.status == Status::Running
    }

    pub(super) fn needs_turn(&self) -> bool {
        self.turns.is_asked || self.summary.held.is_some()
    }

    pub(super) fn has_resends(&self) -> bool {
        self.turns.trapped.values().any(|resend| *resend == Resend::Due)
    }

    pub(super) fn cancel(&mut self) {
        if !self.owes_cancel {
            (self.summary.cancelling, self.owes_cancel) = (true, true);
            self.turns.counts.cancels += 1;
            self.turns.strike.recalled = 0;
            // The turn under way may end in a hold.
            self.turns.is_asked &= self.summary.held.is_none();
        }
    }

    /// Has the next turn asked for anew, since the last letter may be lost, and send the trapped steps again.
    pub(super) fn retry(&mut self) {
        self.turns.is_asked = false;
        for resend in self.turns.trapped.values_mut().filter(|it| **it == Resend::Waiting) {
            *resend = Resend::Due;
        }
    }

    pub(super) fn hold(&mut self, now_ms: u64, cause: &str) {
        if self.summary.held.is_none() {
            self.turns.since_ms = now_ms;
        }
        self.summary.held = Some(cut(cause).replace('\n', ": "));
    }

    /// The seed after a restart. It follows from this one, so that a restore keeps the later causes too.
    pub(super) fn next_seed(&self) -> [u64; 4] {
        let (mut seed, mut random) = ([0; 32], [[0; 8]; 4]);
        seed.copy_from_slice(self.seed.map(u64::to_le_bytes).as_flattened());
        entropy::fill(seed, u64::MAX, random.as_flattened_mut());
        random.map(u64::from_le_bytes)
    }

    /// The end of the first sleep.
    pub(super) fn next_sleep_ms(&self) -> Option<u64> {
        let pending = self.steps.iter().filter(|entry| entry.is_pending());
        let paged = self.pages.as_ref().and_then(|pages| pages.due_ms);
        pending.filter_map(|entry| entry.due_ms).chain(paged).min()
    }

    pub(super) fn end(&mut self, now_ms: u64, status: Status) {
        let summary = &mut self.summary;
        (summary.status, summary.ended_ms, summary.cancelling) = (status, Some(now_ms), false);
        summary.held = None;
        self.signals.clear();
        let Turns { counts, is_second, .. } = self.turns;
        self.turns = Turns { counts, is_second, ..Turns::default() };
        for entry in self.steps.iter_mut().filter(|entry| entry.is_pending() && entry.is_wait()) {
            entry.end = Some((now_ms, Ending::Cancelled));
        }
    }

    pub(super) fn fail(&mut self, now_ms: u64, name: &str, message: &str) {
        let is_cancelled = self.summary.cancelling && name == CANCELLED;
        self.summary.error = Some(Problem { name: shown(name).to_owned(), message: cut(message) });
        self.end(now_ms, if is_cancelled { Status::Cancelled } else { Status::Failed });
    }
}
