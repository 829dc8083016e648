//! The runtime's threads and public interface.

mod activity;
mod cores;
mod deferred;
mod fair_queue;
mod gate;
mod holding;
mod inbox;
mod logs;
mod observing;
mod proposing;
mod reading;
mod slow_lane;
mod tenant_pool;
mod threads;

use std::{
    mem,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use bytes::Bytes;
use crossbeam_channel::{TrySendError, unbounded};
use parking_lot::Mutex;

pub use activity::{Activity, Fill};
use cores::{Cores, Load};
use deferred::Deferred;
use fair_queue::FairQueue;
pub use gate::GateExit;
pub use holding::ProposalHold;
use inbox::Inbox;
pub(crate) use logs::prepare_logs;
pub use reading::UnsentQuestion;
use slow_lane::SlowLane;
pub use tenant_pool::TENANT_THREADS;
use tenant_pool::{ApplyQueue, TenantPool};
use threads::{run_applier, run_aside, run_reclaimer, run_worker, spawn};

use crate::{
    applier::{Applier, Birth, Notice},
    aside::Aside,
    budget::Budget,
    clock::Clock,
    cluster_time::{ClockStatus, ClusterTime},
    config::{Config, GroupDescriptor},
    footprint::{Footprint, Usage},
    group::MemberProgress,
    liveness::Liveness,
    log_store::{LogState, LogStore, LogStoreError},
    membership::{Membership, MembershipChange},
    message::RaftMessage,
    proposal::{Change, PendingChange, PendingRead, PendingReply, ProposalReply, RequestError},
    reclaimer::Reclaimer,
    registry::Registry,
    shared::{GroupShared, GroupStatus},
    state_machine::StateMachine,
    term_checks::TermChecks,
    transport::Transport,
    types::{Epoch, GroupId, NodeId, ReplicaId},
    upkeep::Upkeep,
    work::Work,
    worker::{Input, Worker, WorkerParts},
};

/// Bytes of other nodes' messages that may wait for the workers: as many as may wait to be applied, within
/// these bounds. The least has room for the largest entry, whatever the leader's settings are.
const LEAST_MESSAGE_BYTES: u64 = 32 << 20;
const MOST_MESSAGE_BYTES: u64 = 256 << 20;
/// For the messages other than appends, once that is used up.
const RESERVED_MESSAGE_BYTES: usize = 4 << 20;
/// Stack of an applier: a plugin's own stack limit must always be reached first.
const APPLIER_STACK_BYTES: usize = 8 << 20;

/// The runtime's dependencies.
pub struct Parts {
    /// The log store.
    pub log: Arc<dyn LogStore>,
    /// The state machine that the logs are applied to.
    pub state_machine: Arc<dyn StateMachine>,
    /// Sends messages to other nodes.
    pub transport: Arc<dyn Transport>,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
}

/// Why the runtime does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log can not be read or written.
    #[error(transparent)]
    Log(#[from] LogStoreError),
    /// A thread can not be started.
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// A node's Raft groups, run by a fixed number of threads.
///
/// Every queue is bounded: requests beyond the bounds are answered with
/// [`RequestError::Overloaded`]. Each request is answered exactly once.
pub struct MultiRaft {
    log: Arc<dyn LogStore>,
    inboxes: Vec<Inbox>,
    registry: Arc<Registry>,
    budget: Arc<Budget>,
    gate: OnceLock<gate::Gate>,
    holds: Arc<holding::Holds>,
    message_budget: Arc<Budget>,
    message_reserve: Arc<Budget>,
    clock: Arc<dyn Clock>,
    liveness: Arc<Liveness>,
    time: Arc<ClusterTime>,
    term_checks: Arc<TermChecks>,
    /// Reads that need their workers, and wait for the drop of an [`UnsentQuestion`]. `budget` bounds them.
    unsent_reads: Mutex<Vec<(GroupId, PendingRead)>>,
    /// Appliers drop what is left in their queues.
    stopping: Arc<AtomicBool>,
    upkeep: Arc<Upkeep>,
    reclaimer: Arc<Reclaimer>,
    /// The usage of each worker's groups.
    usages: Vec<Arc<Usage>>,
    work: Arc<Mutex<Work>>,
    cores: Arc<Cores>,
    pools: Vec<TenantPool>,
    /// Workers first, then appliers: the order in which they end.
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl MultiRaft {
    /// Starts all replicas on record. Those that can not run are quarantined:
    /// they are listed with a reason and answer every request with it.
    pub fn start(
        config: Config,
        parts: Parts,
        descriptors: Vec<GroupDescriptor>,
    ) -> Result<Self, StartError> {
        let (descriptors, quarantined) = prepare_logs(&*parts.log, descriptors)?;
        let (inboxes, receivers): (Vec<_>, Vec<_>) =
            (0..config.workers).map(|_| inbox::inbox(config.inbox_capacity)).unzip();
        let budget = Budget::new(config.proposal_budget_bytes);
        let message_bytes =
            config.node_apply_backlog_bytes.clamp(LEAST_MESSAGE_BYTES, MOST_MESSAGE_BYTES);
        let registry = Arc::<Registry>::default();
        let upkeep =
            Arc::new(Upkeep::new(Arc::clone(&parts.log), Arc::clone(&parts.state_machine)));
        let liveness = Arc::new(Liveness::new(config.seed, config.election_ticks));
        let reclaimer = Reclaimer::new(
            Arc::clone(&parts.log),
            Arc::clone(&registry),
            Arc::clone(&upkeep),
            Arc::clone(&liveness),
            config.node_log_bytes,
        );
        let to_worker = reading::to_worker(inboxes.clone());
        let checks = TermChecks::new(&config, Arc::clone(&registry), &parts.transport, to_worker);
        let mut runtime = MultiRaft {
            term_checks: Arc::new(checks),
            unsent_reads: Mutex::default(),
            log: Arc::clone(&parts.log),
            inboxes,
            registry,
            budget,
            gate: OnceLock::new(),
            holds: Arc::default(),
            message_budget: Budget::new(message_bytes as usize),
            message_reserve: Budget::new(RESERVED_MESSAGE_BYTES),
            clock: Arc::clone(&parts.clock),
            liveness,
            time: Arc::new(ClusterTime::new(Arc::clone(&parts.clock), &config)),
            stopping: Arc::default(),
            upkeep,
            reclaimer: Arc::new(reclaimer),
            usages: Vec::new(),
            work: Arc::default(),
            cores: Arc::default(),
            pools: Vec::new(),
            threads: Mutex::default(),
        };
        let (queues, appliers) = runtime.start_appliers(config.appliers, &parts.state_machine)?;
        let parts = WorkerParts {
            liveness: Arc::clone(&runtime.liveness),
            time: Arc::clone(&runtime.time),
            term_checks: Arc::clone(&runtime.term_checks),
            log: parts.log,
            state_machine: parts.state_machine,
            transport: parts.transport,
            clock: parts.clock,
            registry: Arc::clone(&runtime.registry),
            upkeep: Arc::clone(&runtime.upkeep),
            work: Arc::clone(&runtime.work),
            inbox: runtime.inbox(),
            config,
        };
        for shared in quarantined.into_values() {
            runtime.registry.insert(shared);
        }
        let mut workers: Vec<Worker> =
            (0..receivers.len()).map(|i| Worker::new(parts.clone(), i == 0)).collect();
        runtime.usages = workers.iter().map(Worker::usage).collect();
        for (descriptor, log) in descriptors {
            let group = descriptor.group;
            let halted = descriptor.shared();
            let count = workers.len();
            if let Err(error) = workers[index_of(group, count)].add_group(descriptor, log) {
                halted.halt(error.to_string());
                runtime.registry.insert(Arc::new(halted));
            }
        }
        for (i, (worker, inbox)) in workers.into_iter().zip(receivers).enumerate() {
            let (queues, work) = (queues.clone(), Arc::clone(&runtime.work));
            let deferred = Deferred::new(Arc::clone(&parts.state_machine), Instant::now());
            let run = move || run_worker(worker, inbox, deferred, queues, &work);
            runtime.threads.get_mut().push(spawn(format!("raft-{i}"), None, run)?);
        }
        runtime.threads.get_mut().extend(appliers);
        runtime.start_upkeep(&parts)?;
        Ok(runtime)
    }

    fn start_upkeep(&mut self, parts: &WorkerParts) -> Result<(), StartError> {
        let upkeep = Arc::clone(&self.upkeep);
        self.threads.get_mut().push(spawn("upkeep".to_owned(), None, move || upkeep.run())?);
        let reclaimer = Arc::clone(&self.reclaimer);
        let (upkeep, config) = (Arc::clone(&self.upkeep), parts.config.clone());
        let usages = self.usages.clone();
        let log_bytes = move || Usage::sum(&usages).log_bytes;
        let run = move || run_reclaimer(&reclaimer, &upkeep, &config, log_bytes);
        self.threads.get_mut().push(spawn("reclaim".to_owned(), None, run)?);
        Ok(())
    }

    /// Lets a tenant whose entries take long have several of its groups applied at once, while fewer than
    /// `cores` threads apply such entries or those of tenants other than the default one. That adds up to
    /// `cores - 1` concurrent calls of [`StateMachine::apply`]. The default is 1.
    pub fn set_apply_cores(&self, cores: usize) {
        self.cores.set_count(cores);
    }

    fn start_appliers(
        &mut self,
        count: usize,
        state_machine: &Arc<dyn StateMachine>,
    ) -> Result<Appliers, StartError> {
        let mut queues = Vec::new();
        let mut threads = Vec::new();
        let (inbox, registry) = (self.inbox(), Arc::clone(&self.registry));
        let machine = Arc::clone(state_machine);
        let applier = move || {
            let inbox = Arc::clone(&inbox);
            let notify =
                Box::new(move |notice: Notice| inbox(notice.group(), Input::Notice(notice)));
            Applier::new(Arc::clone(&machine), Arc::clone(&registry), notify)
        };
        // At most a few tasks a group: its worker hands over nothing more meanwhile.
        let (aside, put_aside) = unbounded();
        for i in 0..count {
            // The length is bounded by the groups' apply backlogs, in bytes, and
            // by the budget that reads are let in by: no worker ever waits here.
            let (queue, tasks) = unbounded();
            let mut new_pool = |name, keeper_of_expensive| {
                let (applier, aside) = (applier.clone(), aside.clone());
                let parts = Box::new(move || (applier(), aside.clone()));
                let queue = FairQueue::new(Arc::clone(&self.cores), keeper_of_expensive);
                let pool = TenantPool::new(name, Arc::clone(state_machine), queue, parts);
                self.pools.push(pool.clone());
                pool
            };
            let others = new_pool(format!("apply-fair-{i}"), None);
            queues.push(ApplyQueue {
                default: queue,
                others,
                registry: Arc::clone(&self.registry),
            });
            let slow_lane = SlowLane {
                state_machine: Arc::clone(state_machine),
                pool: new_pool(format!("apply-slow-{i}"), Some(slow_lane::EXPENSIVE)),
                cores: Arc::clone(&self.cores),
                load: Load::default(),
            };
            let (applier, stopping, aside) = (applier(), Arc::clone(&self.stopping), aside.clone());
            let run = move || run_applier(applier, tasks, slow_lane, aside, &stopping);
            threads.push(spawn(format!("apply-{i}"), Some(APPLIER_STACK_BYTES), run)?);
        }
        let (applier, stopping) = (applier(), Arc::clone(&self.stopping));
        let run = move || run_aside(Aside::new(applier), put_aside, &stopping);
        threads.push(spawn("apply-aside".to_owned(), Some(APPLIER_STACK_BYTES), run)?);
        Ok((queues, threads))
    }

    /// A sender to a group's worker for background threads. It blocks while the inbox is full.
    fn inbox(&self) -> Arc<dyn Fn(GroupId, Input) + Send + Sync> {
        let inboxes = self.inboxes.clone();
        Arc::new(move |group, input| {
            inboxes[index_of(group, inboxes.len())].send(input);
        })
    }

    /// Proposes a change of a group's members, at its leader. The one outcome is
    /// [`CommandOutcome::Applied`](crate::CommandOutcome::Applied) if it took effect.
    /// One that needs a joint configuration is not over then: the leader leaves that
    /// by itself. `epoch` is the epoch that gave reason to the change: at any other it is refused.
    pub fn change_members(
        &self,
        group: GroupId,
        epoch: Epoch,
        change: MembershipChange,
        reply: ProposalReply,
    ) {
        self.propose_change(group, Change::Members { epoch, change }, PendingRead::BYTES, reply);
    }

    /// Proposes a structural change, which the state machine defines, at the group's
    /// leader. `epoch` is the epoch that gave reason to it: at any other it is refused,
    /// and so it is while the members change. While another such change is under way, up
    /// to eight different ones wait, in case it has no effect, and the rest are refused. The
    /// one outcome is [`CommandOutcome::Applied`](crate::CommandOutcome::Applied) if it
    /// took effect.
    pub fn change_group(&self, group: GroupId, epoch: Epoch, change: Bytes, reply: ProposalReply) {
        let bytes = PendingRead::BYTES + change.len();
        self.propose_change(group, Change::Structural { epoch, change }, bytes, reply);
    }

    fn propose_change(&self, group: GroupId, change: Change, bytes: usize, reply: ProposalReply) {
        let permit = match self.permit(group, bytes) {
            Ok(permit) => permit,
            Err(error) => return reply.answer(Err(error)),
        };
        let mut reply = PendingReply::new(reply);
        reply.permit = Some(permit);
        self.send(group, Input::Change(PendingChange { group, change, reply }));
    }

    /// Starts a replica of a new group, recorded after the runtime started. It has never run, so it
    /// votes and campaigns without waiting. Does nothing if the group has a replica here, or had
    /// this one. Blocks while the worker's inbox is full.
    pub fn add_replica(&self, descriptor: GroupDescriptor) {
        let birth = Birth::of_new_group(descriptor);
        (self.inbox())(birth.descriptor.group, Input::Notice(Notice::Born(birth)));
    }

    /// Starts a leader transfer, at the group's leader. The result shows in [`MultiRaft::status`]
    /// within an election timeout.
    pub fn transfer_leader(
        &self,
        group: GroupId,
        to: ReplicaId,
        reply: impl FnOnce(Result<(), RequestError>) + Send + 'static,
    ) {
        self.send(group, Input::Transfer(group, to, Box::new(reply)));
    }

    /// The replication progress of a group's members, at its leader.
    pub fn progress(
        &self,
        group: GroupId,
        reply: impl FnOnce(Result<Vec<MemberProgress>, RequestError>) + Send + 'static,
    ) {
        self.send(group, Input::Progress(group, Box::new(reply)));
    }

    /// Reports that a replica was removed, with the group's current members and epoch: all members
    /// that it knows may be gone too. It is destroyed once a majority of the voters confirm the
    /// removal, or at once if it is halted.
    pub fn replica_was_removed(
        &self,
        group: GroupId,
        replica: ReplicaId,
        members: Membership,
        epoch: Epoch,
    ) {
        self.send(group, Input::Removed(group, replica, members, epoch));
    }

    /// Removes a replica from this node. The caller must know that its group no longer exists.
    pub fn remove_replica(&self, group: GroupId, replica: ReplicaId) {
        self.send(group, Input::Remove(group, replica));
    }

    /// Sets whether this node's disk is nearly full. While it is, groups with a voter here accept
    /// only commands that free space, wherever their leader is; others fail with
    /// [`RequestError::DiskFull`].
    pub fn set_disk_full(&self, disk_full: bool) {
        self.liveness.set_disk_full(disk_full);
    }

    /// Frees the entries that are applied, however far the logs are below their bound. It flushes the
    /// state machine, and goes on in the background until no replica needs those entries.
    pub fn trim_logs(&self) {
        self.reclaimer.begin_trim();
    }

    /// The cluster's time, milliseconds since 1970: the median of all nodes' wall clocks.
    pub fn unix_ms(&self) -> u64 {
        let time = self.time.estimate(self.clock.now());
        u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
    }

    /// How this node's wall clock compares with those of the others.
    pub fn clock_status(&self) -> ClockStatus {
        self.time.status()
    }

    /// The total usage of the node's groups, as of a few seconds ago.
    pub fn footprint(&self) -> Footprint {
        Usage::sum(&self.usages)
    }

    /// The bytes of the proposals that were accepted and are not answered yet.
    pub fn proposed_bytes(&self) -> usize {
        self.budget.fill().used
    }

    /// All groups that have a replica on this node.
    pub fn groups(&self) -> Vec<GroupId> {
        self.registry.groups()
    }

    /// Delivers messages from another node. They are dropped if the queues are full.
    pub fn deliver(&self, from: NodeId, mut messages: Vec<RaftMessage>) {
        // Workers look at signs of life when they tick, so none is woken for one.
        messages.retain(|message| !self.liveness.take_sign(from, message, &self.time));
        messages.retain(|message| !self.term_checks.take(from, message));
        let shares = shares(messages, self.inboxes.len(), RaftMessage::group);
        for (inbox, mut share) in self.inboxes.iter().zip(shares) {
            if share.is_empty() {
                continue;
            }
            let take = |share: &[RaftMessage], budget: &Arc<Budget>| {
                budget.take(share.iter().map(RaftMessage::size).sum())
            };
            // Dropping is safe: Raft treats it as message loss and resends. Heartbeats and votes have a reserve.
            let permit = take(&share, &self.message_budget).or_else(|| {
                share.retain(|message| !message.is_append());
                take(&share, &self.message_reserve).filter(|_| !share.is_empty())
            });
            if permit.is_some() {
                let _ = inbox.try_send(Input::Messages(from, share, permit));
            }
        }
    }

    /// The node whose replica leads a group, as far as this node knows.
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.registry.with(group, GroupShared::leader_node)?
    }

    /// The state of a group's replica on this node, if there is one.
    pub fn status(&self, group: GroupId) -> Option<GroupStatus> {
        self.registry.with(group, GroupShared::status)
    }

    /// Whether this node's replica leads the group and holds everything that was
    /// committed when it came to lead.
    pub fn leads_settled(&self, group: GroupId) -> bool {
        self.registry.with(group, GroupShared::leads_settled).unwrap_or(false)
    }

    /// Stops all threads after their current work. Unanswered and later requests fail with
    /// `Stopping`.
    pub fn shutdown(&self) {
        let mut threads = mem::take(&mut *self.threads.lock());
        if threads.is_empty() {
            return;
        }
        self.stopping.store(true, Ordering::Relaxed);
        self.upkeep.stop();
        threads.extend(self.pools.iter().flat_map(TenantPool::stop));
        for inbox in &self.inboxes {
            inbox.send(Input::Stop);
        }
        for thread in threads {
            // A thread that panicked has ended the process.
            let _ = thread.join();
        }
    }

    /// The state of a group's local log, if it is readable, even if the replica is halted.
    pub fn log_state(&self, group: GroupId) -> Option<LogState> {
        self.log.state(group).ok().flatten()
    }

    /// The store of all logs, to read that of a replica which is out of service.
    pub fn log(&self) -> &dyn LogStore {
        &*self.log
    }

    /// How far a group's replicated time is behind the cluster's; zero if that is not known. Being
    /// idle does not count, because the next entry makes up for it.
    pub fn time_behind(&self, group: GroupId) -> Duration {
        let behind =
            self.registry.with(group, |shared| crate::group::time_behind(shared, &self.time));
        behind.flatten().unwrap_or_default()
    }

    /// Whether this node's replica of a group is out of service for good.
    pub fn is_halted(&self, group: GroupId) -> bool {
        self.registry.with(group, |shared| shared.halted().is_some()).unwrap_or(false)
    }

    /// Whether this node's replica of a group applies nothing: it is halted, or its state machine lacks
    /// something for a committed change.
    #[doc(hidden)]
    pub fn is_halted_or_parked(&self, group: GroupId) -> bool {
        self.registry.with(group, |it| it.halted().is_some() || it.is_parked()).unwrap_or(false)
    }

    /// Halts a replica permanently. The caller must record the reason, so that the replica stays
    /// halted after a restart.
    pub fn halt(&self, group: GroupId, replica: ReplicaId, reason: &str) {
        let found = self.registry.get(group).filter(|shared| shared.replica == replica);
        if let Some(shared) = found {
            shared.halt(reason.to_owned());
            self.send(group, Input::Notice(Notice::Wake(group)));
        }
    }

    fn send(&self, group: GroupId, input: Input) {
        send(&self.inboxes, group, input);
    }
}

/// Puts an input into its worker's inbox, or refuses it.
fn send(inboxes: &[Inbox], group: GroupId, input: Input) {
    match inboxes[index_of(group, inboxes.len())].try_send(input) {
        Err(TrySendError::Full(input)) => input.refuse(),
        // Dropping a request answers it: the node is stopping.
        Ok(()) | Err(TrySendError::Disconnected(_)) => {}
    }
}

impl Drop for MultiRaft {
    fn drop(&mut self) {
        self.shutdown();
    }
}

/// Which of `count` threads a group belongs to.
fn index_of(group: GroupId, count: usize) -> usize {
    (group.0 % count as u64) as usize
}

/// Divides items among `count` threads by their groups, in their order.
fn shares<T>(items: Vec<T>, count: usize, group_of: impl Fn(&T) -> GroupId) -> Vec<Vec<T>> {
    if count == 1 {
        return vec![items];
    }
    let mut shares: Vec<Vec<T>> = (0..count).map(|_| Vec::new()).collect();
    for item in items {
        shares[index_of(group_of(&item), count)].push(item);
    }
    shares
}

/// The appliers' queues and threads.
type Appliers = (Vec<ApplyQueue>, Vec<JoinHandle<()>>);

#[cfg(test)]
mod tests;
