//! The commands that move a run: its start, an answer, its timer, a signal and a cancellation.
//!
//! Each records its cause, replays the function, and stores the journal together with the new messages.

use serde::Deserialize;
use serde_json::value::RawValue;

use super::journal::{CANCELLED, Ending, Entry, Journal, MAX_BYTES, Status};
use super::replay::{End, mismatch, replay};
use super::store::{RunId, TIMER_PREFIX};
use crate::mail::{OUTBOX_FULL, Outcome};
use crate::object::call::{self, Running};
use crate::object::machine::{key_text, split};
use crate::object::rows::Address;
use crate::object::{Error, ErrorKind, Methods, added, json};
use crate::storage::Key;
use crate::timers::Scope;
use crate::{Context, Failure, QueryContext, Response, codes};

const MAX_NAME_BYTES: usize = 256;
/// Leaves room in the keys of all rows that a run will need.
const MAX_KEY_BYTES: usize = 16 * 1024;
const MAX_SIGNALS: usize = 100;
/// One command may restart a run for each kept signal. Many more restarts are an endless loop.
const MAX_RESTARTS: usize = 2 * MAX_SIGNALS;

/// Runs a type's workflow of this name, with these arguments, until it ends or has to wait.
pub(crate) type Code = fn(&str, &str) -> Result<Option<End>, Failure>;

/// The token of a step's message: `TYPE/wID/STEP/NAME`.
pub(crate) struct Token<'a> {
    pub(crate) of: &'a str,
    pub(super) id: u64,
    pub(super) step: usize,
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

    fn is_awaited_by(&self, journal: &Journal) -> bool {
        journal.id == self.id && journal.steps.get(self.step).is_some_and(Entry::is_pending)
    }
}

fn check_len(what: &str, text: &str, max: usize) -> Result<(), Failure> {
    if (1..=max).contains(&text.len()) {
        return Ok(());
    }
    let message = format!("{what} must have 1 to {max} bytes, and has {}", text.len());
    Err(Error::new(ErrorKind::Invalid, message).into())
}

fn raw(what: &str, text: String) -> Result<Box<RawValue>, Failure> {
    check_len(what, &text, MAX_BYTES)?;
    RawValue::from_string(text)
        .map_err(|error| Failure::new(codes::UNWRITABLE, format!("{what} is no JSON: {error}")))
}

/// Starts a run of the running call's object. Its function begins when the method has returned.
pub fn start(name: &str, workflow: &str, arguments: &str) -> Result<(), Failure> {
    call::with(|call| {
        let run = RunId { object: call.object, name };
        check_len("a run's name", name, MAX_NAME_BYTES)?;
        check_len("the key of an object with runs", call.object.key, MAX_KEY_BYTES)?;
        if call.reader.contains(&run.row()?) {
            let message = format!(
                "{} has a run {:?} already, which is kept for 7 days after its end: choose another name",
                call.object,
                json::shown(name)
            );
            return Err(Error::named(ErrorKind::Conflict, "run_exists", message).into());
        }
        let arguments = raw("the JSON of a run's arguments", arguments.to_owned())?;
        defer(call, run, &Journal::new(call.reader, workflow, arguments))
    })
}

/// Gives a run a signal with a JSON value, unless it has ended.
pub fn signal(name: &str, signal: &str, value: &str) -> Result<bool, Failure> {
    check_len("a signal's name", signal, MAX_NAME_BYTES)?;
    check_len("the JSON of a signal's value", value, MAX_BYTES)?;
    change(name, |Journal { signals, .. }| {
        signals.push((signal.to_owned(), value.to_owned()));
        let bytes: usize = signals.iter().map(|(_, value)| value.len()).sum();
        if signals.len() > MAX_SIGNALS || bytes > MAX_BYTES {
            let message = format!(
                "the run {:?} keeps at most {MAX_SIGNALS} signals of {MAX_BYTES} bytes in all: try \
                 again when it has taken some",
                json::shown(name)
            );
            return Err(Error::named(ErrorKind::Exhausted, "too_many_signals", message).into());
        }
        Ok(())
    })
}

/// Asks a run to stop, unless it has ended.
pub fn cancel(name: &str) -> Result<bool, Failure> {
    change(name, |journal| {
        journal.cancel();
        Ok(())
    })
}

fn change(
    name: &str,
    change: impl FnOnce(&mut Journal) -> Result<(), Failure>,
) -> Result<bool, Failure> {
    call::with(|call| {
        let run = RunId { object: call.object, name };
        let mut journal = run.require(call.reader)?;
        if journal.is_running() {
            change(&mut journal)?;
            defer(call, run, &journal)?;
        }
        Ok(journal.is_running())
    })
}

fn defer(call: &Running<'_, '_>, run: RunId<'_>, journal: &Journal) -> Result<(), Failure> {
    call.note_write();
    run.put(call.writer(), journal)?;
    let mut due = call.due_runs.borrow_mut();
    if !due.iter().any(|name| name == run.name) {
        due.push(run.name.to_owned());
    }
    Ok(())
}

/// Advances the runs that a method has started, signalled or cancelled.
pub(crate) fn advance_due(call: &Running<'_, '_>, code: Code) -> Result<(), Failure> {
    for name in &call.due_runs.take() {
        let run = RunId { object: call.object, name };
        let journal = run.require(call.reader)?;
        run.save(call.writer(), &advance(call.writer(), code, name, journal, |_| ())?, None)?;
    }
    Ok(())
}

/// Records new outcomes, and runs the function as far as it gets.
fn advance(
    context: &Context<'_>,
    code: Code,
    name: &str,
    mut journal: Journal,
    record: impl FnOnce(&mut Journal),
) -> Result<Journal, Failure> {
    let (workflow, known_outcomes) = (journal.summary.workflow.clone(), journal.order.len());
    record(&mut journal);
    if !journal.is_running() {
        return Ok(journal);
    }
    resume(context, code, name, journal, known_outcomes).map_err(|failure| {
        if failure.message.starts_with(OUTBOX_FULL) {
            return failure;
        }
        let code = if failure.code == codes::UNREADABLE { failure.code } else { codes::UNWRITABLE };
        let (name, error) = (json::shown(name), Error::from(failure));
        Failure::new(code, format!("run {name:?} of the workflow {workflow}: {}", error.message()))
    })
}

fn resume(
    context: &Context<'_>,
    code: Code,
    name: &str,
    mut journal: Journal,
    mut known_outcomes: usize,
) -> Result<Journal, Failure> {
    let now_ms = context.time_ms();
    for _ in 0..MAX_RESTARTS {
        let end;
        (journal, end) = replay(code, name, journal, std::mem::take(&mut known_outcomes))?;
        match end {
            None if journal.steps.iter().any(Entry::is_pending) => {}
            None => journal.fail(now_ms, "stalled", "it awaits something that is no step of `wf`"),
            Some(End::Failed { name, message }) => journal.fail(now_ms, &name, &message),
            Some(End::Done(result)) => {
                journal.result = Some(raw("the JSON of its result", result)?);
                journal.end(now_ms, Status::Done);
            }
            Some(End::Restart(arguments)) => {
                let next = Journal::new(context, "", raw("the JSON of its arguments", arguments)?);
                let seed = journal.next_seed();
                let Journal { summary, signals, owes_cancel, .. } = journal;
                journal = Journal { summary, seed, signals, owes_cancel, ..next };
                continue;
            }
        }
        return Ok(journal);
    }
    Err(Failure::new(codes::UNWRITABLE, "it keeps restarting: await a step before `wf.restart`"))
}

fn code_of<O: Methods>(scope: &Scope) -> Code {
    added::find::<O>(scope.name.as_bytes()).map_or(O::__replay, |added| added.replay)
}

/// Advances a run of the command's key, if it exists and `is_meant`, and says whether it did.
fn on_event<O: Methods>(
    context: &Context<'_>,
    (scope, name): (&'static Scope, &str),
    is_meant: impl FnOnce(&Journal) -> bool,
    record: impl FnOnce(&mut Journal),
) -> Result<bool, Failure> {
    let key = context.key();
    let run = RunId { object: Address { scope, key: key_text(&key)? }, name };
    let Some(journal) = run.load(context)?.filter(is_meant) else { return Ok(false) };
    let listed = journal.summary.clone();
    Running::new::<O>((context, Some(context)), run.object, &listed.workflow).run(|| {
        let journal = advance(context, code_of::<O>(scope), name, journal, record)?;
        run.save(context, &journal, Some(&listed)).map(|()| true)
    })
}

/// An ended run records the outcome too, so that it shows what became of a call that it did not await.
pub(crate) fn on_callback<O: Methods>(
    context: &Context<'_>,
    token: &Token<'_>,
    outcome: Outcome,
) -> Result<Response, Failure> {
    let run = (added::scope::<O>(token.of.as_bytes())?, token.name);
    let last_response = matches!(outcome, Outcome::Unknown(_)).then(|| context.last_response());
    let record = |journal: &mut Journal| {
        last_response.flatten().inspect(|last| journal.keep_last_response(token.step, last));
        journal.answer(token.step, context.time_ms(), outcome);
    };
    on_event::<O>(context, run, |journal| token.is_awaited_by(journal), record)?;
    Ok(Response::empty())
}

/// Ends the sleeps that are due, and says whether the timer was that of a sleeping run.
pub(crate) fn on_timer<O: Methods>(
    scope: &'static Scope,
    context: &Context<'_>,
    timer: &str,
) -> Result<bool, Failure> {
    let Some(name) = timer.strip_prefix(TIMER_PREFIX) else { return Ok(false) };
    let now_ms = context.time_ms();
    on_event::<O>(context, (scope, name), Journal::is_running, |journal| {
        while let Some((_, step)) = journal.next_sleep().filter(|(due_ms, _)| *due_ms <= now_ms) {
            journal.settle(step, now_ms, Ending::done("null"));
        }
    })
}

/// Ends a run that would wait forever, since an operator has dropped its dead letter.
pub(crate) fn on_dropped<O: Methods>(
    context: &Context<'_>,
    token: &Token<'_>,
) -> Result<Response, Failure> {
    let run = (added::scope::<O>(token.of.as_bytes())?, token.name);
    let is_meant = |journal: &Journal| journal.is_running() && token.is_awaited_by(journal);
    on_event::<O>(context, run, is_meant, |journal| {
        let (now_ms, reason) = (context.time_ms(), "an operator dropped the outcome of a step");
        journal.settle(token.step, now_ms, Ending::Unknown(reason.to_owned()));
        journal.fail(now_ms, "dropped", reason);
    })?;
    Ok(Response::empty())
}

/// The same for its timer. An ended run gets its timer again.
pub(crate) fn on_timer_dropped<O: Methods>(
    scope: &'static Scope,
    context: &Context<'_>,
    timer: &str,
) -> Result<bool, Failure> {
    let Some(name) = timer.strip_prefix(TIMER_PREFIX) else { return Ok(false) };
    let record = |journal: &mut Journal| {
        if journal.is_running() {
            journal.fail(context.time_ms(), "dropped", "an operator dropped its timer");
        }
    };
    on_event::<O>(context, (scope, name), |_| true, record)
}

/// The command `$cancel`, given the rest of its name and its request.
pub(crate) fn on_cancel<O: Methods>(
    context: &Context<'_>,
    rest: &[u8],
) -> Result<Response, Failure> {
    #[derive(Deserialize)]
    struct Request {
        name: String,
        #[serde(default)]
        force: bool,
    }
    let (of, request) = split(rest);
    let scope = added::scope::<O>(of.strip_prefix(b".").unwrap_or(of))?;
    let Request { name, force } =
        serde_json::from_slice(request).map_err(|error| json::invalid(error.to_string()))?;
    let was_running = on_event::<O>(context, (scope, &name), Journal::is_running, |journal| {
        journal.cancel();
        if force {
            journal.fail(context.time_ms(), CANCELLED, "the run was ended by force");
        }
    })
    .map_err(|Failure { code, message }| {
        Failure::new(code, format!("{message}; cancel with force to end the run without its code"))
    })?;
    if !was_running {
        RunId { object: Address { scope, key: key_text(&context.key())? }, name: &name }
            .require(context)?;
    }
    Ok("null".into())
}

/// The query `$replay`, given the key of a run's summary. It fails if this version cannot resume the run.
pub(crate) fn check<O: Methods>(
    context: &QueryContext<'_>,
    mut stored: &[u8],
) -> Result<Response, Failure> {
    added::enter::<O>();
    let (_, of, key, name) = <(u8, String, String, String)>::decode_key(&mut stored)
        .ok_or_else(|| json::invalid("this is not the key of a run".to_owned()))?;
    let object = Address { scope: added::scope::<O>(of.as_bytes())?, key: &key };
    let journal = RunId { object, name: &name }.require(context)?;
    let (workflow, outcomes) = (journal.summary.workflow.clone(), journal.order.len());
    // The inner failure does not get the object's key, so the host can count equal ones.
    let replayed = Running::new::<O>((context, None), object, &workflow)
        .run(|| Ok(replay(code_of::<O>(object.scope), &name, journal, outcomes)))?;
    replayed.map(|_| "null".into()).map_err(|failure| mismatch(failure.message))
}
