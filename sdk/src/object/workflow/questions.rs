//! Questions: signals that a run answers. Each has a name, under which it reads as a run whose result is the answer.
//!
//! An open question is only an item in its run's journal, so the end of that run has nothing to clean up. An answer
//! is an ended journal without a summary, so no list of runs shows it and no canary counts it. The decision that stores the
//! run's progress stores the answer too.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::commit::raw;
use super::decision::{Decision, End};
use super::journal::{Journal, MAX_VALUE_BYTES, Status};
use super::replay::{Replay, try_with};
use super::runs;
use super::store::RunId;
use crate::object::{Error, ErrorKind, call, json::shown};
use crate::{Context, Failure, QueryContext, entropy};

/// Each command of the run reads them all.
const MAX_OPEN: usize = 256;
/// Precedes a question's id in its name, and its signal in the place of a workflow's name.
const MARK: char = '~';
const UNANSWERED: &str = "unanswered";

/// A question without an answer.
#[derive(Deserialize, Serialize)]
pub(super) struct Open {
    id: u64,
    signal: String,
    asked_ms: u64,
    place: Place,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Place {
    /// Behind this many kept signals of its name.
    Kept(usize),
    /// With this step.
    Taken(usize),
}

/// What one execution of the function knows of questions.
#[derive(Default)]
pub(super) struct Questions {
    /// The steps that have taken one, and not answered it. An earlier execution has answered those without an id.
    asked: BTreeMap<usize, Option<u64>>,
    /// The answers that no decision has taken yet.
    pub(super) answers: VecDeque<(u64, End)>,
}

impl Open {
    /// The question as a run that has not ended.
    fn journal(&self) -> Journal {
        Journal::blank(&format!("{MARK}{}", self.signal), self.asked_ms)
    }
}

fn name_of(run: &str, id: u64) -> String {
    format!("{run}{MARK}{id:016x}")
}

fn unanswered(message: &str) -> End {
    End::Failed { name: UNANSWERED.to_owned(), message: message.to_owned() }
}

/// Gives a run a signal that it is to answer, and returns the question's name.
pub fn ask(name: &str, signal: &str, value: &str) -> Result<String, Failure> {
    let (mut id, mut asked_ms) = ([0; 8], 0);
    call::with(|call| {
        entropy::fill(call.reader.seed(), call.reader.next_generator().into(), &mut id);
        asked_ms = call.reader.time_ms();
    });
    let id = u64::from_le_bytes(id);
    let is_running = runs::change(name, |journal| {
        if journal.questions.len() >= MAX_OPEN {
            let message = format!(
                "the run {:?} has {MAX_OPEN} open questions, the first for the signal {:?}: try \
                 again when it has answered some",
                shown(name),
                shown(&journal.questions[0].signal)
            );
            return Err(Error::named(ErrorKind::Exhausted, "too_many_signals", message).into());
        }
        let place = Place::Kept(journal.kept_count(signal));
        journal.questions.push(Open { id, signal: signal.to_owned(), asked_ms, place });
        runs::keep_signal(journal, name, signal, value)
    })?;
    if !is_running {
        let message = format!("the run {:?} has ended: read its result instead", shown(name));
        return Err(Error::named(ErrorKind::Conflict, "run_ended", message).into());
    }
    Ok(name_of(name, id))
}

/// A run or a question, as it is shown.
pub(super) fn find(context: &QueryContext<'_>, run: RunId<'_>) -> Result<Option<Journal>, Failure> {
    let Some(mut journal) = run.load(context)? else { return open(context, run) };
    if let Some(layout) = journal.left_in_layout.filter(|_| journal.is_answer()) {
        let message = format!("the run answered in the layout {layout}, whose units may differ");
        journal.result = None;
        journal.fail(journal.summary.ended_ms.unwrap_or_default(), "answer_outdated", &message);
    }
    Ok(Some(journal))
}

fn open(context: &QueryContext<'_>, run: RunId<'_>) -> Result<Option<Journal>, Failure> {
    let Some((name, _)) = run.name.rsplit_once(MARK) else { return Ok(None) };
    let Some(asked) = (RunId { name, ..run }).load(context)? else { return Ok(None) };
    let open = asked.questions.iter().find(|open| name_of(name, open.id) == run.name);
    Ok(open.map(Open::journal).map(|mut question| {
        match asked.summary.ended_ms {
            Some(ended_ms) => {
                question.fail(ended_ms, UNANSWERED, "its run ended without an answer")
            }
            None => question.summary.held = asked.summary.held.clone(),
        }
        question
    }))
}

/// Refuses a command for a run if this is the name of a question.
pub(super) fn refuse_command(context: &QueryContext<'_>, run: RunId<'_>) -> Result<(), Failure> {
    let Some((name, _)) = run.name.rsplit_once(MARK) else { return Ok(()) };
    if !find(context, run)?.is_some_and(|it| it.summary.workflow.starts_with(MARK)) {
        return Ok(());
    }
    let (question, name) = (shown(run.name), shown(name));
    let message = format!("{question:?} is a question, which is only read: name its run, {name:?}");
    Err(Error::new(ErrorKind::Invalid, message).into())
}

/// Stores the answer to a question, if that is open.
pub(super) fn store(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
    (id, end): (u64, End),
) -> Result<(), Failure> {
    let Some(open) = journal.questions.extract_if(.., |open| open.id == id).next() else {
        return Ok(());
    };
    let mut answer = open.journal();
    match end {
        End::Failed { name, message } => answer.fail(context.time_ms(), &name, &message),
        End::Done(json) | End::Restart(json) => {
            answer.result = Some(raw("the JSON of its answer", json)?);
            answer.end(context.time_ms(), Status::Done);
        }
    }
    let (name, unlisted) = (name_of(run.name, id), answer.summary.clone());
    RunId { name: &name, ..run }.save(context, &mut answer, Some(&unlisted), false)
}

/// Ends the questions that a run has taken before its restart. The kept ones stay, as their signals do.
pub(super) fn end_taken(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
) -> Result<(), Failure> {
    while let Some(open) = journal.questions.iter().find(|it| matches!(it.place, Place::Taken(_))) {
        let answer = (open.id, unanswered("its run restarted without an answer"));
        store(context, run, journal, answer)?;
    }
    Ok(())
}

impl Journal {
    /// Notes that a step takes the oldest signal of a name, and says whether that is a question.
    pub(super) fn take_question(&mut self, signal: &str, step: usize) -> bool {
        let mut is_question = false;
        for open in self.questions.iter_mut().filter(|open| open.signal == signal) {
            is_question |= open.place == Place::Kept(0);
            if let Place::Kept(before) = open.place {
                open.place = before.checked_sub(1).map_or(Place::Taken(step), Place::Kept);
            }
        }
        is_question
    }

    /// Whether it has the result of a question.
    pub(super) fn is_answer(&self) -> bool {
        self.summary.workflow.starts_with(MARK) && self.summary.status == Status::Done
    }
}

impl Replay {
    /// Notes that a step takes a kept signal, after `skipped` others of that name.
    pub(super) fn note_signal(&mut self, step: usize, signal: &str, skipped: usize) {
        let mut all = self.turn().journal.questions.iter();
        let open = all.find(|open| open.signal == signal && open.place == Place::Kept(skipped));
        if let Some(id) = open.map(|open| open.id) {
            self.questions.asked.insert(step, Some(id));
        }
    }

    /// The same for a step that has taken a question in an earlier turn.
    pub(super) fn note_question(&mut self, step: usize) {
        let open = self.turn().journal.questions.iter().find(|it| it.place == Place::Taken(step));
        let id = open.map(|open| open.id);
        self.questions.asked.insert(step, id);
    }

    /// Gives a decision as many answers as it has room for, and says whether some are left.
    pub(super) fn give_answers(&mut self, decision: &mut Decision) -> bool {
        let (most, mut room) = self.turn().most;
        while decision.answers.len() < most
            && room > 0
            && let Some((id, end)) = self.questions.answers.pop_front()
        {
            if let End::Done(json) = &end {
                room = room.saturating_sub(json.len());
            }
            decision.answers.push((id, end));
        }
        !self.questions.answers.is_empty()
    }
}

/// Whether the signal that a step has taken awaits an answer.
pub fn is_asked(step: usize) -> bool {
    try_with(|replay| replay.questions.asked.contains_key(&step)) == Some(true)
}

/// Ends the question that a step has taken, if it is open. That says nothing of the run's steps.
pub(super) fn abandon(step: usize) {
    try_with(|replay| {
        if let Some(Some(id)) = replay.questions.asked.remove(&step) {
            let end = unanswered("its run dropped it without an answer");
            replay.questions.answers.push_back((id, end));
        }
    });
}

/// Answers the signal that a step has taken, if that is a question without an answer.
pub fn answer(step: usize, end: End) {
    try_with(|replay| {
        let Some(id) = replay.questions.asked.remove(&step) else { return };
        replay.note_action();
        let Some(id) = id else { return };
        let end = match end {
            End::Done(json) if json.len() > MAX_VALUE_BYTES => End::Failed {
                name: "answer_too_large".to_owned(),
                message: format!("it has {} bytes; the limit is {MAX_VALUE_BYTES}", json.len()),
            },
            End::Done(json) => {
                replay.turn_mut().taken_bytes += json.len();
                End::Done(json)
            }
            other => other,
        };
        replay.questions.answers.push_back((id, end));
    });
}
