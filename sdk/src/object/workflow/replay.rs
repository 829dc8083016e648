//! One replay of a workflow: matches the steps that its function begins with the journal, and begins new ones.
//!
//! A language starts the function, and then settles one step for each [`next`], running all ready code in
//! between. That stretch of code is a *turn*. Every decision that could differ in a later replay is recorded
//! as an outcome. A fault is kept here and fails the command, so the function cannot catch it.

use std::cell::RefCell;

use super::journal::{Ending, Entry, Journal, Kind, MAX_BYTES, MAX_STEPS, fingerprint};
use super::moment::{MOMENT, Moment};
use super::runs::{Code, Token};
use crate::http::{Request, Response, terms::is_term};
use crate::mail::{Destination, Message, Outcome};
use crate::object::{ErrorKind, call, json::shown, machine, pending::wire, post};
use crate::{Failure, codes};

/// The number of a step that was begun after a fault, and never settles.
const NEVER: usize = MAX_STEPS;

thread_local! {
    static REPLAY: RefCell<Option<Replay>> = const { RefCell::new(None) };
}

/// The end of a workflow's function.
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

/// A step's outcome, for the function.
pub struct Settled {
    /// The step's number.
    pub step: usize,
    /// Whether the outcome's data is an HTTP response.
    pub is_http: bool,
    /// `None` if the step was cancelled.
    pub outcome: Option<Outcome>,
}

/// A step that the function has begun in this replay.
#[derive(Clone, Copy)]
struct Begun {
    turn: usize,
    is_awaited: bool,
}

struct Replay {
    name: String,
    journal: Journal,
    /// The steps and the outcomes of earlier commands.
    known_steps: usize,
    known_outcomes: usize,
    begun: Vec<Begun>,
    /// The outcomes that the function has seen.
    turn: usize,
    /// The patches whose place the run has passed with older code.
    unpatched: Vec<String>,
    ignores_cancel: bool,
    /// Whether a cancellation has rejected a call.
    has_rejected: bool,
    fault: Option<Failure>,
}

/// Leaves the workflow's time, also on a panic.
struct Leave;

impl Drop for Leave {
    fn drop(&mut self) {
        MOMENT.set(None);
    }
}

/// Replays a run within the running call. The outcomes after `known_outcomes` are new. A query sends nothing.
pub(super) fn replay(
    code: Code,
    name: &str,
    journal: Journal,
    known_outcomes: usize,
) -> Result<(Journal, Option<End>), Failure> {
    let (workflow, arguments) = (journal.summary.workflow.clone(), journal.arguments.clone());
    let replay = Replay {
        name: name.to_owned(),
        known_steps: journal.steps.len(),
        known_outcomes,
        begun: Vec::new(),
        turn: 0,
        unpatched: Vec::new(),
        ignores_cancel: false,
        has_rejected: false,
        fault: None,
        journal,
    };
    let _leave = Leave;
    replay.begin_turn(replay.journal.began_ms);
    REPLAY.set(Some(replay));
    let end = code(&workflow, arguments.get());
    let mut replay = REPLAY.take().expect("replays are not nested");
    let end = replay.fault.take().map_or(end, Err)?;
    if let Some(end) = end.as_ref().filter(|_| replay.is_replaying()) {
        let error = match end {
            End::Failed { name, message } => format!(", with {name}: {}", shown(message)),
            End::Done(_) | End::Restart(_) => String::new(),
        };
        let step = replay.next_recorded().unwrap_or(replay.known_steps - 1);
        return Err(replay.differs(step, &format!("the function now ends before it{error}")));
    }
    Ok((replay.journal, end))
}

/// The failure for code that does not fit a journal. It fails a canary, which holds the callback meanwhile.
pub fn mismatch(problem: impl Into<String>) -> Failure {
    Failure::new(codes::UNREADABLE, problem)
}

/// Whether a workflow is running, and its next step was sent by an earlier command.
pub(in crate::object) fn repeats_a_step() -> bool {
    REPLAY.with_borrow(|replay| replay.as_ref().and_then(Replay::next_recorded).is_some())
}

impl Replay {
    fn is_replaying(&self) -> bool {
        self.known_steps > 0 && self.turn <= self.known_outcomes
    }

    fn begin_turn(&self, time_ms: u64) {
        let (seed, stream) = (self.journal.seed, (self.turn as u64) << 32);
        MOMENT.set(Some(Moment { time_ms, seed, stream, is_replaying: self.is_replaying() }));
    }

    /// The recorded step that the function has to begin next. It need not ask for a patch again.
    fn next_recorded(&self) -> Option<usize> {
        let steps = &self.journal.steps;
        (self.begun.len()..steps.len()).find(|step| steps[*step].kind != Kind::Patch)
    }

    fn differs(&self, step: usize, now: &str) -> Failure {
        mismatch(format!(
            "step {} was {}, but {now}; keep the old code for older runs with `wf.patched`",
            step + 1,
            self.journal.steps[step].describe()
        ))
    }

    /// The value of `work`, unless there is a fault.
    fn attempt<R>(&mut self, work: impl FnOnce(&mut Self) -> Result<R, Failure>) -> Option<R> {
        if self.fault.is_some() {
            return None;
        }
        work(self).map_err(|fault| self.fault = Some(fault)).ok()
    }

    /// Gives a step its number, and says whether it is new.
    fn begin(&mut self, entry: Entry) -> Result<(usize, bool), Failure> {
        let recorded = self.next_recorded();
        let step = recorded.unwrap_or(self.journal.steps.len());
        match self.journal.steps.get(step) {
            None => self.append(entry)?,
            Some(old)
                if (old.kind, old.hash, &old.target) == (entry.kind, entry.hash, &entry.target) => {
            }
            Some(old) if old.describe() == entry.describe() => {
                return Err(self.differs(step, "now has another target or other arguments"));
            }
            Some(_) => return Err(self.differs(step, &format!("is now {}", entry.describe()))),
        }
        self.begun.resize(step + 1, Begun { turn: self.turn, is_awaited: true });
        Ok((step, recorded.is_none()))
    }

    fn append(&mut self, entry: Entry) -> Result<(), Failure> {
        let (steps, bytes) = (self.journal.steps.len(), self.journal.size() + entry.target.len());
        if steps >= MAX_STEPS || bytes > MAX_BYTES {
            let message = format!(
                "its journal is full with {steps} steps and {bytes} bytes; the limits are {MAX_STEPS} \
                 and {MAX_BYTES}: begin a new one with `wf.restart`"
            );
            return Err(Failure::new(codes::UNWRITABLE, message));
        }
        self.journal.steps.push(Entry { started_ms: now_ms(), ..entry });
        Ok(())
    }

    fn send(
        &mut self,
        entry: Entry,
        message: Message<'_>,
        check: &dyn Fn() -> Result<(), Failure>,
    ) -> Result<usize, Failure> {
        let (step, is_new) = self.begin(entry)?;
        if !is_new || call::with(|call| call.is_query()) {
            return Ok(step);
        }
        // After a failed step the run may be compensating, which a cancellation must not cut short.
        let has_failed = |ending: &Ending| !matches!(ending, Ending::Done(_));
        if self.owes_cancel() && (self.has_rejected || !self.journal.endings().any(has_failed)) {
            self.has_rejected = true;
            self.journal.settle(step, now_ms(), Ending::Cancelled);
            return Ok(step);
        }
        let sent = call::with(|call| {
            let of = call.object.scope.name;
            let token = Token { of, id: self.journal.id, step, name: &self.name }.encode();
            check()?;
            // Another keyspace would not answer a repeat, and the run needs the answer.
            let is_foreign = matches!(message.to, Destination::Keyspace(_));
            let cause = if is_foreign { Vec::new() } else { self.journal.cause(step) };
            let message = message.with_sender(call.object.key.as_bytes()).with_token(&token);
            call.writer().send_for(&cause, message)
        });
        match sent {
            // No outbox would ever take it. A full one fails the command instead.
            Err(failure) if failure.code == codes::OBJECT + ErrorKind::Invalid as u32 => {
                self.journal.answer(step, now_ms(), Outcome::Refused(failure.into()));
            }
            sent => sent?,
        }
        Ok(step)
    }

    fn next(&mut self) -> Result<Option<Settled>, Failure> {
        let is_early =
            self.journal.order.get(self.turn).is_some_and(|step| *step >= self.begun.len());
        if (is_early || self.turn == self.known_outcomes)
            && let Some(step) = self.next_recorded()
        {
            return Err(self.differs(step, "the function no longer gets there"));
        }
        if self.turn == self.known_outcomes && call::with(|call| call.is_query()) {
            return Ok(None);
        }
        if self.journal.owes_cancel && (self.has_rejected || self.turn == self.journal.order.len())
        {
            self.cancel_waits();
        }
        if self.turn == self.journal.order.len() {
            self.take_signal();
        }
        let Some(&step) = self.journal.order.get(self.turn) else { return Ok(None) };
        let entry = &self.journal.steps[step];
        let (time_ms, ending) = entry.end.as_ref().expect("a step in the order has its outcome");
        self.turn += 1;
        self.begin_turn(*time_ms);
        Ok(Some(Settled { step, is_http: entry.kind == Kind::Http, outcome: ending.outcome() }))
    }

    /// The sleeps and signals that the function is waiting for. The losers of a race are not among them.
    fn awaited(&self) -> Vec<usize> {
        let steps = self.journal.steps.iter().zip(&self.begun).enumerate();
        let waits = steps.filter(|(_, (entry, begun))| {
            begun.is_awaited && entry.is_wait() && entry.is_pending()
        });
        waits.map(|(step, _)| step).collect()
    }

    fn owes_cancel(&self) -> bool {
        self.journal.owes_cancel && !self.ignores_cancel
    }

    /// Calls under way deliver first: a rejected time-out would win its race, and hide the call's effect.
    fn cancel_waits(&mut self) {
        let is_calling =
            self.journal.steps.iter().any(|entry| entry.is_pending() && !entry.is_wait());
        let waits = if self.ignores_cancel || is_calling { Vec::new() } else { self.awaited() };
        self.journal.owes_cancel = waits.is_empty() && !self.has_rejected;
        waits.into_iter().for_each(|step| self.journal.settle(step, now_ms(), Ending::Cancelled));
    }

    /// Gives the oldest signal that is awaited to a step of the latest turn, which is the least likely to
    /// belong to an abandoned branch.
    fn take_signal(&mut self) {
        let (waits, Journal { steps, signals, .. }) = (self.awaited(), &self.journal);
        let found = signals.iter().enumerate().find_map(|(place, (name, _))| {
            let takes =
                |step: &&usize| steps[**step].kind == Kind::Signal && steps[**step].target == *name;
            Some((
                place,
                *waits.iter().rev().filter(takes).max_by_key(|step| self.begun[**step].turn)?,
            ))
        });
        if let Some((place, step)) = found {
            let (_, value) = self.journal.signals.remove(place);
            self.journal.settle(step, now_ms(), Ending::done(value));
        }
    }

    fn patched(&mut self, name: &str) -> Result<bool, Failure> {
        if self.journal.steps.iter().any(|entry| entry.kind == Kind::Patch && entry.target == name)
        {
            return Ok(true);
        }
        if self.unpatched.iter().any(|passed| passed == name) {
            return Ok(false);
        }
        if self.next_recorded().is_some() {
            self.unpatched.push(name.to_owned());
            return Ok(false);
        }
        self.append(Entry::new(Kind::Patch, name)).map(|()| true)
    }
}

fn now_ms() -> u64 {
    call::with(|call| call.reader.time_ms())
}

fn with<R>(work: impl FnOnce(&mut Replay) -> R) -> R {
    REPLAY.with_borrow_mut(|replay| work(replay.as_mut().expect("`wf` works only in its workflow")))
}

fn attempt<R>(work: impl FnOnce(&mut Replay) -> Result<R, Failure>) -> Option<R> {
    with(|replay| replay.attempt(work))
}

pub(super) fn fault(failure: Failure) {
    attempt::<()>(|_| Err(failure));
}

/// Begins a message to a keyspace, and gives the step's number.
pub fn call(to: Destination<'_>, key: &[u8], payload: &[u8]) -> usize {
    let payload = &*wire::outgoing(to, payload);
    let key_text = String::from_utf8_lossy(key);
    let mut entry = match to {
        Destination::Keyspace(name) => {
            Entry::new(Kind::Call, &format!("{}/{}", shown(name), shown(&key_text)))
        }
        _ => Entry::new(Kind::Call, shown(&key_text)),
    };
    // A plugin without objects has commands of another form.
    let is_name =
        |name: &&str| name.chars().all(|one| one.is_alphanumeric() || "_.$".contains(one));
    let method = str::from_utf8(machine::split(payload).0).ok().filter(is_name);
    entry.method = shown(method.unwrap_or("send")).to_owned();
    entry.hash = fingerprint(key, payload);
    attempt(|replay| replay.send(entry, Message::new(to, key, payload), &|| Ok(())))
        .unwrap_or(NEVER)
}

/// Begins a request to an endpoint.
pub fn http(endpoint: &str, request: &Request) -> usize {
    let (to, (key, payload)) = (Destination::Endpoint(endpoint), request.encode());
    let method = shown(&String::from_utf8_lossy(&key)).to_owned();
    // A version may change a request's key and limits under a run.
    let hash = if request.headers.iter().any(|(name, _)| is_term(name)) {
        let mut plain = request.clone();
        plain.headers.retain(|(name, _)| !is_term(name));
        fingerprint(&key, &plain.encode().1)
    } else {
        fingerprint(&key, &payload)
    };
    let entry = Entry { method, hash, ..Entry::new(Kind::Http, shown(endpoint)) };
    let check = || post::check_request(to, request);
    attempt(|replay| replay.send(entry, Message::new(to, &key, &payload), &check)).unwrap_or(NEVER)
}

/// The last response to a request whose outcome the function has seen to be unknown.
pub fn last_response(step: usize) -> Option<Response> {
    with(|Replay { journal, turn, .. }| {
        let stored = journal.steps.get(step)?.last_response.clone()?;
        journal.order[..*turn].contains(&step).then(|| Response::decode(&stored.into_vec()).ok())?
    })
}

/// Begins a sleep. One that is recorded keeps its time.
pub fn sleep(due_ms: u64) -> usize {
    let entry = Entry { due_ms: Some(due_ms), ..Entry::new(Kind::Sleep, "") };
    attempt(|replay| replay.begin(entry)).map_or(NEVER, |(step, _)| step)
}

/// Begins a wait for a signal.
pub fn wait(signal: &str) -> usize {
    attempt(|replay| replay.begin(Entry::new(Kind::Signal, signal))).map_or(NEVER, |(step, _)| step)
}

/// Says whether any code awaits a sleep or a signal. Only then does it take a value or a cancellation.
pub fn listen(step: usize, is_awaited: bool) {
    with(|replay| replay.begun.get_mut(step).map(|begun| begun.is_awaited = is_awaited));
}

/// Whether the run takes the newer code of this name.
pub fn patched(name: &str) -> bool {
    attempt(|replay| replay.patched(name)) == Some(true)
}

/// Keeps a cancellation from rejecting any further step.
pub fn ignore_cancel() {
    with(|replay| replay.ignores_cancel = true);
}

/// The run's name.
pub fn name() -> String {
    with(|replay| replay.name.clone())
}

/// The next outcome, or `None` if the function has to wait.
pub fn next() -> Option<Settled> {
    attempt(Replay::next).flatten()
}
