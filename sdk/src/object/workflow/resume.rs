//! Lets a run go on from the place at which it went wrong.
//!
//! **Invariant:** only a step that had no effect is taken back, and only if the function has not acted since it saw
//! its outcome, by beginning a step, ending a wait for a condition, or answering a question. So nothing is done twice,
//! and no run goes on as if its clean-up had not happened.

use super::children::Parent;
use super::entry::{Ending, Entry, Kind};
use super::journal::{Journal, Resend, Status, Turns};
use super::pages::{Reader, Writer};
use super::replay::Replay;
use super::runs::{Next, on_event};
use super::store::RunId;
use crate::object::{Error, ErrorKind, Methods, json};
use crate::{Context, Failure};

/// The outcomes, from the first failure on, among which one command looks for steps to send again.
const MAX_REOPENED: usize = 256;

impl Replay {
    /// Precedes each outcome that the function sees.
    pub(super) fn note_failure(&mut self, ending: &Ending) {
        if !matches!(ending, Ending::Done(_)) {
            self.first_failure = Some((self.begun, self.resume_from()));
        }
    }

    /// Keeps the failures so far from being taken back, as the beginning of a step does.
    pub(super) fn note_action(&mut self) {
        self.first_failure = None;
    }

    /// The position of the first failure since the function last acted, or else the end of the order.
    pub(super) fn resume_from(&self) -> usize {
        let failure = self.first_failure.filter(|(begun, _)| *begun == self.begun);
        failure.map_or(self.seen, |(_, position)| position)
    }
}

fn refusal(run: RunId<'_>, reason: &str) -> Failure {
    let (name, object) = (json::shown(run.name), run.object);
    let message = format!("the run {name:?} of {object} cannot be resumed: {reason}");
    Error::named(ErrorKind::Precondition, "cannot_resume", message).into()
}

/// Resumes a failed run for an operator.
pub(super) fn for_operator(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
) -> Result<(), Failure> {
    if let Some(parent) = &journal.former_parent {
        let (key, name) = (json::shown(&parent.key), json::shown(parent.run().1));
        let reason =
            format!("its parent has seen it fail; retry the parent, the run {name:?} of {key:?}");
        return Err(refusal(run, &reason));
    }
    resume(context, run, journal)
}

/// The message `$again`, by which a resumed run resumes its failed child.
pub(super) fn for_parent<O: Methods>(
    context: &Context<'_>,
    run: RunId<'_>,
    parent: Parent,
) -> Result<(), Failure> {
    let is_resumed = on_event::<O>(context, (run.object.scope, run.name), |run, journal| {
        let Some(parent) = journal.former_parent.take_if(|former| *former == parent) else {
            return Ok(None);
        };
        journal.parent = Some(parent);
        resume(context, run, journal).map(|()| Some(Next::Turn))
    })?;
    if is_resumed { Ok(()) } else { Err(refusal(run, "it never began, or is no longer kept")) }
}

fn resume(context: &Context<'_>, run: RunId<'_>, journal: &mut Journal) -> Result<(), Failure> {
    let Some(from) = journal.resume_from.take() else {
        let reason = "it was cancelled or dropped, or it failed under a module of SDK 0.3 or \
                      earlier; start a new run";
        return Err(refusal(run, reason));
    };
    if let Some(layout) = journal.left_in_layout {
        let reason = format!(
            "a step could not convert its values from the layout {layout}; activate a version with \
             that layout, or start a new run"
        );
        return Err(refusal(run, &reason));
    }
    let at = run.writer(context);
    let place = journal.unpage_order(at.reader(), from)?;
    for (count, step) in journal.order.split_off(place).into_iter().enumerate() {
        let mut has_child = false;
        let is_reopened = count < MAX_REOPENED
            && journal.change(at, step, |entry| {
                let had_no_effect =
                    matches!(entry.end, Some((_, Ending::Refused(..) | Ending::Cancelled)));
                let is_reopened = had_no_effect && !entry.is_wait();
                has_child = entry.is_child && !entry.lacks_child;
                if is_reopened {
                    (entry.end, entry.tried, entry.is_long) = (None, None, false);
                    (entry.is_stopped, entry.lacks_child) = (false, false);
                }
                is_reopened
            })?;
        if is_reopened {
            journal.turns.trapped.insert(step, Resend::Due);
            journal.turns.resumed_children.extend(has_child.then_some(step));
        } else {
            journal.order.push(step);
        }
    }
    let (summary, turns) = (&mut journal.summary, &mut journal.turns);
    (summary.status, summary.ended_ms, summary.error) = (Status::Running, None, None);
    // As after a decision that was cut, the function may end with the last outcome that it has seen.
    (turns.unseen, turns.is_cut) = (journal.order.len() - place, true);
    turns.rung_ms = context.time_ms();
    journal.retry();
    Ok(())
}

impl Journal {
    /// Notes that the message of a pending step had no effect. If that was to start a child, a resumed run starts it.
    pub(super) fn note_unstarted(
        &mut self,
        at: Writer<'_, '_>,
        step: usize,
    ) -> Result<(), Failure> {
        let is_start = !self.turns.resumed_children.contains(&step);
        let note = |entry: &mut Entry| {
            let is_meant = is_start && entry.is_child && entry.is_pending();
            entry.lacks_child |= is_meant;
            is_meant
        };
        self.change(at, step, note).map(drop)
    }

    /// Takes back the last steps if their methods have trapped, with the waits among them and the patches before them,
    /// and says whether there were any. The version that began them may be the only one that has them.
    pub(super) fn drop_trapped_steps(&mut self, at: Reader<'_, '_>) -> Result<bool, Failure> {
        let Turns { trapped, resumed_children, .. } = &self.turns;
        let Some(&first) = trapped.keys().next() else { return Ok(false) };
        let (count, mut kept) = (self.step_count(), self.step_count());
        for step in (0..count).rev() {
            let entry = self.entry(at, step)?;
            let has_trapped = trapped.get(&step).is_some_and(|resend| *resend != Resend::Sent)
                && !resumed_children.contains(&step);
            let is_patch = entry.kind == Kind::Patch;
            if has_trapped || (is_patch && kept == step + 1 && kept < count) {
                kept = step;
            } else if step < first || !(is_patch || (entry.is_wait() && entry.is_pending())) {
                break;
            }
        }
        if kept < count {
            self.turns.trapped.split_off(&kept);
            self.truncate_steps(kept);
            (self.turns.nonce, self.turns.is_cut) = (self.turns.fresh_nonce(), true);
        }
        Ok(kept < count)
    }
}
