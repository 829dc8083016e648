//! Stops a run's steps: all that are no clean-up once the run is cancelled, and single ones that its function names.
//!
//! A language says which steps are clean-up, with [`shield`]. Everything that the function can observe here follows
//! from the outcomes that it has seen, and so is the same in a replay.

use std::collections::{BTreeMap, BTreeSet};

use super::decision::{Decision, End};
use super::entry::Ending;
use super::journal::{self, CANCELLED, INTERRUPTED, MESSAGE_BYTES, Problem, Resend};
use super::replay::{Replay, try_with, with};

/// In a *round*, the function sees a step rejected that it began after the round before. After this many, the run
/// ends without its code.
const MAX_ROUNDS: usize = 10_000;

/// How a cancellation treats the steps of a branch.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shield {
    /// It rejects them: they are the run's ordinary work.
    #[default]
    None,
    /// It rejects them, and the run's error says so: their block handles an error and may go on, so they may be a
    /// fallback or clean-up.
    Noted,
    /// It leaves them alone: they are clean-up.
    All,
}

#[derive(Default)]
pub(super) struct Cancellation {
    /// Those of the steps that have no outcome yet.
    shields: BTreeMap<usize, Shield>,
    /// The steps that the function has cancelled one by one.
    withdrawn: BTreeSet<usize>,
    /// Whether the function passed its point of no return before it saw a rejection, and whether afterwards.
    is_ignored: bool,
    is_handled: bool,
    rounds: usize,
    /// The first step of the next round.
    round_end: usize,
    /// Whether the function had seen a rejection when it ended.
    was_stopped: Option<bool>,
    /// How clean-up was first cut short.
    interruption: Option<String>,
    /// The outcomes that the function had seen when it asked for a restart.
    pub(super) restarted_at: Option<usize>,
}

impl Replay {
    pub(super) fn is_cancelled(&self) -> bool {
        self.turn().journal.owes_cancel && !self.cancellation.is_ignored
    }

    fn has_seen_cancel(&self) -> bool {
        self.cancellation.rounds > 0 && self.is_cancelled()
    }

    /// Also those before restarts.
    fn rounds(&self) -> usize {
        self.turn().journal.turns.rounds + self.cancellation.rounds
    }

    pub(super) fn is_overrun(&self) -> bool {
        self.is_cancelled() && self.rounds() > MAX_ROUNDS
    }

    /// Whether a cancelled run has gone from one restart to the next with only shielded steps, and so would never end.
    pub(super) fn has_evaded_cancel(&self) -> bool {
        self.turn().journal.turns.began_cancelled && self.is_cancelled() && !self.has_seen_cancel()
    }

    pub(super) fn shield_of(&self, step: usize) -> Shield {
        self.cancellation.shields.get(&step).copied().unwrap_or_default()
    }

    pub(super) fn has_shields(&self) -> bool {
        !self.cancellation.shields.is_empty()
    }

    pub(super) fn may_stop_steps(&self) -> bool {
        self.is_cancelled() || !self.cancellation.withdrawn.is_empty()
    }

    fn must_stop(&self, call: usize) -> bool {
        self.cancellation.withdrawn.contains(&call)
            || (self.is_cancelled() && self.shield_of(call) < Shield::All)
    }

    /// The next sleep or signal to reject.
    pub(super) fn stopped_wait(&self) -> Option<usize> {
        let mut withdrawn = self.cancellation.withdrawn.iter().copied();
        withdrawn.find(|step| self.waits.is_open(*step)).or_else(|| {
            // Calls under way deliver first: a rejected time-out would win its race, and hide the call's effect.
            let is_due = self.is_cancelled() && self.calls.is_empty();
            let mut awaited = self.waits.awaited().take_while(|_| is_due);
            awaited.find(|step| self.shield_of(*step) < Shield::All)
        })
    }

    /// Past its point of no return, a step that the function stops ends as it would without a cancellation.
    pub(super) fn shown_ending(&self, step: usize, ending: Ending) -> Ending {
        let is_own = self.cancellation.is_ignored && self.cancellation.withdrawn.contains(&step);
        if is_own && matches!(ending, Ending::Cancelled) { journal::withdrawn() } else { ending }
    }

    /// Notes that a step is over. `is_rejected`: it has no outcome of its own, since it was stopped.
    pub(super) fn note_end(&mut self, step: usize, is_rejected: bool) {
        let state = &mut self.cancellation;
        let shield = state.shields.remove(&step);
        if state.withdrawn.remove(&step) || !is_rejected {
            return;
        }
        if step >= state.round_end {
            (state.rounds, state.round_end) = (state.rounds + 1, self.begun);
        }
        if shield.is_some() {
            let step = step + 1;
            let how = format!(
                "step {step}, in a block that handles an error, was rejected: put it into \
                 `wf.shield` if it is clean-up"
            );
            state.interruption.get_or_insert(how);
        }
    }

    /// Keeps the new steps that a decision may take from being sent, if they are to stop.
    pub(super) fn reject_new_steps(&mut self) {
        let turn = self.turn();
        let (first, count) = (turn.journal.step_count(), self.backlog.len().min(turn.most.0));
        for place in 0..count {
            if self.must_stop(first + place)
                && let Some(letter) = self.backlog[place].1.take()
            {
                self.backlog_bytes -= letter.parts[1].len();
                self.backlog[place].0.end = Some((0, self.turn().journal.stopped()));
            }
        }
    }

    /// Asks the calls under way to stop, and says whether some are left for the next decision.
    pub(super) fn recall(&mut self, decision: &mut Decision) -> bool {
        let (journal, most) = (&self.turn().journal, self.turn().most.0);
        // A method that has trapped had no effect, and a child whose start has does not exist.
        let is_trapped =
            |step: &usize| journal.turns.trapped.get(step).is_some_and(|it| *it != Resend::Sent);
        let under_way = self.calls.range(..journal.step_count());
        let due = under_way
            .filter(|(step, call)| self.must_stop(**step) && (call.can_stop() || is_trapped(step)));
        let due = Vec::from_iter(due.map(|(step, _)| (*step, is_trapped(step))).take(most + 1));
        decision.stops_earlier = if self.is_cancelled() && journal.has_earlier { most } else { 0 };
        for (step, is_trapped) in due.iter().copied().take(most) {
            let Some(call) = self.calls.get_mut(&step) else { continue };
            call.is_stopped = true;
            decision.recalled.push(step);
            match is_trapped {
                true => decision.letters.retain(|letter| letter.step != Some(step)),
                false => decision.letters.extend(call.stop.clone()),
            }
        }
        due.len() > most || decision.stops_earlier > 0
    }

    /// Says in the decision whether the function's end is that of a cancelled run, and with which error.
    /// A run that fails with another error keeps it, and its message tells of clean-up that was cut short.
    pub(super) fn judge_cancelled(&self, decision: &mut Decision) {
        let state = &self.cancellation;
        (decision.rounds, decision.restarted_at) = (self.rounds(), state.restarted_at);
        let was_stopped = state.was_stopped.unwrap_or_else(|| self.has_seen_cancel());
        let (is_cancelled, message) = match &decision.end {
            Some(End::Done(_)) => (was_stopped && !state.is_handled, "the run was cancelled"),
            Some(End::Failed { name, message }) => {
                (name == CANCELLED && self.is_cancelled(), &**message)
            }
            _ => return,
        };
        let overrun = self.is_overrun().then(|| {
            format!(
                "its code went on after {MAX_ROUNDS} rejections, and was ended there: let the \
                 cancellation leave the loop that ignores it"
            )
        });
        let (name, message) = match overrun.or_else(|| state.interruption.clone()) {
            Some(how) => (INTERRUPTED, format!("the run was cancelled, and {how}")),
            None => (CANCELLED, message.to_owned()),
        };
        decision.cancelled = is_cancelled.then(|| Problem { name: name.to_owned(), message });
        if let (Some(End::Failed { message, .. }), Some(how)) =
            (&mut decision.end, &state.interruption)
            && !is_cancelled
            && self.is_cancelled()
        {
            let note = format!("; the run was also cancelled, and {how}");
            message.truncate(message.floor_char_boundary(MESSAGE_BYTES - note.len()));
            message.push_str(&note);
        }
    }
}

/// Whether the outcome is that of a step which was stopped. A request may have been in doubt by then.
pub(super) fn is_rejection(ending: &Ending, is_stopped: bool) -> bool {
    matches!(ending, Ending::Cancelled) || (is_stopped && matches!(ending, Ending::Unknown(_)))
}

/// Says how far a step is clean-up. That counts for a new call if it is said before the function has to wait.
pub fn shield(step: usize, shield: Shield) {
    with(|replay| match shield {
        Shield::None => _ = replay.cancellation.shields.remove(&step),
        _ if replay.is_pending(step) => _ = replay.cancellation.shields.insert(step, shield),
        _ => {}
    });
}

/// Shields a sleep or a signal that clean-up awaits, wherever it began.
pub fn shield_wait(step: usize) {
    if with(|replay| replay.waits.has(step)) {
        shield(step, Shield::All);
    }
}

/// Stops one step, unless it has ended. One that has had an effect keeps its outcome.
pub fn cancel_step(step: usize) {
    with(|replay| {
        if replay.is_pending(step) {
            replay.cancellation.withdrawn.insert(step);
        }
    });
}

/// Has the whole run ignore a cancellation. Once the function has seen one, that would revive the other branches:
/// it then gives `false`, and the language shields the calling branch.
pub fn ignore_cancel() -> bool {
    with(|replay| {
        let has_seen = replay.has_seen_cancel();
        replay.cancellation.is_handled |= has_seen;
        replay.cancellation.is_ignored |= !has_seen;
        !has_seen
    })
}

/// Whether the cancellation has rejected a step.
pub(super) fn has_seen_cancel() -> bool {
    try_with(|replay| replay.has_seen_cancel()) == Some(true)
}

/// Notes that clean-up will not get to its end, if the run is being cancelled.
pub(super) fn interrupt(how: &str) {
    try_with(|replay| {
        if replay.has_seen_cancel() {
            replay.cancellation.interruption.get_or_insert_with(|| how.to_owned());
        }
    });
}

/// Call it once the function has ended: whether the run must go on, since other branches have yet to clean up.
pub fn lingers() -> bool {
    with(|replay| {
        let has_seen = replay.has_seen_cancel();
        replay.cancellation.was_stopped.get_or_insert(has_seen);
        // A wait whose outcome is stored is no longer awaited.
        let has_outcomes = replay.seen < replay.turn().journal.seen();
        replay.is_cancelled()
            && (has_outcomes || !replay.calls.is_empty() || replay.waits.awaited().next().is_some())
    })
}

/// Notes that the function asks for a restart. Gives `false` if an older SDK has let it go on from here.
pub fn restart() -> bool {
    with(|replay| {
        let seen = Some(replay.seen);
        let is_final =
            !replay.has_older_rules() || replay.turn().journal.turns.restarted_at == seen;
        replay.cancellation.restarted_at = seen.filter(|_| is_final);
        is_final
    })
}
