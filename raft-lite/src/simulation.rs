//! A node's groups without threads. A simulator decides which step runs next and where the node
//! crashes. The steps are the production code.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex,
        mpsc::{Receiver, channel},
    },
};

use bytes::Bytes;

pub use crate::planted::plant;
use crate::{
    applier::{Applier, ApplyTask, Batch, Birth, Notice},
    aside::Aside,
    budget::Budget,
    clock::BootTime,
    cluster_time::ClusterTime,
    config::{Config, GroupDescriptor},
    footprint::{Footprint, Usage},
    group::MemberProgress,
    liveness::Liveness,
    log_store::LogStoreError,
    membership::{Membership, MembershipChange},
    message::RaftMessage,
    proposal::{
        Change, PendingChange, PendingRead, PendingReply, Proposal, ProposalReply, ReadReply,
        RequestError,
    },
    registry::Registry,
    runtime::{Parts, prepare_logs},
    shared::{GroupShared, GroupStatus},
    state_machine::Effects,
    term_checks::TermChecks,
    types::{Epoch, GroupId, NodeId, ReplicaId},
    upkeep::Upkeep,
    work::Work,
    worker::{DurableRound, Input, Worker, WorkerParts},
};

/// The groups of a running node. Dropping it simulates a crash.
pub struct SteppedRaft {
    worker: Worker,
    applier: Applier,
    /// Runs the applier's long tasks.
    aside: Aside,
    /// Tasks that wait for the applier.
    queue: VecDeque<ApplyTask>,
    /// The batch that the applier has stored and not published.
    stored: Option<(Batch, Option<Effects>)>,
    upkeep: Arc<Upkeep>,
    /// Inputs for the worker from the applier and background tasks.
    inputs: Receiver<Input>,
    /// Inputs received since the worker last began a round.
    received: Vec<Input>,
    /// The round whose write is under way.
    round: Option<DurableRound>,
    term_checks: Arc<TermChecks>,
    /// Questions and answers of term checks that have arrived.
    unread_checks: Vec<(NodeId, RaftMessage)>,
    registry: Arc<Registry>,
    budget: Arc<Budget>,
    work: Arc<parking_lot::Mutex<Work>>,
}

impl SteppedRaft {
    /// Starts the recorded replicas. Also returns the status of those that cannot start.
    pub fn start(
        config: Config,
        parts: Parts,
        descriptors: Vec<GroupDescriptor>,
    ) -> Result<(Self, Vec<GroupStatus>), LogStoreError> {
        let (runnable, quarantined) = prepare_logs(&*parts.log, descriptors)?;
        let registry = Arc::<Registry>::default();
        let (sender, inputs) = channel();
        let to_worker = sender.clone();
        let sender = Mutex::new(sender);
        let upkeep =
            Arc::new(Upkeep::new(Arc::clone(&parts.log), Arc::clone(&parts.state_machine)));
        let applier = || {
            let to_worker = to_worker.clone();
            // Nobody listens once the node has stopped.
            let notify = Box::new(move |notice| drop(to_worker.send(Input::Notice(notice))));
            Applier::new(Arc::clone(&parts.state_machine), Arc::clone(&registry), notify)
        };
        let (applier, aside) = (applier(), Aside::new(applier()));
        let budget = Budget::new(config.proposal_budget_bytes);
        let reads = to_worker.clone();
        let to_worker = Box::new(move |group, read| drop(reads.send(Input::Read(group, read))));
        let checks = TermChecks::new(&config, Arc::clone(&registry), &parts.transport, to_worker);
        let term_checks = Arc::new(checks);
        let parts = WorkerParts {
            term_checks: Arc::clone(&term_checks),
            time: Arc::new(ClusterTime::new(Arc::clone(&parts.clock), &config)),
            liveness: Arc::new(Liveness::new(config.seed, config.election_ticks)),
            config,
            log: parts.log,
            state_machine: parts.state_machine,
            transport: parts.transport,
            clock: parts.clock,
            registry: Arc::clone(&registry),
            upkeep: Arc::clone(&upkeep),
            work: Arc::default(),
            inbox: Arc::new(move |_, input| {
                drop(sender.lock().expect("nobody panics with it").send(input));
            }),
        };
        let work = Arc::clone(&parts.work);
        let mut worker = Worker::new(parts, true);
        for (descriptor, log) in runnable {
            let halted = descriptor.shared();
            if let Err(error) = worker.add_group(descriptor, log) {
                halted.halt(error.to_string());
                registry.insert(Arc::new(halted));
            }
        }
        let quarantined: Vec<GroupStatus> = quarantined
            .into_values()
            .map(|shared| {
                let status = shared.status();
                registry.insert(shared);
                status
            })
            .collect();
        let (queue, received) = Default::default();
        let raft = SteppedRaft {
            worker,
            applier,
            aside,
            queue,
            upkeep,
            inputs,
            received,
            round: None,
            stored: None,
            term_checks,
            unread_checks: Vec::new(),
            registry,
            budget,
            work,
        };
        Ok((raft, quarantined))
    }

    /// Gives the worker an input, or keeps it until its round is over.
    fn handle(&mut self, input: Input) {
        if self.round.is_some() {
            self.received.push(input);
        } else {
            self.worker.handle(input);
        }
    }

    /// Begins a round, up to its write, unless one is under way.
    pub fn begin_round(&mut self) -> Result<(), LogStoreError> {
        if self.round.is_none() {
            for input in self.inputs.try_iter().chain(self.received.drain(..)) {
                self.worker.handle(input);
            }
            self.round = Some(self.worker.begin_round()?);
        }
        Ok(())
    }

    /// Whether a round was begun and not ended.
    pub fn is_in_round(&self) -> bool {
        self.round.is_some()
    }

    /// Ends the round that is under way: its write is durable.
    pub fn end_round(&mut self) {
        if let Some(round) = self.round.take() {
            self.queue.extend(self.worker.end_round(round));
        }
    }

    /// How many tasks wait for the applier.
    pub fn unapplied_tasks(&self) -> usize {
        self.queue.len()
    }

    /// Has the applier store the next batch and stop before it publishes that, unless it stands there
    /// already.
    pub fn store(&mut self) {
        let tasks = self.queue.iter().take_while(|task| !task.is_long()).count();
        if self.stored.is_none() && tasks > 0 {
            let mut batch = Batch::of(self.queue.drain(..tasks).collect());
            let effects = self.applier.store(&mut batch);
            self.stored = Some((batch, effects));
        }
    }

    /// Completes the stored batch, then runs `tasks` tasks as one batch. Long tasks are queued
    /// aside.
    pub fn apply(&mut self, tasks: usize) {
        if let Some((batch, effects)) = self.stored.take() {
            self.applier.complete(batch, effects);
        }
        let tasks = self.queue.drain(..tasks).collect();
        self.applier.run(tasks, |task| self.aside.put(task));
    }

    /// Whether a long task is ready to run.
    pub fn has_long_tasks(&self) -> bool {
        self.aside.has_work()
    }

    /// Runs or parks one long task, or one batch of changes.
    pub fn do_long_task(&mut self) {
        self.aside.work();
    }

    /// Retries the parked tasks.
    pub fn ask_again(&mut self) {
        self.aside.ask_again();
    }

    /// Runs the pending background maintenance.
    pub fn do_upkeep(&self) {
        self.upkeep.work();
    }

    /// Takes in a message, which the worker sees in its next round.
    pub fn deliver(&mut self, from: NodeId, message: RaftMessage) {
        match message.is_term_check() {
            true => self.unread_checks.push((from, message)),
            false => self.received.push(Input::Messages(from, vec![message], None)),
        }
    }

    /// Handles the term checks that have arrived, and sends the next questions. The worker has no part in
    /// that, and may be in a round.
    pub fn check_terms(&mut self) {
        for (from, message) in self.unread_checks.drain(..) {
            self.term_checks.take(from, &message);
        }
        self.term_checks.ask();
    }

    /// See [`MultiRaft::propose`](crate::MultiRaft::propose).
    pub fn propose(&mut self, proposal: Proposal) {
        self.handle(Input::Propose(proposal));
    }

    /// See [`MultiRaft::read`](crate::MultiRaft::read).
    pub fn read(&mut self, group: GroupId, reply: ReadReply) {
        let permit = self.budget.take(0).expect("nothing always fits");
        self.handle(Input::Read(group, PendingRead::new(reply, permit)));
    }

    /// See [`MultiRaft::confirm_read`](crate::MultiRaft::confirm_read). Returns whether the read waits for a
    /// question, which [`SteppedRaft::check_terms`] sends.
    pub fn confirm_read(&mut self, group: GroupId, reply: ReadReply) -> bool {
        let permit = self.budget.take(0).expect("nothing always fits");
        match self.term_checks.enqueue(group, PendingRead::new(reply, permit)) {
            Ok(()) => true,
            Err(read) => {
                self.handle(Input::Read(group, read));
                false
            }
        }
    }

    /// See [`MultiRaft::change_members`](crate::MultiRaft::change_members).
    pub fn change_members(
        &mut self,
        group: GroupId,
        epoch: Epoch,
        change: MembershipChange,
        reply: ProposalReply,
    ) {
        let reply = PendingReply::new(reply);
        let change = Change::Members { epoch, change };
        self.handle(Input::Change(PendingChange { group, change, reply }));
    }

    /// See [`MultiRaft::change_group`](crate::MultiRaft::change_group).
    pub fn change_group(
        &mut self,
        group: GroupId,
        epoch: Epoch,
        change: Bytes,
        reply: ProposalReply,
    ) {
        let reply = PendingReply::new(reply);
        let change = Change::Structural { epoch, change };
        self.handle(Input::Change(PendingChange { group, change, reply }));
    }

    /// See [`MultiRaft::add_replica`](crate::MultiRaft::add_replica).
    pub fn add_replica(&mut self, descriptor: GroupDescriptor) {
        let birth = Birth::of_new_group(descriptor);
        self.handle(Input::Notice(Notice::Born(birth)));
    }

    /// See [`MultiRaft::transfer_leader`](crate::MultiRaft::transfer_leader).
    pub fn transfer_leader(&mut self, group: GroupId, to: ReplicaId) {
        self.handle(Input::Transfer(group, to, Box::new(drop)));
    }

    /// See [`MultiRaft::progress`](crate::MultiRaft::progress).
    pub fn progress(
        &mut self,
        group: GroupId,
        reply: impl FnOnce(Result<Vec<MemberProgress>, RequestError>) + Send + 'static,
    ) {
        self.handle(Input::Progress(group, Box::new(reply)));
    }

    /// See [`MultiRaft::replica_was_removed`](crate::MultiRaft::replica_was_removed).
    pub fn replica_was_removed(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
        members: Membership,
        epoch: Epoch,
    ) {
        self.handle(Input::Removed(group, replica, members, epoch));
    }

    /// See [`MultiRaft::remove_replica`](crate::MultiRaft::remove_replica).
    pub fn remove_replica(&mut self, group: GroupId, replica: ReplicaId) {
        self.handle(Input::Remove(group, replica));
    }

    /// See [`MultiRaft::halt`](crate::MultiRaft::halt).
    pub fn halt(&mut self, group: GroupId, reason: &str) {
        self.registry.with(group, |shared| shared.halt(reason.to_owned()));
        self.handle(Input::Notice(Notice::Wake(group)));
    }

    /// A replica's status, and whether it would answer a read by itself at `now`.
    pub fn status(&self, group: GroupId, now: BootTime) -> Option<(GroupStatus, bool)> {
        self.registry.with(group, |shared| (shared.status(), shared.reads_locally(now)))
    }

    /// See [`MultiRaft::leads_settled`](crate::MultiRaft::leads_settled).
    pub fn leads_settled(&self, group: GroupId) -> bool {
        self.registry.with(group, GroupShared::leads_settled).unwrap_or(false)
    }

    /// See [`MultiRaft::groups`](crate::MultiRaft::groups).
    pub fn groups(&self) -> Vec<GroupId> {
        self.registry.groups()
    }

    /// The worker's counters.
    pub fn work(&self) -> Work {
        *self.work.lock()
    }

    /// See [`MultiRaft::footprint`](crate::MultiRaft::footprint).
    pub fn footprint(&self) -> Footprint {
        Usage::sum([&self.worker.usage()])
    }
}
