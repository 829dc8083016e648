//! A worker: many groups, one round at a time.
//!
//! A round drains the inbox, ticks if a tick is due, collects what the touched
//! groups have to send and to store, sends what may leave early, writes the log
//! of all of them with one fsync, sends the rest and hands committed entries to
//! the appliers. A failing group is taken out of service alone; a failing log
//! write ends the process, because what is on disk is unknown from then on.

mod absent;
mod births;
mod budgets;
mod input;
mod prefetch;
mod ticks;
mod votes;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rand::{SeedableRng, rngs::SmallRng};

use absent::Absentees;
use births::Expected;
pub(crate) use input::Input;
use prefetch::visit_all;
pub(crate) use ticks::Pause;

use crate::{
    applier::{ApplyTask, Notice},
    clock::{BootTime, Clock},
    cluster_time::ClusterTime,
    config::{Config, GroupDescriptor},
    footprint::Usage,
    group::{Group, GroupError},
    group_map::GroupMap,
    group_storage::GroupStorage,
    liveness::Liveness,
    log_store::{Durability, LogChange, LogState, LogStore, LogStoreError, LogWrite},
    message::RaftMessage,
    proposal::RequestError,
    registry::Registry,
    round::Round,
    shared::GroupShared,
    state_machine::StateMachine,
    term_checks::TermChecks,
    transport::Transport,
    types::{GroupId, HardState, LogPosition, NodeId},
    upkeep::Upkeep,
    work::Work,
};

/// A worker's dependencies; a simulator supplies its own.
#[derive(Clone)]
pub(crate) struct WorkerParts {
    pub(crate) config: Config,
    pub(crate) log: Arc<dyn LogStore>,
    pub(crate) state_machine: Arc<dyn StateMachine>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) clock: Arc<dyn Clock>,
    /// Which other nodes are alive.
    pub(crate) liveness: Arc<Liveness>,
    /// The cluster's time.
    pub(crate) time: Arc<ClusterTime>,
    /// The shared state of all groups of the node.
    pub(crate) registry: Arc<Registry>,
    /// Confirms reads for all workers.
    pub(crate) term_checks: Arc<TermChecks>,
    /// Runs slow maintenance in the background.
    pub(crate) upkeep: Arc<Upkeep>,
    /// The counters of all workers.
    pub(crate) work: Arc<Mutex<Work>>,
    /// Sends the results of background work to a group's worker.
    pub(crate) inbox: Arc<dyn Fn(GroupId, Input) + Send + Sync>,
}

struct Slot {
    /// Boxed, so that the map of all groups is small enough for the processor's cache.
    group: Box<Group>,
    /// Whether the group was touched since the last round.
    dirty: bool,
    /// Whether the group is in [`Worker::ticked`].
    is_ticked: bool,
}

impl Slot {
    /// Adds the group to `ticked` unless it is quiesced.
    fn note_awake(&mut self, id: GroupId, ticked: &mut BTreeSet<GroupId>) {
        if !self.is_ticked && !self.group.is_asleep() {
            self.is_ticked = true;
            ticked.insert(id);
        }
    }

    /// Drops the replica for good, and releases the snapshot that it offered.
    fn discard(mut self, upkeep: &Upkeep) {
        if let Some(snapshot) = self.group.replica.take_snapshot() {
            upkeep.release_snapshot(self.group.shared().group, snapshot);
        }
    }
}

/// A round whose write is durable.
pub(crate) struct DurableRound {
    round: Round,
    /// The groups whose turn goes on after the write.
    unfinished: Vec<GroupId>,
}

pub(crate) struct Worker {
    parts: WorkerParts,
    groups: GroupMap<Slot>,
    /// Replicas that are being created, replaced by a snapshot, or removed.
    absent: Absentees,
    expected: Expected,
    dirty: Vec<GroupId>,
    /// Every group that is awake is here or in `dirty`, so a tick looks at no other. The tick removes
    /// those that have fallen asleep or are gone.
    ticked: BTreeSet<GroupId>,
    next_tick: BootTime,
    ticks: u64,
    /// This worker has the node-wide duties, such as sending node heartbeats.
    is_first: bool,
    /// Each peer's `lives` count at the last check, and whether it was dead.
    lives_of_peers: BTreeMap<NodeId, (u64, bool)>,
    /// Bytes appended since the state machine was last asked to flush.
    unflushed_bytes: usize,
    /// The generation of the node's log at the last look.
    generation: u64,
    /// Replicas started so far.
    starts: u64,
    usage: Arc<Usage>,
    /// Pending creations, removals and truncations of logs.
    outside: Outside,
}

/// Log changes made outside a group's turn. They join the next round's write.
#[derive(Default)]
struct Outside {
    write: LogWrite,
    /// They must be durable before any message that may depend on them is sent.
    must_sync: bool,
    /// The votes of absent replicas that are in `write`.
    ballots: BTreeMap<GroupId, HardState>,
}

impl Outside {
    /// Creates a log, which is durable before the next message is sent.
    fn create(&mut self, id: GroupId, start: LogPosition, hard_state: HardState) {
        self.write.push(id, LogChange::Create { start, hard_state });
        self.must_sync = true;
    }
}

impl Worker {
    pub(crate) fn new(parts: WorkerParts, is_first: bool) -> Self {
        let next_tick = parts.clock.now() + parts.config.tick_interval;
        if is_first {
            parts.time.look(&parts.transport.peers());
        }
        Worker {
            parts,
            groups: GroupMap::default(),
            absent: Absentees::default(),
            expected: Expected::default(),
            dirty: Vec::new(),
            ticked: BTreeSet::new(),
            next_tick,
            ticks: 0,
            is_first,
            lives_of_peers: BTreeMap::new(),
            unflushed_bytes: 0,
            generation: 0,
            starts: 0,
            usage: Arc::default(),
            outside: Outside::default(),
        }
    }

    /// Starts a replica whose log was found or made.
    pub(crate) fn add_group(
        &mut self,
        descriptor: GroupDescriptor,
        log: LogState,
    ) -> Result<Arc<GroupShared>, GroupError> {
        let id = descriptor.group;
        let storage = GroupStorage::new(
            id,
            Arc::clone(&self.parts.log),
            descriptor.membership.conf_state(),
            log,
            descriptor.record.applied.index,
        );
        // A restarted replica must draw different numbers: responses to its earlier requests may
        // still arrive.
        self.starts += 1;
        let replica = descriptor.replica.0.rotate_left(32) ^ self.starts.rotate_left(48);
        let rng = SmallRng::seed_from_u64(self.parts.config.seed ^ replica ^ id.0);
        let now = self.parts.clock.now();
        // `raft` panics on a log that it can not read.
        let config = &self.parts.config;
        let shared = (
            Arc::clone(&self.parts.liveness),
            Arc::clone(&self.parts.time),
            Arc::clone(&self.usage),
        );
        let new = || Group::new(descriptor, storage, config, shared, rng, now);
        let group = catch_unwind(AssertUnwindSafe(new)).unwrap_or(Err(GroupError::Panic))?;
        let shared = Arc::clone(group.shared());
        shared.state.advance(shared.applied(), self.parts.state_machine.state_hash(id).as_slice());
        shared.set_tenant(self.parts.state_machine.tenant(id));
        shared.set_time_ms(self.parts.state_machine.time_ms(id));
        self.groups.insert(id, Slot { group: Box::new(group), dirty: false, is_ticked: false });
        self.parts.registry.insert(Arc::clone(&shared));
        self.touch(id);
        Ok(shared)
    }

    pub(crate) fn usage(&self) -> Arc<Usage> {
        Arc::clone(&self.usage)
    }

    /// Time until the next tick is due.
    pub(crate) fn until_tick(&self) -> Duration {
        if self.dirty.is_empty() && self.absent.is_idle() {
            self.next_tick.saturating_sub(self.parts.clock.now())
        } else {
            Duration::ZERO
        }
    }

    /// Takes one input in; it takes effect in the next round.
    pub(crate) fn handle(&mut self, input: Input) {
        match input {
            Input::Propose(proposal) => {
                let id = proposal.group;
                match self.group(id) {
                    Ok(group) => group.propose(proposal),
                    Err(error) => proposal.reply.send(Err(error)),
                }
            }
            Input::ProposeAll(all) => {
                visit_all(self, all, |worker, proposal| worker.handle(Input::Propose(proposal)));
            }
            Input::Read(id, read) => match self.group(id) {
                Ok(group) => group.read(read),
                Err(error) => read.send(Err(error)),
            },
            Input::ReadAll(all) => {
                all.into_iter().for_each(|(id, read)| self.handle(Input::Read(id, read)));
            }
            Input::Change(change) => {
                let id = change.group;
                match self.group(id) {
                    Ok(group) => group.change(change),
                    Err(error) => change.reply.send(Err(error)),
                }
            }
            Input::Transfer(id, to, answer) => {
                answer(self.group(id).and_then(|group| group.transfer(to)));
            }
            Input::Progress(id, answer) => answer(self.group(id).and_then(|g| g.progress())),
            Input::Messages(from, messages, _permit) => {
                visit_all(self, messages, |worker, message| worker.receive(from, message));
            }
            Input::Remove(id, replica) => {
                let own = self.groups.get(&id).map(|slot| slot.group.shared().replica);
                match own {
                    Some(own) if own == replica => {
                        self.destroy(id, "its group is no more");
                    }
                    Some(_) => {}
                    None => self.destroy_halted(id, replica),
                }
            }
            Input::Removed(id, replica, members, epoch) => match self.groups.get_mut(&id) {
                Some(slot) if slot.group.shared().replica == replica => {
                    slot.group.ask_members(members, epoch);
                    self.touch(id);
                }
                Some(_) => {}
                None => self.destroy_halted(id, replica),
            },
            Input::Notice(Notice::Wake(id)) => self.touch(id),
            Input::Notice(Notice::Born(birth)) => self.born(birth),
            Input::Notice(Notice::Gone(id, replica)) => self.gone(id, replica),
            Input::Notice(Notice::Installed(id, installed)) => self.installed(id, installed),
            Input::Notice(Notice::Destroyed(id, destroyed)) => self.destroyed(id, destroyed),
            Input::SnapshotMade(id, made) => self.snapshot_made(id, made),
            Input::Fetched(id, fetched) => self.fetched(id, fetched),
            Input::Stop => {}
        }
    }

    /// A group that is in service; it has its turn in the next round.
    fn group(&mut self, id: GroupId) -> Result<&mut Group, RequestError> {
        self.touch(id);
        let slot = self.groups.get_mut(&id);
        slot.map(|slot| &mut *slot.group).ok_or_else(|| no_group(id))
    }

    /// Takes in a message from another node.
    fn receive(&mut self, from: NodeId, message: RaftMessage) {
        // Node heartbeats get here only in a simulation.
        if self.parts.liveness.take_sign(from, &message, &self.parts.time) {
            return;
        }
        let (id, to) = (message.group(), message.to());
        let Some(slot) = self.groups.get_mut(&id) else {
            return self.receive_for_absent(from, message);
        };
        let own = slot.group.shared().replica;
        if own != to {
            if own < to && message.is_from_leader() {
                // A node has one replica of a group, so the older one has been removed.
                self.destroy(id, "the group has another replica here now");
            } else {
                // Addressed to an earlier replica. The sender may have been removed too, and only
                // this replica may be left to tell it.
                slot.group.admit_sender(from, &message);
                self.touch(id);
            }
            return;
        }
        if let Some(removal) = message.removal() {
            // If that completes the majority, the next round destroys the replica.
            slot.group.hear_removal(removal);
            return self.touch(id);
        }
        if message.is_echo() && !slot.dirty {
            let now = self.parts.clock.now();
            let step =
                |group: &mut Group| group.step(from, message, now).map(|()| group.settle_echo());
            if self.guarded(id, step) == Some(false) {
                self.touch(id);
            }
            return;
        }
        self.touch(id);
        if let Some(snapshot) = message.snapshot() {
            let worth_it = self.guarded(id, |group| group.replica.gains_by(&snapshot));
            if worth_it == Some(true) {
                return self.fetch(from, message, snapshot);
            }
        }
        let now = self.parts.clock.now();
        self.guarded(id, |group| group.step(from, message, now));
    }

    fn touch(&mut self, id: GroupId) {
        if let Some(slot) = self.groups.get_mut(&id)
            && !mem::replace(&mut slot.dirty, true)
        {
            self.dirty.push(id);
        }
    }

    /// Runs a step of a group. If it fails or panics, the group goes out of
    /// service and the others go on.
    fn guarded<T>(
        &mut self,
        id: GroupId,
        step: impl FnOnce(&mut Group) -> Result<T, GroupError>,
    ) -> Option<T> {
        let slot = self.groups.get_mut(&id)?;
        let error = match catch_unwind(AssertUnwindSafe(|| step(&mut slot.group))) {
            Ok(Ok(value)) => {
                slot.note_awake(id, &mut self.ticked);
                return Some(value);
            }
            Ok(Err(error)) => error,
            Err(_) => GroupError::Panic,
        };
        if error.is_dispute() {
            slot.group.shared().dispute(error.to_string());
        } else {
            slot.group.shared().halt(error.to_string());
        }
        self.give_up(id);
        None
    }

    /// Takes a halted replica out of service and notifies the other members: if it led, they may be
    /// quiesced and would not notice.
    fn give_up(&mut self, id: GroupId) {
        let Some(mut slot) = self.groups.remove(&id) else { return };
        let shared = Arc::clone(slot.group.shared());
        shared.retire();
        slot.group.abandon(shared.halted().unwrap_or_default());
        self.absent.tell_of_halted(&shared);
        slot.discard(&self.parts.upkeep);
    }

    /// One round. Returns the work for the appliers, in order.
    pub(crate) fn round(&mut self) -> Result<Vec<ApplyTask>, LogStoreError> {
        let durable = self.begin_round()?;
        Ok(self.end_round(durable))
    }

    /// The first half of a round, through its log write, which can be slow. Nothing else may run on
    /// this worker before the second half.
    pub(crate) fn begin_round(&mut self) -> Result<DurableRound, LogStoreError> {
        let now = self.parts.clock.now();
        self.tick_if_due(now);
        let dirty = mem::take(&mut self.dirty);
        let mut round = Round::new(now);
        let outside = mem::take(&mut self.outside);
        round.sends_state_hashes = self.parts.transport.carries_state_hashes();
        round.write = outside.write;
        round.must_sync = outside.must_sync;
        self.absent.collect(&mut round);
        let mut unfinished = Vec::with_capacity(dirty.len());
        round.work.turns = dirty.len() as u64;
        let state_machine = Arc::clone(&self.parts.state_machine);
        visit_all(self, dirty, |worker, id| {
            if let Some(slot) = worker.groups.get_mut(&id) {
                slot.dirty = false;
                if slot.group.shared().halted().is_some() {
                    // The applier halted it.
                    worker.give_up(id);
                    return;
                }
            }
            // Changes left in the write by a group that fails midway are harmless: it does not run
            // again until a restart has checked it.
            let is_finished = worker.guarded(id, |group| {
                // The `outside` write may create this group's log.
                if group.collect(&mut round, &*state_machine)? || outside.must_sync {
                    return Ok(false);
                }
                // Now the group is still in the processor's cache.
                group.complete(&mut round)?;
                Ok(!group.is_dismissed() && !group.replica.wants_snapshot() && !group.has_more())
            });
            if is_finished == Some(false) {
                unfinished.push(id);
            }
        });
        if !outside.must_sync {
            round.flush(&*self.parts.transport);
        }
        self.parts.upkeep.note_appended(round.appended_bytes);
        self.unflushed_bytes += round.appended_bytes;
        if self.unflushed_bytes >= self.parts.config.flush_after_bytes {
            self.unflushed_bytes = 0;
            self.parts.upkeep.request_flush();
        }
        let write = mem::take(&mut round.write);
        if !write.is_empty() {
            let durability =
                if round.must_sync { Durability::Synced } else { Durability::Buffered };
            self.parts.log.write(write, durability)?;
            round.work.synced_rounds = round.must_sync.into();
        }
        Ok(DurableRound { round, unfinished })
    }

    /// Sends and hands over what had to wait for the write.
    pub(crate) fn end_round(&mut self, durable: DurableRound) -> Vec<ApplyTask> {
        let DurableRound { mut round, unfinished } = durable;
        let mut want_snapshots = Vec::new();
        visit_all(self, unfinished, |worker, id| {
            worker.guarded(id, |group| group.complete(&mut round));
            let Some(slot) = worker.groups.get_mut(&id) else { return };
            if slot.group.is_dismissed() {
                worker.destroy(id, "it was removed from the group");
                return;
            }
            if slot.group.replica.wants_snapshot() {
                want_snapshots.push(id);
            }
            if slot.group.has_more() {
                worker.touch(id);
            }
        });
        if !want_snapshots.is_empty() {
            self.make_snapshots(&want_snapshots);
        }
        self.absent.collect(&mut round);
        round.flush(&*self.parts.transport);
        self.parts.work.lock().add(round.work);
        round.apply
    }

    /// Fails all pending requests; the worker must not be used afterwards.
    pub(crate) fn stop(&mut self) {
        if self.is_first {
            self.parts.term_checks.stop();
        }
        for slot in self.groups.values_mut() {
            slot.group.abandon("the node is stopping");
        }
    }
}

fn no_group(group: GroupId) -> RequestError {
    RequestError::Unavailable(format!("it has no replica of group {group}"))
}
