//! One attempt of an operation's step.
//!
//! Each operation's module has `begin`, which starts an attempt, and `resume`, which goes on from a
//! `Stage` with a reply. Both give a [`Plan`]: some asks, then another stage or the verdict.
//!
//! ```text
//! ask(flush(at, &record)).then(Call::Failpoint("split")).then(split).resume(Stage::Splitting)
//! ```
//!
//! The asks are made one after the other, and the stage gets the reply to the last one. Any other single
//! call that fails ends the attempt with its error.

use std::{collections::VecDeque, time::Instant};

use raft_kv_topology::{
    MergeId, ShardChange, ShardDescriptor,
    meta::{MetaState, Note, Operation, OperationKind, Outcome},
};
use raft_lite::NodeId;

use crate::{
    call::{ANSWER_WITHIN, Call},
    context::Context,
    error::ControlError,
    exchange::Ask,
    operations::Stage,
};

/// The inputs of an attempt.
pub(crate) struct Attempt<'a> {
    pub(crate) cx: &'a Context,
    /// Meta as the attempt found it when it began. `operation` is part of it.
    pub(crate) copy: &'a MetaState,
    pub(crate) operation: &'a Operation,
    /// When the operation came to its step.
    pub(crate) since: Instant,
}

/// The result of an attempt.
pub(crate) enum Verdict {
    /// The step is tried again, for this reason.
    Wait(String),
    /// The operation's record is updated to this.
    Changed(Box<Operation>),
    /// The operation ends, with this message.
    Over(Outcome, String),
}

pub(crate) struct Plan {
    pub(crate) asks: VecDeque<Ask>,
    pub(crate) then: Then,
}

pub(crate) enum Then {
    Resume(Box<Stage>),
    /// The note goes on record together with the verdict.
    End(Verdict, Option<Box<Note>>),
}

/// The rest of an attempt. After an error the step is tried again, and the error is its message.
pub(crate) type Next = Result<Plan, ControlError>;

impl Attempt<'_> {
    /// Ends the attempt with the operation at another step, and without a message.
    pub(crate) fn step(&self, kind: OperationKind) -> Next {
        changed(Operation { kind, message: String::new(), ..self.operation.clone() })
    }

    /// Whether the operation was cancelled or has ended, also since this attempt began.
    pub(crate) fn is_cancelled(&self) -> bool {
        let newest = self.cx.newest.state.operations.get(&self.operation.id);
        newest.is_none_or(|operation| operation.cancelled || !operation.is_running())
    }

    /// Gives meta a shard's descriptor unless it has it. The shard's leader does so too, but possibly
    /// after the operation has ended, and the next request would then go by the old one.
    pub(crate) fn publish(&self, shard: &ShardDescriptor) -> Option<Call> {
        let known = self.cx.newest.state.shards.get(&shard.group)?;
        (known.epoch < shard.epoch).then(|| Call::observe(shard))
    }

    /// Asks those of a shard's nodes that may answer, and waits only briefly.
    pub(crate) fn ask_connected(
        &self,
        shard: &ShardDescriptor,
        call: impl Fn(NodeId) -> Call,
    ) -> Ask {
        let nodes = shard.nodes.iter().filter(|(_, node)| self.cx.observed.is_connected(node));
        Ask::All(nodes.map(|(node, _)| call(*node)).collect(), Some(self.cx.now + ANSWER_WITHIN))
    }

    /// Fails while meta has not heard of the child of a split that took effect after its rollback.
    /// The child's slots look unowned, and only the parent's `last_group` shows that they are not.
    /// A split, merge or deletion of the parent would erase that.
    pub(crate) fn check_child_known(&self, parent: &ShardDescriptor) -> Result<(), ControlError> {
        let (child, name) = (parent.last_group, &parent.name);
        if self.copy.unborn.contains(&child) && self.copy.operation_on(child).is_none() {
            return Err(ControlError::Conflict(format!(
                "a shard that was split off {name} has not reported yet: it needs a majority of its nodes"
            )));
        }
        Ok(())
    }
}

impl From<Verdict> for Plan {
    fn from(verdict: Verdict) -> Self {
        Plan { asks: VecDeque::new(), then: Then::End(verdict, None) }
    }
}

pub(crate) fn wait(reason: impl Into<String>) -> Next {
    Ok(Verdict::Wait(reason.into()).into())
}

pub(crate) fn changed(operation: Operation) -> Next {
    Ok(Verdict::Changed(Box::new(operation)).into())
}

pub(crate) fn done() -> Next {
    done_with("")
}

pub(crate) fn done_with(message: impl Into<String>) -> Next {
    Ok(Verdict::Over(Outcome::Done, message.into()).into())
}

pub(crate) fn undone(reason: impl Into<String>) -> Next {
    Ok(Verdict::Over(Outcome::RolledBack, reason.into()).into())
}

/// The asks at the start of a plan.
#[derive(Default)]
pub(crate) struct Asks(VecDeque<Ask>);

pub(crate) fn ask(first: impl Into<Ask>) -> Asks {
    Asks::default().then(first)
}

/// Any number of calls, none included.
pub(crate) fn ask_each(calls: impl IntoIterator<Item = Call>) -> Asks {
    Asks::default().then_each(calls)
}

impl Asks {
    pub(crate) fn then(mut self, ask: impl Into<Ask>) -> Self {
        self.0.push_back(ask.into());
        self
    }

    pub(crate) fn then_each(mut self, calls: impl IntoIterator<Item = Call>) -> Self {
        self.0.extend(calls.into_iter().map(Ask::from));
        self
    }

    /// Goes on at a stage, with the reply to the last ask. There has to be one.
    pub(crate) fn plan(self, stage: impl Into<Stage>) -> Plan {
        Plan { asks: self.0, then: Then::Resume(Box::new(stage.into())) }
    }

    pub(crate) fn resume(self, stage: impl Into<Stage>) -> Next {
        Ok(self.plan(stage))
    }

    /// Goes on with another plan.
    pub(crate) fn before(mut self, next: Next) -> Next {
        let Plan { mut asks, then } = next?;
        self.0.append(&mut asks);
        Ok(Plan { asks: self.0, then })
    }
}

/// Voids every change of a shard that is on its way to or in the log: the shard stays as it is described.
/// The outcome is a stale epoch if it has changed already.
pub(crate) fn stop_changes(shard: &ShardDescriptor) -> Call {
    // Only the epoch changes. The number is that of no merge, so no other operation's merge is ended.
    Call::change(shard, ShardChange::Unfreeze { merge: MergeId::default() })
}

/// Has the nodes of a shard flush their state, so that the flush for the next change is short. A node
/// that fails to only makes that change slower.
pub(crate) fn flush(at: &Attempt<'_>, shard: &ShardDescriptor) -> Ask {
    at.ask_connected(shard, Call::flush)
}
