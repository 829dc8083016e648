//! Chooses the outcome that a workflow's function sees next.
//!
//! First come those that it has seen before, in their order. Among new ones a cancellation comes first, then
//! signals, then answers, and last the sleeps: so no time-out swallows a signal that has been accepted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::cancellation::is_rejection;
use super::decision::Seen;
use super::entry::{Ending, Kind};
use super::replay::{Replay, Turn, attempt, bug, mismatch, reading, with};
use crate::Failure;
use crate::mail::Outcome;

const UNCANCELLABLE: &str = "a cancellation cannot reach it, since it awaits no step: wait for a \
    handler of `wf.onSignal` with `wf.until`";

/// A step's outcome, for the function.
pub struct Settled {
    /// The step's number.
    pub step: usize,
    /// Whether the outcome's data is an HTTP response.
    pub is_http: bool,
    /// `None` if the step was cancelled.
    pub outcome: Option<Outcome>,
}

/// The code that waits for a sleep or a signal.
#[derive(Clone, Copy, PartialEq)]
pub enum Listener {
    /// It takes no value and no cancellation, as the loser of a race.
    Absent,
    /// It takes both.
    Awaiting,
    /// It takes only a value.
    Handler,
}

struct Wait {
    /// The outcomes that the function had seen when it began this.
    after: usize,
    signal: Option<String>,
    due_ms: Option<u64>,
}

/// The sleeps and signals whose outcomes the function has not seen.
#[derive(Default)]
pub(super) struct Waits {
    /// `None` for one that has its outcome in the journal.
    all: BTreeMap<usize, Option<Wait>>,
    awaited: BTreeSet<usize>,
    /// For each signal. The last is the first of the latest ones, which is the least likely to be abandoned.
    listening: BTreeMap<String, BTreeSet<(usize, Reverse<usize>)>>,
    due: BTreeSet<(u64, usize)>,
    /// Those that no decision has taken yet.
    pub(super) released: Vec<usize>,
}

impl Waits {
    pub(super) fn add(
        &mut self,
        step: usize,
        after: usize,
        signal: Option<String>,
        due_ms: Option<u64>,
        has_ended: bool,
    ) {
        self.due.extend(due_ms.filter(|_| !has_ended).map(|due_ms| (due_ms, step)));
        self.all.insert(step, (!has_ended).then_some(Wait { after, signal, due_ms }));
    }

    fn listen(&mut self, step: usize, listener: Listener) {
        let Some(Some(Wait { after, signal, .. })) = self.all.get(&step) else { return };
        match listener {
            Listener::Awaiting => self.awaited.insert(step),
            _ => self.awaited.remove(&step),
        };
        let Some(signal) = signal else { return };
        let steps = self.listening.entry(signal.clone()).or_default();
        match listener {
            Listener::Absent => steps.remove(&(*after, Reverse(step))),
            _ => steps.insert((*after, Reverse(step))),
        };
        if steps.is_empty() {
            self.listening.remove(signal);
        }
    }

    fn remove(&mut self, step: usize) -> Option<Wait> {
        self.listen(step, Listener::Absent);
        let wait = self.all.remove(&step)??;
        wait.due_ms.inspect(|due_ms| _ = self.due.remove(&(*due_ms, step)));
        Some(wait)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn has(&self, step: usize) -> bool {
        self.all.contains_key(&step)
    }

    /// Whether the journal has no outcome for it either.
    pub(super) fn is_open(&self, step: usize) -> bool {
        matches!(self.all.get(&step), Some(Some(_)))
    }

    pub(super) fn awaited(&self) -> impl Iterator<Item = usize> {
        self.awaited.iter().copied()
    }

    fn has_only_handlers(&self) -> bool {
        self.awaited.is_empty() && self.due.is_empty() && !self.listening.is_empty()
    }

    pub(super) fn next_ms(&self) -> Option<u64> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }
}

impl Replay {
    fn next(&mut self) -> Result<Option<Settled>, Failure> {
        let (turn, seen) = (self.turn(), self.seen);
        let is_known = seen < turn.journal.seen();
        if !is_known {
            if let Some(step) = self.next_recorded() {
                return Err(self.differs(step, "the function no longer gets there"));
            }
            if turn.is_check || !self.may_have_input() || self.is_overrun() {
                return Ok(None);
            }
            let (steps, bytes) = turn.most;
            let is_full =
                self.backlog.len() >= steps || self.backlog_bytes + turn.taken_bytes >= bytes;
            if is_full || turn.decision.has_more || turn.decision.seen.len() >= steps {
                self.turn_mut().decision.has_more = true;
                return Ok(None);
            }
        }
        let turn = self.turn_mut();
        turn.is_interrupted = turn.allowed == 0;
        if turn.is_interrupted {
            return Ok(None);
        }
        turn.allowed -= 1;
        if is_known { self.recorded().map(Some) } else { self.choose() }
    }

    fn may_have_input(&self) -> bool {
        let Turn { journal, position, .. } = self.turn();
        *position < journal.outcome_count()
            || self.may_stop_steps()
            || journal.kept_names().next().is_some()
            || self.due_wait().is_some()
    }

    /// The next outcome of the order.
    fn recorded(&mut self) -> Result<Settled, Failure> {
        let turn = self.turn_mut();
        if turn.position >= turn.order.0 + turn.order.1.len() {
            turn.order = reading(|at| turn.journal.order_at(at, turn.position))?;
        }
        let step = turn.order.1[turn.position - turn.order.0];
        turn.position += 1;
        if step >= self.begun {
            let missed = self.next_recorded().unwrap_or(step);
            return Err(self.differs(missed, "the function no longer gets there"));
        }
        let entry = reading(|at| self.turn().journal.whole_entry(at, step))?;
        let (time_ms, ending) = entry.end.ok_or_else(|| mismatch("a step lacks its outcome"))?;
        let ending = self.shown_ending(step, ending);
        self.add_salt(entry.salt);
        if entry.is_asked {
            self.note_question(step);
        }
        self.note_end(step, is_rejection(&ending, entry.is_stopped));
        Ok(self.settle(step, time_ms, ending))
    }

    fn settle(&mut self, step: usize, time_ms: u64, ending: Ending) -> Settled {
        let is_http = self.calls.remove(&step).is_some_and(|call| call.is_http);
        self.waits.remove(step);
        self.note_failure(&ending);
        self.seen += 1;
        self.set_moment(time_ms);
        Settled { step, is_http, outcome: ending.into_outcome() }
    }

    fn choose(&mut self) -> Result<Option<Settled>, Failure> {
        if let Some(step) = self.stopped_wait() {
            return Ok(Some(self.own(step, Seen::Cancelled, self.turn().journal.stopped())));
        }
        if let Some((step, value)) = self.take_signal()? {
            return Ok(Some(self.own(step, Seen::Signal, Ending::done(value))));
        }
        if self.turn().position < self.turn().journal.outcome_count() {
            let settled = self.recorded()?;
            self.turn_mut().decision.seen.push((settled.step, Seen::Answer));
            return Ok(Some(settled));
        }
        let is_idle = self.calls.is_empty() && self.waits.has_only_handlers();
        if self.is_cancelled() && is_idle && !self.has_shields() {
            // What it has seen so far is stored first.
            let decision = &mut self.turn_mut().decision;
            decision.has_more = !decision.seen.is_empty();
            return if decision.has_more { Ok(None) } else { Err(bug(UNCANCELLABLE)) };
        }
        Ok(self.due_wait().map(|step| {
            let is_signal = self.waits.remove(step).is_some_and(|wait| wait.signal.is_some());
            self.own(
                step,
                Seen::Due,
                Ending::due(if is_signal { Kind::Signal } else { Kind::Sleep }),
            )
        }))
    }

    /// An outcome that this turn decides.
    fn own(&mut self, step: usize, why: Seen, ending: Ending) -> Settled {
        let decision = &mut self.turn_mut().decision;
        decision.seen.push((step, why));
        let now_ms = decision.now_ms;
        let ending = self.shown_ending(step, ending);
        self.note_end(step, is_rejection(&ending, false));
        self.settle(step, now_ms, ending)
    }

    /// The oldest kept signal to which a step listens.
    fn take_signal(&mut self) -> Result<Option<(usize, Vec<u8>)>, Failure> {
        let (Turn { journal, taken, .. }, mut found) = (self.turn(), Vec::new());
        // A steady stream must not keep a restart waiting for handlers. But one of them may need another's signal.
        let is_closing = self.cancellation.restarted_at.is_some()
            && self.calls.values().any(|call| call.stop.is_none());
        for name in BTreeSet::from_iter(journal.kept_names()) {
            let listening = self.waits.listening.get(name).and_then(BTreeSet::last);
            let Some((_, Reverse(step))) = listening else { continue };
            if is_closing && !self.waits.awaited.contains(step) {
                continue;
            }
            let skipped = taken.get(name).copied().unwrap_or(0);
            let kept = reading(|at| journal.kept_signal(at, name, skipped))?;
            found.extend(kept.map(|(arrival, value)| (arrival, *step, name.clone(), value)));
        }
        let Some((_, step, name, value)) = found.into_iter().min() else { return Ok(None) };
        self.add_salt(journal.salt_of(&name, &value, self.turn().decision.now_ms));
        self.note_signal(step, &name, self.turn().taken.get(&name).copied().unwrap_or(0));
        let turn = self.turn_mut();
        *turn.taken.entry(name).or_default() += 1;
        turn.taken_bytes += value.len();
        Ok(Some((step, value)))
    }

    /// The first stored wait for which the run's timer has fired.
    fn due_wait(&self) -> Option<usize> {
        let journal = &self.turn().journal;
        let rung = self.waits.due.iter().take_while(|(due_ms, _)| *due_ms <= journal.turns.rung_ms);
        rung.map(|(_, step)| *step).find(|step| *step < journal.step_count())
    }
}

/// The next outcome, or `None` if the function has to wait.
pub fn next() -> Option<Settled> {
    attempt(Replay::next).flatten()
}

/// Says which code waits for a sleep or a signal.
pub fn listen(step: usize, listener: Listener) {
    with(|replay| replay.waits.listen(step, listener));
}

/// Ends a wait without an outcome, since its condition is true. A replay finds that out in the same way.
pub fn release(step: usize) {
    with(|replay| {
        replay.note_end(step, false);
        replay.note_action();
        if replay.waits.remove(step).is_some() {
            replay.waits.released.push(step);
        }
    });
}
