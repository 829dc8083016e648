//! Reads the whole store in pages, for snapshots and hashes.

use prost::{Message, bytes::Bytes};
use raft_kv_sdk::{Failure, QueryContext};

use super::{
    auth, reads,
    rows::{self, LEASES, LeaseRow, State, Version},
};
use crate::protocol::{
    KeyValue, Lease, Position, Refusal,
    export::{Change, Grants, GrantsPage, History, HistoryPage},
};

/// A row counts this many bytes beside its own, for the work on it.
const ROW_BYTES: u64 = 768;

/// The size of the rows that a page visits. It stays below the 1 MiB from which the node paces a read.
fn page_bytes(context: &QueryContext<'_>) -> u64 {
    (context.fuel_limit() / 64).clamp(1, 960 << 10)
}

pub(super) fn history(
    context: &QueryContext<'_>,
    state: &State,
    call: History,
) -> Result<HistoryPage, Failure> {
    if call.whole_from.min(call.live_at).max(1) < state.floor {
        return Err(Refusal::Compacted.into());
    }
    if !(0..=state.revision).contains(&call.until) || call.live_at > state.revision {
        return Err(Refusal::FutureRevision.into());
    }
    let (mut page, room, mut used) = (HistoryPage::default(), page_bytes(context), 0);
    let scan = context.scan().start(&rows::change_key(call.from));
    let mut changes = scan.end(&rows::change_key(Position::after(call.until))).rows();
    while let Some(row) = changes.next_row() {
        let position = rows::position_of(row.key);
        let bytes = ROW_BYTES + row.value.len() as u64;
        if used > 0 && used + bytes > room {
            page.next = Some(position);
            break;
        }
        used += bytes;
        let pair = KeyValue::decode(Bytes::copy_from_slice(row.value));
        let pair = pair.expect("the plugin reads the rows that it wrote");
        let is_live_at = |revision| live_at(context, &pair.key, revision) == Some(position);
        if position.revision >= call.whole_from || is_live_at(call.live_at) {
            if pair.lease != 0 && is_live_at(call.until) {
                page.leases.push(pair.lease);
            }
            page.changes.push(Change { position, pair });
        }
    }
    Ok(page)
}

/// The position of the version that a key had at a revision.
fn live_at(context: &QueryContext<'_>, key: &[u8], revision: i64) -> Option<Position> {
    let head = Version::load(context, &rows::head_key(key))?;
    match head.position.revision <= revision {
        true => head.is_live().then_some(head.position),
        false => reads::earlier(context, key, Position::after(revision)).map(|old| old.position),
    }
}

pub(super) fn grants(
    context: &QueryContext<'_>,
    _: &State,
    call: Grants,
) -> Result<GrantsPage, Failure> {
    let accounts = (call.from == 0).then(|| auth::accounts(context));
    let (mut page, room) = (GrantsPage { accounts, ..GrantsPage::default() }, page_bytes(context));
    let mut leases = context.scan().prefix(LEASES).start(&rows::lease_key(call.from)).rows();
    while let Some(row) = leases.next_row() {
        let id = i64::from_be_bytes(*row.key.last_chunk().expect("an id has 8 bytes"));
        if page.leases.len() as u64 * ROW_BYTES >= room {
            page.next = Some(Grants { from: id });
            break;
        }
        let LeaseRow { ttl, .. } = rows::decode(row.value);
        page.leases.push(Lease { id, ttl, ..Lease::default() });
    }
    Ok(page)
}
