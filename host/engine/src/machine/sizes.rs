//! The size of each shard's data, for byte quotas and for operators.
//!
//! RocksDB's estimate misses the memtables, and includes deleted rows until they are compacted. Keeping an
//! exact figure would cost each put a read. So a thread reads the rows of shards that have changed, in a
//! bounded share of its time. The figures are local to the node, and no result of a command depends on them.

use std::{
    io,
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_storage::{ByteCount, OwnedSnapshot, Storage};
use raft_kv_topology::{KeyspaceId, meta::META_GROUP};
use raft_lite::Index;

use super::{Machine, Replicas, Shard};

/// The changed shards share this time equally in each round, so a large one does not delay a small one.
const ROUND: Duration = Duration::from_millis(50);
/// The pause after a round: this long, or this many times the round's length if tombstones prolonged it.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_TIMES: u32 = 10;
/// Shards without a quota are left out for this many times the length of their last round.
const NO_QUOTA_PAUSE_TIMES: u32 = 200;
/// Without a quota, `default` gets this fraction of its share: its rounds are shorter and more frequent.
const DEFAULT_DIVISOR: u32 = 5;
/// Once a count has taken this long, the growth of the shard's files meanwhile is added to the last figure.
const SLOW_COUNT: Duration = Duration::from_secs(10);

/// The size of a replica with one set of slots.
#[derive(Default)]
pub(super) struct Size {
    /// The last complete count, and the applied index at its start.
    counted: Option<(u64, Index)>,
    /// See [`SLOW_COUNT`].
    growth: u64,
    unfinished: Option<Counting>,
    /// Whether its keyspace has a byte quota.
    has_quota: bool,
}

struct Counting {
    count: ByteCount,
    began: Instant,
    /// The applied index and the size of the files when it began.
    index: Index,
    file_bytes: u64,
}

/// The thread that counts. It sleeps until the size of a changed shard is asked for, and ends when this is dropped.
pub(super) struct Sizes {
    thread: Option<(SyncSender<()>, JoinHandle<()>)>,
    /// The time from which shards without a quota are counted again.
    all_due: Arc<Mutex<Instant>>,
}

impl Sizes {
    pub(super) fn start(storage: &Arc<Storage>, replicas: &Arc<Replicas>) -> io::Result<Self> {
        let (storage, replicas) = (Arc::clone(storage), Arc::clone(replicas));
        let (waker, wakes) = sync_channel(1);
        let all_due = Arc::new(Mutex::new(Instant::now()));
        let due = Arc::clone(&all_due);
        let run = move || {
            while wakes.recv().is_ok() {
                while round(&storage, &replicas, &due).is_some_and(|pause| rest(&wakes, pause)) {}
            }
        };
        let thread = thread::Builder::new().name("sizes".to_owned()).spawn(run)?;
        Ok(Sizes { thread: Some((waker, thread)), all_due })
    }

    /// A round walks over all replicas, so a shard that it would leave out causes none.
    fn wake(&self, has_quota: bool) {
        if let Some((waker, _)) = &self.thread
            && (has_quota || Instant::now() >= *self.all_due.lock())
        {
            // A full channel wakes it just as well.
            _ = waker.try_send(());
        }
    }
}

impl Drop for Sizes {
    /// Waits for the thread, which keeps the database open.
    fn drop(&mut self) {
        if let Some((waker, thread)) = self.thread.take() {
            drop(waker);
            _ = thread.join();
        }
    }
}

impl Shard {
    /// Notes that a new shard's slots were wiped, whatever the files still hold of them.
    pub(super) fn note_empty(&self) {
        let index = self.applied().applied.index;
        self.size.lock().counted = Some((0, index));
    }
}

impl Machine {
    /// Bytes of a shard's plugin rows and mail rows, uncompressed, as last counted. `None` before the first
    /// count, and for the meta group. This reads no file.
    /// `has_quota` says whether the shard's keyspace has one: other shards are counted less often.
    pub fn data_bytes(&self, shard: &Shard, has_quota: bool) -> Option<u64> {
        shard.size.lock().has_quota = has_quota;
        if !is_counted(shard) {
            return None;
        }
        if has_changed(shard) {
            self.sizes.wake(has_quota);
        }
        let size = shard.size.lock();
        size.counted.map(|(bytes, _)| bytes + size.growth)
    }
}

fn is_counted(shard: &Shard) -> bool {
    shard.record.group != META_GROUP
}

fn has_changed(shard: &Shard) -> bool {
    let applied = shard.applied().applied.index;
    shard.size.lock().counted.is_none_or(|(_, index)| index != applied)
}

/// Advances the counts of changed shards: before `all_due`, only of those with a quota. Gives the pause that
/// follows, or none if there was nothing to count.
fn round(
    storage: &Arc<Storage>,
    replicas: &Replicas,
    all_due: &Mutex<Instant>,
) -> Option<Duration> {
    let (began, mut shards) = (Instant::now(), replicas.all());
    let takes_all = began >= *all_due.lock();
    shards.retain(|shard| is_counted(shard) && has_changed(shard));
    shards.retain(|shard| takes_all || shard.size.lock().has_quota);
    let time = ROUND.checked_div(shards.len() as u32)?;
    // Before the snapshot, so that a write which it misses causes another count.
    let indexes: Vec<Index> = shards.iter().map(|shard| shard.applied().applied.index).collect();
    let snapshot = OwnedSnapshot::new(Arc::clone(storage));
    for (shard, index) in shards.iter().zip(indexes) {
        let is_brief =
            shard.record.keyspace.id == KeyspaceId::DEFAULT && !shard.size.lock().has_quota;
        let time = if is_brief { time / DEFAULT_DIVISOR } else { time };
        advance(storage, shard, (&snapshot, index), time);
    }
    if takes_all {
        *all_due.lock() = began + began.elapsed() * NO_QUOTA_PAUSE_TIMES;
    }
    Some(PAUSE.max(began.elapsed() * PAUSE_TIMES))
}

fn advance(
    storage: &Storage,
    shard: &Shard,
    (snapshot, index): (&OwnedSnapshot, Index),
    time: Duration,
) {
    let slots = &shard.record.slots;
    let file_bytes = storage.approximate_bytes(slots);
    let new = Counting { count: ByteCount::default(), began: Instant::now(), index, file_bytes };
    let mut counting = shard.size.lock().unfinished.take().unwrap_or(new);
    let total = counting.count.advance(snapshot, slots, time).unwrap_or_else(|error| {
        // A damaged file is reported by the requests that read it.
        tracing::debug!("cannot count the data of shard {}: {error}", shard.record.name);
        Some(file_bytes)
    });
    let mut size = shard.size.lock();
    if let Some(bytes) = total {
        (size.counted, size.growth) = (Some((bytes, counting.index)), 0);
        return;
    }
    if counting.began.elapsed() >= SLOW_COUNT {
        size.growth = file_bytes.saturating_sub(counting.file_bytes);
    }
    size.unfinished = Some(counting);
}

/// Sleeps through all wake-ups for this long. False if the thread is to end.
fn rest(wakes: &Receiver<()>, pause: Duration) -> bool {
    let end = Instant::now() + pause;
    loop {
        if let Err(error) = wakes.recv_timeout(end.saturating_duration_since(Instant::now())) {
            return error == RecvTimeoutError::Timeout;
        }
    }
}
