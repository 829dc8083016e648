//! Lets objects take turns while a slot's timers are late.
//!
//! A late timer *holds up* the others if it fails, or if its object has the next one too. Once that has gone
//! on for a while, every second wake goes to the object whose timer became due last.
//!
//! Each object's timers keep their order. The choice is stored, so that the notice of a failure finds the same
//! timer as the wake did.

use super::firing::Due;
use super::protocol::{self, TimerId};
use super::{Scope, Timers, each};
use crate::storage::Key;
use crate::{Context, Failure};

/// The row with the chosen timer, and its type.
const CHOSEN: &[u8] = b"\x07raftkv:timers:turn";
/// The row with the times at which timers first and last held up others.
const HELD_UP: &[u8] = b"\x07raftkv:timers:held";
const LATE_MS: u64 = 250;
/// After this time without a hold-up, the next one is a first.
const CALM_MS: u64 = 10_000;
/// A choice looks at this many due timers of a type, and at this many of their objects.
const MOST_DUE: usize = 256;
const MOST_OBJECTS: usize = 4;
/// An object with more timers waits for its place in the order.
const MOST_OWN: usize = 32;

/// The timer that goes next, if one was chosen and is still set. The choice is used up.
pub(super) fn take<M: Timers>(context: &Context<'_>) -> Option<(&'static Scope, Due)> {
    let row = M::__TAKES_TURNS.then(|| context.get(CHOSEN))??;
    context.delete(CHOSEN);
    let ((time_ms, id), of) = <(Due, String)>::decode_key(&mut &row[..])?;
    let scope = each(M::__scope).find(|scope| scope.name == of)?;
    let is_set = scope.timers().get(context, &id).ok()? == Some((time_ms, 0));
    (is_set && time_ms <= context.time_ms()).then_some((scope, (time_ms, id)))
}

/// Follows a timer that has had its place in the order.
pub(super) fn pass<M: Timers>(
    context: &Context<'_>,
    (scope, (time_ms, (key, _))): (&Scope, &Due),
    has_failed: bool,
) -> Result<(), Failure> {
    let now_ms = context.time_ms();
    if !M::__TAKES_TURNS || time_ms.saturating_add(LATE_MS) >= now_ms {
        return Ok(());
    }
    let next = scope.agenda().peek_due(context, 1)?.pop();
    if !has_failed && next.is_none_or(|(_, (next, _))| next != *key) {
        return Ok(());
    }
    let held = context.get(HELD_UP).and_then(|row| <(u64, u64)>::decode_key(&mut &row[..]));
    let lasting = held.filter(|(_, last_ms)| now_ms.abs_diff(*last_ms) < CALM_MS);
    let first_ms = lasting.map_or(now_ms, |(first_ms, _)| first_ms.min(now_ms));
    context.put(HELD_UP, &protocol::encode(&(first_ms, now_ms)));
    if now_ms - first_ms < LATE_MS {
        return Ok(());
    }
    let mut chosen = None;
    for other in each(M::__scope) {
        let served = (other.name == scope.name).then_some(key);
        chosen = chosen.max(latest(other, context, served)?.map(|due| (due, other.name)));
    }
    if let Some((due, of)) = chosen {
        context.put(CHOSEN, &protocol::encode(&(&due, of)));
    }
    Ok(())
}

/// The next timer of the object whose timer became due last.
fn latest(
    scope: &Scope,
    context: &Context<'_>,
    served: Option<&Vec<u8>>,
) -> Result<Option<Due>, Failure> {
    let mut crowded = Vec::new();
    for due in scope.agenda().due_in_reverse(context)?.take(MOST_DUE) {
        let (_, id) = due?;
        if served == Some(&id.0) || crowded.contains(&id.0) || scope.is_retry(context, &id) {
            continue;
        }
        let own = scope.timers().scan(context).at(&id.0).into_iter().take(MOST_OWN + 1);
        let own: Vec<(TimerId, (u64, u64))> = own.collect::<Result<_, _>>()?;
        if own.len() <= MOST_OWN {
            let untried = own.into_iter().filter(|(_, (_, delay_ms))| *delay_ms == 0);
            return Ok(untried.map(|(id, (time_ms, _))| (time_ms, id)).min());
        }
        crowded.push(id.0);
        if crowded.len() == MOST_OBJECTS {
            break;
        }
    }
    Ok(None)
}
