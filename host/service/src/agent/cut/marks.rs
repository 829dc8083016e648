//! This node's part of a mark of history: where its replicas' state is in its journal.
//!
//! In a cut the replicas are *noted* while they stand at their leaders' positions, and the notes are *kept* once the
//! cut is confirmed. A shard that has all slots of its keyspace needs no cut: each replica marks it alone.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use raft_kv_engine::{Machine, PluginLabel, ShardReader};
use raft_kv_proto::{
    keyspace::RestoreMark,
    v1::{
        CutOrder, CutReport, CutShard, HistoryMark, MarkedPlugin, ShardPosition, cut_order::Purpose,
    },
};
use raft_kv_storage::{
    HistoryLack, JournalPlace, NewMark, PluginId, Slot, SlotRange, StorageError, flattened,
    normalized,
};
use raft_lite::{GroupId, Index};
use tokio::{sync::Semaphore, task::spawn_blocking};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Cuts, SHARD_WITHIN, by_group, position_of, shard_position, trails::TrailNote};
use crate::{CallOptions, KeyspaceId, KeyspaceRoute, ShardRoute};

/// Notes are dropped if their cut is neither confirmed nor released within this time.
const NOTES_KEPT_FOR: Duration = Duration::from_secs(30);
/// The number of attempts that a replica makes to take a mark between two writes, without a cut.
const LOOKS: u32 = 100;
const LOOK_EVERY: Duration = Duration::from_micros(200);

#[derive(Default)]
pub(super) struct Notes {
    /// By their cuts.
    waiting: Mutex<BTreeMap<u64, Noted>>,
    /// This node's point at each keyspace's last mark.
    points: Mutex<BTreeMap<KeyspaceId, u64>>,
}

/// The notes of one mark.
struct Noted {
    at: Instant,
    place: JournalPlace,
    drafts: Vec<Draft>,
}

/// Those of one keyspace.
struct Draft {
    name: Arc<str>,
    mark: HistoryMark,
    plugins: BTreeSet<PluginId>,
    shards: Vec<CutShard>,
    /// The full positions of the noted shards, if the mark is for `backup follow`.
    followed: Option<Vec<ShardPosition>>,
}

impl Notes {
    pub(super) fn forget(&self, cut: u64) {
        self.waiting.lock().remove(&cut);
    }
}

impl Cuts {
    /// Whether a keyspace has had a mark since this node took a point.
    pub(crate) fn is_marked_since(&self, keyspace: KeyspaceId, point: u64) -> bool {
        self.notes.points.lock().get(&keyspace) == Some(&point)
    }

    /// Forgets the marks of all other keyspaces.
    pub(crate) fn retain_marked(&self, is_here: impl Fn(&KeyspaceId) -> bool) {
        self.notes.points.lock().retain(|keyspace, _| is_here(keyspace));
    }

    /// The journal's end. Without one, the report says why.
    pub(super) fn place_for(&self, report: &mut CutReport) -> Option<JournalPlace> {
        let refuse = |lack: &HistoryLack| {
            report.mark_refusal = lack.to_string();
            // After a lasting refusal, callers go on without a mark. A purge or a full disk passes, so
            // only disabled history counts as lasting.
            report.is_refusal_lasting = *lack == HistoryLack::Off;
        };
        self.machine.storage().history().place().inspect_err(refuse).ok()
    }

    /// Notes replicas that stand at the positions of a cut, if that is also a mark.
    pub(super) fn note(&self, order: &CutOrder, readers: &[ShardReader], report: &mut CutReport) {
        if order.unix_ms != 0
            && let Some(place) = self.place_for(report)
        {
            let noted = self.noted(order, readers, place);
            report.noted = noted.drafts.iter().flat_map(|draft| draft.shards.clone()).collect();
            let mut waiting = self.notes.waiting.lock();
            waiting.retain(|_, other| other.at.elapsed() < NOTES_KEPT_FOR);
            waiting.insert(order.cut, noted);
        }
    }

    /// Stores the notes of a confirmed cut. Replicas that were not noted count as marked too.
    pub(super) async fn keep(&self, order: &CutOrder, report: &mut CutReport) {
        let noted = self.notes.waiting.lock().remove(&order.cut);
        self.note_marked(order, noted.as_ref().map(|noted| noted.place.point));
        self.note_copied(order);
        let Some(mut noted) = noted else { return };
        let followed = noted.drafts.first_mut().and_then(|draft| {
            let shards = draft.followed.take()?;
            Some(TrailNote { mark: draft.mark.clone(), place: noted.place.clone(), shards })
        });
        let (machine, is_awaited) = (Arc::clone(&self.machine), order.purpose() == Purpose::Mark);
        match spawn_blocking(move || store(&machine, noted, is_awaited)).await {
            Ok(Ok(shards)) => {
                report.noted = shards;
                if let Some(note) = followed {
                    self.extend_trail(order, note);
                }
            }
            Ok(Err(error)) => report.mark_refusal = error.to_string(),
            Err(error) => report.mark_refusal = error.to_string(),
        }
    }

    /// Marks a keyspace's only shard, at this node's replica. No write waits for that. `threads` bounds those
    /// that wait for history's files.
    pub(crate) async fn mark_alone(
        self: Arc<Self>,
        route: Arc<ShardRoute>,
        threads: Arc<Semaphore>,
    ) -> Result<(), String> {
        // A replica that lags would give the present time to an older state.
        let deadline = Some(Instant::now() + SHARD_WITHIN);
        let options = CallOptions { deadline, ..CallOptions::default() };
        self.reads.read_barrier(&route, options).await.map_err(|error| error.to_string())?;
        let _turn = threads.acquire().await;
        let marked = spawn_blocking(move || self.mark_replica(route.group)).await;
        marked.map_err(|error| error.to_string())?
    }

    fn mark_replica(&self, group: GroupId) -> Result<(), String> {
        let (reader, place) = self.between_writes(group)?;
        let slots = reader.shard().slots.iter().flat_map(SlotRange::slots);
        if !reader.lock_times(slots).map_err(|error| error.to_string())?.is_empty() {
            return Err("a transaction keeps a slot locked".to_owned());
        }
        let order = CutOrder {
            cut: rand::random(),
            keyspaces: vec![reader.shard().keyspace.id.0],
            shards: vec![position_of(&reader)],
            unix_ms: self.routing.unix_ms(),
            ..CutOrder::default()
        };
        let (point, noted) = (place.point, self.noted(&order, &[reader], place));
        if !noted.drafts.iter().any(|draft| draft.mark.slot_bounds == [0, draft.mark.slots]) {
            return Err("its shard is being changed, or came with a snapshot just now".to_owned());
        }
        store(&self.machine, noted, false).map_err(|error| error.to_string())?;
        self.note_marked(&order, Some(point));
        Ok(())
    }

    /// A state of a healthy replica, and a place in the journal at which it has no later one.
    fn between_writes(&self, group: GroupId) -> Result<(ShardReader, JournalPlace), String> {
        let status = self.raft.status(group);
        if status.is_none_or(|status| status.halted.is_some() || status.suspended.is_some()) {
            return Err("its replica here is quarantined".to_owned());
        }
        for _ in 0..LOOKS {
            let reader = self.machine.pinned_readers(&[group]).pop();
            let place = self.machine.storage().history().place();
            let place = place.map_err(|lack| lack.to_string())?;
            if let Some(reader) = reader.filter(ShardReader::is_newest) {
                return Ok((reader, place));
            }
            thread::sleep(LOOK_EVERY);
        }
        Err("its replica here was being written at every attempt".to_owned())
    }

    fn noted(&self, order: &CutOrder, readers: &[ShardReader], place: JournalPlace) -> Noted {
        let mut readers = Vec::from_iter(readers);
        readers.retain(|it| !it.shard().is_frozen() && place.covers(&it.shard().slots));
        readers.sort_by_key(|it| (it.shard().keyspace.id, it.shard().group));
        let table = self.routing.table();
        let draft = |own: &[&ShardReader]| {
            let keyspace = table.keyspace(own[0].shard().keyspace.id).ok()?;
            Some(draft_of(order, keyspace, own, &place))
        };
        let keyspaces =
            readers.chunk_by(|one, next| one.shard().keyspace.id == next.shard().keyspace.id);
        let drafts = keyspaces.filter_map(draft).collect();
        Noted { at: Instant::now(), place, drafts }
    }

    fn note_marked(&self, order: &CutOrder, point: Option<u64>) {
        let (keyspaces, marked) = (BTreeSet::from_iter(&order.keyspaces), by_group(&order.shards));
        for replica in self.machine.replicas_where(|it| keyspaces.contains(&it.keyspace.id.0)) {
            if let Some(shard) = marked.get(&replica.record().group) {
                replica.note_marked(Index(shard.applied_index), order.unix_ms);
            }
        }
        if let Some(point) = point {
            let ids = order.keyspaces.iter().map(|id| (KeyspaceId(*id), point));
            self.notes.points.lock().extend(ids);
        }
    }
}

fn draft_of(
    order: &CutOrder,
    space: &KeyspaceRoute,
    readers: &[&ShardReader],
    place: &JournalPlace,
) -> Draft {
    let quiet = || readers.iter().map(|reader| reader.replica().quiet());
    let slots = readers.iter().flat_map(|it| space.keyspace.relative_ranges(&it.shard().slots));
    let labels: BTreeMap<PluginId, PluginLabel> =
        readers.iter().filter_map(|it| Some((it.shard().plugin, it.plugin_label()?))).collect();
    let plugins = labels.keys().copied().collect();
    let marked = |(id, PluginLabel { name, version }): (PluginId, PluginLabel)| MarkedPlugin {
        plugin: Bytes::copy_from_slice(&id),
        name,
        version,
    };
    let mark = HistoryMark {
        id: order.cut,
        unix_ms: order.unix_ms,
        before_operation: order.before_operation.clone(),
        keyspace: space.keyspace.id.0,
        first_slot: space.keyspace.first.0,
        slots: space.keyspace.slots,
        max_rate: RestoreMark::split(space.quota.max_rate).1,
        max_bytes: space.quota.max_bytes,
        events: space.events.name().to_owned(),
        slot_bounds: flattened(&normalized(slots)),
        digest: digest_of(readers.iter().copied()),
        plugins: labels.into_iter().map(marked).collect(),
        quiet_from_ms: quiet().map(|quiet| quiet.from_ms).fold(0, u64::max),
        quiet_until_ms: quiet().map(|quiet| quiet.until_ms).fold(order.unix_ms, u64::min),
        point: place.point,
        offset: place.offset,
    };
    let shards = readers.iter().copied().map(position_of).collect();
    let in_full =
        |it: &&ShardReader| Some(shard_position(it.shard(), it.state(), it.plugin_label()?));
    let followed = (order.follower != 0).then(|| readers.iter().filter_map(in_full).collect());
    Draft { name: Arc::clone(&space.name), mark, plugins, shards, followed }
}

/// Stores notes with their modules, and returns their shards.
fn store(machine: &Machine, noted: Noted, is_awaited: bool) -> Result<Vec<CutShard>, StorageError> {
    let (history, Noted { place, drafts, .. }) = (machine.storage().history(), noted);
    for Draft { name, mark, plugins, .. } in &drafts {
        for id in plugins {
            let module = || machine.plugins().bytes(id);
            let read = || module().map_err(|error| io::Error::other(error.to_string()));
            history.keep_module(place.point, id, read)?;
        }
        let (keyspace, content) = (KeyspaceId(mark.keyspace), &mark.encode_to_vec());
        history.add_mark(&place, &NewMark { keyspace, name, content, is_durable: is_awaited })?;
    }
    if is_awaited {
        history.settle();
    }
    match history.is_unbroken_since(&place) {
        true => Ok(drafts.into_iter().flat_map(|draft| draft.shards).collect()),
        false => Err(StorageError::History("its journal has a gap".to_owned())),
    }
}

/// A hash of the positions of some shards, which have to be in the order of their groups.
pub(super) fn digest_of<'a>(readers: impl Iterator<Item = &'a ShardReader>) -> u64 {
    let numbers = readers.flat_map(|reader| {
        let state = reader.state();
        [reader.shard().group.0, state.applied.index.0, state.state_hash]
    });
    numbers.fold(0, |hash, number| xxh3_64_with_seed(&number.to_le_bytes(), hash))
}

/// The ranges in the `slot_bounds` of a message.
pub(crate) fn ranges_in(bounds: &[u32]) -> Vec<SlotRange> {
    let range = |[start, end]: &[u32; 2]| SlotRange { start: Slot(*start), end: Slot(*end) };
    bounds.as_chunks::<2>().0.iter().map(range).collect()
}
