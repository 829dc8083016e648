//! Frees the name of an ended run.
//!
//! A taken name keeps a repeated request from doing its work twice, so a start never frees one by itself. The
//! exception is a parent that reuses the name of its own child, since each of its steps begins once.

use super::children::Parent;
use super::journal::Journal;
use super::runs::Token;
use super::store::RunId;
use super::sweep;
use crate::object::{call, rows};
use crate::{Context, Failure};

impl Parent {
    /// Its type and its run's name, which stay across restarts.
    pub(super) fn run(&self) -> (&str, &str) {
        Token::decode(self.token.as_bytes()).map_or(("", ""), |token| (token.of, token.name))
    }
}

/// Removes a run of the running call's object if it has ended, and says so.
pub fn forget(name: &str) -> Result<bool, Failure> {
    call::with(|call| remove_if(call.writer(), RunId { object: call.object, name }, |_| true))
}

/// Makes room for a child, if an earlier step of the same parent began the ended run of its name.
pub(super) fn free_for_child(
    context: &Context<'_>,
    run: RunId<'_>,
    parent: &Parent,
) -> Result<(), Failure> {
    let is_earlier = |former: &Parent| {
        former != parent && former.key == parent.key && former.run() == parent.run()
    };
    remove_if(context, run, |journal| journal.former_parent.as_ref().is_some_and(is_earlier))
        .map(drop)
}

fn remove_if(
    context: &Context<'_>,
    run: RunId<'_>,
    is_meant: impl FnOnce(&Journal) -> bool,
) -> Result<bool, Failure> {
    let (key, timer) = (run.row()?, run.timer());
    let Some(row) = context.get(&key) else { return Ok(false) };
    let journal = Journal::read(&row)?;
    if journal.is_running() || !is_meant(&journal) {
        return Ok(false);
    }
    sweep::discard(context, run.object, run.name, &row);
    context.delete(&key);
    context.delete(&run.object.row(rows::CALLS, &timer)?);
    run.object.scope.cancel(context, &timer).map(|_| true)
}
