//! Leases. Only a wake or a revocation ends one, so reads need no clock.
//!
//! A client cannot renew its lease while the shard has no leader, so an outage prolongs all leases. A plugin
//! sees no elections; it takes a late wake for the end of an outage. To notice one in time, it asks for a wake
//! each second while a lease is close to its deadline.

use prost::bytes::Bytes;
use raft_kv_sdk::{Context, Failure, QueryContext, storage::Agenda};

use super::{
    jobs, reads,
    rows::{self, LEASES, LeaseRow, State},
    store::{Store, VISIT_FUEL, fuel_of, step_fuel},
};
use crate::protocol::{
    Lease, LeaseQuery, Refusal,
    jobs::{LeaseKeys, LeaseList, LeasePage},
};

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
/// The most leases that one wake looks at.
const LEASES_AT_ONCE: usize = 128;
/// Upper bounds on fuel: for a wake's look at a lease, for listing one, and for listing a byte of a key.
const LEASE_FUEL: u64 = 30_000;
const LIST_FUEL: u64 = 3_000;
const LIST_BYTE_FUEL: u64 = 12;
/// The costliest lease that version 0.1.0 accepts at any fuel.
const MOST_WAKE_FUEL: u64 = 150_000_000;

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

    fn show(&self, id: i64, state: &State, now_ms: u64) -> Lease {
        // A lease that was just granted has less than its whole TTL left, as in etcd.
        let remaining = (self.ends_ms(state).saturating_sub(now_ms + 1) / 1000).cast_signed();
        Lease { id, ttl: self.ttl, remaining, keys: Vec::new() }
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

pub(super) fn renew(Store { context, state, .. }: &Store<'_, '_>, id: i64) -> Lease {
    let Some(mut row) = LeaseRow::load(context, id).filter(|_| id != state.ending_lease) else {
        return Lease { id, ..Lease::default() };
    };
    (row.deadline_ms, row.prolongations) = (context.time_ms() + row.ttl_ms(), 0);
    row.save(context, id);
    Lease { id, ttl: row.ttl, ..Lease::default() }
}

/// Deletes a lease's keys from `next` on, in one revision, and then the lease. Says whether the fuel sufficed.
pub(super) fn revoke(
    store: &mut Store<'_, '_>,
    id: i64,
    next: &mut Bytes,
) -> Result<bool, Failure> {
    let context = store.context;
    let keys;
    (keys, *next) = keys_of(context, id, next, store.fuel, fuel_of);
    for key in keys {
        context.delete(&rows::attachment_key(id, &key));
        store.delete(&key, reads::newest(context, &key).expect("an attached key exists"));
    }
    if next.is_empty() {
        forget(context, id)?;
        store.commit();
    }
    Ok(next.is_empty())
}

/// Removes a lease that has no keys.
pub(super) fn forget(context: &Context<'_>, id: i64) -> Result<(), Failure> {
    let row = LeaseRow::load(context, id).ok_or(Refusal::LeaseNotFound)?;
    context.delete(&rows::lease_key(id));
    AGENDA.remove(context, row.due_ms, &id).map(drop)
}

/// As many keys as the fuel pays for, and the next one, which is empty at the end.
fn keys_of(
    context: &QueryContext<'_>,
    id: i64,
    from: &[u8],
    mut fuel: u64,
    cost: fn(&[u8]) -> u64,
) -> (Vec<Bytes>, Bytes) {
    let (prefix, mut keys) = (rows::attachment_key(id, &[]), Vec::new());
    let mut attached = context.scan().prefix(&prefix).start(&rows::attachment_key(id, from)).rows();
    while let Some(row) = attached.next_row() {
        let key = Bytes::copy_from_slice(&row.key[prefix.len()..]);
        if fuel == 0 {
            return (keys, key);
        }
        fuel = fuel.saturating_sub(cost(&key));
        keys.push(key);
    }
    (keys, Bytes::new())
}

/// Attaches a key, unless `id` is 0.
pub(super) fn attach(context: &Context<'_>, id: i64, key: &[u8]) -> Result<(), Refusal> {
    if id == 0 {
        return Ok(());
    }
    let mut row = LeaseRow::load(context, id).ok_or(Refusal::LeaseNotFound)?;
    row.fuel += fuel_of(key);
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

pub(super) fn show(
    context: &QueryContext<'_>,
    state: &State,
    asked: LeaseQuery,
) -> Result<Option<Lease>, Failure> {
    let Some(row) = LeaseRow::load(context, asked.id) else { return Ok(None) };
    let mut lease = row.show(asked.id, state, context.time_ms());
    if asked.with_keys {
        jobs::check_idle(state)?;
        lease.keys = keys_of(context, asked.id, &[], u64::MAX, fuel_of).0;
    }
    Ok(Some(lease))
}

pub(super) fn keys(
    context: &QueryContext<'_>,
    state: &State,
    call: LeaseKeys,
) -> Result<LeasePage, Failure> {
    jobs::check_idle(state)?;
    let Some(row) = LeaseRow::load(context, call.id) else { return Ok(LeasePage::default()) };
    let (keys, next) = if call.only_ends {
        let prefix = rows::attachment_key(call.id, &[]);
        let scan = || context.scan().prefix(&prefix).expect_rows(1);
        let ends = [scan(), scan().reverse()].into_iter().filter_map(|scan| {
            scan.rows().next_row().map(|row| Bytes::copy_from_slice(&row.key[prefix.len()..]))
        });
        (ends.collect(), Bytes::new())
    } else {
        let cost = |key: &[u8]| VISIT_FUEL + LIST_BYTE_FUEL * key.len() as u64;
        keys_of(context, call.id, &call.from, step_fuel(context), cost)
    };
    Ok(LeasePage {
        leases: vec![Lease { keys, ..row.show(call.id, state, context.time_ms()) }],
        next,
    })
}

/// Shows `visit` the id and the row of each lease from a row's key on, until it returns false.
fn visit_all(context: &QueryContext<'_>, from: &[u8], mut visit: impl FnMut(i64, &[u8]) -> bool) {
    let mut all = context.scan().prefix(LEASES).start(from).rows();
    while let Some(row) = all.next_row() {
        let id = row.key[LEASES.len()..].try_into().expect("an id has 8 bytes");
        if !visit(i64::from_be_bytes(id), row.value) {
            break;
        }
    }
}

pub(super) fn list(context: &QueryContext<'_>) -> Vec<Lease> {
    let mut leases = Vec::new();
    visit_all(context, &[], |id, _| {
        leases.push(Lease { id, ..Lease::default() });
        true
    });
    leases
}

pub(super) fn page(
    context: &QueryContext<'_>,
    state: &State,
    call: LeaseList,
) -> Result<LeasePage, Failure> {
    let (mut page, most) = (LeasePage::default(), step_fuel(context) / LIST_FUEL);
    let now_ms = context.time_ms();
    visit_all(context, &call.from, |id, row| {
        match page.leases.len() as u64 > most {
            true => page.next = Bytes::copy_from_slice(&rows::lease_key(id)),
            false => page.leases.push(rows::decode::<LeaseRow>(row).show(id, state, now_ms)),
        }
        page.next.is_empty()
    });
    Ok(page)
}

/// A lease that version 0.1.0 could not end.
pub(super) fn beyond_one_wake(context: &QueryContext<'_>) -> Option<i64> {
    let (most, mut found) = ((context.fuel_limit() / 4 * 3).min(MOST_WAKE_FUEL), None);
    visit_all(context, &[], |id, row| {
        found = (rows::decode::<LeaseRow>(row).fuel > most).then_some(id);
        found.is_none()
    });
    found
}

/// Revokes expired leases while there is fuel and no job, and requests the next wake.
pub(super) fn expire(store: &mut Store<'_, '_>) -> Result<(), Failure> {
    let (context, now_ms) = (store.context, store.context.time_ms());
    let due = AGENDA.peek_due(context, LEASES_AT_ONCE)?;
    note_wake(&mut store.state, now_ms, due.first().map(|(due_ms, _)| *due_ms));
    for (due_ms, id) in due {
        if store.fuel == 0 || store.state.job != 0 {
            break;
        }
        store.spend(LEASE_FUEL);
        let mut row = LeaseRow::load(context, id).expect("a lease in the agenda exists");
        let (alert_ms, ends_ms) = (row.alert_ms(&store.state), row.ends_ms(&store.state));
        if ends_ms <= now_ms {
            // Writes wait for a job, so only a lease that exceeds a whole step becomes one.
            let left = std::mem::replace(&mut store.fuel, step_fuel(context));
            jobs::revoke(store, id)?;
            store.fuel = left.saturating_sub(row.fuel);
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
