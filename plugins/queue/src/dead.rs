//! Dead letters: messages that have used up their deliveries, in the order of their ids.
//!
//! Scans begin at a stored lower bound, so removing them in order passes no tombstones.

use raft_kv_sdk::{Buffer, Context, Failure, Response};
use serde::Serialize;

use crate::protocol::MAX_REMOVED;
use crate::rows::{Row, Rows};
use crate::stored::{Stored, write_json};

/// A dead letter in a list, without its body.
#[derive(Serialize)]
struct Listed {
    id: u64,
    deliveries: u32,
}

pub(crate) fn len(rows: &Rows<'_, '_>) -> Result<u64, Failure> {
    Ok(range(rows)?.0)
}

pub(crate) fn add(
    context: &Context<'_>,
    rows: &Rows<'_, '_>,
    id: u64,
    message: &Stored,
) -> Result<(), Failure> {
    let (len, from) = range(rows)?;
    message.save(context, rows, Row::Dead(id));
    rows.put(context, Row::DeadRange, &(len + 1, from.min(id)));
    Ok(())
}

/// Removes the dead letter `only`, or else the first ones. Passes each to `each`, and counts them.
pub(crate) fn take(
    context: &Context<'_>,
    rows: &Rows<'_, '_>,
    only: Option<u64>,
    mut each: impl FnMut(Stored) -> Result<(), Failure>,
) -> Result<usize, Failure> {
    let ((len, mut from), mut taken) = (range(rows)?, 0);
    let most = if only.is_some() { 1 } else { len.min(MAX_REMOVED as u64) as usize };
    while taken < most && rows.has_budget(taken) {
        let id = only.or_else(|| rows.next_dead(from)).expect("the dead letters are counted");
        each(Stored::dead_letter(rows, id)?)?;
        rows.delete(context, Row::Dead(id));
        if only.is_none() || rows.next_dead(from).is_none_or(|first| first > id) {
            from = id + 1;
        }
        taken += 1;
    }
    match len - taken as u64 {
        _ if taken == 0 => {}
        0 => rows.delete(context, Row::DeadRange),
        left => rows.put(context, Row::DeadRange, &(left, from)),
    }
    Ok(taken)
}

pub(crate) fn list(rows: &Rows<'_, '_>, mut after: u64, max: usize) -> Result<Response, Failure> {
    let (from, mut listed, mut page) = (range(rows)?.1, 0, Buffer::new());
    page.extend_from_slice(br#"{"dead":["#);
    let cursor = loop {
        let Some(id) = rows.next_dead(from.max(after.saturating_add(1))) else { break None };
        if listed == max || !rows.has_budget(listed) {
            break Some(after);
        }
        let letter = Stored::dead_letter(rows, id)?;
        letter.write_with(&Listed { id, deliveries: letter.header.deliveries }, &mut page);
        (after, listed) = (id, listed + 1);
    };
    page.extend_from_slice(br#"],"after":"#);
    write_json(&cursor, &mut page);
    page.push(b'}');
    Ok(page.into())
}

fn range(rows: &Rows<'_, '_>) -> Result<(u64, u64), Failure> {
    Ok(rows.get(Row::DeadRange)?.unwrap_or((0, u64::MAX)))
}
