//! Takes samples of one job's calls, on the thread that runs the job.
//!
//! The queue admits a sample before its fork is made, so a storm of calls or faults costs a lookup for each.

use std::{
    any::Any,
    ptr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Instant,
};

use bytes::Bytes;
use raft_kv_sandbox::{FailureKind, InvocationKind, PluginModule, Tap, TappedCall};
use raft_kv_storage::{Fork, Overlay, ReadView, Slot};

use super::{
    KeptCall, KeptFor, Lease, NotCompared, SamplingPurpose, State,
    sample::{Sample, Witness},
};
use crate::machine::{Machine, OverlayStorage, Shard};

/// A sample's payload, and its slot's earlier writes in the batch, may each have this many bytes.
const MAX_PART_BYTES: usize = 2 << 20;
/// A list shows this much of a key. The sandbox knows no more of a timer's key.
pub(super) const KEY_BYTES: usize = 256;

/// The state before a call, and the shard that it belongs to.
type Forked = Result<(Arc<Shard>, Fork), NotCompared>;

/// The tap of one job in a shard.
pub(in crate::machine) struct ShardTap<'a> {
    machine: &'a Machine,
    shard: &'a Shard,
    /// The state that its queries read. Without one, their samples get a new snapshot.
    view: Option<&'a ReadView>,
    keeps_faults: bool,
    is_armed: bool,
    /// Set between the beginning and the end of a call that leases have asked for.
    wanted: Option<Wanted>,
}

struct Wanted {
    leases: Vec<u64>,
    /// The method as it was known before the call.
    class: String,
    forked: Forked,
}

impl<'a> ShardTap<'a> {
    #[inline]
    pub(in crate::machine) fn new(machine: &'a Machine, shard: &'a Shard) -> Self {
        ShardTap { machine, shard, view: None, keeps_faults: true, is_armed: false, wanted: None }
    }

    /// For queries on a snapshot.
    #[inline]
    pub(in crate::machine) fn over(self, view: &'a ReadView) -> Self {
        ShardTap { view: Some(view), ..self }
    }

    pub(in crate::machine) fn keeping_faults(self, keeps_faults: bool) -> Self {
        ShardTap { keeps_faults, ..self }
    }

    fn keyspace(&self) -> u64 {
        self.shard.record.keyspace.id.0
    }

    /// Whether a call is among those that a lease counts. An object's timer has its key only when it has run. Another
    /// plugin's wakes have none, and the log has no keys for a plugin that takes none.
    fn concerns(&self, lease: &Lease, call: &TappedCall<'_>) -> bool {
        let is_its_key = |key: &[u8]| match call.key() {
            [] => !(call.has_ended() && self.shard.module().is_some_and(PluginModule::has_objects)),
            own => cut(own) == cut(key),
        };
        !lease.terms.is_closing
            && !call.is_inspection()
            && (!is_replicated(call) || lease.terms.groups.contains(&self.shard.record.group))
            && match &lease.terms.purpose {
                SamplingPurpose::Recording { key, slot } => {
                    slot.0 == call.call().slot && is_its_key(key)
                }
                SamplingPurpose::Shadow(_) => true,
            }
    }

    /// The reason why a lease's candidate cannot be tried on a call, if any.
    fn obstacle(&self, lease: &Lease, call: &TappedCall<'_>) -> Option<NotCompared> {
        let SamplingPurpose::Shadow(candidate) = &lease.terms.purpose else { return None };
        if candidate.running != self.shard.record.plugin {
            return Some(NotCompared::OtherVersion);
        }
        let (new, old) = (lease.candidate.as_ref()?.info(), self.shard.module()?.info());
        let call = call.call();
        let lacks = (new.takes_key && !old.takes_key && call.key.is_none())
            || (new.takes_caller && !old.takes_caller && call.caller.is_none());
        (lacks && !call.is_wake).then_some(NotCompared::LacksInput)
    }

    fn fork(&self, call: &TappedCall<'_>) -> Forked {
        if call.call().payload.len() > MAX_PART_BYTES {
            return Err(NotCompared::TooLarge);
        }
        let slot = Slot(call.call().slot);
        let storage: &dyn Any = call.storage();
        let fork = match storage.downcast_ref::<OverlayStorage>() {
            Some(storage) => storage.0.fork(slot, MAX_PART_BYTES),
            None => {
                let latest = || ReadView::Latest(Arc::clone(&self.machine.storage));
                Overlay::new(self.view.cloned().unwrap_or_else(latest)).fork(slot, 0)
            }
        };
        // The check follows the snapshot, which may otherwise have another plugin's rows.
        let is_current = |now: &Arc<Shard>| ptr::eq(&**now, self.shard) && !now.is_switching();
        let shard = self.machine.shard(self.shard.record.group).filter(is_current);
        Ok((shard.ok_or(NotCompared::ShardChanged)?, fork.ok_or(NotCompared::TooLarge)?))
    }

    fn listed(&self, call: &TappedCall<'_>, kept_for: KeptFor, record: String) -> KeptCall {
        let summary = call.fault().map(|fault| match fault.kind {
            FailureKind::Failed => fault.message.clone(),
            _ => fault.to_string(),
        });
        let place = (call.call().index, call.call().position);
        KeptCall {
            sequence: 0,
            kept_for,
            group: self.shard.record.group,
            place: (call.kind() == InvocationKind::Command).then_some(place),
            time_ms: call.call().time_ms,
            key: Bytes::copy_from_slice(cut(call.key())),
            method: call.method().to_owned(),
            plugin: self.shard.module().map(ToString::to_string).unwrap_or_default(),
            summary: summary.unwrap_or_default(),
            backtrace: Vec::new(),
            record: Err(record),
        }
    }

    fn sample(
        &self,
        call: &TappedCall<'_>,
        kept_for: KeptFor,
        shard: &Arc<Shard>,
        fork: &Fork,
    ) -> Sample {
        let mut invocation = call.invocation();
        let slots = &mut invocation.call.environment.slots;
        if *slots == 0 {
            *slots = self.machine.plugins.default_slots();
        }
        let digest = call.digest().filter(|_| is_replicated(call));
        let has_written = call.has_succeeded() && call.kind() == InvocationKind::Command;
        Sample {
            listed: self.listed(call, kept_for, String::new()),
            shard: Arc::clone(shard),
            invocation,
            fork: fork.clone(),
            witness: digest.map(|digest| Witness::of(digest, has_written, call.storage())),
            fault: call.fault().cloned(),
            candidate: None,
            taken: Instant::now(),
        }
    }

    /// Queues a sample, or else counts and lists the call with the reason.
    fn hand_over(&self, call: &TappedCall<'_>, kept_for: KeptFor, class: &str, forked: &Forked) {
        let sample = forked.as_ref().map(|(shard, fork)| self.sample(call, kept_for, shard, fork));
        let (shared, keyspace) = (&self.machine.reruns.shared, self.keyspace());
        let mut state = shared.state.lock();
        let (mut candidate, mut method) = (None, call.method());
        if kept_for != KeptFor::Fault {
            let lease = state.lease_for(keyspace, kept_for);
            let Some(lease) = lease.filter(|lease| self.concerns(lease, call)) else { return };
            if let SamplingPurpose::Shadow(terms) = &lease.terms.purpose {
                candidate = lease.candidate.clone().map(|module| (module, terms.clone()));
            }
            method = call.method_beside(lease.candidate.as_ref());
            if let Err(reason) = &sample {
                lease.counts(method).count_not_compared(**reason);
            }
        }
        match sample {
            Ok(mut sample) => {
                method.clone_into(&mut sample.listed.method);
                let dropped = state.queue.push(class, Sample { candidate, ..sample });
                state.list_dropped(dropped);
            }
            Err(_) if candidate.is_some() => {}
            Err(reason) => {
                state.kept.add(keyspace, self.listed(call, kept_for, reason.to_string()))
            }
        }
        // The worker also renews the rates, so it is told of a call without a sample too.
        shared.changed.notify_one();
    }

    fn count_seen(&self, state: &mut State, call: &TappedCall<'_>, calls: u64) {
        for lease in state.leases_of(self.keyspace()).filter(|lease| self.concerns(lease, call)) {
            let obstacle = self.obstacle(lease, call);
            let method = call.method_beside(lease.candidate.as_ref());
            let counts = lease.counts(method);
            counts.seen += calls;
            if let Some(reason) = obstacle {
                *counts.not_compared.entry(reason).or_default() += calls;
            }
        }
    }
}

impl Tap for ShardTap<'_> {
    #[inline]
    fn is_armed(&mut self) -> bool {
        let shared = &self.machine.reruns.shared;
        self.is_armed = shared.has_leases.load(Relaxed)
            && shared.state.lock().leases_of(self.keyspace()).next().is_some();
        self.is_armed
    }

    fn only_counts(&mut self, first: &TappedCall<'_>) -> bool {
        let (keyspace, class) = (self.keyspace(), first.method());
        let mut state = self.machine.reruns.shared.state.lock();
        let State { leases, queue, .. } = &mut *state;
        let is_due = leases.range((keyspace, 0)..=(keyspace, u64::MAX)).any(|((_, id), lease)| {
            // Any call of the job may have a recording's key.
            matches!(lease.terms.purpose, SamplingPurpose::Recording { .. })
                || (self.concerns(lease, first)
                    && queue.has_room(keyspace, KeptFor::Lease(*id), class))
        });
        self.is_armed = is_due;
        !is_due
    }

    fn count(&mut self, call: &TappedCall<'_>, calls: u64) {
        self.count_seen(&mut self.machine.reruns.shared.state.lock(), call, calls);
    }

    fn before(&mut self, call: &TappedCall<'_>) {
        let (keyspace, class) = (self.keyspace(), call.method());
        let mut state = self.machine.reruns.shared.state.lock();
        let State { leases, queue, .. } = &mut *state;
        let wanting = leases.range((keyspace, 0)..=(keyspace, u64::MAX)).filter(|(_, lease)| {
            self.concerns(lease, call) && self.obstacle(lease, call).is_none()
        });
        let ids = wanting.map(|((_, id), _)| *id);
        let leases =
            Vec::from_iter(ids.filter(|id| queue.admits(keyspace, KeptFor::Lease(*id), class)));
        drop(state);
        self.wanted = (!leases.is_empty()).then(|| Wanted {
            leases,
            class: class.to_owned(),
            forked: self.fork(call),
        });
    }

    fn after(&mut self, call: &TappedCall<'_>) {
        let mut state = self.machine.reruns.shared.state.lock();
        if self.is_armed {
            self.count_seen(&mut state, call, 1);
        }
        let keeps_fault = self.keeps_faults
            && call.fault().is_some()
            && state.queue.admits(self.keyspace(), KeptFor::Fault, call.method());
        drop(state);
        if let Some(Wanted { leases, class, forked }) = self.wanted.take() {
            for id in leases {
                self.hand_over(call, KeptFor::Lease(id), &class, &forked);
            }
        }
        if keeps_fault {
            self.hand_over(call, KeptFor::Fault, call.method(), &self.fork(call));
        }
    }
}

/// Whether all replicas run the call: a command, or a query in a transaction.
fn is_replicated(call: &TappedCall<'_>) -> bool {
    let storage: &dyn Any = call.storage();
    call.kind() != InvocationKind::Turn && storage.is::<OverlayStorage>()
}

fn cut(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KEY_BYTES)]
}
