//! Applies committed entries and answers their proposers and readers.
//!
//! An applier gives the queued tasks of many groups to the state machine as one batch, and only
//! then answers. A group belongs to one applier, so its entries stay in order, and a read queued
//! behind entries is answered after them.
//!
//! Long tasks go to a separate thread, so that they delay no other group: snapshot installs,
//! replica removals, and *structural* entries, which change a group or its members and must be
//! durable before they take effect. Meanwhile the worker hands over no more of the group's entries.
//! The node has one such thread (`aside`), so a group's ownership of data changes only there, and
//! never concurrently with another group's, except within one batch.

mod task;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{
        Arc,
        atomic::{Ordering, fence},
    },
};

use bytes::Bytes;

pub(crate) use task::{ApplyTask, EntryReplies};

use crate::{
    config::GroupDescriptor,
    entry::Entry,
    log_store::LogEntry,
    proposal::{PendingRead, RequestError},
    registry::Registry,
    shared::{AppliedChange, GroupShared, Role},
    snapshot::SnapshotMeta,
    state_machine::{
        ApplyError, ChangeScope, CommandOutcome, Effects, GroupEntries, StateMachine, Stopped,
    },
    types::{GroupId, ReplicaId},
};

/// A notification from an applier to a worker.
pub(crate) enum Notice {
    /// The group's applier has room again, or applied a change.
    Wake(GroupId),
    /// A new replica was recorded and must be started.
    Born(Birth),
    /// A replica was removed because its group was merged into another.
    Gone(GroupId, ReplicaId),
    /// The result of a snapshot install; `None` if it is not allowed at present.
    Installed(GroupId, Option<Result<GroupDescriptor, ApplyError>>),
    /// A replica was removed.
    Destroyed(GroupId, Result<(), ApplyError>),
}

/// A new replica to start, after a split or the creation of its group.
pub(crate) struct Birth {
    pub(crate) descriptor: GroupDescriptor,
    /// It campaigns at once. After a split, the parent's leader does.
    pub(crate) campaigns: bool,
}

impl Birth {
    /// Only the first voter campaigns, so that the votes are not split.
    pub(crate) fn of_new_group(descriptor: GroupDescriptor) -> Self {
        let campaigns = descriptor.membership.voters.keys().next() == Some(&descriptor.replica);
        Birth { descriptor, campaigns }
    }
}

impl Notice {
    pub(crate) fn group(&self) -> GroupId {
        match self {
            Notice::Wake(group)
            | Notice::Gone(group, _)
            | Notice::Installed(group, _)
            | Notice::Destroyed(group, _) => *group,
            Notice::Born(birth) => birth.descriptor.group,
        }
    }
}

/// One group's share of a batch.
struct GroupWork {
    group: Arc<GroupShared>,
    replies: Vec<EntryReplies>,
    bytes: usize,
}

/// Tasks on their way through the state machine.
#[derive(Default)]
pub(crate) struct Batch {
    /// Not published yet. `work` has the same groups in the same order.
    entries: Vec<GroupEntries>,
    work: Vec<GroupWork>,
    /// Groups with an entry that cannot be applied.
    failed: Vec<(GroupEntries, GroupWork)>,
    reads: Vec<(Arc<GroupShared>, Vec<PendingRead>)>,
    touched: BTreeMap<GroupId, Arc<GroupShared>>,
}

impl Batch {
    pub(crate) fn of(tasks: Vec<ApplyTask>) -> Self {
        let (mut batch, mut shares) = (Batch::default(), BTreeMap::new());
        for task in tasks {
            match task {
                ApplyTask::Entries { group, entries, replies, bytes, .. } => {
                    batch.touched.insert(group.group, Arc::clone(&group));
                    add_entries(&mut shares, group, entries, replies, bytes);
                }
                ApplyTask::Reads { group, reads } => batch.reads.push((group, reads)),
                ApplyTask::Install { .. } | ApplyTask::Destroy { .. } => {
                    unreachable!("they are no part of a batch")
                }
            }
        }
        (batch.entries, batch.work) = shares.into_values().unzip();
        batch
    }
}

pub(crate) struct Applier {
    state_machine: Arc<dyn StateMachine>,
    registry: Arc<Registry>,
    /// Tells a group's worker.
    notify: Box<dyn Fn(Notice) + Send>,
}

impl Applier {
    pub(crate) fn new(
        state_machine: Arc<dyn StateMachine>,
        registry: Arc<Registry>,
        notify: Box<dyn Fn(Notice) + Send>,
    ) -> Self {
        Applier { state_machine, registry, notify }
    }

    /// Runs the queued tasks, with the entries of all groups as one batch. A long task goes to
    /// `aside` once the tasks before it are done.
    pub(crate) fn run(&self, tasks: Vec<ApplyTask>, mut aside: impl FnMut(ApplyTask)) {
        let mut batch = Vec::new();
        for task in tasks {
            if task.is_long() {
                self.run_batch(mem::take(&mut batch));
                aside(task);
            } else {
                batch.push(task);
            }
        }
        self.run_batch(batch);
    }

    /// The missing prerequisite of a long task, if it cannot run yet.
    pub(crate) fn lacks(&self, task: &ApplyTask) -> Option<String> {
        match task {
            ApplyTask::Entries { group, entries, .. } => {
                if group.halted().is_some() || self.is_buried(group.group, group.replica) {
                    return None;
                }
                let lacks = self.state_machine.change_lacks(group.group, &task.change()?);
                group.set_parked_at(lacks.is_some().then_some(entries.last()?.index()));
                lacks
            }
            ApplyTask::Install { group, snapshot, fetched, .. } => {
                self.state_machine.snapshot_lacks(*group, snapshot, fetched)
            }
            ApplyTask::Reads { .. } | ApplyTask::Destroy { .. } => None,
        }
    }

    /// The groups that a task involves. Only changes share a batch.
    pub(crate) fn scope(&self, task: &ApplyTask) -> ChangeScope {
        task.change().map_or(ChangeScope::Alone, |change| self.state_machine.change_scope(&change))
    }

    /// Runs a long task. Returns whether the group's replica was replaced or removed.
    pub(crate) fn run_long(&self, task: ApplyTask) -> bool {
        match task {
            ApplyTask::Install { group, replica, snapshot, fetched } => {
                self.install(group, replica, &snapshot, &fetched)
            }
            ApplyTask::Destroy { group, replica } => {
                let destroyed = self.state_machine.destroy_replica(group, replica);
                (self.notify)(Notice::Destroyed(group, destroyed));
                true
            }
            task => {
                self.run_batch(vec![task]);
                false
            }
        }
    }

    /// Installs a snapshot, unless the replica was removed or another local replica took over the
    /// snapshot's data since the last check. Returns whether it tried.
    fn install(
        &self,
        group: GroupId,
        replica: ReplicaId,
        snapshot: &SnapshotMeta,
        fetched: &Bytes,
    ) -> bool {
        let machine = &self.state_machine;
        if self.is_buried(group, replica) || !machine.admits_snapshot(group, replica, snapshot) {
            machine.discard_fetched(fetched);
            (self.notify)(Notice::Installed(group, None));
            return false;
        }
        let installed = machine.install_snapshot(group, replica, snapshot, fetched);
        (self.notify)(Notice::Installed(group, Some(installed)));
        for shared in self.registry.all() {
            if shared.group != group && self.is_buried(shared.group, shared.replica) {
                (self.notify)(Notice::Gone(shared.group, shared.replica));
            }
        }
        true
    }

    /// Notifies the workers of the replicas that a change created or removed.
    fn announce(&self, entries: &[GroupEntries], work: &[GroupWork], effects: &mut Effects) {
        if !effects.born.is_empty() {
            let led = self.children_of_leaders(entries, work);
            for descriptor in effects.born.drain(..) {
                let campaigns = match work {
                    [parent] => parent.group.role() == Role::Leader,
                    _ => led.contains(&descriptor.group),
                };
                (self.notify)(Notice::Born(Birth { descriptor, campaigns }));
            }
        }
        for (group, replica) in effects.gone.drain(..) {
            (self.notify)(Notice::Gone(group, replica));
        }
    }

    /// The other groups that are involved in the changes of groups which are led here.
    fn children_of_leaders(
        &self,
        entries: &[GroupEntries],
        work: &[GroupWork],
    ) -> BTreeSet<GroupId> {
        let led = entries.iter().zip(work).filter(|(_, work)| work.group.role() == Role::Leader);
        let changes = led.flat_map(|(led, _)| &led.entries).filter(|entry| entry.is_change());
        let child = |change| match self.state_machine.change_scope(change) {
            ChangeScope::With(other) => Some(other),
            ChangeScope::Own | ChangeScope::Alone => None,
        };
        changes.filter_map(child).collect()
    }

    /// Applies a group's entries one by one, up to the one that failed the batch. The replica must
    /// have the earlier ones before it halts, since the shard may have to be rebuilt from it.
    fn run_one_by_one(&self, entries: GroupEntries, work: GroupWork) {
        let GroupWork { group, replies, bytes } = work;
        let mut replies = replies.into_iter().peekable();
        let last = entries.entries.last().map(|entry| entry.position.index);
        for entry in entries.entries {
            let index = entry.position.index;
            let bytes = if Some(index) == last { bytes } else { 0 };
            let waiting = replies.next_if(|waiting| waiting.index == index).into_iter().collect();
            let work = GroupWork { group: Arc::clone(&group), replies: waiting, bytes };
            let entry = GroupEntries { group: entries.group, entries: vec![entry] };
            let mut effects = Effects::default();
            if let Err(error) = self.state_machine.apply(std::slice::from_ref(&entry), &mut effects)
            {
                self.give_up(work, &error);
                return refuse(replies.collect(), &error.to_string());
            }
            let (entries, work) = (vec![entry], vec![work]);
            self.announce(&entries, &work, &mut effects);
            finish(entries, work, effects);
        }
    }

    /// Takes a group that failed out of service.
    fn give_up(&self, work: GroupWork, error: &ApplyError) {
        let reason = error.to_string();
        // A replica that a merge removed has not failed; its worker is being notified.
        if !self.is_buried(work.group.group, work.group.replica) {
            work.group.halt(reason.clone());
        }
        refuse(work.replies, &reason);
    }

    fn is_buried(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.state_machine.last_destroyed(group).is_some_and(|last| replica <= last)
    }

    /// Applies entries of several groups as one batch, then answers the reads.
    pub(crate) fn run_batch(&self, tasks: Vec<ApplyTask>) {
        if tasks.is_empty() {
            return;
        }
        let mut batch = Batch::of(tasks);
        let stored = self.store(&mut batch);
        self.complete(batch, stored);
    }

    /// Has the state machine apply a batch, or its first part. Reads see that from here on, although it is
    /// not published. None if no entries are left.
    pub(crate) fn store(&self, batch: &mut Batch) -> Option<Effects> {
        let Batch { entries, work, failed, .. } = batch;
        while !entries.is_empty() {
            let mut effects = Effects::default();
            let Err(error) = self.state_machine.apply(entries, &mut effects) else {
                return Some(effects);
            };
            if effects.is_written {
                entries.clear();
                for work in work.drain(..) {
                    let (group, message) = (work.group.group, error.message.clone());
                    self.give_up(work, &ApplyError { group, message });
                }
                break;
            }
            // Nothing of the batch was stored. The others go on without this group.
            let place = entries.iter().position(|entries| entries.group == error.group);
            let place = place.expect("the group that failed is part of the batch");
            match (entries.remove(place), work.remove(place)) {
                (alone, work) if alone.entries.len() == 1 => self.give_up(work, &error),
                several => failed.push(several),
            }
        }
        None
    }

    /// Publishes the part of a batch that is stored, applies the rest, and answers the reads.
    pub(crate) fn complete(&self, mut batch: Batch, mut stored: Option<Effects>) {
        while let Some(mut effects) = stored {
            let (mut entries, mut work) =
                (mem::take(&mut batch.entries), mem::take(&mut batch.work));
            if let Some(stopped) = effects.stopped {
                (batch.entries, batch.work) = split_off(&mut entries, &mut work, stopped);
            }
            // Announce the children first, so that they exist when the split is answered.
            self.announce(&entries, &work, &mut effects);
            for work in &work {
                work.group.set_time_ms(self.state_machine.time_ms(work.group.group));
            }
            finish(entries, work, effects);
            stored = self.store(&mut batch);
        }
        for (entries, work) in batch.failed {
            self.run_one_by_one(entries, work);
        }
        for (group, waiting) in batch.reads {
            let result = group.read_result();
            for read in waiting {
                read.send(result.clone());
            }
        }
        self.wake(batch.touched);
    }

    fn wake(&self, touched: BTreeMap<GroupId, Arc<GroupShared>>) {
        fence(Ordering::SeqCst);
        for (id, group) in touched {
            // A worker waits for room, or must learn that its replica halted or that
            // its group changed.
            if group.halted().is_some()
                || group.has_changes()
                || group.wants_wake.load(Ordering::SeqCst)
            {
                (self.notify)(Notice::Wake(id));
            }
        }
    }
}

/// Splits off the entries that the state machine has not applied yet.
fn split_off(
    entries: &mut Vec<GroupEntries>,
    work: &mut Vec<GroupWork>,
    stopped: Stopped,
) -> (Vec<GroupEntries>, Vec<GroupWork>) {
    let mut rest = (entries.split_off(stopped.group + 1), work.split_off(stopped.group + 1));
    let (Some(applied), Some(answered)) = (entries.last_mut(), work.last_mut()) else {
        return rest;
    };
    let left = applied.entries.split_off(stopped.entries);
    if let Some(next) = left.first() {
        let is_applied = |waiting: &EntryReplies| waiting.index < next.position.index;
        let replies = answered.replies.partition_point(is_applied);
        let replies = answered.replies.split_off(replies);
        let (group, bytes) = (Arc::clone(&answered.group), mem::take(&mut answered.bytes));
        rest.0.insert(0, GroupEntries { group: applied.group, entries: left });
        rest.1.insert(0, GroupWork { group, replies, bytes });
    }
    rest
}

/// Publishes what was applied and answers the commands.
fn finish(entries: Vec<GroupEntries>, work: Vec<GroupWork>, effects: Effects) {
    let Effects { outcomes, epochs, state_hashes, .. } = effects;
    let mut state_hashes = state_hashes.into_iter();
    let mut outcomes = outcomes.into_iter();
    for (group_entries, work) in entries.into_iter().zip(work) {
        let mut answers = Vec::new();
        let mut replies = work.replies.into_iter().peekable();
        for entry in &group_entries.entries {
            let mut of_entry = outcomes.by_ref().take(entry.outcomes()).peekable();
            if entry.is_change()
                && let Some(CommandOutcome::Applied(_)) = of_entry.peek()
            {
                let (index, change) = (entry.position.index, entry.membership.clone());
                let epoch = *epochs.get(&group_entries.group).expect("a change gives an epoch");
                work.group.push_change(AppliedChange { index, change, epoch });
            }
            if let Some(waiting) = replies.next_if(|waiting| waiting.index == entry.position.index)
            {
                for (reply, count) in waiting.replies {
                    answers.push((reply, of_entry.by_ref().take(count).collect()));
                }
            }
            of_entry.for_each(drop);
        }
        let hashes = state_hashes.next().unwrap_or_default();
        if let Some(last) = group_entries.entries.last() {
            work.group.state.advance(last.position.index, &hashes);
        }
        work.group.shrink_apply_backlog(work.bytes);
        for (reply, outcomes) in answers {
            reply.send(Ok(outcomes));
        }
    }
    assert!(outcomes.next().is_none(), "the state machine gave more outcomes than commands");
}

/// Decodes entries and adds them to their group's share of the batch.
fn add_entries(
    batch: &mut BTreeMap<GroupId, (GroupEntries, GroupWork)>,
    group: Arc<GroupShared>,
    entries: Vec<LogEntry>,
    replies: Vec<EntryReplies>,
    bytes: usize,
) {
    let decoded = match decode(&entries) {
        Ok(decoded) if group.halted().is_none() => decoded,
        Ok(_) => {
            let reason = group.halted().unwrap_or_default().to_owned();
            return refuse(replies, &reason);
        }
        Err(reason) => {
            group.halt(reason.clone());
            return refuse(replies, &reason);
        }
    };
    let id = group.group;
    let (group_entries, work) = batch.entry(id).or_insert_with(|| {
        let entries = GroupEntries { group: id, entries: Vec::new() };
        (entries, GroupWork { group, replies: Vec::new(), bytes: 0 })
    });
    group_entries.entries.extend(decoded);
    work.replies.extend(replies);
    work.bytes += bytes;
}

fn decode(entries: &[LogEntry]) -> Result<Vec<Entry>, String> {
    let decode_one = |entry: &LogEntry| {
        Entry::decode(entry.position(), entry.payload().clone())
            .map_err(|error| format!("log entry {} can not be read: {error}", entry.index()))
    };
    entries.iter().map(decode_one).collect()
}

/// The outcome is unknown: the entries are committed, so other replicas may apply them.
fn refuse(replies: Vec<EntryReplies>, reason: &str) {
    for (reply, _) in replies.into_iter().flat_map(|waiting| waiting.replies) {
        reply.send(Err(RequestError::OutcomeUnknown(reason.to_owned())));
    }
}
