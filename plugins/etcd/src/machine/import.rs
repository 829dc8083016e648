//! Fills an empty store with the leases and the history of an etcd.
//!
//! The changes are stored as if they had been made here, and the sweep later removes those that the source
//! had compacted. The revision stays as it is until the end, so an abort only has to delete rows.

use prost::Message;
use raft_kv_sdk::{Failure, QueryContext};

use super::{
    auth, jobs, leases, reads,
    rows::{self, HEADS, LEASES},
    store::{Store, VALUE_BYTE_FUEL, fuel_of},
};
use crate::protocol::{
    KeyValue, MAX_KEY_BYTES, Position, Refusal,
    import::{Abort, Append, Begin, Finish, MAX_REVISION},
};

/// gRPC's status codes.
const INVALID_ARGUMENT: u32 = 3;
const FAILED_PRECONDITION: u32 = 9;

const PROGRESS: &[u8] = b"i";
/// The rows that items make, in ascending order.
const IMPORTED: [&[u8]; 5] = [b"c", HEADS, b"k", LEASES, b"v"];

#[derive(Message)]
struct Progress {
    #[prost(message, required, tag = "1")]
    plan: Begin,
    /// The number of stored items.
    #[prost(uint64, tag = "2")]
    items: u64,
    /// The position of the last stored change.
    #[prost(message, required, tag = "3")]
    last: Position,
    /// The number of live keys whose lease is missing. Later changes have to replace them all.
    #[prost(uint64, tag = "4")]
    orphans: u64,
    /// The last row that an abort has removed; empty before an abort.
    #[prost(bytes = "vec", tag = "5")]
    removed: Vec<u8>,
}

impl Progress {
    fn of(context: &QueryContext<'_>, source: &[u8]) -> Result<Self, Failure> {
        match rows::load::<Progress>(context, PROGRESS) {
            None => Err(conflict("another command has finished or aborted this import")),
            Some(found) if found.plan.source == source && found.removed.is_empty() => Ok(found),
            Some(_) => Err(conflict(
                "the keyspace holds a part of another import: remove it with `import --abort`",
            )),
        }
    }

    /// The last revision whose changes have begun, or need not be there.
    fn revision(&self) -> i64 {
        self.last.revision.max(self.plan.compacted).max(1)
    }

    /// The position at which a change is stored, if it may come next.
    fn place(&self, given: Position) -> Option<Position> {
        let Position { revision, ordinal } = self.last;
        let next = match given.revision == revision {
            true => Position { revision, ordinal: ordinal.checked_add(1)? },
            false => Position::start_of(given.revision),
        };
        // A watch can start at the compacted revision, so the gaps in it are closed.
        let position = if given.revision < self.plan.compacted { given } else { next };
        let highest = self.plan.revision.min(self.revision() + 1);
        (position > self.last && (1..=highest).contains(&given.revision)).then_some(position)
    }
}

pub(super) fn begin(store: &mut Store<'_, '_>, plan: Begin) -> Result<u64, Failure> {
    let context = store.context;
    if store.state.is_importing {
        return Ok(Progress::of(context, &plan.source)?.items);
    }
    jobs::check_idle(&store.state)?;
    if !(plan.compacted.max(1)..=MAX_REVISION).contains(&plan.revision) {
        return Err(invalid("its revision is out of range"));
    }
    let has_rows =
        |prefix| context.scan().prefix(prefix).expect_rows(1).rows().next_row().is_some();
    let accounts = auth::accounts(context);
    if has_rows(HEADS) || has_rows(LEASES) || accounts.users.len() + accounts.roles.len() > 0 {
        return Err(conflict(
            "the keyspace has keys, history, leases or users: import into a new keyspace",
        ));
    }
    if !store.state.alarms.is_empty() {
        return Err(Refusal::NoSpace.into());
    }
    store.state.is_importing = true;
    rows::save(context, PROGRESS, &Progress { plan, ..Progress::default() });
    Ok(0)
}

pub(super) fn append(store: &mut Store<'_, '_>, call: Append) -> Result<(), Failure> {
    let mut progress = Progress::of(store.context, &call.source)?;
    if call.first > progress.items {
        return Err(conflict("the keyspace lacks earlier parts of this import: run it again"));
    }
    for (number, item) in (call.first..).zip(call.items) {
        if number < progress.items {
            continue;
        }
        match (item.lease, item.change) {
            (Some(lease), None) if lease.id != 0 && progress.last == Position::default() => {
                leases::grant(store, &lease)?;
            }
            (None, Some(change)) => record(store, &mut progress, &change, item.ordinal)?,
            _ => return Err(invalid("a lease is out of place")),
        }
        progress.items += 1;
    }
    rows::save(store.context, PROGRESS, &progress);
    Ok(())
}

fn record(
    store: &mut Store<'_, '_>,
    progress: &mut Progress,
    new: &KeyValue,
    ordinal: u32,
) -> Result<(), Failure> {
    let (context, revision) = (store.context, new.mod_revision);
    let is_whole = (1..=MAX_KEY_BYTES).contains(&new.key.len())
        && (new.version > 0 || (new.version, new.lease) == (0, 0));
    let Some(position) = progress.place(Position { revision, ordinal }).filter(|_| is_whole) else {
        return Err(invalid(&format!(
            "a change of revision {revision} is malformed or out of order"
        )));
    };
    let old = reads::newest(context, &new.key);
    let old_lease = old.map_or(0, |old| old.lease);
    if new.lease != old_lease {
        let is_missing = |id| id != 0 && !context.contains(&rows::lease_key(id));
        match is_missing(old_lease) {
            true => progress.orphans -= 1,
            false => leases::detach(context, old_lease, &new.key),
        }
        match is_missing(new.lease) {
            true => progress.orphans += 1,
            false => leases::attach(context, new.lease, &new.key)?,
        }
    }
    store.record_at(position, new, old);
    progress.last = position;
    Ok(())
}

pub(super) fn finish(store: &mut Store<'_, '_>, call: Finish) -> Result<(), Failure> {
    let progress = Progress::of(store.context, &call.source)?;
    let Begin { revision, compacted, items, .. } = progress.plan;
    if (progress.items, progress.revision(), progress.orphans) != (items, revision, 0) {
        return Err(invalid("changes or leases are missing"));
    }
    auth::replace(store, call.accounts)?;
    // An empty store can have skipped ahead. Its numbers must not fall.
    let state = &mut store.state;
    state.compacted = state.compacted.max(compacted);
    state.revision = state.revision.max(revision);
    (state.floor, state.swept) = (state.compacted.max(0), Position::default());
    // The import blocked lease renewals, so it counts as an outage.
    state.resumed_ms = store.context.time_ms();
    end(store);
    Ok(())
}

pub(super) fn abort(store: &mut Store<'_, '_>, _: Abort) -> Result<bool, Failure> {
    let context = store.context;
    let Some(mut progress) = rows::load::<Progress>(context, PROGRESS) else { return Ok(false) };
    for prefix in IMPORTED {
        let mut imported = context.scan().prefix(prefix).start(&progress.removed).rows();
        while let Some(row) = imported.next_row() {
            match row.key.strip_prefix(LEASES).and_then(|id| id.try_into().ok()) {
                Some(id) => leases::forget(context, i64::from_be_bytes(id))?,
                None => context.delete(row.key),
            }
            store.spend(fuel_of(row.key) + VALUE_BYTE_FUEL * row.value.len() as u64);
            if store.fuel == 0 {
                progress.removed = row.key.to_vec();
                rows::save(context, PROGRESS, &progress);
                return Ok(true);
            }
        }
    }
    store.state.bytes = 0;
    end(store);
    Ok(true)
}

fn end(store: &mut Store<'_, '_>) {
    store.context.delete(PROGRESS);
    store.state.is_importing = false;
    store.configure();
    store.context.wake_at(store.context.time_ms());
}

fn conflict(message: &str) -> Failure {
    Failure::new(FAILED_PRECONDITION, message)
}

fn invalid(reason: &str) -> Failure {
    Failure::new(INVALID_ARGUMENT, format!("the import is invalid: {reason}"))
}
