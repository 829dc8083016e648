//! Stores a turn's decision, and sends its messages.

use serde_json::value::RawValue;

use super::decision::{Decision, End, Letter, Seen};
use super::entry::{Ending, Kind};
use super::journal::{Journal, MAX_RUN_BYTES, MAX_STEPS, Resend, Status, Turns};
use super::keys::Salting;
use super::store::{RunId, recall_key};
use super::{children, earlier, questions, sweep};
use crate::mail::{Message, flags};
use crate::object::json::shown;
use crate::{Context, Failure, codes};

/// How often a run's end waits for a turn that sees the newest signals. A steady stream must not keep it alive.
const MAX_YIELDS: u8 = 3;

/// Says whether the run needs another turn.
pub(super) fn commit(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
    decision: Decision,
) -> Result<bool, Failure> {
    let (counts, at) = (journal.turns.counts, run.writer(context));
    let ends = matches!(decision.end, Some(End::Done(_) | End::Failed { .. }));
    let yields =
        ends && decision.counts.signals != counts.signals && journal.turns.yielded < MAX_YIELDS;
    if yields || decision.counts.cancels != counts.cancels {
        journal.turns.yielded += u8::from(yields);
        return Ok(true);
    }
    let Decision { steps, letters, seen, released, recalled, left, now_ms, .. } = decision;
    let (first, mut refused) = (journal.step_count(), Vec::new());
    for (step, mut entry) in (first..).zip(steps) {
        entry.lacks_child = entry.is_child && entry.end.is_some();
        refused.extend(entry.end.take().map(|(_, ending)| (step, ending)));
        journal.steps.push(entry);
    }
    let answers = seen.iter().filter(|(_, why)| *why == Seen::Answer).count();
    let unseen = journal.order.len() - journal.turns.unseen;
    journal.order.splice(unseen..unseen + answers, seen.iter().map(|(step, _)| *step));
    journal.turns.unseen -= answers;
    let released = released.into_iter().map(|step| (step, Seen::Due));
    for (step, why) in seen.into_iter().chain(released).filter(|(_, why)| *why != Seen::Answer) {
        let entry = journal.entry(at.reader(), step)?;
        let (kind, name) = (entry.kind, entry.target.clone());
        let ending = match why {
            Seen::Signal => Ending::done(journal.take_signal(at, &name)?),
            Seen::Cancelled => journal.stopped(),
            Seen::Due | Seen::Answer => Ending::due(kind),
        };
        let salt = match &ending {
            Ending::Done(Some(value)) if why == Seen::Signal => {
                journal.salt_of(&name, &value.0, now_ms)
            }
            _ => 0,
        };
        let is_asked = why == Seen::Signal && journal.take_question(&name, step);
        journal.change(at, step, |entry| {
            (entry.salt, entry.is_asked) = (salt, is_asked);
            entry.end.replace((now_ms, ending)).is_none()
        })?;
    }
    for (step, ending) in refused {
        journal.answer(at, step, ending, None)?;
    }
    for answer in decision.answers {
        questions::store(context, run, journal, answer)?;
    }
    letters.into_iter().try_for_each(|letter| send(context, run, journal, letter))?;
    recalled.into_iter().try_for_each(|step| recall(context, run, journal, step))?;
    left.into_iter().try_for_each(|step| earlier::add(context, run, journal, step))?;
    if decision.stops_earlier > 0 {
        earlier::stop(context, run, journal, decision.stops_earlier)?;
    }
    warn_at_half(context, run, journal, first);
    if decision.is_salted {
        journal.salting = Salting::Used;
    }
    let turns = &mut journal.turns;
    (turns.nonce, turns.is_cut) = (decision.nonce, decision.is_cut);
    turns.restarted_at = decision.restarted_at;
    // A bug has set it aside, and not its size.
    turns.is_aside &= journal.summary.held.take_if(|_| turns.trapped.is_empty()).is_none();
    journal.pages.iter_mut().for_each(|pages| pages.due_ms = decision.due_ms);
    match decision.end {
        None => {
            let has_input = decision.counts != counts || journal.turns.unseen > 0;
            return Ok(decision.has_more || has_input || journal.has_resends());
        }
        Some(End::Restart(arguments)) => {
            journal.turns.rounds = decision.rounds;
            return restart(context, run, journal, arguments).map(|()| true);
        }
        Some(End::Failed { name, message }) => {
            journal.resume_from = (!journal.summary.cancelling).then_some(decision.resume_from);
            journal.fail(context.time_ms(), &name, &message);
        }
        Some(End::Done(result)) => {
            journal.result = Some(raw("the JSON of its result", result)?);
            journal.end(context.time_ms(), Status::Done);
        }
    }
    if let Some(problem) = decision.cancelled {
        (journal.summary.status, journal.summary.error) = (Status::Cancelled, Some(problem));
    }
    children::tell_parent(context, run, journal).map(|()| false)
}

pub(super) fn raw(what: &str, text: String) -> Result<Box<RawValue>, Failure> {
    RawValue::from_string(text)
        .map_err(|error| Failure::new(codes::UNWRITABLE, format!("{what} is no JSON: {error}")))
}

fn send(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
    Letter { step, to, parts: [key, payload, cause] }: Letter,
) -> Result<(), Failure> {
    let message = Message::new(to.destination(), &key, &payload);
    let message = message.with_sender(run.object.key.as_bytes());
    let Some(step) = step else { return context.send_flagged(&cause, flags::ALWAYS, message) };
    journal.turns.trapped.entry(step).and_modify(|resend| *resend = Resend::Sent);
    context.send_flagged(&cause, flags::STEP, message.with_token(&run.token(journal.id, step)))
}

/// The node makes no further attempt of a request that has such a row.
fn recall(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
    step: usize,
) -> Result<(), Failure> {
    let at = run.writer(context);
    if journal.turns.trapped.get(&step).is_some_and(|resend| *resend != Resend::Sent) {
        journal.note_unstarted(at, step)?;
        journal.answer(at, step, journal.stopped(), None)?;
    } else if journal.mark_stopped(at, step)?
        && journal.entry(at.reader(), step)?.kind == Kind::Http
    {
        context.put(&recall_key(&run.token(journal.id, step)), b"");
    }
    Ok(())
}

/// `before` is the number of its steps before this decision. Near the limit of bytes, every 64th step warns.
fn warn_at_half(context: &Context<'_>, run: RunId<'_>, journal: &Journal, before: usize) {
    let steps = journal.step_count();
    if (before..steps).contains(&(MAX_STEPS / 2))
        || (before / 64 < steps / 64 && journal.size() > MAX_RUN_BYTES / 2)
    {
        crate::warn!(
            context,
            "{}, run {:?}: its journal is more than half full, with {steps} steps and {} bytes: \
             begin a new one with `wf.restart`",
            run.object,
            shown(run.name),
            journal.size(),
        );
    }
}

fn restart(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
    arguments: String,
) -> Result<(), Failure> {
    questions::end_taken(context, run, journal)?;
    let next = Journal::new(context, "", raw("the JSON of its arguments", arguments)?);
    let old = std::mem::replace(journal, next);
    let idle_restarts = if old.step_count() == 0 { old.turns.idle_restarts + 1 } else { 0 };
    journal.follow(&old);
    (journal.has_earlier, journal.questions) = (old.has_earlier, old.questions);
    let Journal { mut summary, id, signals, owes_cancel, turns, pages, parent, .. } = old;
    summary.held = None;
    (journal.summary, journal.signals) = (summary, signals);
    (journal.owes_cancel, journal.parent) = (owes_cancel, parent);
    let Turns { counts, timer_ms, rounds, .. } = turns;
    let began_cancelled = owes_cancel;
    journal.turns =
        Turns { counts, timer_ms, idle_restarts, rounds, began_cancelled, ..Turns::new() };
    let Some(pages) = pages else { return Ok(()) };
    let home = pages.home;
    journal.pages = pages.for_restart();
    sweep::begin(context, run.object, home, journal.pages.as_ref().map(|_| id))
}
