//! The history as events. Changes above the store's revision are not published yet, and never shown.

use prost::{Message, bytes::Bytes};
use raft_kv_sdk::{Failure, QueryContext};

use super::{
    reads,
    rows::{self, State, Version},
};
use crate::protocol::{
    Event, KeyValue, MAX_KEY_BYTES, NO_END, Position, Refusal, Reply,
    changes::{Interest, Locate, Located, Select, Selected},
};

/// A page ends once it has read this much. Each change counts a fixed overhead too.
const PAGE_BYTES: usize = 128 << 10;
const CHANGE_BYTES: usize = 128;
/// In units of roughly one fuel: a page of positions, a row beside its key's length, and the opening of a scan.
const PAGE_WORK: u64 = 5_000_000;
const ROW_WORK: u64 = 1_000;
const SEEK_WORK: u64 = 5_000;

/// The events of all keys from a position on.
pub(super) fn changes(context: &QueryContext<'_>, state: &State, from: Position) -> Reply {
    let all = Interest { wants_previous: true, ..Interest::new(Bytes::new(), NO_END.into()) };
    let Selected { events, next, .. } =
        page(context, state, &Select::new(all, from, Position::after(state.revision)));
    Reply { events, next, ..Reply::default() }
}

pub(super) fn select(
    context: &QueryContext<'_>,
    state: &State,
    call: Select,
) -> Result<Selected, Failure> {
    check_published(state, call.until)?;
    if !call.positions.is_sorted() || call.positions.first().is_some_and(|one| *one < call.from) {
        return Err(Refusal::Malformed.into());
    }
    Ok(page(context, state, &call))
}

fn check_published(state: &State, until: Position) -> Result<(), Refusal> {
    if until > Position::after(state.revision) { Err(Refusal::FutureRevision) } else { Ok(()) }
}

/// The changes are fetched by key, since a scan slows the node's next write.
fn page(context: &QueryContext<'_>, state: &State, call: &Select) -> Selected {
    let mut page = Selected::default();
    if call.from.revision < state.floor.max(1) {
        return page;
    }
    let mut listed = call.positions.iter().copied();
    let mut listed_or = |following| match call.positions.is_empty() {
        true => following,
        false => listed.next().unwrap_or(call.until),
    };
    let (mut next, mut bytes) = (listed_or(call.from), 0);
    while next < call.until {
        // A full page still looks ahead, to tell whether its last revision is complete.
        if bytes >= PAGE_BYTES && next.ordinal == 0 {
            break;
        }
        let Some(kv) = rows::load_change(context, next) else {
            next = listed_or(Position::after(next.revision));
            continue;
        };
        if bytes >= PAGE_BYTES {
            break;
        }
        let mut event = Event { is_delete: kv.version == 0, kv, prev_kv: None };
        let is_wanted = call.interest.wants(&event);
        if is_wanted && call.interest.wants_previous {
            event.prev_kv = previous(context, &event.kv, next);
        }
        bytes += event.encoded_len() + CHANGE_BYTES;
        if is_wanted {
            page.events.push(event);
            page.ordinals.push(next.ordinal);
        }
        next = listed_or(Position { ordinal: next.ordinal + 1, ..next });
    }
    page.next = Some(next);
    page
}

/// The key as it was in the revision before a change.
fn previous(context: &QueryContext<'_>, kv: &KeyValue, position: Position) -> Option<KeyValue> {
    let mut old = Version::load(context, &rows::replaced_key(&kv.key, position))?;
    if old.position.revision == position.revision {
        old = reads::earlier(context, &kv.key, Position::start_of(position.revision))?;
    }
    Some(old.with_value(context))
}

/// Every change of a key is its head, has replaced a version, or is a version that was replaced.
pub(super) fn locate(
    context: &QueryContext<'_>,
    state: &State,
    call: Locate,
) -> Result<Located, Failure> {
    check_published(state, call.until)?;
    if call.key.len().max(call.range_end.len()) > MAX_KEY_BYTES {
        return Err(Refusal::KeyTooLong.into());
    }
    // The sweep has removed the versions that the floor's own revision replaced.
    let span = call.from.max(Position::after(state.floor))..call.until;
    let mut found = Located { from: span.start, ..Located::default() };
    let (mut work, most_work) = (0, PAGE_WORK.min(context.fuel_limit() / 8));
    reads::visit_heads(context, &call.key, &call.range_end, |key, head| {
        if work > most_work {
            found.next = Bytes::copy_from_slice(key);
            return false;
        }
        let row_work = ROW_WORK + key.len() as u64;
        work += row_work;
        if head.position < span.start {
            return true;
        }
        work += SEEK_WORK;
        let scan = context.scan().start(&rows::replaced_key(key, span.start));
        let mut replaced = scan.end(&rows::replaced_key(key, Position::start_of(i64::MAX))).rows();
        while let Some(row) = replaced.next_row() {
            work += row_work;
            if work > 2 * most_work {
                found = Located { from: span.end, ..Located::default() };
                return false;
            }
            let by = replacer(row.key);
            found.positions.extend([Version::decode(row.value).position, by]);
            if by >= span.end {
                break;
            }
        }
        found.positions.push(head.position);
        true
    });
    found.positions.retain(|position| span.contains(position));
    found.positions.dedup();
    Ok(found)
}

/// The position in a [`rows::replaced_key`], which ends like a change's key.
fn replacer(key: &[u8]) -> Position {
    rows::position_of(&key[key.len() - rows::change_key(Position::default()).len()..])
}
