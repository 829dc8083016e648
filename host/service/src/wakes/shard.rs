//! The task that proposes one shard's wakes, one log entry at a time.
//!
//! It keeps nothing that a timer depends on: a wake time stays stored until a wake has succeeded, so any
//! proposal may be lost or repeated.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_common::{beat::next_beat, clock::thread_cpu_time};
use raft_kv_engine::{Freshness, Shard, Wake, WakeCost};
use raft_kv_peer::{Forwarded, pending_reply};
use raft_kv_sandbox::Protocol;
use raft_kv_sdk::__private::timers::PARKED;
use raft_kv_storage::{RowChanges, Slot};
use raft_lite::{Command, CommandOutcome, GroupId, Proposal, RequestError};
use tokio::{
    sync::oneshot,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::{
    WakeScheduler,
    counters::COUNTERS,
    plan::{Planner, is_notice, no_room},
    room::{PAUSE, Shortage},
};
use crate::{ServiceError, gate::LOCKED, proposals::LocalProposer};

/// Target apply time of one entry of wakes, which the shard's clients have to wait for.
const ENTRY_TIME: Duration = Duration::from_millis(10);
const MOST_WAKES: usize = 64;
/// An entry has at most this many times the wakes of the last one.
const RAMP: usize = 4;
/// The least time from one entry to the next.
const INTERVAL: Duration = Duration::from_millis(5);
/// The pause while a wake is overdue and this replica cannot propose it.
const RETRY: Duration = Duration::from_millis(100);
/// The pause of a slot that a transaction keeps locked.
const LOCKED_PAUSE_MS: u64 = 250;
/// The pause after a failed read, and the longest one after wakes that came early.
const LONG_RETRY: Duration = Duration::from_secs(1);
/// A distant time is compared with the clocks this often, because they may have been wrong.
const LONGEST_SLEEP: Duration = Duration::from_secs(10);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The budget is charged this for an entry, besides the plugin's time.
const ENTRY_WORK: Duration = Duration::from_micros(500);
/// The same for each byte that is put: about 50 MB a second, so that a disk that fills is noticed in time.
const NANOS_PER_BYTE: u64 = 10;
/// On a nearly full disk it is 0.5 MB a second, so that sweeps keep up.
const FULL_DISK_NANOS_PER_BYTE: u64 = 1000;

pub(super) struct ShardWaker {
    node: Arc<WakeScheduler>,
    group: GroupId,
    /// The most wakes in the next entry.
    most_wakes: usize,
    planner: Planner,
    /// The shard's applied time, and when this task first saw it.
    applied: (u64, Instant),
    /// None while there is room.
    shortage: Option<Shortage>,
    warned: Option<Instant>,
}

impl ShardWaker {
    pub(super) fn new(node: Arc<WakeScheduler>, group: GroupId) -> Self {
        let applied = (0, Instant::now());
        ShardWaker {
            node,
            group,
            most_wakes: RAMP,
            planner: Planner::default(),
            applied,
            shortage: None,
            warned: None,
        }
    }

    /// Returns its group once the replica is gone, or its module takes no wakes.
    pub(super) async fn run(mut self) -> GroupId {
        while let Some(shard) =
            self.node.machine.shard(self.group).filter(|shard| shard.takes_wakes())
        {
            let times = shard.wake_times();
            let Some(earliest) = times.earliest(1) else {
                self.load(&shard).await;
                continue;
            };
            let may_wake = !shard.record().is_frozen() && !shard.holds_timers();
            let Some(next) = earliest.first().filter(|_| may_wake) else {
                times.changed().await;
                continue;
            };
            match next.time_ms.saturating_sub(self.time_ms(&shard)) {
                // Boxed, so that the task of an idle shard is small.
                0 if self.node.raft.leads(self.group) => {
                    sleep(Box::pin(self.wake(&shard)).await).await
                }
                0 => next_beat(RETRY).await,
                left_ms => tokio::select! {
                    () = times.changed() => {}
                    () = approach(Duration::from_millis(left_ms)) => {}
                },
            }
        }
        self.group
    }

    async fn load(&mut self, shard: &Arc<Shard>) {
        let (machine, loaded) = (Arc::clone(&self.node.machine), Arc::clone(shard));
        let error = match spawn_blocking(move || machine.load_wake_times(&loaded)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        self.warn(
            shard,
            &format!(
                "cannot read when timers are due, so no timer fires while this node leads: {error}"
            ),
        );
        sleep(LONG_RETRY).await;
    }

    /// Estimates the time of an entry that is proposed now. Ahead of the cluster's, it runs at half speed.
    fn time_ms(&mut self, shard: &Shard) -> u64 {
        let (raft, applied_ms) = (&self.node.raft, shard.applied().time_ms);
        if applied_ms != self.applied.0 {
            self.applied = (applied_ms, Instant::now());
        }
        let least_ms = applied_ms.saturating_add(self.applied.1.elapsed().as_millis() as u64 / 2);
        raft.unix_ms().saturating_sub(raft.time_behind(self.group).as_millis() as u64).max(least_ms)
    }

    /// Proposes one entry of due wakes. Returns the pause before the next one.
    async fn wake(&mut self, shard: &Shard) -> Duration {
        let _turn = self.node.budget.turn(shard.record().keyspace.id).await;
        let (began, now_ms, times) = (Instant::now(), self.time_ms(shard), shard.wake_times());
        let mut due = times.earliest(self.most_wakes).unwrap_or_default();
        due.retain(|wake| wake.time_ms <= now_ms);
        let Some(&first) = due.first() else { return INTERVAL };
        // Discard the cost of earlier wakes, which other leaders have charged to their budgets.
        times.take_cost();
        let (mut commands, outcomes) = self.propose_due(shard, &due, now_ms).await;
        let mut outcomes = outcomes.unwrap_or_default();
        defer_locked(shard, &mut commands, &mut outcomes, self.time_ms(shard));
        self.planner.learn(&commands, &outcomes, shard.applied().time_ms);
        let ran = self.count(shard, &commands, outcomes);
        self.charge(shard, ran, times.take_cost());
        if ran == 0 {
            return if commands.is_empty() { INTERVAL } else { RETRY };
        }
        // The estimate is too high while the clocks disagree. The plugin then asks for the same time again.
        let early = Duration::from_millis(first.time_ms.saturating_sub(shard.applied().time_ms));
        // Each failing timer takes an entry, so only the budget paces those.
        let interval = if due.iter().any(|wake| wake.is_retry) { Duration::ZERO } else { INTERVAL };
        early.min(LONG_RETRY).max(interval.saturating_sub(began.elapsed()))
    }

    /// Gives the commands that were proposed for these slots, and their outcomes.
    async fn propose_due(
        &mut self,
        shard: &Shard,
        due: &[Wake],
        now_ms: u64,
    ) -> (Vec<Command>, Forwarded) {
        let is_over_quota = self.is_over_quota(shard);
        if !is_over_quota {
            let commands = self.planner.entry(due, self.most_wakes, has_named_timers(shard));
            let outcomes = self.propose(&commands, false).await;
            if !is_disk_full(&outcomes) {
                return (commands, outcomes.inspect(|_| self.shortage = None));
            }
        }
        let mut shortage = self.shortage.take().unwrap_or_default();
        shortage.is_disk_full |= !is_over_quota;
        shortage.is_store =
            shard.module().is_some_and(|module| module.declared().protocol.is_some());
        let singles = due.iter().map(|wake| self.planner.single(wake, has_named_timers(shard)));
        let mut commands: Vec<_> = singles.collect();
        if shortage.needs_trials() {
            commands = self.hold_growing(shard, commands, &mut shortage, now_ms).await;
        }
        shard.wake_times().measure_quota(is_over_quota);
        shard.wake_times().measure_growth(true);
        let mut outcomes = self.propose(&commands, !is_over_quota).await;
        if is_disk_full(&outcomes) {
            // The next round repeats the trials, with the rules of a full disk.
            if !shortage.is_disk_full {
                commands.clear();
            }
            shortage.is_disk_full = true;
            shard.wake_times().measure_quota(false);
            outcomes = self.propose(&commands, true).await;
        } else if is_over_quota && outcomes.is_ok() && !commands.is_empty() {
            shortage.is_disk_full = false;
        }
        shard.wake_times().measure_growth(false);
        self.shortage = Some(shortage);
        (commands, outcomes)
    }

    /// The wakes of `kv` and `etcd` only expire and compact what is stored, though they may add rows first.
    /// The wakes of a fork of these plugins may add any data.
    fn is_over_quota(&self, shard: &Shard) -> bool {
        shard.module().is_none_or(|module| Protocol::named(&module.info().manifest.name).is_none())
            && self.node.routing.as_ref().is_some_and(|routing| {
                routing
                    .table()
                    .keyspace(shard.record().keyspace.id)
                    .is_ok_and(|space| space.is_full)
            })
    }

    /// Makes a dry run of the first wakes. A wake that would add data is replaced by a notice that tells the
    /// plugin so. If the notice is not admitted either, the slot waits.
    async fn hold_growing(
        &mut self,
        shard: &Shard,
        commands: Vec<Command>,
        shortage: &mut Shortage,
        now_ms: u64,
    ) -> Vec<Command> {
        let (counter, reason) = match shortage.is_disk_full {
            true => (&COUNTERS.delayed_by_disk, "a replica's disk is nearly full"),
            false => (&COUNTERS.delayed_by_quota, "the keyspace is over its byte quota"),
        };
        let (mut kept, mut notices, is_named) = (Vec::new(), Vec::new(), has_named_timers(shard));
        for (wake, tried) in self.try_first(shard, commands, now_ms).await {
            if is_named && is_notice(&wake) {
                notices.push(wake);
            } else if shortage.admit(&tried) {
                kept.push(wake);
            } else {
                notices.push(no_room(&wake, is_named, &format!("it adds data, and {reason}")));
                counter.inc();
                shortage.note_pause();
                self.warn(
                    shard,
                    &format!(
                        "its timers add data and {reason}: those timers are slowed until there is room"
                    ),
                );
            }
        }
        for (notice, tried) in self.try_first(shard, notices, now_ms).await {
            match shortage.admit_notice(&tried, is_named) {
                true => kept.push(notice),
                false => {
                    shard.wake_times().defer(Slot(notice.slot), now_ms + PAUSE.as_millis() as u64)
                }
            }
        }
        kept
    }

    /// The first wakes, with the changes that they would make. None if the shard cannot be read now.
    async fn try_first(
        &self,
        shard: &Shard,
        wakes: Vec<Command>,
        now_ms: u64,
    ) -> Vec<(Command, RowChanges)> {
        let (machine, group) = (Arc::clone(&self.node.machine), self.group);
        let trial = move || {
            let began = thread_cpu_time();
            let tried = machine.reader(group, Freshness::Latest).ok()?.try_wakes(&wakes, now_ms);
            let tried: Vec<_> = wakes.into_iter().zip(tried.ok()?).collect();
            Some((tried, thread_cpu_time().saturating_sub(began)))
        };
        let (tried, work) = spawn_blocking(trial).await.ok().flatten().unwrap_or_default();
        self.node.budget.charge(shard.record().keyspace.id, work, Instant::now());
        tried
    }

    async fn propose(&self, commands: &[Command], makes_room: bool) -> Forwarded {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let (group, commands, (sender, receiver)) =
            (self.group, commands.to_vec(), oneshot::channel());
        let reply = pending_reply(Box::new(LocalProposer(sender)), None, group, commands.len());
        self.node.raft.propose(Proposal { group, commands, makes_room, output_bytes: 0, reply });
        match timeout(PROPOSAL_TIMEOUT, receiver).await {
            Ok(outcomes) => outcomes.unwrap_or(Err(RequestError::Stopping)),
            Err(elapsed) => Err(RequestError::OutcomeUnknown(elapsed.to_string())),
        }
    }

    /// Counts and logs the outcomes. Returns the number of wakes that ran.
    fn count(&mut self, shard: &Shard, wakes: &[Command], outcomes: Vec<CommandOutcome>) -> usize {
        let mut ran = 0;
        for (wake, outcome) in wakes.iter().zip(outcomes) {
            match outcome {
                CommandOutcome::Applied(answer) => {
                    COUNTERS.succeeded.inc();
                    COUNTERS.parked.inc_by((answer == PARKED && has_named_timers(shard)).into());
                }
                CommandOutcome::Failed(failure) => {
                    COUNTERS.failed.inc();
                    let slot = shard.record().keyspace.relative(Slot(wake.slot));
                    let error = ServiceError::from(failure).to_string();
                    self.warn(
                        shard,
                        &format!("a timer or a gradual step failed in slot {slot}, and is retried: {error:?}"),
                    );
                }
                CommandOutcome::Rejected(_) => continue,
            }
            ran += 1;
        }
        ran
    }

    fn charge(&mut self, shard: &Shard, ran: usize, cost: WakeCost) {
        let is_disk_full = self.shortage.as_ref().is_some_and(|shortage| shortage.is_disk_full);
        let nanos_per_byte = if is_disk_full { FULL_DISK_NANOS_PER_BYTE } else { NANOS_PER_BYTE };
        if let Some(shortage) = &mut self.shortage {
            shortage.note_growth(cost.growth_bytes);
        }
        let (record, writing) =
            (shard.record(), Duration::from_nanos(cost.put_bytes * nanos_per_byte));
        // This node applies other leaders' wakes in turn, so it pays for every replica of its own.
        let work = ENTRY_WORK + (cost.time + writing) * record.nodes.len() as u32;
        self.node.budget.charge(record.keyspace.id, work, Instant::now());
        let fitting = ENTRY_TIME.as_nanos() * ran as u128 / (cost.time + writing).as_nanos().max(1);
        self.most_wakes = (fitting as usize).min(RAMP * ran).clamp(1, MOST_WAKES);
    }

    fn warn(&mut self, shard: &Shard, message: &str) {
        if self.warned.is_none_or(|warned| warned.elapsed() >= WARN_EVERY) {
            self.warned = Some(Instant::now());
            tracing::warn!(group = self.group.0, "shard {}: {message}", shard.record().name);
        }
    }
}

/// Takes out the wakes that met a lock, as if they had not been proposed. The other slots go first then.
fn defer_locked(
    shard: &Shard,
    wakes: &mut Vec<Command>,
    outcomes: &mut Vec<CommandOutcome>,
    now_ms: u64,
) {
    let mut each = outcomes.iter();
    for wake in wakes.extract_if(.., |_| each.next() == Some(&LOCKED)) {
        shard.wake_times().defer(Slot(wake.slot), now_ms + LOCKED_PAUSE_MS);
    }
    outcomes.retain(|outcome| *outcome != LOCKED);
}

fn has_named_timers(shard: &Shard) -> bool {
    shard.module().is_some_and(|module| module.has_named_timers())
}

fn is_disk_full(outcomes: &Forwarded) -> bool {
    matches!(outcomes, Err(RequestError::DiskFull { .. }))
}

/// Sleeps for at most `left` of a shard's time, which runs a tenth faster while it catches up.
async fn approach(left: Duration) {
    match left - left / 11 {
        soonest if soonest > LONGEST_SLEEP => next_beat(LONGEST_SLEEP).await,
        soonest => sleep(soonest).await,
    }
}
