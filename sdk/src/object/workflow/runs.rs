//! The commands that move a run: its start, an answer, its timer, a signal, a cancellation and a decision.
//!
//! Each records its input, and has the run take a [turn](super::turns).

use serde::Deserialize;

use super::bugs::is_trap;
use super::children::tell_parent;
use super::commit::{commit, raw};
use super::decision::{Decision, End};
use super::earlier;
use super::entry::{Ending, Kind};
use super::journal::{
    INTERRUPTED, Journal, MAX_RUN_BYTES, MAX_VALUE_BYTES, Resend, Status, Turns, cut,
};
use super::store::{RETRY_MS, RunId, TIMER_PREFIX, recall_key};
use super::turns::{ask, take_at_once, take_first};
use super::{holds, questions, resume};
use crate::http::RECALLED;
use crate::mail::{Outcome, Refused};
use crate::object::call::{self, Running};
use crate::object::machine::{key_text, split};
use crate::object::rows::Address;
use crate::object::{Error, ErrorKind, Methods, added, json};
use crate::timers::Scope;
use crate::{Context, Failure, QueryContext, Response};

const MAX_NAME_BYTES: usize = 256;
/// Leaves room in the keys of all rows that a run will need.
const MAX_KEY_BYTES: usize = 16 * 1024;
const MAX_SIGNALS: usize = 10_000;
/// A run counts as an endless loop after this number of restarts in a row without a step.
pub(super) const MAX_RESTARTS: usize = 200;
/// The step in the token of a turn's letter.
pub(crate) const TURN: usize = u32::MAX as usize;
/// The commands that a node gives a step's callback: its attempts beforehand, and the error after a failure.
const TRIED: &[u8] = b"$tried ";
const ASIDE: &[u8] = b"$aside ";

/// Runs a type's workflow of this name, with these arguments, until it ends or has to wait.
pub(crate) type Code = fn(&str, &str) -> Result<Option<End>, Failure>;

/// What follows a change of a journal.
pub(super) enum Next {
    /// The function has a new input.
    Turn,
    /// The same for one that a full queue may delay.
    TurnIfRoom,
    /// The same in a step's callback, which the node calls again with `$aside` if it fails.
    TurnAtOnce,
    Rest,
    /// It waits for an answer.
    Wait,
}

/// The token of a step's message: `TYPE/wID/STEP/NAME`.
pub(crate) struct Token<'a> {
    pub(crate) of: &'a str,
    pub(super) id: u64,
    pub(crate) step: usize,
    pub(crate) name: &'a str,
}

impl<'a> Token<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        format!("{}/w{}/{}/{}", self.of, self.id, self.step, self.name).into()
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut parts = str::from_utf8(bytes).ok()?.splitn(4, '/');
        Some(Self {
            of: parts.next()?,
            id: parts.next()?.strip_prefix('w')?.parse().ok()?,
            step: parts.next()?.parse().ok()?,
            name: parts.next()?,
        })
    }
}

fn check_len(what: &str, text: &str, max: usize) -> Result<(), Failure> {
    if (1..=max).contains(&text.len()) {
        return Ok(());
    }
    let message = format!("{what} must have 1 to {max} bytes, and has {}", text.len());
    Err(Error::new(ErrorKind::Invalid, message).into())
}

pub(super) fn new_journal(
    context: &QueryContext<'_>,
    run: RunId<'_>,
    workflow: &str,
    arguments: &str,
) -> Result<Journal, Failure> {
    check_len("a run's name", run.name, MAX_NAME_BYTES)?;
    check_len("the key of an object with runs", run.object.key, MAX_KEY_BYTES)?;
    if context.contains(&run.row()?) {
        let message = format!(
            "{} has a run {:?} already, which is kept for 7 days after its end: choose another \
             name, or free that of an ended run with `cx.forget`",
            run.object,
            json::shown(run.name)
        );
        return Err(Error::named(ErrorKind::Conflict, "run_exists", message).into());
    }
    let what = "the JSON of a run's arguments";
    check_len(what, arguments, MAX_VALUE_BYTES)?;
    let mut journal = Journal::new(context, workflow, raw(what, arguments.to_owned())?);
    journal.take_cause(context, run.name);
    Ok(journal)
}

/// Starts a run of the running call's object. Its function begins when the method has returned.
pub fn start(name: &str, workflow: &str, arguments: &str) -> Result<(), Failure> {
    call::with(|call| {
        let run = RunId { object: call.object, name };
        defer(call, run, &mut new_journal(call.reader, run, workflow, arguments)?)
    })
}

/// Gives a run a signal with a JSON value, unless it has ended.
pub fn signal(name: &str, signal: &str, value: &str) -> Result<bool, Failure> {
    change(name, |journal| keep_signal(journal, name, signal, value))
}

pub(super) fn keep_signal(
    journal: &mut Journal,
    name: &str,
    signal: &str,
    value: &str,
) -> Result<(), Failure> {
    check_len("a signal's name", signal, MAX_NAME_BYTES)?;
    check_len("the JSON of a signal's value", value, MAX_VALUE_BYTES)?;
    journal.signals.push((signal.to_owned(), value.to_owned()));
    journal.turns.counts.signals += 1;
    let (count, bytes) = journal.kept();
    if count > MAX_SIGNALS || bytes > MAX_RUN_BYTES {
        let message = format!(
            "the run {:?} keeps at most {MAX_SIGNALS} signals of {MAX_RUN_BYTES} bytes in all: \
                 try again when it has taken some",
            json::shown(name)
        );
        return Err(Error::named(ErrorKind::Exhausted, "too_many_signals", message).into());
    }
    Ok(())
}

/// Asks a run to stop, unless it has ended.
pub fn cancel(name: &str) -> Result<bool, Failure> {
    change(name, |journal| {
        journal.cancel();
        Ok(())
    })
}

/// Changes a run of the running call's object, unless it has ended.
pub(super) fn change(
    name: &str,
    change: impl FnOnce(&mut Journal) -> Result<(), Failure>,
) -> Result<bool, Failure> {
    call::with(|call| {
        let run = RunId { object: call.object, name };
        questions::refuse_command(call.reader, run)?;
        let mut journal = run.require(call.reader)?;
        if journal.is_running() {
            change(&mut journal)?;
            journal.turns.counts.inputs += 1;
            defer(call, run, &mut journal)?;
        }
        Ok(journal.is_running())
    })
}

fn defer(call: &Running<'_, '_>, run: RunId<'_>, journal: &mut Journal) -> Result<(), Failure> {
    call.require_alive();
    run.put(call.writer(), journal)?;
    let (mut due, is_start) = (call.due_runs.borrow_mut(), journal.turns.counts.inputs == 0);
    match due.iter().position(|(name, _)| name == run.name) {
        Some(place) => due[place].1 = is_start,
        None => due.push((run.name.to_owned(), is_start)),
    }
    Ok(())
}

/// Asks for the turns of the runs that a method has started, signalled or cancelled.
pub(in crate::object) fn advance_due(call: &Running<'_, '_>) -> Result<(), Failure> {
    let due = call.due_runs.take();
    for (name, is_start) in &due {
        let run = RunId { object: call.object, name };
        // The turn writes the run's other rows.
        if *is_start && due.len() == 1 && call.writer().ask_for_first_turn(&run.token(0, TURN)) {
            continue;
        }
        let mut journal = run.require(call.reader)?;
        ask(call.writer(), run, &mut journal, *is_start)?;
        run.save(call.writer(), &mut journal, None, false)?;
    }
    Ok(())
}

pub(super) fn code_of<O: Methods>(scope: &Scope) -> Code {
    added::find::<O>(scope.name.as_bytes()).map_or(O::__replay, |added| added.replay)
}

/// Changes a run of the command's key, and says whether it did. `record` gives `None` to leave it as it was.
pub(super) fn on_event<O: Methods>(
    context: &Context<'_>,
    (scope, name): (&'static Scope, &str),
    record: impl FnOnce(RunId<'_>, &mut Journal) -> Result<Option<Next>, Failure>,
) -> Result<bool, Failure> {
    let key = context.key();
    let run = RunId { object: Address { scope, key: key_text(&key)? }, name };
    let Some(mut journal) = run.load(context)? else { return Ok(false) };
    let listed = journal.summary.clone();
    Running::new::<O>((context, Some(context)), run.object, &listed.workflow).run(|| {
        let Some(next) = record(run, &mut journal)? else { return Ok(false) };
        if !matches!(next, Next::Rest | Next::Wait) && journal.is_running() {
            journal.turns.counts.inputs += 1;
            match next {
                Next::TurnAtOnce => {
                    journal = take_at_once(context, code_of::<O>(scope), run, journal)?;
                }
                _ => ask(context, run, &mut journal, matches!(next, Next::TurnIfRoom))?,
            }
        }
        holds::share(context, run, &mut journal, &listed)?;
        run.save(context, &mut journal, Some(&listed), matches!(next, Next::Wait)).map(|()| true)
    })
}

/// Whether a command can be that of a step's callback.
pub(crate) fn is_of_callback(command: &[u8]) -> bool {
    command.is_empty() || command.starts_with(TRIED) || command.starts_with(ASIDE)
}

/// The callback of a step or a turn. Its response is the cause if that newly holds the run.
pub(crate) fn on_callback<O: Methods>(
    context: &Context<'_>,
    token: &Token<'_>,
    command: &[u8],
    outcome: Outcome,
) -> Result<Response, Failure> {
    let (run, mut news) = ((added::scope::<O>(token.of.as_bytes())?, token.name), String::new());
    // The letter for a turn has no callback with this outcome.
    if token.step == TURN && matches!(outcome, Outcome::Done(None)) {
        return take_first::<O>(context, run).map(|()| Response::empty());
    }
    let text = |prefix| command.strip_prefix(prefix).map(String::from_utf8_lossy);
    // Whether this ends a step that the journal no longer has.
    let mut is_stray = token.step != TURN && text(TRIED).is_none();
    let is_done = matches!(outcome, Outcome::Done(_));
    on_event::<O>(context, run, |run, journal| {
        is_stray &= journal.id != token.id;
        let (was_held, aside) = (journal.summary.held.is_some(), text(ASIDE));
        let next = match text(TRIED) {
            _ if journal.id != token.id => None,
            _ if token.step == TURN => {
                on_decision(context, run, journal, aside.as_deref(), outcome)?
            }
            _ if token.step >= journal.step_count() => None,
            Some(tried) => {
                let (attempts, error) = tried.split_once(' ').unwrap_or_default();
                let tried = (attempts.parse().unwrap_or(1), cut(error));
                journal.change(run.writer(context), token.step, |entry| {
                    entry.tried = Some(tried);
                    true
                })?;
                Some(Next::Wait)
            }
            None => {
                journal.turns.is_aside |= aside.is_some();
                on_answer(context, run, journal, token.step, outcome)?
            }
        };
        if let Some(cause) = journal.summary.held.as_ref().filter(|_| !was_held) {
            news = format!(
                "{}, {}",
                run.object,
                run.describe(journal, &format!("it is held: {cause}"))
            );
        }
        Ok(next)
    })?;
    if is_stray {
        earlier::forget(context, run, &token.encode(), is_done)?;
        context.delete(&recall_key(&token.encode()));
    }
    Ok(news.into())
}

/// An ended run records the outcome too, so that it shows what became of a call that it did not await.
fn on_answer(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
    step: usize,
    outcome: Outcome,
) -> Result<Option<Next>, Failure> {
    let entry = journal.entry(run.reader(context), step)?;
    // An older SDK recalls a request without marking it.
    if entry.kind == Kind::Http && (entry.is_stopped || journal.turns.counts.cancels > 0) {
        context.delete(&recall_key(&run.token(journal.id, step)));
    }
    let last_response = matches!(outcome, Outcome::Unknown(_)).then(|| context.last_response());
    let ending = match outcome {
        // It has started. If that took a second message, a turn ends the hold, which would last until its end.
        Outcome::Done(_) if entry.is_child => {
            if journal.turns.trapped.get(&step) != Some(&Resend::Sent) {
                return Ok(None);
            }
            journal.turns.trapped.remove(&step);
            return Ok(Some(if journal.summary.held.is_some() { Next::Turn } else { Next::Rest }));
        }
        Outcome::Refused(Refused { code: RECALLED, .. }) if entry.kind == Kind::Http => {
            journal.stopped()
        }
        Outcome::Refused(refused)
            if is_trap(&refused) && entry.is_pending() && journal.is_running() =>
        {
            let told = String::from_utf8_lossy(&refused.data);
            let error = entry.tried.as_ref().map_or(&*told, |(_, error)| error);
            let (what, target) = (entry.describe(), &entry.target);
            let cause = format!("step {}, {what}, failed at {target:?}: {error}", step + 1);
            let is_stopped = entry.is_stopped || journal.owes_cancel;
            journal.hold(context.time_ms(), &cause);
            journal.turns.trapped.insert(step, Resend::Waiting);
            return Ok(Some(if is_stopped { Next::Turn } else { Next::Rest }));
        }
        Outcome::Refused(refused) if entry.is_child => {
            journal.note_unstarted(run.writer(context), step)?;
            Outcome::Refused(refused).into()
        }
        outcome => outcome.into(),
    };
    let last_response = last_response.flatten().map(|response| response.encode());
    Ok(journal
        .answer(run.writer(context), step, ending, last_response)?
        .then_some(Next::TurnAtOnce))
}

/// `failure` is that of a first attempt to store the decision.
fn on_decision(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
    failure: Option<&str>,
    outcome: Outcome,
) -> Result<Option<Next>, Failure> {
    let cause = match (failure, outcome) {
        _ if !journal.is_running() => return Ok(None),
        (Some(failure), _) => failure.to_owned(),
        (_, Outcome::Done(decision)) => {
            let decision = Decision::decode(&decision.unwrap_or_default())?;
            if decision.base != journal.turns.nonce {
                return Ok(None);
            }
            let next = if decision.is_calling { Next::Wait } else { Next::Rest };
            journal.turns.is_asked = false;
            if commit(context, run, journal, decision)? {
                ask(context, run, journal, false)?;
            }
            return Ok(Some(next));
        }
        (_, Outcome::Refused(_)) if journal.drop_trapped_steps(run.reader(context))? => {
            journal.turns.is_asked = false;
            return Ok(Some(Next::Turn));
        }
        (_, Outcome::Refused(refused)) => refused.failure().message,
        (_, Outcome::Unknown(_)) => "an operator dropped the letter for its turn".to_owned(),
    };
    journal.hold(context.time_ms(), &cause);
    journal.turns.is_asked = false;
    Ok(Some(Next::Rest))
}

/// Says whether the timer was that of a running run. `has_failed`: its last firing has.
pub(crate) fn on_timer<O: Methods>(
    scope: &'static Scope,
    context: &Context<'_>,
    timer: &str,
    has_failed: bool,
) -> Result<bool, Failure> {
    let Some(name) = timer.strip_prefix(TIMER_PREFIX) else { return Ok(false) };
    let now_ms = context.time_ms();
    on_event::<O>(context, (scope, name), |run, journal| {
        if !journal.is_running() {
            return Ok(None);
        }
        let needs_turn = journal.needs_turn();
        let is_news = |due_ms: &u64| !needs_turn || *due_ms > journal.turns.rung_ms;
        let is_due = journal.next_sleep_ms().filter(is_news).is_some_and(|due_ms| due_ms <= now_ms);
        let Turns { is_asked, asked_ms, since_ms, .. } = journal.turns;
        // A letter that waits is rarely lost, and more of them would feed the backlog.
        let is_late = match is_asked {
            true => has_failed || now_ms >= asked_ms.saturating_add(RETRY_MS.1),
            false => needs_turn && now_ms >= since_ms.saturating_add(RETRY_MS.0),
        };
        if is_late {
            journal.retry();
            // The pause goes on growing while the runner is behind.
            ask(context, run, journal, true)?;
            journal.turns.since_ms = since_ms;
        }
        let turns = &mut journal.turns;
        (turns.timer_ms, turns.rung_ms) = (None, now_ms);
        if has_failed && is_due {
            ask(context, run, journal, true)?;
        }
        Ok(Some(if is_due || is_late { Next::TurnIfRoom } else { Next::Rest }))
    })
}

fn give_up(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
    (name, reason): (&str, &str),
) -> Result<Option<Next>, Failure> {
    journal.fail(context.time_ms(), name, reason);
    tell_parent(context, run, journal).map(|()| Some(Next::Rest))
}

/// Ends a run that would wait forever, since an operator has dropped its dead letter.
pub(crate) fn on_dropped<O: Methods>(
    context: &Context<'_>,
    token: &Token<'_>,
) -> Result<Response, Failure> {
    let reason = "an operator dropped the outcome of a step";
    on_event::<O>(
        context,
        (added::scope::<O>(token.of.as_bytes())?, token.name),
        |run, journal| {
            let is_meant = journal.is_running()
                && journal.id == token.id
                && journal.answer(
                    run.writer(context),
                    token.step,
                    Ending::Unknown(reason.into()),
                    None,
                )?;
            if is_meant { give_up(context, run, journal, ("dropped", reason)) } else { Ok(None) }
        },
    )?;
    Ok(Response::empty())
}

/// The same for its timer. An ended run gets its timer again.
pub(crate) fn on_timer_dropped<O: Methods>(
    scope: &'static Scope,
    context: &Context<'_>,
    timer: &str,
) -> Result<bool, Failure> {
    let Some(name) = timer.strip_prefix(TIMER_PREFIX) else { return Ok(false) };
    on_event::<O>(context, (scope, name), |run, journal| match journal.is_running() {
        true => give_up(context, run, journal, ("dropped", "an operator dropped its timer")),
        false => Ok(Some(Next::Rest)),
    })
}

/// The operator's commands `$cancel` and `$retry`, if this is one of them.
pub(crate) fn on_operator<O: Methods>(
    context: &Context<'_>,
    command: &[u8],
) -> Option<Result<Response, Failure>> {
    let retry = command.strip_prefix(b"$retry");
    let rest @ [b' ' | b'.', ..] = retry.or(command.strip_prefix(b"$cancel"))? else { return None };
    context.origin().is_none().then(|| operate::<O>(context, rest, retry.is_some()))
}

fn operate<O: Methods>(
    context: &Context<'_>,
    rest: &[u8],
    is_retry: bool,
) -> Result<Response, Failure> {
    #[derive(Deserialize)]
    struct Request {
        name: String,
        #[serde(default)]
        force: bool,
        /// The node retries held runs: one that is gone is no error, and one that has failed stays so.
        #[serde(default)]
        quiet: bool,
    }
    let (of, request) = split(rest);
    let (scope, key) = (added::scope::<O>(of.strip_prefix(b".").unwrap_or(of))?, context.key());
    let Request { name, force, quiet } =
        serde_json::from_slice(request).map_err(|error| json::invalid(error.to_string()))?;
    let run = RunId { object: Address { scope, key: key_text(&key)? }, name: &name };
    questions::refuse_command(context, run)?;
    let mut is_held = false;
    let was_running = on_event::<O>(context, (scope, &name), |run, journal| {
        if is_retry && !quiet && journal.summary.status == Status::Failed {
            return resume::for_operator(context, run, journal).map(|()| Some(Next::Turn));
        }
        if !journal.is_running() {
            return Ok(None);
        }
        if is_retry {
            is_held = journal.summary.held.is_some();
            // An older SDK leaves these rows as they were.
            if !is_held {
                run.save(context, journal, None, false)?;
            }
            journal.retry();
            (journal.turns.timer_ms, journal.turns.rung_ms) = (None, context.time_ms());
            return ask(context, run, journal, false).map(|()| Some(Next::Turn));
        }
        journal.cancel();
        match force {
            true => give_up(
                context,
                run,
                journal,
                (INTERRUPTED, "the run was ended by force, without its clean-up"),
            ),
            false => Ok(Some(Next::Turn)),
        }
    })?;
    if !was_running && !quiet {
        run.require(context)?;
    }
    if is_retry && !is_held {
        context.delete(&run.held_key());
    }
    Ok(if is_retry { was_running.to_string().into() } else { "null".into() })
}
