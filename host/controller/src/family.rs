//! Operations that another operation began: the cancellation of a parent cancels its children, and the
//! parent ends after them.
//!
//! Each child checks its own parent before an attempt. That also stops a child whose beginning reached
//! meta after the parent's end.

use raft_kv_topology::meta::{Change, Outcome};

use crate::{
    attempt::{Attempt, Next, ask, wait},
    call::Call,
};

/// The attempt that comes before the operation's own steps, if there is one.
pub(crate) fn first(at: &Attempt<'_>) -> Option<Next> {
    let (operation, mut listed) = (at.operation, at.copy.operations.values());
    if operation.cancelled {
        let child = listed.find(|other| other.is_running() && operation.is_parent_of(other))?;
        let (id, what) = (child.id, child.description());
        return Some(wait(format!("operation {id}, which it began, is being cancelled: {what}")));
    }
    // A parent that has ended may be off the list.
    let parent = listed.rfind(|other| other.is_parent_of(operation));
    let is_wanted =
        parent.is_some_and(|parent| !parent.cancelled || parent.outcome == Outcome::Done);
    if is_wanted || !operation.origin.is_operation() {
        return None;
    }
    let cancel = ask(Call::TellMeta(Change::Cancel(operation.id.0)));
    Some(cancel.before(wait("the operation that began it was cancelled")))
}
