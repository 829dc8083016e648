//! Shows an executor's calls to an observer, which may keep them for a rerun.
//!
//! *Invariant:* a tap changes no result. While it is armed, calls enter their instance one at a time, and results do
//! not depend on the batching. Otherwise it sees only faults.

use raft_kv_sdk::record::{FAULT_CODES, NO_ROOM_CODE};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::error::{FailureKind, PluginFailure, PluginResult};
use super::invocation::{Invocation, InvocationKind};
use super::methods::method_at;
use super::module::PluginModule;
use super::state::{Call, Job};
use super::storage::PluginStorage;
use super::subject::{LogSubject, without_visitor};

/// The first byte of a callback's `origin`.
const CALLBACK: u8 = 3;

/// An observer of calls. It runs on the executor's thread, so it must not wait.
pub trait Tap {
    /// Whether it wants to see every call of the next job.
    fn is_armed(&mut self) -> bool;

    /// Whether the armed tap only needs the number of a job's calls, which all have the method of `first`. The tap
    /// is then not armed for this job, so the calls can share one entry into their instance.
    fn only_counts(&mut self, first: &TappedCall<'_>) -> bool;

    /// Some calls of such a job have ended. `call` stands for all of them.
    fn count(&mut self, call: &TappedCall<'_>, calls: u64);

    /// A call is about to run, and the storage has the state that it will read. Only while the tap is armed.
    fn before(&mut self, call: &TappedCall<'_>);

    /// A call has ended: each one while the tap is armed, and otherwise a fault. A fault has written nothing, so the
    /// storage still has the state that it read.
    fn after(&mut self, call: &TappedCall<'_>);
}

/// A call as a [`Tap`] sees it.
pub struct TappedCall<'a> {
    pub(super) module: &'a PluginModule,
    pub(super) job: &'a Job,
    pub(super) position: usize,
    pub(super) kind: InvocationKind,
    /// The bytes of the job's events before the call.
    pub(super) events_before: usize,
    pub(super) fault: Option<&'a PluginFailure>,
}

impl<'a> TappedCall<'a> {
    /// The next call of a job.
    pub(super) fn next_of(module: &'a PluginModule, job: &'a Job) -> Self {
        let (position, events_before) = (job.results.len(), job.events.as_bytes().len());
        TappedCall { module, job, position, kind: job.entry.into(), events_before, fault: None }
    }

    /// The call of a job's last result, which it must have.
    pub(super) fn last_of(module: &'a PluginModule, job: &'a Job, events_before: usize) -> Self {
        let position = job.results.len() - 1;
        let mut last = TappedCall { position, events_before, ..TappedCall::next_of(module, job) };
        last.fault = job.results[position].as_ref().err().filter(|failure| {
            let is_of_timer = last.call().is_wake && last.stored().is_some();
            failure.kind != FailureKind::Failed
                || (module.log().has_objects && is_fault(failure, is_of_timer))
        });
        last
    }

    /// Its payload and context.
    pub fn call(&self) -> &'a Call {
        &self.job.calls[self.position]
    }

    /// The export that runs it.
    pub fn kind(&self) -> InvocationKind {
        self.kind
    }

    /// Its job's storage.
    pub fn storage(&self) -> &'a dyn PluginStorage {
        &*self.job.storage
    }

    /// A copy of its inputs.
    pub fn invocation(&self) -> Invocation {
        Invocation { kind: self.kind, ..Invocation::of(self.job, self.position) }
    }

    /// Its failure, if that is a bug of the plugin or an exceeded limit. An ordinary refusal is no fault.
    pub fn fault(&self) -> Option<&'a PluginFailure> {
        self.fault
    }

    /// Whether it has its result.
    pub fn has_ended(&self) -> bool {
        self.position < self.job.results.len()
    }

    /// Whether it has ended with a response.
    pub fn has_succeeded(&self) -> bool {
        self.job.results.get(self.position).is_some_and(Result::is_ok)
    }

    /// The [digest](super::Rerun::digest) of its result and events, once it has ended.
    pub fn digest(&self) -> Option<u64> {
        // Before a fault, a kept instance may have run other calls.
        let events = &self.job.events.as_bytes()[self.events_before..];
        let events = if self.has_succeeded() { events } else { &[] };
        self.job.results.get(self.position).map(|result| digest(result, events))
    }

    /// Whether it is one of the SDK's own queries, such as `$describe`. Their answers tell of the module itself.
    pub fn is_inspection(&self) -> bool {
        self.kind == InvocationKind::Query
            && self.module.log().has_objects
            && without_visitor(&self.call().payload).starts_with(b"$")
    }

    /// Its routing key, or the key of its timer or run. Empty if that is unknown.
    pub fn key(&self) -> &'a [u8] {
        let own = self.call().key.as_deref().filter(|key| !key.is_empty());
        own.or(self.stored().map(|stored| &stored.key[..])).unwrap_or_default()
    }

    /// One of the module's methods or workflows, or else the kind of call in parentheses. The method of a timer or a
    /// callback is known only when the call has ended.
    pub fn method(&self) -> &'a str {
        self.method_beside(None)
    }

    /// The same in a trial, where a method that only the candidate has is named too.
    pub fn method_beside(&self, candidate: Option<&PluginModule>) -> &'a str {
        let is_declared = |name: &&str| {
            self.module.has_method(name) || candidate.is_some_and(|it| it.has_method(name))
        };
        let name = self.module.log().has_objects.then(|| method_at(self.job, self.position));
        let origin = self.job.origin.as_ref().and_then(|(origin, _)| origin.first());
        name.flatten().filter(is_declared).unwrap_or(match origin {
            _ if self.call().is_wake => "(wake)",
            Some(&CALLBACK) => "(callback)",
            Some(_) => "(message)",
            None if self.kind == InvocationKind::Command => "(command)",
            None => "(query)",
        })
    }

    /// The method that it has read from a row.
    fn stored(&self) -> Option<&'a LogSubject> {
        let (position, subject) = self.job.stored_call.as_deref()?;
        (*position == self.position).then_some(subject)
    }
}

/// Whether an object's refusal is the plugin's fault. A timer's refusal is one, since it has no caller to tell.
pub(super) fn is_fault(refusal: &PluginFailure, is_of_timer: bool) -> bool {
    FAULT_CODES.contains(&refusal.code) || (is_of_timer && refusal.code != NO_ROOM_CODE)
}

pub(super) fn digest(result: &PluginResult, events: &[u8]) -> u64 {
    let of_result = match result {
        Ok(response) => xxh3_64_with_seed(response, u64::MAX),
        Err(PluginFailure { kind, code, message }) => {
            xxh3_64_with_seed(message.as_bytes(), ((*kind as u64) << 32) | u64::from(*code))
        }
    };
    xxh3_64_with_seed(events, of_result)
}
