//! One execution of a workflow's function: it replays the journal, and then goes on through any number of turns.
//!
//! A language starts the function, and then settles one step for each [`next`](super::choice::next), running all
//! ready code in between. Every choice that could differ in a later replay is recorded as an outcome. A fault
//! is kept here and discards the turn, so the function cannot catch it.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::panic::Location;

use super::cancellation::Cancellation;
use super::choice::Waits;
use super::decision::{Decision, End, Letter};
use super::entry::Entry;
use super::journal::{CANCELLED, Journal, MAX_VALUE_BYTES};
use super::keys::Keys;
use super::moment::{MOMENT, Moment};
use super::pages::Reader;
use super::questions::Questions;
use super::runs::{Code, MAX_RESTARTS};
use crate::object::{call, json::shown};
use crate::{Failure, codes};

/// The code of an exception that holds a run.
const BUG: u32 = codes::OBJECT + 500;
/// The most steps of a decision, and the fuel that a command needs for each. The same for bytes.
const STEPS: (u64, u64) = (256, 100_000);
const BYTES: (u64, u64) = (1 << 20, 50);

thread_local! {
    static REPLAY: RefCell<Option<Box<Replay>>> = const { RefCell::new(None) };
}

/// Runs the function from where it had to wait.
type Resume = Box<dyn FnMut() -> Result<Option<End>, Failure>>;

/// A call or a request whose outcome the function has not seen.
pub(super) struct Call {
    pub(super) is_http: bool,
    /// Whether it has been asked to stop, or been handed over at a restart.
    pub(super) is_stopped: bool,
    /// The message that cancels it, if it is a child.
    pub(super) stop: Option<Letter>,
}

impl Call {
    pub(super) fn can_stop(&self) -> bool {
        !self.is_stopped && (self.is_http || self.stop.is_some())
    }
}

/// The state of one turn.
pub(super) struct Turn {
    pub(super) journal: Journal,
    pub(super) decision: Decision,
    /// It only replays.
    pub(super) is_check: bool,
    /// The outcomes that the function may still see in this call.
    pub(super) allowed: usize,
    pub(super) is_interrupted: bool,
    /// A part of the order, with the position of its beginning.
    pub(super) order: (usize, Vec<usize>),
    /// The position of the next recorded outcome.
    pub(super) position: usize,
    /// How many signals of each name it has taken.
    pub(super) taken: BTreeMap<String, usize>,
    pub(super) taken_bytes: usize,
    /// The steps and bytes of a decision.
    pub(super) most: (usize, usize),
}

pub(super) struct Replay {
    pub(super) name: String,
    turn: Option<Turn>,
    resume: Option<Resume>,
    /// The number after that of the last step that the function has begun.
    pub(super) begun: usize,
    /// The outcomes that the function has seen.
    pub(super) seen: usize,
    pub(super) time_ms: u64,
    /// New steps that no decision has taken yet, and the bytes of their messages.
    pub(super) backlog: VecDeque<(Entry, Option<Letter>)>,
    pub(super) backlog_bytes: usize,
    pub(super) calls: BTreeMap<usize, Call>,
    pub(super) waits: Waits,
    pub(super) keys: Keys,
    pub(super) questions: Questions,
    pub(super) patches: Vec<(usize, String)>,
    /// The patches that the function has asked for.
    pub(super) asked_patches: Vec<String>,
    pub(super) cancellation: Cancellation,
    /// The steps that it had begun when it saw a failure, and the position of the first failure since then.
    pub(super) first_failure: Option<(usize, usize)>,
    /// The first recorded step whose message this code would send otherwise.
    pub(super) edited: Option<String>,
    /// Where Rust code has last used `wf`.
    pub(super) place: Option<&'static Location<'static>>,
    /// It waits until the backlog has been stored.
    end: Option<End>,
    pub(super) fault: Option<Failure>,
}

/// Leaves the workflow's time, also on a panic.
struct Leave;

impl Drop for Leave {
    fn drop(&mut self) {
        MOMENT.set(None);
    }
}

/// The failure for code that does not fit a journal.
pub fn mismatch(problem: impl Into<String>) -> Failure {
    Failure::new(codes::UNREADABLE, problem)
}

/// The failure for an exception that holds the run.
pub fn bug(problem: impl Into<String>) -> Failure {
    Failure::new(BUG, problem)
}

/// Runs a function until it ends or has to wait, and keeps it for the next time.
pub fn resumable(
    mut resume: impl FnMut() -> Result<Option<End>, Failure> + 'static,
) -> Result<Option<End>, Failure> {
    let end = resume();
    with(|replay| replay.resume = Some(Box::new(resume)));
    end
}

impl Replay {
    pub(super) fn new(name: &str) -> Box<Self> {
        let (turn, resume, begun, seen, time_ms, backlog, backlog_bytes) = Default::default();
        let (calls, waits, keys, patches, asked_patches, cancellation) = Default::default();
        let (edited, place, end, fault) = Default::default();
        Box::new(Self {
            name: name.to_owned(),
            turn,
            resume,
            begun,
            seen,
            time_ms,
            backlog,
            backlog_bytes,
            calls,
            waits,
            keys,
            questions: Questions::default(),
            patches,
            asked_patches,
            cancellation,
            first_failure: None,
            edited,
            place,
            end,
            fault,
        })
    }

    /// Whether it can go on as a replay would. That makes a trapped step's message again.
    pub(super) fn suits(&self, journal: &Journal) -> bool {
        !journal.has_resends()
    }

    /// The journal must be in the state in which its last decision has left it, but for new inputs.
    pub(super) fn begin_turn(&mut self, journal: Journal, nonce: u64, is_check: bool) {
        let (now_ms, fuel) = call::with(|call| (call.reader.time_ms(), call.reader.fuel_limit()));
        let most = |(most, price): (u64, u64)| (fuel / price).clamp(1, most) as usize;
        if self.resume.is_none() {
            self.patches = journal.patches();
        }
        let decision = Decision {
            base: journal.turns.nonce,
            counts: journal.turns.counts,
            nonce,
            now_ms,
            ..Decision::default()
        };
        self.turn = Some(Turn {
            journal,
            decision,
            is_check,
            allowed: 0,
            is_interrupted: false,
            order: (0, Vec::new()),
            position: self.seen,
            taken: BTreeMap::new(),
            taken_bytes: 0,
            most: (most(STEPS), most(BYTES)),
        });
    }

    pub(super) fn turn(&self) -> &Turn {
        self.turn.as_ref().expect("a turn has begun")
    }

    pub(super) fn turn_mut(&mut self) -> &mut Turn {
        self.turn.as_mut().expect("a turn has begun")
    }

    pub(super) fn end_turn(&mut self) -> Journal {
        self.turn.take().expect("a turn has begun").journal
    }

    /// Lets the function see up to this many outcomes. Gives `None` if the turn has more of them.
    pub(super) fn run(
        mut self: Box<Self>,
        code: Code,
        outcomes: usize,
    ) -> (Box<Self>, Result<Option<Decision>, Failure>) {
        let turn = self.turn_mut();
        (turn.allowed, turn.is_interrupted) = (outcomes, false);
        if self.end.is_none() {
            let Journal { summary, arguments, began_ms, .. } = &self.turn().journal;
            let start =
                self.resume.is_none().then(|| (summary.workflow.clone(), arguments.clone()));
            let (_leave, began_ms, mut resume) = (Leave, *began_ms, self.resume.take());
            self.set_moment(began_ms);
            REPLAY.set(Some(self));
            let end = match (&mut resume, start) {
                (_, Some((workflow, arguments))) => code(&workflow, arguments.get()),
                (resume, None) => resume.as_mut().map_or(Ok(None), |resume| resume()),
            };
            self = REPLAY.take().expect("replays are not nested");
            self.resume = self.resume.or(resume);
            match self.fault.take().map_or(end, Err).and_then(|end| self.judge(end)) {
                Ok(end) => self.end = end,
                Err(fault) => return (self, Err(fault)),
            }
        }
        let is_over = self.end.is_some() || !self.turn().is_interrupted;
        let decision = is_over.then(|| self.decide());
        (self, Ok(decision))
    }

    /// Checks the function's end, or that it waits for a step.
    fn judge(&self, end: Option<End>) -> Result<Option<End>, Failure> {
        let Turn { journal, is_interrupted, .. } = self.turn();
        let is_waiting = *is_interrupted || !self.calls.is_empty() || !self.waits.is_empty();
        let end = match end {
            None if self.is_overrun() && !is_interrupted => {
                End::Failed { name: CANCELLED.to_owned(), message: String::new() }
            }
            None if is_waiting => return Ok(None),
            None => return Err(bug("it awaits something that is no step of `wf`")),
            Some(End::Restart(_)) if self.has_evaded_cancel() => {
                End::Failed { name: CANCELLED.to_owned(), message: "the run was cancelled".into() }
            }
            Some(end) => end,
        };
        if self.is_bound() {
            let error = match &end {
                End::Failed { name, message } => format!(", with {name}: {}", shown(message)),
                End::Done(_) | End::Restart(_) => String::new(),
            };
            let step = self.next_recorded().unwrap_or(journal.step_count() - 1);
            return Err(self.differs(step, &format!("the function now ends before it{error}")));
        }
        let is_idle = self.begun == 0 && journal.turns.idle_restarts + 1 >= MAX_RESTARTS;
        let problem = match &end {
            End::Restart(_) if is_idle => "it keeps restarting: await a step before `wf.restart`",
            End::Done(json) | End::Restart(json) if json.len() > MAX_VALUE_BYTES => {
                let what = if matches!(end, End::Done(_)) { "result" } else { "arguments" };
                let len = json.len();
                &format!(
                    "the JSON of its {what} must have 1 to {MAX_VALUE_BYTES} bytes, and has {len}"
                )
            }
            _ => return Ok(Some(end)),
        };
        Err(Failure::new(codes::UNWRITABLE, problem))
    }

    fn decide(&mut self) -> Decision {
        let (most, mut decision) = (self.turn().most, take(&mut self.turn_mut().decision));
        let mut bytes = 0;
        if self.may_stop_steps() {
            self.reject_new_steps();
            decision.is_cut = self.recall(&mut decision);
        }
        while decision.steps.len() < most.0
            && bytes < most.1
            && let Some((entry, letter)) = self.backlog.pop_front()
        {
            bytes += letter.as_ref().map_or(0, |letter| letter.parts[1].len());
            decision.steps.push(Entry { started_ms: decision.now_ms, ..entry });
            decision.letters.extend(letter);
        }
        self.backlog_bytes -= bytes;
        decision.is_cut |= self.give_answers(&mut decision) || !self.backlog.is_empty();
        if !decision.is_cut && matches!(self.end, Some(End::Restart(_))) {
            decision.is_cut = self.hand_over(&mut decision);
        }
        if !decision.is_cut {
            (decision.released, decision.end) = (take(&mut self.waits.released), self.end.take());
        }
        self.judge_cancelled(&mut decision);
        decision.has_more |= decision.is_cut;
        decision.resume_from = self.resume_from();
        (decision.due_ms, decision.is_calling) = (self.waits.next_ms(), !self.calls.is_empty());
        decision
    }

    pub(super) fn is_replaying(&self) -> bool {
        let journal = &self.turn().journal;
        journal.step_count() > 0 && self.seen <= journal.seen()
    }

    /// Whether the journal may depend on what the running code does. After a decision that was cut, a resumption, or
    /// steps that were taken back, the code after the last step and the last outcome is new, although it is replayed.
    pub(super) fn is_bound(&self) -> bool {
        let journal = &self.turn().journal;
        let is_open = journal.turns.is_cut && self.seen == journal.seen();
        self.is_replaying() && (!is_open || self.next_recorded().is_some())
    }

    /// Whether the running code may have gone past a bug or a restart, with steps that are recorded.
    pub(super) fn has_older_rules(&self) -> bool {
        self.turn().journal.is_from_older_sdk() && self.is_bound()
    }

    /// Gives the function the time and the random numbers that follow its latest outcome.
    pub(super) fn set_moment(&mut self, time_ms: u64) {
        self.time_ms = self.time_ms.max(time_ms);
        let (seed, stream) = (self.turn().journal.seed, (self.seen as u64) << 32);
        let (is_replaying, lets_bugs_pass) = (self.is_replaying(), self.has_older_rules());
        MOMENT.set(Some(Moment {
            time_ms: self.time_ms,
            seed,
            stream,
            is_replaying,
            lets_bugs_pass,
        }));
    }

    /// The recorded step that the function has to begin next. It need not ask for a patch again.
    pub(super) fn next_recorded(&self) -> Option<usize> {
        let is_patch = |step: &usize| self.patches.iter().any(|(patch, _)| patch == step);
        (self.begun..self.turn().journal.step_count()).find(|step| !is_patch(step))
    }

    /// A second line of `now` has what differs from run to run.
    pub(super) fn differs(&self, step: usize, now: &str) -> Failure {
        let was = reading(|at| Ok(self.turn().journal.entry(at, step)?.describe()));
        let (now, detail) = now.split_at(now.find('\n').unwrap_or(now.len()));
        let is_lacking =
            |(at, name): &&(usize, String)| *at <= step && !self.asked_patches.contains(name);
        let remedy = match self.patches.iter().rfind(is_lacking) {
            Some((_, name)) => {
                format!("the run has taken the patch {:?}: activate a version with it", shown(name))
            }
            None => "keep the old code for older runs with `wf.patched`".to_owned(),
        };
        was.map_or_else(
            |failure| failure,
            |was| mismatch(format!("step {} was {was}, but {now}; {remedy}{detail}", step + 1)),
        )
    }
}

/// Reads the running call's journal.
pub(super) fn reading<R>(
    read: impl FnOnce(Reader<'_, '_>) -> Result<R, Failure>,
) -> Result<R, Failure> {
    call::with(|call| read(Reader(call.reader, call.object.scope.name)))
}

/// `None` outside a workflow.
pub(super) fn try_with<R>(work: impl FnOnce(&mut Replay) -> R) -> Option<R> {
    REPLAY.with(|replay| Some(work(replay.try_borrow_mut().ok()?.as_mut()?)))
}

pub(super) fn with<R>(work: impl FnOnce(&mut Replay) -> R) -> R {
    try_with(work).expect("`wf` works only in its workflow")
}

/// The value of `work`, unless there is a fault.
pub(super) fn attempt<R>(work: impl FnOnce(&mut Replay) -> Result<R, Failure>) -> Option<R> {
    with(|replay| {
        if replay.fault.is_some() {
            return None;
        }
        work(replay).map_err(|fault| replay.fault = Some(fault)).ok()
    })
}

/// Discards the turn.
pub fn fault(failure: Failure) {
    attempt::<()>(|_| Err(failure));
}

/// Adds a place in the source to the fault, unless that has one.
pub fn blame(place: &str) {
    with(|replay| {
        if let Some(fault) = replay.fault.as_mut().filter(|it| !it.message.starts_with("at ")) {
            fault.message = format!("at {place}: {}", fault.message);
        }
    });
}

/// Whether a workflow is running, and its next step was sent by an earlier command.
pub(in crate::object) fn repeats_a_step() -> bool {
    try_with(|replay| replay.next_recorded()).flatten().is_some()
}
