//! A simulated node: its durable state, and its runtime while it is up.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use raft_kv_topology::{MergeId, meta::MetaState};
use raft_lite::{
    BootTime, Clock, Config, GroupId, GroupStatus, LogState, LogStore, NodeId, Parts, RaftMessage,
    planted, simulation::SteppedRaft,
};
use rand::{RngExt, rngs::SmallRng};

use crate::{
    clock::{MOST_DRIFT_PPM, SimClock},
    log::SimLog,
    machine::{SimMachine, Snapshots},
    network::{Network, SimTransport},
};

pub(crate) struct SimNode {
    pub(crate) id: NodeId,
    pub(crate) log: Arc<SimLog>,
    pub(crate) machine: Arc<SimMachine>,
    pub(crate) clock: Arc<SimClock>,
    pub(crate) raft: Option<SteppedRaft>,
    /// The node's copy of meta, which may be stale.
    pub(crate) copy: Arc<MetaState>,
    /// For each merge that freezes a shard led here, the true time at which the node aborts it.
    pub(crate) frozen_until: BTreeMap<MergeId, Duration>,
    /// When the write of the round that is under way is durable, in true time.
    written_at: Duration,
    /// The process is paused until this true time.
    paused_until: Duration,
    is_paused: bool,
    /// Whether the clock stops during a pause.
    pub(crate) clock_stops: bool,
    /// The probability that the node runs a round in a step.
    pub(crate) speed: f64,
    /// The probability that it runs deferred work.
    pub(crate) aside_speed: f64,
    /// How likely a write to the log is to take long.
    pub(crate) slow_writes: f64,
    /// The probability that the applier stalls between storing a batch and publishing it.
    pub(crate) slow_publish: f64,
    /// The applier and deferred work stall until this true time.
    applier_rests_until: Duration,
    /// True time.
    now: Duration,
    /// How often it was started.
    pub(crate) starts: u64,
}

/// A node stops in the midst of a round.
pub(crate) struct Crash;

impl SimNode {
    pub(crate) fn new(
        id: NodeId,
        snapshots: Arc<Snapshots>,
        copy: Arc<MetaState>,
        rng: &mut SmallRng,
    ) -> Self {
        SimNode {
            id,
            log: Arc::default(),
            machine: Arc::new(SimMachine::new(snapshots)),
            clock: Arc::new(SimClock::new(rng.random_range(-MOST_DRIFT_PPM..=MOST_DRIFT_PPM))),
            raft: None,
            copy,
            frozen_until: BTreeMap::new(),
            written_at: Duration::ZERO,
            paused_until: Duration::ZERO,
            is_paused: false,
            clock_stops: false,
            speed: 0.95,
            aside_speed: 0.5,
            slow_writes: 0.0,
            slow_publish: 0.0,
            applier_rests_until: Duration::ZERO,
            now: Duration::ZERO,
            starts: 0,
        }
    }

    pub(crate) fn start(&mut self, config: Config, network: Arc<Mutex<Network>>) {
        self.starts += 1;
        let parts = Parts {
            log: Arc::clone(&self.log) as _,
            state_machine: Arc::clone(&self.machine) as _,
            transport: Arc::new(SimTransport::new(self.id, network)),
            clock: Arc::clone(&self.clock) as _,
        };
        let (raft, halted) = SteppedRaft::start(config, parts, self.machine.start()).unwrap();
        for status in halted {
            let is_fenced = status.halted.as_deref() == Some(BY_FAILURE);
            assert!(is_fenced, "a crash must not damage a replica: {status:?}");
        }
        self.raft = Some(raft);
    }

    /// Returns whether the node was up.
    pub(crate) fn crash(&mut self, rng: &mut SmallRng) -> bool {
        if self.raft.take().is_none() {
            return false;
        }
        self.log.crash(rng.random_range(0..4));
        self.frozen_until.clear();
        self.machine.crash();
        true
    }

    /// Fails a replica permanently, as if its state were corrupt.
    pub(crate) fn fail(&mut self, group: GroupId) {
        self.machine.fence(group, BY_FAILURE);
        if let Some(raft) = &mut self.raft {
            raft.halt(group, BY_FAILURE);
        }
    }

    pub(crate) fn pause_until(&mut self, until: Duration) {
        self.paused_until = until;
        self.is_paused = true;
    }

    pub(crate) fn rest_applier_until(&mut self, until: Duration) {
        self.applier_rests_until = until;
    }

    /// A pause of the process or of the applier that is under way does not end.
    pub(crate) fn prolong_stalls(&mut self) {
        for until in [&mut self.paused_until, &mut self.applier_rests_until] {
            if *until > self.now {
                *until = Duration::MAX;
            }
        }
    }

    pub(crate) fn is_at_work(&self) -> bool {
        self.raft.is_some() && !self.is_paused
    }

    /// True time passes, up to `now`.
    pub(crate) fn pass(&mut self, now: Duration, time: Duration) {
        let stops = self.clock_stops || planted("lease kept through pause");
        if !(self.is_paused && stops) {
            self.clock.advance(time);
        }
        self.is_paused = now < self.paused_until;
        self.now = now;
    }

    pub(crate) fn receive(&mut self, from: NodeId, message: RaftMessage) {
        if let Some(raft) = &mut self.raft {
            raft.deliver(from, message);
        }
    }

    /// A round of the worker, and then of the applier. With probability `crashes`
    /// the node crashes: before the log is written, after it is, or after the
    /// applier did a part of its work.
    pub(crate) fn run(&mut self, rng: &mut SmallRng, crashes: f64) -> Result<(), Crash> {
        if !self.is_at_work() {
            return Ok(());
        }
        if rng.random_bool(0.2) {
            self.machine.make_wanted();
        }
        if rng.random_bool(0.2)
            && let Some(raft) = &self.raft
        {
            raft.do_upkeep();
        }
        self.run_worker(rng, crashes)?;
        if rng.random_bool(crashes) {
            return Err(Crash);
        }
        if self.now >= self.applier_rests_until {
            self.run_applier(rng);
        }
        if rng.random_bool(crashes) {
            return Err(Crash);
        }
        Ok(())
    }

    fn run_worker(&mut self, rng: &mut SmallRng, crashes: f64) -> Result<(), Crash> {
        let Some(raft) = &mut self.raft else { return Ok(()) };
        raft.check_terms();
        if !raft.is_in_round() {
            self.log.fail_writes(rng.random_bool(crashes));
            // Crashes more often at the riskiest point: while a vote is being persisted.
            self.log.fail_ballots(rng.random_bool(20.0 * crashes));
            let begun = raft.begin_round();
            self.log.fail_writes(false);
            self.log.fail_ballots(false);
            begun.map_err(|_| Crash)?;
            let is_slow = self.slow_writes > 0.0 && rng.random_bool(self.slow_writes);
            let takes = if is_slow { rng.random_range(5..250) } else { 0 };
            self.written_at = self.now + Duration::from_millis(takes);
        }
        if self.written_at <= self.now {
            raft.end_round();
        }
        Ok(())
    }

    fn run_applier(&mut self, rng: &mut SmallRng) {
        let Some(raft) = &mut self.raft else { return };
        if self.slow_publish > 0.0 && rng.random_bool(self.slow_publish) {
            raft.store();
        } else {
            raft.apply(rng.random_range(0..=raft.unapplied_tasks()));
        }
        while rng.random_bool(self.aside_speed) && raft.has_long_tasks() {
            raft.do_long_task();
        }
        if rng.random_bool(self.aside_speed) {
            raft.ask_again();
        }
    }

    /// A replica's status, and whether it would serve a lease read now.
    pub(crate) fn status(&self, group: GroupId) -> Option<(GroupStatus, bool)> {
        self.status_at(group, self.clock.now())
    }

    pub(crate) fn status_at(&self, group: GroupId, now: BootTime) -> Option<(GroupStatus, bool)> {
        self.raft.as_ref()?.status(group, now)
    }

    /// Whether the replica leads and has applied all that was committed before.
    pub(crate) fn leads_settled(&self, group: GroupId) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.leads_settled(group))
    }

    /// The groups with a running replica on this node.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        self.raft.as_ref().map_or(Vec::new(), SteppedRaft::groups)
    }

    pub(crate) fn statuses(&self, groups: &[GroupId]) -> Vec<GroupStatus> {
        groups.iter().filter_map(|group| Some(self.status(*group)?.0)).collect()
    }

    pub(crate) fn log_state(&self, group: GroupId) -> Option<LogState> {
        self.log.state(group).unwrap()
    }
}

/// The halt reason of an injected replica failure.
pub(crate) const BY_FAILURE: &str = "it failed on purpose";
