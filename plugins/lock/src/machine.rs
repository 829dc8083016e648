//! Executes the commands and queries of [`protocol`](crate::protocol).
//!
//! An expired lease counts as absent. A wake at its deadline removes it, and that write wakes the
//! queries that wait for the lock.
//!
//! A lock lives in the slot of its name, so that two routing keys cannot give it two holders.
//!
//! The leases form an array without gaps, so `held` reads them by position. A scan by name would have
//! to skip the tombstone of every released lock.

use raft_kv_sdk::storage::{Agenda, Counter, Map};
use raft_kv_sdk::{Context, Failure, Json, Migrate, Migration, QueryContext, TypedMachine, Wake};

use crate::protocol::{
    Answer, Change, Command, Held, Lease, MAX_NAME_LEN, MAX_TTL_MS, Query, failure,
};

/// The most leases that one wake ends.
const ENDED_AT_ONCE: u64 = 64;
/// The fuel that a wake allows for each, enough for the longest names.
const LEASE_FUEL: u64 = 2_000_000;

/// How many leases one query looks at.
const MAX_LOOKED_AT: usize = 1_000;
/// Upper bounds on the fuel for listing a lease, and for each byte of its names, which JSON may escape.
const LISTED_FUEL: u64 = 15_000;
const LISTED_BYTE_FUEL: u64 = 500;

/// The leases, at positions below `COUNT`. Some of them may have ended.
const LEASES: Map<u64, Json<Held>> = Map::new("leases");
const COUNT: Counter = Counter::new("count");
/// The position of each lock in `LEASES`.
const POSITIONS: Map<String, u64> = Map::new("positions");
/// The locks in `LEASES`, by when their leases end.
const BY_END: Agenda<String> = Agenda::new("by-end");
/// The token of the latest lease of the slot.
const LAST_TOKEN: Counter = Counter::new("last-token");
/// 1 in a slot that was used before locks were tied to the slots of their names. It takes any name.
const TAKES_ANY: Counter = Counter::new("takes-any");
/// The versions that take any name in any slot.
const UNTIED: [&str; 5] = ["0.1.0", "0.1.1", "0.1.2", "0.1.3", "0.1.4"];

/// The state machine.
pub struct Locks;

impl TypedMachine for Locks {
    type Format = Json;
    type Command = Command;
    type Reply = Option<Lease>;
    type Query = Query;
    type Answer = Answer;

    fn apply(context: &Context<'_>, command: Command) -> Result<Option<Lease>, Failure> {
        match command {
            Command::Acquire { lock, owner, ttl_ms } => {
                acquire(context, &lock, owner, ttl_ms).map(Some)
            }
            Command::Renew { lock, token, ttl_ms } => {
                renew(context, &lock, token, ttl_ms).map(Some)
            }
            Command::Release { lock, token } => release(context, &lock, token).map(|()| None),
        }
    }

    fn query(context: &QueryContext<'_>, query: Query) -> Result<Answer, Failure> {
        match query {
            Query::Holder { lock } => {
                check_lock(context, &lock)?;
                Ok(Answer::Holder { holder: current(context, &lock)? })
            }
            Query::Held { after, limit } => held(context, after, limit),
        }
    }
}

impl Wake for Locks {
    fn wake(context: &Context<'_>) -> Result<(), Failure> {
        let most = (context.fuel_limit() / LEASE_FUEL).clamp(1, ENDED_AT_ONCE);
        for (_, lock) in BY_END.peek_due(context, most as usize)? {
            remove(context, &lock, Change::Expired)?;
        }
        BY_END.rearm(context)
    }
}

impl Migrate for Locks {
    fn migrate(context: &Context<'_>, migration: &Migration<'_>) -> Result<(), Failure> {
        if UNTIED.contains(&migration.from_version) && LAST_TOKEN.get(context)? > 0 {
            TAKES_ANY.set(context, 1)?;
        }
        Ok(())
    }
}

fn acquire(
    context: &Context<'_>,
    lock: &str,
    owner: String,
    ttl_ms: u64,
) -> Result<Lease, Failure> {
    check_lock(context, lock)?;
    check_name(&owner)?;
    let expires_ms = end(context, ttl_ms)?;
    if let Some(Lease { owner, expires_ms, .. }) = current(context, lock)? {
        let message = format!("{owner} holds the lock `{lock}` until {expires_ms}");
        return Err(Failure::new(failure::HELD, message));
    }
    // The wake for the previous lease may be late.
    remove(context, lock, Change::Expired)?;
    let lease = Lease { owner, token: LAST_TOKEN.next_id(context)?, expires_ms };
    store(context, lock, &lease)?;
    context.emit_event(lock, &Change::Acquired(lease.clone()))?;
    Ok(lease)
}

fn renew(context: &Context<'_>, lock: &str, token: u64, ttl_ms: u64) -> Result<Lease, Failure> {
    let expires_ms = end(context, ttl_ms)?;
    let lease = Lease { expires_ms, ..held_by(context, lock, token)? };
    store(context, lock, &lease)?;
    Ok(lease)
}

fn release(context: &Context<'_>, lock: &str, token: u64) -> Result<(), Failure> {
    held_by(context, lock, token)?;
    remove(context, lock, Change::Released)
}

/// Lists from the last position down. A lease only ever moves down, so it cannot escape the cursor.
fn held(context: &QueryContext<'_>, after: Option<u64>, limit: usize) -> Result<Answer, Failure> {
    let end = COUNT.get(context)?.min(after.unwrap_or(u64::MAX));
    let (mut held, mut last) = (Vec::new(), Some(end));
    let mut fuel = context.fuel_limit() / 4 * 3;
    for (looked_at, position) in (0..end).rev().enumerate() {
        // Bound the work too: many leases may have expired.
        if held.len() == limit || looked_at == MAX_LOOKED_AT || fuel == 0 {
            return Ok(Answer::Held { held, after: last });
        }
        let entry = get(context, position)?;
        let bytes = (entry.lock.len() + entry.lease.owner.len()) as u64;
        fuel = fuel.saturating_sub(LISTED_FUEL + LISTED_BYTE_FUEL * bytes);
        last = Some(position);
        if is_held(context, &entry.lease) {
            held.push(entry);
        }
    }
    Ok(Answer::Held { held, after: None })
}

/// The lease of `lock`, unless it has ended.
fn current(context: &QueryContext<'_>, lock: &str) -> Result<Option<Lease>, Failure> {
    let Some(position) = POSITIONS.get(context, lock)? else { return Ok(None) };
    let lease = get(context, position)?.lease;
    Ok(is_held(context, &lease).then_some(lease))
}

fn is_held(context: &QueryContext<'_>, lease: &Lease) -> bool {
    context.time_ms() < lease.expires_ms
}

/// The lease of `lock`, which must be that of `token`.
fn held_by(context: &QueryContext<'_>, lock: &str, token: u64) -> Result<Lease, Failure> {
    check_name(lock)?;
    let lease = current(context, lock)?.filter(|lease| lease.token == token);
    lease.ok_or_else(|| {
        let message = format!("the lock `{lock}` is not held with token {token}");
        Failure::new(failure::NOT_HELD, message)
    })
}

/// Sets the lease of `lock`, whatever it was before.
fn store(context: &Context<'_>, lock: &str, lease: &Lease) -> Result<(), Failure> {
    let position = match POSITIONS.get(context, lock)? {
        Some(position) => {
            BY_END.remove(context, get(context, position)?.lease.expires_ms, lock)?;
            position
        }
        None => COUNT.add(context, 1)? - 1,
    };
    put(context, position, Held { lock: lock.to_owned(), lease: lease.clone() })?;
    BY_END.schedule(context, lease.expires_ms, lock)
}

/// Removes the lease of `lock`, if it has one, and emits the reason. The last lease fills the gap.
fn remove(context: &Context<'_>, lock: &str, reason: fn(Lease) -> Change) -> Result<(), Failure> {
    let Some(position) = POSITIONS.get(context, lock)? else { return Ok(()) };
    let lease = get(context, position)?.lease;
    BY_END.remove(context, lease.expires_ms, lock)?;
    context.emit_event(lock, &reason(lease))?;
    let last = COUNT.subtract(context, 1)?;
    if position != last {
        put(context, position, get(context, last)?)?;
    }
    LEASES.remove(context, &last)?;
    POSITIONS.remove(context, lock)
}

fn get(context: &QueryContext<'_>, position: u64) -> Result<Held, Failure> {
    let Json(entry) = LEASES.get(context, &position)?.expect("the array has no gaps");
    Ok(entry)
}

fn put(context: &Context<'_>, position: u64, entry: Held) -> Result<(), Failure> {
    POSITIONS.put(context, entry.lock.as_str(), &position)?;
    LEASES.put(context, &position, &Json(entry))
}

fn end(context: &Context<'_>, ttl_ms: u64) -> Result<u64, Failure> {
    if (1..=MAX_TTL_MS).contains(&ttl_ms) {
        return Ok(context.time_ms().saturating_add(ttl_ms));
    }
    let message = format!("`ttl_ms` is {ttl_ms}, must be 1 to {MAX_TTL_MS}");
    Err(Failure::new(failure::OUT_OF_RANGE, message))
}

fn check_lock(context: &QueryContext<'_>, lock: &str) -> Result<(), Failure> {
    check_name(lock)?;
    if context.is_in_slot(lock.as_bytes()) || TAKES_ANY.get(context)? == 1 {
        return Ok(());
    }
    let message = format!(
        "the lock `{lock}` belongs to another slot: use its name as the routing key, or give both the \
         same {{tag}}"
    );
    Err(Failure::new(failure::OTHER_SLOT, message))
}

fn check_name(name: &str) -> Result<(), Failure> {
    if name.is_empty() {
        return Err(Failure::new(failure::OUT_OF_RANGE, "a name is empty"));
    }
    if name.len() <= MAX_NAME_LEN {
        return Ok(());
    }
    let message = format!("a name has {} bytes, may have {MAX_NAME_LEN}", name.len());
    Err(Failure::new(failure::OUT_OF_RANGE, message))
}
