//! The history: its events, and its compaction.
//!
//! A compaction refuses new requests at once. The *floor* follows later, so that paged reads, the results of
//! writes and live watches still find their rows. Wakes then sweep the rows below the floor in steps.

use prost::Message;
use raft_kv_sdk::QueryContext;

use super::{
    reads,
    rows::{self, State, Version},
    store::Store,
};
use crate::protocol::{Event, KeyValue, Position, Refusal, Reply};

/// The minimum delay between a compaction and the removal of its rows: the default request timeout.
const FLOOR_DELAY_MS: u64 = 10_000;
/// A reply takes no further event once it has this size. Each event counts a fixed overhead too.
const REPLY_BYTES: usize = 128 << 10;
const EVENT_BYTES: usize = 128;
/// The fuel for sweeping a change, and for each of its bytes.
const SWEEP_FUEL: u64 = 8_000;
const SWEEP_BYTE_FUEL: u64 = 4;

/// The events from a position on. They are fetched by key, since a scan slows the node's next write.
pub(super) fn changes(context: &QueryContext<'_>, state: &State, from: Position) -> Reply {
    if from.revision < state.floor.max(1) {
        return Reply::default();
    }
    let (mut next, mut events, mut bytes) = (from, Vec::new(), 0);
    while next.revision <= state.revision {
        let Some(kv) = rows::load_change(context, next) else {
            next = Position::after(next.revision);
            continue;
        };
        if bytes >= REPLY_BYTES {
            break;
        }
        let event = Event { is_delete: kv.version == 0, prev_kv: previous(context, &kv, next), kv };
        bytes += event.encoded_len() + EVENT_BYTES;
        events.push(event);
        next.ordinal += 1;
    }
    Reply { events, next: Some(next), ..Reply::default() }
}

/// The key as it was in the revision before a change.
fn previous(context: &QueryContext<'_>, kv: &KeyValue, position: Position) -> Option<KeyValue> {
    let mut old = Version::load(context, &rows::replaced_key(&kv.key, position))?;
    if old.position.revision == position.revision {
        old = reads::earlier(context, &kv.key, Position::start_of(position.revision))?;
    }
    Some(old.with_value(context))
}

pub(super) fn compact(store: &mut Store<'_, '_>, revision: i64) -> Result<(), Refusal> {
    if revision <= store.state.compacted {
        return Err(Refusal::Compacted);
    }
    if revision > store.state.revision {
        return Err(Refusal::FutureRevision);
    }
    store.state.compacted = revision;
    plan_floor(store);
    Ok(())
}

/// Compacts if the history exceeds `keep-revisions` by a tenth.
pub(super) fn compact_if_due(store: &mut Store<'_, '_>) {
    let State { revision, compacted, keep_revisions: keep, .. } = store.state;
    if keep > 0 && revision - keep > compacted.max(1) + keep / 10 {
        store.state.compacted = revision - keep;
        plan_floor(store);
    }
}

/// Sets a time for the floor to follow the last compaction, unless an earlier one still waits.
fn plan_floor(Store { context, state, .. }: &mut Store<'_, '_>) {
    if state.next_floor <= state.floor && state.compacted > state.floor {
        state.next_floor = state.compacted;
        state.next_floor_ms = context.time_ms() + FLOOR_DELAY_MS;
    }
    if state.next_floor > state.floor {
        context.wake_at(state.next_floor_ms);
    }
}

pub(super) fn raise_floor(state: &mut State, floor: i64) {
    // The sweep has kept the events of the old floor's own revision.
    state.swept = state.swept.min(Position::start_of(state.floor));
    state.floor = floor;
}

/// Removes rows that no state from the floor on needs, for about this much fuel.
pub(super) fn sweep(store: &mut Store<'_, '_>, mut fuel: u64) {
    let context = store.context;
    let State { next_floor, next_floor_ms, floor, .. } = store.state;
    if next_floor > floor && next_floor_ms <= context.time_ms() {
        raise_floor(&mut store.state, next_floor);
    }
    plan_floor(store);
    let state = &mut store.state;
    let end = Position::after(state.floor);
    if state.swept >= end {
        return;
    }
    let scan = context.scan().start(&rows::change_key(state.swept));
    let mut changes = scan.end(&rows::change_key(end)).rows();
    while let Some(row) = changes.next_row() {
        state.swept = rows::position_of(row.key);
        if fuel == 0 {
            return context.wake_at(context.time_ms());
        }
        fuel = fuel.saturating_sub(SWEEP_FUEL + SWEEP_BYTE_FUEL * row.value.len() as u64);
        let kv: KeyValue = rows::decode(row.value);
        let replaced = rows::replaced_key(&kv.key, state.swept);
        let old = Version::load(context, &replaced);
        if let Some(old) = old.filter(|old| old.position.revision < state.floor) {
            context.delete(&replaced);
            context.delete(&rows::change_key(old.position));
            state.bytes -= old.bytes;
        }
        if kv.version == 0 && kv.mod_revision < state.floor {
            context.delete(row.key);
            state.bytes -= row.value.len() as u64;
            let head = rows::head_key(&kv.key);
            if Version::load(context, &head).is_some_and(|one| one.position == state.swept) {
                context.delete(&head);
            }
        }
    }
    state.swept = end;
}
