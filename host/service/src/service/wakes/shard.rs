//! The task that proposes one shard's wakes, one log entry at a time.
//!
//! It keeps nothing that a timer depends on: a wake time stays stored until a wake has succeeded, so any
//! proposal may be lost or repeated.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_common::beat::next_beat;
use raft_kv_topology::wake_command;
use raft_lite::{CommandOutcome, GroupId, Proposal, RequestError};
use tokio::{
    sync::oneshot,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::{WakeScheduler, counters::COUNTERS};
use crate::{
    machine::{Shard, Wake, WakeCost},
    network::{Forwarded, pending_reply},
    service::{ServiceError, router::LocalProposer},
};

/// Target apply time of one entry of wakes, which the shard's clients have to wait for.
const ENTRY_TIME: Duration = Duration::from_millis(10);
const MOST_WAKES: usize = 64;
/// An entry has at most this many times the wakes of the last one.
const RAMP: usize = 4;
/// The least time from one entry to the next.
const INTERVAL: Duration = Duration::from_millis(5);
/// The pause while a wake is overdue and this replica cannot propose it.
const RETRY: Duration = Duration::from_millis(100);
/// The pause while the disk is full, and the longest one after wakes that came early.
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
/// On a nearly full disk, a shard's wakes pause after this much net growth.
const FULL_DISK_GROWTH_BYTES: i64 = 64 << 10;
/// Each pause allows this much more, because a plugin may have to add rows before it can free any.
const GROWTH_BYTES_PER_PAUSE: i64 = 4 << 10;
/// The pauses allow this much in all, so that timers do not use up the disk's reserve.
const MOST_EXTRA_BYTES: i64 = 16 << 20;

pub(super) struct ShardWaker {
    node: Arc<WakeScheduler>,
    group: GroupId,
    /// The most wakes in the next entry.
    most_wakes: usize,
    /// The wakes of the last entry that succeeded at the first try, and the shard's time after it.
    last: (Vec<Wake>, u64),
    /// The shard's applied time, and when this task first saw it.
    applied: (u64, Instant),
    /// While a replica's disk is nearly full: the bytes that wakes have added since, less those freed.
    growth_bytes: Option<i64>,
    /// The bytes that pauses have allowed meanwhile.
    extra_bytes: i64,
    warned: Option<Instant>,
}

impl ShardWaker {
    pub(super) fn new(node: Arc<WakeScheduler>, group: GroupId) -> Self {
        let applied = (0, Instant::now());
        ShardWaker {
            node,
            group,
            most_wakes: RAMP,
            last: (Vec::new(), 0),
            applied,
            growth_bytes: None,
            extra_bytes: 0,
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
            let Some(next) = earliest.first().filter(|_| !shard.record().is_frozen()) else {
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
                "cannot read the wake times, so no timer fires while this node leads: {error}"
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
        self.repeat_backlogs(&mut due);
        let Some(&first) = due.first() else { return INTERVAL };
        // Other leaders have paid for the wakes so far.
        times.take_cost();
        let outcomes = match self.propose(&due, false).await {
            Err(RequestError::DiskFull { .. }) => {
                match self.propose_on_full_disk(shard, &due).await {
                    Some(outcomes) => outcomes,
                    None => return LONG_RETRY,
                }
            }
            outcomes => outcomes.inspect(|_| (self.growth_bytes, self.extra_bytes) = (None, 0)),
        };
        let outcomes = outcomes.unwrap_or_default();
        let applied = due.iter().zip(&outcomes).filter(|(wake, outcome)| {
            !wake.is_retry && matches!(outcome, CommandOutcome::Applied(_))
        });
        self.last = (applied.map(|(wake, _)| *wake).collect(), shard.applied().time_ms);
        let ran = self.count(shard, &due, outcomes);
        self.charge(shard, ran, times.take_cost());
        if ran == 0 {
            return RETRY;
        }
        // The estimate is too high while the clocks disagree. The plugin then asks for the same time again.
        let early = Duration::from_millis(first.time_ms.saturating_sub(shard.applied().time_ms));
        early.min(LONG_RETRY).max(INTERVAL.saturating_sub(began.elapsed()))
    }

    /// A wake may fire only one timer. So a slot that was still due after the last entry gets twice as many
    /// wakes in this one, as far as there is room.
    fn repeat_backlogs(&self, due: &mut Vec<Wake>) {
        let (last, last_ms) = &self.last;
        for wake in due.clone() {
            if !wake.is_retry && wake.time_ms <= *last_ms && self.growth_bytes.is_none() {
                let before = last.iter().filter(|other| other.slot == wake.slot).count();
                let len = due.len() + (2 * before).saturating_sub(1);
                due.resize(len.min(self.most_wakes), wake);
            }
        }
    }

    /// Wakes may free space, so they pass a nearly full disk, but slowly if they turn out to fill it.
    async fn propose_on_full_disk(&mut self, shard: &Shard, due: &[Wake]) -> Option<Forwarded> {
        let due = match self.growth_bytes {
            Some(..=0) => due,
            None | Some(1..FULL_DISK_GROWTH_BYTES) => &due[..1],
            Some(bytes) => {
                let allowed = GROWTH_BYTES_PER_PAUSE.min(MOST_EXTRA_BYTES - self.extra_bytes);
                self.extra_bytes += allowed;
                self.growth_bytes = Some(bytes - allowed);
                COUNTERS.delayed_by_disk.inc();
                self.warn(shard, "its wakes add data and a replica's disk is nearly full: timers are slowed until there is room");
                return None;
            }
        };
        self.growth_bytes.get_or_insert(0);
        shard.wake_times().measure_growth(true);
        let outcomes = self.propose(due, true).await;
        shard.wake_times().measure_growth(false);
        Some(outcomes)
    }

    async fn propose(&self, due: &[Wake], makes_room: bool) -> Forwarded {
        let (group, (sender, receiver)) = (self.group, oneshot::channel());
        let commands = due.iter().map(|wake| wake_command(wake.slot, wake.is_retry)).collect();
        let reply = pending_reply(Box::new(LocalProposer(sender)), None, group, due.len());
        self.node.raft.propose(Proposal { group, commands, makes_room, output_bytes: 0, reply });
        match timeout(PROPOSAL_TIMEOUT, receiver).await {
            Ok(outcomes) => outcomes.unwrap_or(Err(RequestError::Stopping)),
            Err(elapsed) => Err(RequestError::OutcomeUnknown(elapsed.to_string())),
        }
    }

    /// Counts and logs the outcomes. Returns the number of wakes that ran.
    fn count(&mut self, shard: &Shard, due: &[Wake], outcomes: Vec<CommandOutcome>) -> usize {
        let mut ran = 0;
        for (wake, outcome) in due.iter().zip(outcomes) {
            match outcome {
                CommandOutcome::Applied(_) => COUNTERS.succeeded.inc(),
                CommandOutcome::Failed(failure) => {
                    COUNTERS.failed.inc();
                    let slot = shard.record().keyspace.relative(wake.slot);
                    let error = ServiceError::from(failure).to_string();
                    self.warn(shard, &format!("a wake failed in slot {slot}, and is retried until it succeeds: {error:?}"));
                }
                CommandOutcome::Rejected(_) => continue,
            }
            ran += 1;
        }
        ran
    }

    fn charge(&mut self, shard: &Shard, ran: usize, cost: WakeCost) {
        let nanos_per_byte = match &mut self.growth_bytes {
            Some(bytes) => {
                *bytes = bytes.saturating_add(cost.growth_bytes);
                FULL_DISK_NANOS_PER_BYTE
            }
            None => NANOS_PER_BYTE,
        };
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

/// Sleeps for at most `left` of a shard's time, which runs a tenth faster while it catches up.
async fn approach(left: Duration) {
    match left - left / 11 {
        soonest if soonest > LONGEST_SLEEP => next_beat(LONGEST_SLEEP).await,
        soonest => sleep(soonest).await,
    }
}
