//! Lets followers apply their entries in larger batches.
//!
//! Applying costs much for each group in a batch, however few its commands. No client waits for a
//! follower's entries until a read follows them, so a busy worker collects them for a moment.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use crate::{applier::ApplyTask, shared::Role, state_machine::StateMachine, types::GroupId};

/// Deferred entries are passed on at most this often. The first after a pause go at once.
const INTERVAL: Duration = Duration::from_millis(25);
/// They go earlier once they have this many bytes: a leader's entries wait behind them.
const MOST_BYTES: usize = 64 << 10;

/// The tasks that one worker holds back, in each group's order.
pub(super) struct Deferred {
    state_machine: Arc<dyn StateMachine>,
    tasks: BTreeMap<GroupId, Vec<ApplyTask>>,
    bytes: usize,
    due: Instant,
}

impl Deferred {
    pub(super) fn new(state_machine: Arc<dyn StateMachine>, now: Instant) -> Self {
        Deferred { state_machine, tasks: BTreeMap::new(), bytes: 0, due: now }
    }

    /// The time until [`Deferred::pass`] has to be called again.
    pub(super) fn until_due(&self) -> Duration {
        match self.tasks.is_empty() {
            true => Duration::MAX,
            false => self.due.saturating_duration_since(Instant::now()),
        }
    }

    /// Takes the tasks of a round, and gives `send` all that must not wait any longer.
    pub(super) fn pass(
        &mut self,
        tasks: Vec<ApplyTask>,
        now: Instant,
        mut send: impl FnMut(ApplyTask),
    ) {
        for task in tasks {
            if can_wait(&task) && !self.state_machine.is_watched(task.group()) {
                self.bytes += task.bytes();
                self.tasks.entry(task.group()).or_default().push(task);
                continue;
            }
            for earlier in self.tasks.remove(&task.group()).unwrap_or_default() {
                self.bytes -= earlier.bytes();
                send(earlier);
            }
            send(task);
        }
        if !self.tasks.is_empty() && (now >= self.due || self.bytes >= MOST_BYTES) {
            (self.bytes, self.due) = (0, now + INTERVAL);
            mem::take(&mut self.tasks).into_values().flatten().for_each(send);
        }
    }
}

fn can_wait(task: &ApplyTask) -> bool {
    let ApplyTask::Entries { group, replies, structural: false, .. } = task else { return false };
    // A group that wants to be woken has more to hand over, and waits for room.
    replies.is_empty() && group.role() == Role::Follower && !group.wants_wake.load(Ordering::SeqCst)
}
