//! The stored form of a run.
//!
//! - Steps are numbered in the order in which the function began them.
//! - The *order* has each step that has an outcome, once, in the order in which the function sees them.
//! - Both only grow, until a restart begins a new journal with another `id`.
//!
//! A short run is one row, which a module of an older SDK can take over. A long one has [pages](super::pages).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::children::Parent;
use super::entry::{Data, Ending, Entry, Kind};
use super::keys::Salting;
use super::pages::{Pages, Writer};
use super::questions::Open;
use super::store::parse;
use crate::object::ErrorKind;
use crate::object::json::{self, shown};
use crate::{Failure, QueryContext, codes, entropy};

pub(super) const MAX_STEPS: usize = 50_000;
pub(super) const MAX_RUN_BYTES: usize = 128 << 20;
/// Of a run's arguments, its result, or a signal's value.
pub(super) const MAX_VALUE_BYTES: usize = 256 * 1024;
pub(super) const MESSAGE_BYTES: usize = 1024;
pub(super) const CANCELLED: &str = "cancelled";
/// The error of a cancelled run that has not finished its clean-up.
pub(super) const INTERRUPTED: &str = "cleanup_interrupted";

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
    /// Why one of its children cannot go on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) held_child: Option<String>,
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
    /// The source of its [keys and random numbers](super::keys). No query shows it.
    pub(super) seed: [u64; 4],
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) salting: Salting,
    /// The time of its start, or of its last restart.
    pub(super) began_ms: u64,
    pub(super) arguments: Box<RawValue>,
    /// These three have what is not in its pages.
    pub(super) steps: Vec<Entry>,
    pub(super) order: Vec<usize>,
    /// The names and JSON values of the signals that no step has taken, oldest first.
    pub(super) signals: Vec<(String, String)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) questions: Vec<Open>,
    /// Whether it is cancelled. An older SDK clears this at the first rejection, and the run's later steps then work.
    pub(super) owes_cancel: bool,
    /// Whether steps from before a restart may be [under way](super::earlier).
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) has_earlier: bool,
    pub(super) result: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) turns: Turns,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pages: Option<Pages>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) parent: Option<Parent>,
    /// The parent that has been told of its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) former_parent: Option<Parent>,
    /// Set if it has failed, and can be resumed: no step began after the function had seen the outcome at this
    /// position of the order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) resume_from: Option<usize>,
    /// The layout of an answer or a failed run that a step has passed without converting it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) left_in_layout: Option<u32>,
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
    /// False for a run that an older SDK began without `workflows: 2`.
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
    #[serde(skip_serializing)]
    pub(super) strike: Strike,
    /// The [rounds](super::cancellation) of rejections before its last restart.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) rounds: usize,
    /// Whether it was cancelled before its last restart.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) began_cancelled: bool,
    /// The outcomes that the function had seen when it asked for a restart, which waits for its clean-up.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) restarted_at: Option<usize>,
    /// The steps whose children have said that they are held.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) held_children: BTreeSet<usize>,
    /// The steps whose children have failed, and are resumed rather than started.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) resumed_children: BTreeSet<usize>,
    /// The steps to send again: their method has trapped, or their run was resumed.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) trapped: BTreeMap<usize, Resend>,
}

impl Turns {
    pub(super) fn new() -> Self {
        Self { is_second: true, ..Self::default() }
    }

    /// No instance of the runner has it, even if the runner counts its own.
    pub(super) fn fresh_nonce(&self) -> u64 {
        self.nonce.wrapping_add(0x9e37_79b9_7f4a_7c15)
    }
}

/// How many inputs of any kind, signals and cancellations a run has had.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct Counts {
    pub(super) inputs: u64,
    pub(super) signals: u64,
    pub(super) cancels: u64,
}

/// How far a cancellation has got under SDK 0.3.
#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(super) struct Strike {
    /// Above 0 while it has yet to reject waits.
    doomed: usize,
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

/// The ending of a step that the function has stopped before it had an effect.
pub(super) fn withdrawn() -> Ending {
    let text = "step_cancelled: the step was cancelled, and had no effect";
    Ending::Refused(codes::OBJECT + ErrorKind::Precondition as u32, Data(text.into()))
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
        let mut random = [[0; 8]; 5];
        entropy::fill(context.seed(), context.next_generator().into(), random.as_flattened_mut());
        let [id, seed @ ..] = random.map(u64::from_le_bytes);
        Self { id, seed, arguments, ..Self::blank(workflow, context.time_ms()) }
    }

    /// A running one without an id, a seed or arguments.
    pub(super) fn blank(workflow: &str, now_ms: u64) -> Self {
        let summary = Summary {
            status: Status::Running,
            workflow: workflow.to_owned(),
            cancelling: false,
            started_ms: now_ms,
            held: None,
            held_child: None,
            ended_ms: None,
            error: None,
        };
        let (steps, order, signals, owes_cancel, result, pages, parent) = Default::default();
        Self {
            summary,
            id: 0,
            seed: [0; 4],
            salting: Salting::Off,
            began_ms: now_ms,
            arguments: Box::default(),
            steps,
            order,
            signals,
            questions: Vec::new(),
            owes_cancel,
            has_earlier: false,
            result,
            turns: Turns::new(),
            pages,
            parent,
            former_parent: None,
            resume_from: None,
            left_in_layout: None,
        }
    }

    pub(super) fn read(row: &[u8]) -> Result<Self, Failure> {
        let mut journal: Self = parse(row)?;
        journal.steps.pop_if(|last| matches!(last.kind, Kind::Seal | Kind::NewerSeal));
        journal.owes_cancel |= journal.turns.strike.doomed > 0;
        Ok(journal)
    }

    /// A run that an older SDK would get wrong has a last step which that cannot read.
    pub(super) fn write(&mut self) -> Result<Vec<u8>, Failure> {
        let is_new = self.pages.is_some()
            || self.parent.is_some()
            || !self.turns.trapped.is_empty()
            || self.steps.iter().any(Entry::is_new_kind);
        let is_newer = self.salting == Salting::Used
            || !self.questions.is_empty()
            || self.steps.iter().any(|entry| entry.is_asked);
        let seal = if is_newer { Some(Kind::NewerSeal) } else { is_new.then_some(Kind::Seal) };
        self.steps.extend(seal.filter(|_| self.is_running()).map(|kind| Entry::new(kind, "")));
        let mut row = Vec::with_capacity(1024);
        let written = json::write(&mut row, "the journal", self);
        self.steps.pop_if(|last| Some(last.kind) == seal);
        written.map(|()| row)
    }

    pub(super) fn is_running(&self) -> bool {
        self.summary.status == Status::Running
    }

    /// Whether an older SDK has written it. That lets a function go on after a bug, and after `wf.restart`.
    pub(super) fn is_from_older_sdk(&self) -> bool {
        self.salting == Salting::Off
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
            // The turn under way may end in a hold.
            self.turns.is_asked &= self.summary.held.is_none();
        }
    }

    /// The ending of a step that was stopped before it had an effect.
    pub(super) fn stopped(&self) -> Ending {
        if self.summary.cancelling { Ending::Cancelled } else { withdrawn() }
    }

    /// Marks a step whose outcome the function has not seen, and says whether it is pending.
    pub(super) fn mark_stopped(
        &mut self,
        at: Writer<'_, '_>,
        step: usize,
    ) -> Result<bool, Failure> {
        let mut is_pending = false;
        self.change(at, step, |entry| {
            (is_pending, entry.is_stopped) = (entry.is_pending(), true);
            true
        })?;
        Ok(is_pending)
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
        // A further line adds a detail, or goes on with a value such as a schema's JSON.
        let joined = cause.lines().map(str::trim).fold(String::new(), |text, line| {
            let gap = if line.starts_with(char::is_alphanumeric) { ": " } else { " " };
            if text.is_empty() { line.to_owned() } else { text + gap + line }
        });
        self.summary.held = Some(cut(&joined));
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
        if self.resume_from.is_some() {
            (self.turns.is_asked, self.turns.timer_ms) = (false, None);
            return;
        }
        self.signals.clear();
        let Turns { counts, is_second, .. } = self.turns;
        self.turns = Turns { counts, is_second, ..Turns::default() };
        for entry in self.steps.iter_mut().filter(|entry| entry.is_pending() && entry.is_wait()) {
            entry.end = Some((now_ms, Ending::Cancelled));
        }
    }

    pub(super) fn fail(&mut self, now_ms: u64, name: &str, message: &str) {
        let is_cancelled = self.summary.cancelling && [CANCELLED, INTERRUPTED].contains(&name);
        self.summary.error = Some(Problem { name: shown(name).to_owned(), message: cut(message) });
        self.end(now_ms, if is_cancelled { Status::Cancelled } else { Status::Failed });
    }
}
