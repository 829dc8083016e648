//! Leases. Only a wake or a revocation ends one, so reads need no clock.
//!
//! A client cannot renew its lease while the shard has no leader, so an outage prolongs all leases. A plugin
//! sees no elections; it takes a late wake for the end of an outage. To notice one in time, it asks for a wake
//! each second while a lease is close to its deadline.

use prost::bytes::Bytes;
use raft_kv_sdk::{Context, Failure, QueryContext, storage::Agenda};

use super::{
    reads,
    rows::{self, LEASES, LeaseRow, State},
    store::Store,
};
use crate::protocol::{Lease, LeaseQuery, Refusal};

const AGENDA: Agenda<i64> = Agenda::new("leases");

/// etcd's bounds on a TTL, in seconds.
const SHORTEST_TTL: i64 = 2;
const LONGEST_TTL: i64 = 9_000_000_000;
/// A lease is close to its deadline in the second half of its TTL, but for no longer than this.
const LONGEST_ALERT_MS: u64 = 10_000;
const TICK_MS: u64 = 1_000;
/// A wake that is later than this follows an outage.
const LATE_MS: u64 = 1_500;
/// After an outage a lease lasts for its TTL again, but for no longer than this.
const LONGEST_GRACE_MS: u64 = 60_000;
/// On an overloaded node every wake is late, and leases have to end all the same.
const MOST_PROLONGATIONS: u32 = 3;
/// The delay of a lease whose expiry has failed.
const RETRY_MS: u64 = 60_000;
/// The most leases that one wake looks at.
const LEASES_AT_ONCE: usize = 128;
/// Upper bounds on fuel: for looking at a lease, for deleting a key, and for each of its bytes.
const LEASE_FUEL: u64 = 30_000;
const KEY_FUEL: u64 = 8_000;
const KEY_BYTE_FUEL: u64 = 12;
/// Deleting the keys of a costlier lease could exceed the bytes that one command may write.
const MOST_KEY_FUEL: u64 = 150_000_000;

impl LeaseRow {
    fn load(context: &QueryContext<'_>, id: i64) -> Option<Self> {
        rows::load(context, &rows::lease_key(id))
    }

    fn save(&self, context: &Context<'_>, id: i64) {
        rows::save(context, &rows::lease_key(id), self);
    }

    fn ttl_ms(&self) -> u64 {
        self.ttl.unsigned_abs() * 1000
    }

    fn ends_ms(&self, state: &State) -> u64 {
        if self.prolongations >= MOST_PROLONGATIONS {
            return self.deadline_ms;
        }
        self.deadline_ms.max(state.resumed_ms + self.ttl_ms().min(LONGEST_GRACE_MS))
    }

    fn alert_ms(&self, state: &State) -> u64 {
        self.ends_ms(state) - (self.ttl_ms() / 2).min(LONGEST_ALERT_MS)
    }

    fn schedule(mut self, context: &Context<'_>, id: i64, due_ms: u64) -> Result<(), Failure> {
        self.due_ms = due_ms;
        self.save(context, id);
        AGENDA.schedule(context, due_ms, &id)
    }
}

pub(super) fn exists(context: &QueryContext<'_>, id: i64) -> bool {
    context.contains(&rows::lease_key(id))
}

pub(super) fn grant(store: &Store<'_, '_>, asked: &Lease) -> Result<Lease, Failure> {
    let (context, mut id, ttl) = (store.context, asked.id, asked.ttl.max(SHORTEST_TTL));
    if ttl > LONGEST_TTL {
        return Err(Refusal::TtlTooLarge.into());
    }
    if id != 0 && exists(context, id) {
        return Err(Refusal::LeaseExists.into());
    }
    while id == 0 || exists(context, id) {
        id = (context.random().next_u64() >> 1).cast_signed();
    }
    let mut row = LeaseRow { ttl, ..LeaseRow::default() };
    row.deadline_ms = context.time_ms() + row.ttl_ms();
    row.schedule(context, id, row.alert_ms(&store.state))?;
    Ok(Lease { id, ttl, ..Lease::default() })
}

pub(super) fn renew(context: &Context<'_>, id: i64) -> Lease {
    let Some(mut row) = LeaseRow::load(context, id) else {
        return Lease { id, ..Lease::default() };
    };
    (row.deadline_ms, row.prolongations) = (context.time_ms() + row.ttl_ms(), 0);
    row.save(context, id);
    Lease { id, ttl: row.ttl, ..Lease::default() }
}

/// Ends a lease, and deletes its keys in one revision.
pub(super) fn revoke(store: &mut Store<'_, '_>, id: i64) -> Result<(), Failure> {
    let context = store.context;
    let row = LeaseRow::load(context, id).ok_or(Refusal::LeaseNotFound)?;
    context.delete(&rows::lease_key(id));
    AGENDA.remove(context, row.due_ms, &id)?;
    for key in keys_of(context, id) {
        context.delete(&rows::attachment_key(id, &key));
        store.delete(&key, reads::newest(context, &key).expect("an attached key exists"));
    }
    store.commit();
    Ok(())
}

fn keys_of(context: &QueryContext<'_>, id: i64) -> Vec<Bytes> {
    let prefix = rows::attachment_key(id, &[]);
    let (mut attached, mut keys) = (context.scan().prefix(&prefix).rows(), Vec::new());
    while let Some(row) = attached.next_row() {
        keys.push(Bytes::copy_from_slice(&row.key[prefix.len()..]));
    }
    keys
}

fn fuel_of(key: &[u8]) -> u64 {
    KEY_FUEL + KEY_BYTE_FUEL * key.len() as u64
}

fn most_fuel(context: &Context<'_>) -> u64 {
    (context.fuel_limit() / 4 * 3).min(MOST_KEY_FUEL)
}

/// Attaches a key, unless `id` is 0. The lease's expiry has to fit into one wake.
pub(super) fn attach(context: &Context<'_>, id: i64, key: &[u8]) -> Result<(), Refusal> {
    if id == 0 {
        return Ok(());
    }
    let mut row = LeaseRow::load(context, id).ok_or(Refusal::LeaseNotFound)?;
    row.fuel += fuel_of(key);
    if row.fuel > most_fuel(context) {
        return Err(Refusal::LeaseFull);
    }
    row.save(context, id);
    context.put(&rows::attachment_key(id, key), &[]);
    Ok(())
}

pub(super) fn detach(context: &Context<'_>, id: i64, key: &[u8]) {
    if id != 0 {
        let mut row = LeaseRow::load(context, id).expect("a key's lease exists");
        row.fuel -= fuel_of(key);
        row.save(context, id);
        context.delete(&rows::attachment_key(id, key));
    }
}

pub(super) fn show(context: &QueryContext<'_>, state: &State, asked: LeaseQuery) -> Option<Lease> {
    let row = LeaseRow::load(context, asked.id)?;
    // A lease that was just granted has less than its whole TTL left, as in etcd.
    let remaining_ms = row.ends_ms(state).saturating_sub(context.time_ms() + 1);
    let keys = if asked.with_keys { keys_of(context, asked.id) } else { Vec::new() };
    Some(Lease { id: asked.id, ttl: row.ttl, remaining: (remaining_ms / 1000).cast_signed(), keys })
}

pub(super) fn list(context: &QueryContext<'_>) -> Vec<Lease> {
    let (mut all, mut leases) = (context.scan().prefix(LEASES).rows(), Vec::new());
    while let Some(row) = all.next_row() {
        let id = row.key[LEASES.len()..].try_into().expect("an id has 8 bytes");
        leases.push(Lease { id: i64::from_be_bytes(id), ..Lease::default() });
    }
    leases
}

/// Revokes expired leases while there is fuel, and requests the next wake.
pub(super) fn expire(store: &mut Store<'_, '_>, fuel: &mut u64) -> Result<(), Failure> {
    let (context, now_ms) = (store.context, store.context.time_ms());
    let due = AGENDA.peek_due(context, LEASES_AT_ONCE)?;
    note_wake(&mut store.state, now_ms, due.first().map(|(due_ms, _)| *due_ms));
    for (due_ms, id) in due {
        if *fuel == 0 {
            break;
        }
        *fuel = fuel.saturating_sub(LEASE_FUEL);
        let mut row = LeaseRow::load(context, id).expect("a lease in the agenda exists");
        let (alert_ms, ends_ms) = (row.alert_ms(&store.state), row.ends_ms(&store.state));
        if ends_ms <= now_ms {
            *fuel = fuel.saturating_sub(row.fuel);
            revoke(store, id)?;
            continue;
        }
        row.prolongations += u32::from(ends_ms > row.deadline_ms);
        row.deadline_ms = ends_ms;
        if alert_ms <= now_ms {
            store.state.alert_until_ms = store.state.alert_until_ms.max(ends_ms);
        }
        AGENDA.remove(context, due_ms, &id)?;
        row.schedule(context, id, if alert_ms > now_ms { alert_ms } else { ends_ms })?;
    }
    if store.state.alert_until_ms > now_ms {
        context.wake_at(now_ms + TICK_MS);
    }
    AGENDA.rearm(context)
}

/// Notices an outage: a wake was due, and none came.
fn note_wake(state: &mut State, now_ms: u64, first_due_ms: Option<u64>) {
    let tick_ms = (state.alert_until_ms > state.woken_ms).then_some(state.woken_ms + TICK_MS);
    let due_ms = first_due_ms.into_iter().chain(tick_ms).min();
    if due_ms.is_some_and(|due_ms| now_ms > due_ms.max(state.woken_ms) + LATE_MS) {
        state.resumed_ms = now_ms;
    }
    // An operator can set the time back.
    state.resumed_ms = state.resumed_ms.min(now_ms);
    state.alert_until_ms = state.alert_until_ms.min(now_ms + LONGEST_ALERT_MS);
    state.woken_ms = now_ms;
}

/// Postpones the first lease that is due, if its keys take too much fuel, and says whether they do.
pub(super) fn postpone_if_too_large(context: &Context<'_>) -> Result<bool, Failure> {
    let Some((due_ms, id)) = AGENDA.peek_due(context, 1)?.pop() else { return Ok(false) };
    let row = LeaseRow::load(context, id).expect("a lease in the agenda exists");
    if row.fuel <= most_fuel(context) {
        return Ok(false);
    }
    raft_kv_sdk::error!(context, "lease {id:x} did not expire: raise the keyspace's fuel");
    AGENDA.remove(context, due_ms, &id)?;
    row.schedule(context, id, context.time_ms() + RETRY_MS).map(|()| true)
}
