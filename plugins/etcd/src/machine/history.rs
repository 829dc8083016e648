//! The compaction of the history.
//!
//! A compaction refuses new requests at once. The *floor* follows later, so that paged reads, the results of
//! writes and live watches still find their rows. Wakes then sweep the rows below the floor in steps.

use raft_kv_sdk::Failure;

use super::{
    jobs,
    rows::{self, Held, State, Version},
    store::Store,
};
use crate::protocol::{
    KeyValue, Position, Refusal,
    jobs::{CompactFull, Hold},
};

/// The minimum delay between a compaction and the removal of its rows: the default request timeout.
const FLOOR_DELAY_MS: u64 = 10_000;
/// A hold lasts for two to three such periods. Those of one period share an entry.
const HOLD_PERIOD_MS: u64 = 10_000;
/// A revision with more changes than a transaction has operations is a large delete.
const FEW_CHANGES: u32 = 128;
/// The fuel for sweeping a change, and for each of its bytes.
const SWEEP_FUEL: u64 = 8_000;
const SWEEP_BYTE_FUEL: u64 = 4;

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

pub(super) fn compact_full(
    store: &mut Store<'_, '_>,
    CompactFull { mut revision }: CompactFull,
) -> Result<(), Failure> {
    jobs::check_idle(&store.state)?;
    let further = rows::change_key(Position { revision, ordinal: FEW_CHANGES });
    if revision == store.state.revision && store.context.contains(&further) {
        revision += 1;
        store.state.revision = revision;
    }
    Ok(compact(store, revision)?)
}

/// Compacts if the history exceeds `keep-revisions` by a tenth.
pub(super) fn compact_if_due(store: &mut Store<'_, '_>) {
    let State { revision, compacted, keep_revisions: keep, .. } = store.state;
    if keep > 0 && store.state.job == 0 && revision - keep > compacted.max(1) + keep / 10 {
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

/// Keeps the floor at or below a revision for a long read.
pub(super) fn hold(store: &mut Store<'_, '_>, call: Hold) -> Result<(), Failure> {
    let (now_ms, revision) = (store.context.time_ms(), call.revision);
    let until_ms = (now_ms / HOLD_PERIOD_MS + 3) * HOLD_PERIOD_MS;
    end_holds(&mut store.state, now_ms);
    match store.state.holds.iter_mut().find(|held| held.until_ms == until_ms) {
        Some(held) => held.revision = held.revision.min(revision),
        None => store.state.holds.push(Held { revision, until_ms }),
    }
    Ok(())
}

/// The upper bound is for a time that an operator has set back.
fn end_holds(state: &mut State, now_ms: u64) {
    state.holds.retain(|held| (now_ms + 1..=now_ms + 3 * HOLD_PERIOD_MS).contains(&held.until_ms));
}

pub(super) fn raise_floor(state: &mut State, floor: i64) {
    // The sweep has kept the events of the old floor's own revision.
    state.swept = state.swept.min(Position::start_of(state.floor));
    state.floor = floor;
}

/// Removes rows that no state from the floor on needs, while there is fuel.
pub(super) fn sweep(store: &mut Store<'_, '_>) {
    let (context, mut fuel) = (store.context, store.fuel);
    end_holds(&mut store.state, context.time_ms());
    let State { next_floor, next_floor_ms, floor, .. } = store.state;
    if next_floor > floor && next_floor_ms <= context.time_ms() {
        let free = store.state.holds.iter().map(|held| held.revision).fold(next_floor, i64::min);
        if free > floor {
            raise_floor(&mut store.state, free);
        }
        store.state.next_floor_ms = context.time_ms() + FLOOR_DELAY_MS;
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
