//! Removes runs. Every plugin has this code, so that its last workflow can be removed.
//!
//! A timer without a call deletes a long run's pages, some at a time. It outlives the run's object.

use serde::Deserialize;

use super::journal::Journal;
use super::store::{FORGET, RunId, TIMER_PREFIX, parse, summary_key};
use super::{children, pages};
use crate::object::rows::Address;
use crate::object::{index, inspect::PAGE_BYTES};
use crate::{Context, Failure};

const SWEEP_PREFIX: &str = "raftkv:sweep:";

/// Begins to delete all pages of a home, or those of one of its journals.
pub(super) fn begin(
    context: &Context<'_>,
    object: Address<'_>,
    home: u64,
    journal: Option<u64>,
) -> Result<(), Failure> {
    let name = format!("{SWEEP_PREFIX}{home}:{}", journal.unwrap_or(0));
    object.scope.set(context, &name, context.time_ms())
}

/// Deletes some pages, if this timer is a sweep.
pub(crate) fn go_on(
    context: &Context<'_>,
    object: Address<'_>,
    timer: &str,
) -> Result<(), Failure> {
    let numbers = timer.strip_prefix(SWEEP_PREFIX).and_then(|rest| rest.split_once(':'));
    let numbers = numbers.and_then(|(home, id)| home.parse().ok().zip(id.parse::<u64>().ok()));
    let prefix = match numbers {
        None => return Ok(()),
        Some((home, 0)) => pages::key(object.scope.name, home, [0_u8; 0]),
        Some((home, journal)) => pages::key(object.scope.name, home, journal),
    };
    let (mut left, mut bytes) = (index::batch_rows(context), 0);
    let mut rows = context.scan().prefix(&prefix).rows();
    while let Some(row) = rows.next_row() {
        if left == 0 || bytes >= 8 * PAGE_BYTES {
            return object.scope.set(context, timer, context.time_ms());
        }
        (left, bytes) = (left - 1, bytes + row.value.len());
        context.delete(row.key);
    }
    Ok(())
}

/// Removes the rows that belong to a journal which is being deleted. It may be damaged.
pub(crate) fn discard(context: &Context<'_>, object: Address<'_>, name: &str, journal: &[u8]) {
    #[derive(Deserialize)]
    struct Head {
        pages: Home,
    }
    #[derive(Deserialize)]
    struct Home {
        home: u64,
    }
    context.delete(&summary_key(object, name));
    context.delete(&RunId { object, name }.held_key());
    if let Ok(Head { pages }) = parse(journal) {
        _ = begin(context, object, pages.home, None);
    }
}

/// Tells the parent of a run that is being deleted. Only a plugin with workflows has this code.
pub(crate) fn abandon(context: &Context<'_>, object: Address<'_>, name: &str, journal: &[u8]) {
    if let Ok(mut journal) = Journal::read(journal) {
        _ = children::tell_parent(context, RunId { object, name }, &mut journal);
    }
}

/// Removes an ended run if this is its timer's call, and says so.
pub(crate) fn expire(
    context: &Context<'_>,
    object: Address<'_>,
    timer: &str,
    command: &[u8],
) -> Result<bool, Failure> {
    let Some(name) = timer.strip_prefix(TIMER_PREFIX).filter(|_| command == FORGET) else {
        return Ok(false);
    };
    let row = RunId { object, name }.row()?;
    discard(context, object, name, &context.get(&row).unwrap_or_default());
    context.delete(&row);
    Ok(true)
}
