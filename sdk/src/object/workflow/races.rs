//! Holds a Rust run that gives up on a request at a sleep or a signal. The macro refuses that within its block, but
//! cannot see other functions or combinators.

use super::decision::Seen;
use super::replay::{Replay, bug, reading};
use crate::Failure;

impl Replay {
    /// Checks a step that the function has awaited, and now drops without its outcome.
    pub(super) fn check_abandoned(&self, step: usize) -> Result<(), Failure> {
        let turn = self.turn();
        // A decision has only new outcomes, so a run that has passed this place goes on.
        let has_waited = matches!(turn.decision.seen.last(), Some((_, Seen::Due | Seen::Signal)));
        if !has_waited || !self.calls.get(&step).is_some_and(|call| call.is_http) {
            return Ok(());
        }
        let entry = match step.checked_sub(turn.journal.step_count()) {
            Some(place) => self.backlog[place].0.clone(),
            None => reading(|at| turn.journal.entry(at, step))?.into_owned(),
        };
        if entry.method.starts_with("GET ") || entry.method.starts_with("HEAD ") {
            return Ok(());
        }
        Err(bug(format!(
            "step {}, {}, has lost a race and could still take effect: race `&mut step`, and then \
             call `step.cancel()` and await the step",
            step + 1,
            entry.describe()
        )))
    }
}
