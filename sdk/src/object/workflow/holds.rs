//! Lets a run show that one of its children is held, or a child of that child.
//!
//! The notice is an `$ended` with the status `running` and a token that names no step, so a parent whose module has
//! an older SDK ignores it. The step's number and the cause follow.

use super::children::{ENDED, Parent, message};
use super::journal::{Journal, Status, Summary, cut};
use super::runs::{Next, TURN, Token, on_event};
use super::store::{RunId, parse};
use crate::mail::{Destination, Message, flags};
use crate::object::{Methods, added, json};
use crate::{Context, Failure};

impl Summary {
    fn obstacle(&self) -> Option<&String> {
        self.held.as_ref().or(self.held_child.as_ref())
    }
}

/// Brings the summary of a changed journal up to date, and tells the parent of a change since `listed`.
pub(super) fn share(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
    listed: &Summary,
) -> Result<(), Failure> {
    journal.summary.held_child = first_held_child(context, run, journal)?;
    let obstacle = journal.summary.obstacle();
    let parent = journal.parent.as_ref().filter(|_| obstacle != listed.obstacle());
    let Some(Parent { key, token }) = parent else { return Ok(()) };
    let Some(token) = Token::decode(token.as_bytes()) else { return Ok(()) };
    let (name, object) = (json::shown(run.name), run.object);
    let cause = obstacle.map(|cause| format!("its child {name:?} of {object} is held: {cause}"));
    let (step, token) = (token.step, Token { step: TURN, ..token }.encode());
    let mut payload = message(ENDED, &(String::from_utf8_lossy(&token), Status::Running, ()))?;
    json::write(&mut payload, "a child's message", &(step, cause))?;
    let notice = Message::new(Destination::Own, key.as_bytes(), &payload);
    context.send_flagged(&[], flags::ALWAYS, notice.with_sender(object.key.as_bytes()))
}

/// Forgets those before it that have ended.
fn first_held_child(
    context: &Context<'_>,
    run: RunId<'_>,
    journal: &mut Journal,
) -> Result<Option<String>, Failure> {
    while let Some(&step) = journal.turns.held_children.first().filter(|_| journal.is_running()) {
        let entry = journal.entry(run.reader(context), step)?.into_owned();
        if let (true, Some((_, cause))) = (entry.is_pending(), entry.tried) {
            return Ok(Some(cause));
        }
        journal.turns.held_children.pop_first();
    }
    Ok(None)
}

/// Records a child's notice as the last error of its step.
pub(super) fn on_notice<O: Methods>(
    context: &Context<'_>,
    token: &Token<'_>,
    notice: &[u8],
) -> Result<(), Failure> {
    let (step, cause): (usize, Option<String>) = parse(notice)?;
    on_event::<O>(context, (added::scope::<O>(token.of.as_bytes())?, token.name), |run, journal| {
        if journal.id != token.id || step >= journal.step_count() {
            return Ok(None);
        }
        match cause {
            Some(_) => journal.turns.held_children.insert(step),
            None => journal.turns.held_children.remove(&step),
        };
        journal.change(run.writer(context), step, |entry| {
            entry.tried = cause.map(|cause| (1, cut(&cause)));
            true
        })?;
        Ok(Some(Next::Rest))
    })
    .map(drop)
}
