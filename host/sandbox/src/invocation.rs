//! One call with all of its inputs but the storage, so that it can run again.
//!
//! *Invariant:* an invocation gives the result that its call had, on the same module, limits and rows.

use bytes::Bytes;

use super::limits::Limits;
use super::state::{Call, Entry, Job};
use super::storage::PluginStorage;
use super::turn::TURN_FUEL_FACTOR;

/// The way in which a call enters its module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvocationKind {
    /// A client's command, a wake, a message or a callback.
    Command,
    /// A read.
    Query,
    /// A workflow's turn: a query that one instance gets repeatedly, with more fuel than other calls.
    Turn,
    /// The migration of a slot.
    Migration,
}

impl From<Entry> for InvocationKind {
    fn from(entry: Entry) -> Self {
        match entry {
            Entry::Apply => InvocationKind::Command,
            Entry::Query | Entry::ValidateConfig => InvocationKind::Query,
            Entry::Migrate => InvocationKind::Migration,
        }
    }
}

/// One call of a plugin.
#[derive(Clone, Debug)]
pub struct Invocation {
    /// The export that runs it.
    pub kind: InvocationKind,
    /// Its payload and context.
    pub call: Call,
    /// For a message or a callback: the bytes of the import `origin`, and the hops of the messages that it sends.
    pub origin: Option<(Bytes, u32)>,
    /// The cause of the messages that it sends without one.
    pub cause: Bytes,
    /// For the log: the token of the workflow's step or turn.
    pub token: Bytes,
    /// The trace context of the messages that it sends; empty for none.
    pub trace: Bytes,
}

impl Invocation {
    /// A call that is no message and no callback.
    pub fn new(kind: InvocationKind, call: Call) -> Self {
        let (cause, token, trace) = Default::default();
        Invocation { kind, call, origin: None, cause, token, trace }
    }

    /// The call at a position of a job. It has its own bytes, since those of the job may hold a whole log entry.
    pub(super) fn of(job: &Job, position: usize) -> Self {
        let copy = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
        let call = &job.calls[position];
        let (key, caller) = (call.key.as_ref().map(copy), call.caller.as_ref().map(copy));
        Invocation {
            kind: job.entry.into(),
            call: Call { payload: copy(&call.payload), key, caller, ..call.clone() },
            origin: job.origin.as_ref().map(|(origin, hops)| (copy(origin), *hops)),
            cause: copy(&job.cause),
            token: copy(&job.token),
            trace: copy(&job.trace_at(position)),
        }
    }

    /// The memory of its inputs, without the configuration, which it shares.
    pub fn bytes(&self) -> usize {
        let origin = self.origin.as_ref().map(|(origin, _)| origin);
        let always = [&self.call.payload, &self.cause, &self.token, &self.trace];
        always.into_iter().chain(origin).chain(&self.call.key).map(Bytes::len).sum()
    }

    /// The limits of its instance, in a shard with these limits.
    pub fn limits_within(&self, shard: &Limits) -> Limits {
        let factor = if self.kind == InvocationKind::Turn { TURN_FUEL_FACTOR } else { 1 };
        Limits { fuel_per_command: shard.fuel_per_command.saturating_mul(factor), ..*shard }
    }

    /// A job of this call alone, in a shard with these limits.
    pub(super) fn job(&self, shard: &Limits, storage: Box<dyn PluginStorage>) -> Job {
        let entry = match self.kind {
            InvocationKind::Command => Entry::Apply,
            InvocationKind::Query | InvocationKind::Turn => Entry::Query,
            InvocationKind::Migration => Entry::Migrate,
        };
        let mut job = Job::new(entry, vec![self.call.clone()], storage);
        (job.origin, job.fuel_limit) = (self.origin.clone(), shard.fuel_per_command);
        (job.cause, job.token) = (self.cause.clone(), self.token.clone());
        job.traces.extend((!self.trace.is_empty()).then(|| (0, self.trace.clone())));
        job
    }
}
