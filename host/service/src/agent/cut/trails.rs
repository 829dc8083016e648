//! This node's part of `backup follow`: the marks of each follower, and the changes between them.
//!
//! A follower's *trail* is the mark that it has copied and its newest one. Trails are kept in memory only, since a
//! restart makes a gap in the journal anyway.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use raft_kv_engine::{ChangedSessions, PluginLabel};
use raft_kv_proto::{
    message,
    rows::{BLOCK_BYTES, ROW_OVERHEAD},
    v1::{self, CutOrder, HistoryMark, PastOrder, PastReport},
};
use raft_kv_sandbox::ModuleHash;
use raft_kv_storage::{
    ApplyState, JournalPlace, Phase, ShardDescriptor, Slot, SlotChange, SlotRange, SlotRows,
    StorageError, flattened, without,
};

use super::{Cuts, ranges_in};
use crate::KeyspaceId;

/// A further follower of a keyspace displaces the one that has been silent the longest.
const MOST_TRAILS: usize = 8;

/// The trails of each keyspace, the last used one first.
#[derive(Default)]
pub(super) struct Trails(Mutex<BTreeMap<KeyspaceId, Vec<Trail>>>);

struct Trail {
    follower: u64,
    notes: Vec<Arc<TrailNote>>,
}

/// This node's part of a follower's mark.
pub(super) struct TrailNote {
    pub(super) mark: HistoryMark,
    pub(super) place: JournalPlace,
    pub(super) shards: Vec<v1::ShardPosition>,
}

impl TrailNote {
    /// Slots that are counted from the keyspace's first, as the node numbers them.
    fn absolute(&self, bounds: &[u32]) -> Vec<SlotRange> {
        let first = self.mark.first_slot;
        ranges_in(&Vec::from_iter(bounds.iter().map(|bound| bound.saturating_add(first))))
    }

    fn relative(&self, slot: Slot) -> u32 {
        slot.0 - self.mark.first_slot
    }
}

impl Trails {
    /// The notes of an order's earlier mark, and of its later one.
    fn find(&self, order: &PastOrder) -> [Option<Arc<TrailNote>>; 2] {
        let all = self.0.lock();
        let own = order.keyspace.and_then(|id| all.get(&KeyspaceId(id)));
        let trail = own.into_iter().flatten().find(|trail| trail.follower == order.follower);
        [order.follows, order.mark]
            .map(|id| trail?.notes.iter().find(|note| note.mark.id == id).cloned())
    }
}

impl Cuts {
    /// Notes the time up to which a mark's follower has copied its keyspace, for the metrics.
    pub(super) fn note_copied(&self, order: &CutOrder) {
        let table = self.routing.table();
        for space in order.keyspaces.iter().filter_map(|id| table.keyspace(KeyspaceId(*id)).ok()) {
            space.counts.followed_ms.fetch_max(order.copied_unix_ms.min(order.unix_ms), Relaxed);
        }
    }

    /// Adds a stored note to its follower's trail, in place of those that the follower no longer needs.
    pub(super) fn extend_trail(&self, order: &CutOrder, note: TrailNote) {
        let (table, follower) = (self.routing.table(), order.follower);
        let mut all = self.trails.0.lock();
        all.retain(|id, _| table.keyspace(*id).is_ok());
        let trails = all.entry(KeyspaceId(note.mark.keyspace)).or_default();
        let earlier = trails.extract_if(.., |trail| trail.follower == follower);
        let mut notes = Vec::from_iter(earlier.flat_map(|trail| trail.notes));
        notes.retain(|kept| kept.mark.id == order.follows);
        notes.push(Arc::new(note));
        trails.insert(0, Trail { follower, notes });
        trails.truncate(MOST_TRAILS);
    }

    /// The shards of a follower's mark, and the slots whose changes since its earlier one this node has.
    pub(super) fn report_trail(&self, order: &PastOrder) -> Result<PastReport, StorageError> {
        let [from, Some(to)] = self.trails.find(order) else { return Ok(PastReport::default()) };
        let mut report = PastReport {
            marks: vec![to.mark.clone()],
            shards: to.shards.iter().map(|shard| shard.encode_to_vec().into()).collect(),
            ..PastReport::default()
        };
        if let Some(from) = from {
            let [before, after] = [&from, &to].map(|note| note.absolute(&note.mark.slot_bounds));
            let (history, both) =
                (self.machine.storage().history(), without(&after, &without(&after, &before)));
            let unbroken = history.unbroken_between([&from.place, &to.place], &both)?;
            let bounds = flattened(&unbroken).into_iter();
            report.unbroken_bounds = bounds.map(|bound| to.relative(Slot(bound))).collect();
        }
        Ok(report)
    }

    /// A page of the changes in slots that [`Cuts::report_trail`] has named.
    pub(super) fn report_changes(&self, order: &PastOrder) -> Result<PastReport, StorageError> {
        let [Some(from), Some(to)] = self.trails.find(order) else {
            return Err(StorageError::History(
                "the continuous backup's last moment is no longer kept".to_owned(),
            ));
        };
        let (mut changes, mut block, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut send = |change: SlotChange<'_>| {
            let SlotChange { slot, kind, key, value } = change;
            bytes += ROW_OVERHEAD + key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
            block.push(message!(v1::RowChange {
                slot: to.relative(slot),
                is_mail: kind == SlotRows::Mail,
                is_outcome: kind == SlotRows::Sessions,
                key: key.map(Bytes::copy_from_slice),
                value: value.map(Bytes::copy_from_slice),
            }));
            if bytes >= BLOCK_BYTES {
                changes.push(encoded(mem::take(&mut block)));
                bytes = 0;
            }
        };
        let mut sessions = ChangedSessions::default();
        let mut each = |change: SlotChange<'_>| {
            if change.kind == SlotRows::Sessions {
                sessions.note(change);
            }
            // Most outcomes are acknowledged within the page, so only those that are left at its end are sent.
            if change.kind != SlotRows::Sessions || change.key.is_none() {
                send(change);
            }
        };
        let (begin, end) = (from.place.offset, to.place.offset);
        let (history, slots) = (self.machine.storage().history(), to.absolute(&order.slot_bounds));
        let next = history.read_stretch(begin + order.read_bytes..end, &slots, &mut each)?;
        let (table, id) = (self.routing.table(), KeyspaceId(to.mark.keyspace));
        let ahead_ms = |slot: Slot| table.owner(id, slot).map_or(0, |route| route.session_ahead_ms);
        sessions.offer(ahead_ms, |slot, key, value| {
            send(SlotChange { slot, kind: SlotRows::Sessions, key: Some(key), value: Some(value) });
        })?;
        changes.push(encoded(block));
        let read_bytes = (next < end).then_some(next - begin);
        Ok(PastReport { changes, read_bytes, ..PastReport::default() })
    }
}

fn encoded(changes: Vec<v1::RowChange>) -> Bytes {
    message!(v1::FollowResponse { changes }).encode_to_vec().into()
}

/// A shard's position for a backup, but for `is_empty` and `feature_level`.
pub(crate) fn shard_position(
    shard: &ShardDescriptor,
    state: ApplyState,
    label: PluginLabel,
) -> v1::ShardPosition {
    let range =
        |range: &SlotRange| message!(v1::SlotRange { start: range.start.0, end: range.end.0 });
    let (restoring, is_sealed) = match shard.phase {
        Phase::Restoring { backup, is_sealed } => (Some(backup.0), is_sealed),
        _ => (None, false),
    };
    message!(v1::ShardPosition {
        shard: shard.name.clone(),
        group: shard.group.0,
        slots: shard.keyspace.relative_ranges(&shard.slots).iter().map(range).collect(),
        applied_index: state.applied.index.0,
        state_hash: state.state_hash,
        index_base: shard.index_base,
        time_unix_ms: state.time_ms,
        plugin: Some(message!(v1::PluginInfo {
            name: label.name,
            version: label.version,
            sha256: ModuleHash(shard.plugin).to_string(),
        })),
        fuel: shard.allowance.fuel,
        memory_bytes: shard.allowance.memory_bytes,
        fresh_instances: shard.allowance.fresh_instances,
        restoring,
        is_sealed,
        restored_from: shard.lineage.restored_from.map(|backup| backup.0),
        config: shard.config.clone(),
        keyspace_id: Some(shard.keyspace.id.0),
        first_slot: shard.keyspace.first.0,
    })
}
