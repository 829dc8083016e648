//! Counts the held workflow runs of the shards that this node leads, and retries them after an activation.
//!
//! Nothing depends on a retry from here: a held run also tries again by its own timer.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use prost::Message;
use raft_kv_common::beat::next_beat;
use raft_kv_engine::{Freshness, HeldRun, QueryError, Shard, ShardReader};
use raft_kv_sdk::storage::{Key, KeyBytes};
use raft_kv_storage::{Allowance, Slot};
use raft_kv_topology::mail::{DEAD_LETTERS, DeadLetter};
use raft_lite::{GroupId, Index};
use serde::Deserialize;
use tokio::{task::spawn_blocking, time::sleep};

use super::token::StepToken;
use crate::{CallOptions, KeyspaceId, ObjectFront, ServiceError, part::part};

const BEAT: Duration = Duration::from_secs(1);
/// A count of a shard looks at this many rows of the index, and as many dead letters within these bytes.
const COUNTED_ROWS: usize = 10_000;
const COUNTED_BYTES: usize = 16 << 20;
/// A shard is counted again after this many times the duration of its last count, or of a long one.
const COUNT_PAUSE_FACTOR: u32 = 100;
const LONG_COUNT: Duration = Duration::from_millis(300);
/// A node retries this many runs at once, and then pauses as long as that took, but at least for `PAUSE`.
const RETRIED_AT_ONCE: usize = 32;
const PAUSE: Duration = Duration::from_millis(50);
const RETRY_WITHIN: Duration = Duration::from_secs(2);
/// After this many failures in a row, some runs are left to their timers.
const ATTEMPTS: u32 = 5;

/// What this node remembers of a shard that it leads.
struct Led {
    /// Changes with each activation.
    activation: (u64, Allowance, Bytes),
    has_workflows: Option<bool>,
    /// The slot and the run after which retries go on.
    retries: Option<(Slot, Vec<u8>)>,
    failures: u32,
    counted_at: Option<Index>,
    next_count: Instant,
}

impl Led {
    /// A new leader begins with retries too, since the former one may not have finished them.
    fn of(shard: &Shard) -> Self {
        let record = shard.record();
        Led {
            activation: (record.activated_at, record.allowance, record.config.clone()),
            has_workflows: None,
            retries: Some((Slot(0), Vec::new())),
            failures: 0,
            counted_at: None,
            next_count: Instant::now(),
        }
    }
}

part! {
    /// The held runs of the shards that this node leads.
    pub struct HeldRuns {
        uses machine, routing;
        takes objects: Arc<ObjectFront>;
        owns counts: Mutex<BTreeMap<GroupId, u64>>;
    }
}

impl HeldRuns {
    /// Counts and retries held runs, until it is dropped.
    pub async fn keep_held_runs(self: Arc<Self>) {
        let mut known = BTreeMap::<GroupId, Led>::new();
        loop {
            let (mut before, mut has_retried) = (std::mem::take(&mut known), false);
            for shard in self.machine.shards() {
                let group = shard.record().group;
                if !self.routing.leads(group) || shard.record().is_restoring() {
                    continue;
                }
                let new = Led::of(&shard);
                let old = before.remove(&group).filter(|old| old.activation == new.activation);
                let led = known.entry(group).or_insert(old.unwrap_or(new));
                if led.has_workflows.is_none() {
                    led.has_workflows = self.has_workflows(&shard).await;
                }
                if led.has_workflows != Some(true) {
                    continue;
                }
                self.count_held(&shard, led).await;
                let began = Instant::now();
                if !shard.record().is_paused && self.retry_some(&shard, led).await {
                    has_retried = true;
                    sleep(began.elapsed().max(PAUSE)).await;
                }
            }
            let is_counted =
                |group: &_| known.get(group).is_some_and(|led| led.has_workflows != Some(false));
            self.counts.lock().retain(|group, _| is_counted(group));
            if !has_retried {
                next_beat(BEAT).await;
            }
        }
    }

    /// The number of held runs in each shard.
    pub(super) fn counts(&self) -> BTreeMap<GroupId, u64> {
        self.counts.lock().clone()
    }

    /// `None` while the routing table lags behind an activation.
    async fn has_workflows(&self, shard: &Shard) -> Option<bool> {
        let route = self.routing.route_of(shard.record().group).ok();
        self.objects
            .has_workflows(&*route.filter(|route| route.module == shard.record().plugin)?)
            .await
    }

    async fn count_held(&self, shard: &Shard, led: &mut Led) {
        let (group, index, began) =
            (shard.record().group, shard.applied().applied.index, Instant::now());
        if led.counted_at == Some(index) || began < led.next_count {
            return;
        }
        let Some((count, took)) = self.read_shard(group, count).await else { return };
        self.counts.lock().insert(group, count);
        (led.counted_at, led.next_count) =
            (Some(index), began + COUNT_PAUSE_FACTOR * took.min(LONG_COUNT));
    }

    /// Says whether the shard has answered for some runs.
    async fn retry_some(&self, shard: &Shard, led: &mut Led) -> bool {
        let Some(from) = led.retries.clone() else { return false };
        let record = shard.record();
        let read = self.read_shard(record.group, move |reader| next_held(reader, &from));
        let Some((held, _)) = read.await else { return false };
        let retry = |(_, held): &(Slot, HeldRun)| {
            retry(&self.objects, record.keyspace.id, held.run.clone())
        };
        let has_failed = join_all(held.iter().map(retry)).await.contains(&false);
        led.failures += 1;
        if !has_failed || led.failures == ATTEMPTS {
            led.retries = held.last().map(|(slot, held)| (*slot, held.run.clone()));
            led.failures = 0;
        }
        !has_failed && !held.is_empty()
    }

    /// Also gives the time that it took. `None` while the shard cannot be read.
    async fn read_shard<T: Send + 'static>(
        &self,
        group: GroupId,
        read: impl FnOnce(&ShardReader) -> Result<T, QueryError> + Send + 'static,
    ) -> Option<(T, Duration)> {
        let machine = Arc::clone(&self.machine);
        let read = move || {
            let began = Instant::now();
            let found = read(&machine.reader(group, Freshness::Latest).ok()?).ok()?;
            Some((found, began.elapsed()))
        };
        spawn_blocking(read).await.ok()?
    }
}

/// False if another attempt may fare better.
async fn retry(objects: &ObjectFront, keyspace: KeyspaceId, run: Vec<u8>) -> bool {
    let Some((added, key, name)) = <(String, String, String)>::decode_key(&mut &*run) else {
        return true;
    };
    let deadline = Some(Instant::now() + RETRY_WITHIN);
    let options = CallOptions { keyspace, deadline, is_exempt: true, ..CallOptions::default() };
    let reply = objects.ask_for_turn((&added, &key, &name), true, options).await;
    matches!(reply, Ok(_) | Err(ServiceError::Plugin { .. }))
}

fn slots_of(reader: &ShardReader) -> BTreeSet<Slot> {
    reader.shard().slots.iter().flat_map(|range| range.slots()).collect()
}

/// Stale rows are among them, because a retry removes those.
fn next_held(
    reader: &ShardReader,
    (first, after): &(Slot, Vec<u8>),
) -> Result<Vec<(Slot, HeldRun)>, QueryError> {
    let mut found = Vec::new();
    for slot in slots_of(reader).split_off(first) {
        let after = if slot == *first { &after[..] } else { &[] };
        let held = reader.held_runs(slot, after, RETRIED_AT_ONCE - found.len())?;
        found.extend(held.into_iter().map(|held| (slot, held)));
        if found.len() == RETRIED_AT_ONCE {
            break;
        }
    }
    Ok(found)
}

fn count(reader: &ShardReader) -> Result<u64, QueryError> {
    let (mut total, mut rows, mut room) = (0, COUNTED_ROWS, COUNTED_BYTES);
    for slot in slots_of(reader) {
        let held = reader.held_runs(slot, &[], rows)?;
        rows -= held.len();
        let mut runs =
            BTreeSet::from_iter(held.into_iter().filter(|it| !it.is_stale).map(|it| it.run));
        for (run, sent_ms) in dead_steps(reader, slot, &mut room)? {
            if has_run_since(&reader.run_summary(slot, &run)?, sent_ms) {
                runs.insert(run);
            }
        }
        total += runs.len() as u64;
    }
    Ok(total)
}

/// The runs with a step whose callback is a dead letter, and when the last such letter was sent.
fn dead_steps(
    reader: &ShardReader,
    slot: Slot,
    room: &mut usize,
) -> Result<BTreeMap<Vec<u8>, u64>, QueryError> {
    let mut runs = BTreeMap::new();
    if *room == 0 || reader.mail_head(slot)?.dead == 0 {
        return Ok(runs);
    }
    reader.scan_mail(slot, DEAD_LETTERS[0], Some(DEAD_LETTERS[1]), &mut |_, value| {
        if let Ok(DeadLetter { letter, .. }) = DeadLetter::decode(value)
            && let Some(token) = StepToken::of(&letter.token)
        {
            let mut run = Vec::new();
            (token.object_type, &letter.from[..], token.name).encode_key(&mut run);
            runs.insert(run, letter.sent_ms);
        }
        *room = room.saturating_sub(value.len().max(COUNTED_BYTES / COUNTED_ROWS));
        if *room == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(runs)
}

fn has_run_since(summary: &[u8], unix_ms: u64) -> bool {
    #[derive(Deserialize)]
    struct Summary<'a> {
        status: &'a str,
        started_ms: u64,
    }
    serde_json::from_slice::<Summary<'_>>(summary)
        .is_ok_and(|it| it.status == "running" && it.started_ms <= unix_ms)
}
