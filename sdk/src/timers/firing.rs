//! The wakes that fire timers, and that postpone those which fail.
//!
//! A wake fires one timer, or a batch, which fails as a whole. After a failure the batch's timers get a
//! wake each, and the one that fails alone is postponed. Retries stay in their agenda, and parked timers
//! pass its head every ten minutes, so that all fire after a rollback to a module of an older SDK.

use super::protocol::{self, ATTEMPTS, Note, TimerId};
use super::{LONGEST_RETRY_MS, Scope, Timers, each, next_attempt_ms, rearm, turns};
use crate::mail::OUTBOX_FULL;
use crate::storage::Key;
use crate::{Context, Failure, warn};

const FIRST_RETRY_MS: u64 = 1000;
const LONGEST_WAIT_FOR_ROOM_MS: u64 = 16_000;
const PARKED_MS: u64 = 86_400_000;
/// One wake skips retries up to this size, of which each takes at least `LEAST_SKIPPED_BYTES`.
const SKIPPED_BYTES: usize = 32 << 10;
const LEAST_SKIPPED_BYTES: usize = 512;

/// The row with the number of timers that still get a wake each, in one byte. It is absent for none.
/// A second byte says that a due timer was dropped.
const SUSPECTS: &[u8] = b"\x07raftkv:timers";

pub(super) type Due = (u64, TimerId);
type Answer = Result<&'static [u8], Failure>;

pub(super) fn fire<M: Timers>(context: &Context<'_>, skips_retries: bool) -> Answer {
    let suspects = suspects(context);
    let (scope, due, is_in_order) = next::<M>(context, suspects, skips_retries)?;
    if suspects > 0 {
        set_suspects(context, if due.is_none() { 0 } else { suspects - 1 });
    }
    let mut answer = if due.is_none() { protocol::IDLE } else { &[] };
    for (time_ms, id) in due.iter().flatten() {
        scope.agenda().remove(context, *time_ms, id)?;
        // An earlier handler of this wake may have moved or cancelled it.
        let timer = scope.timers().get(context, id)?.filter(|(set_ms, _)| set_ms == time_ms);
        let Some((_, delay_ms)) = timer else { continue };
        let now_ms = context.time_ms();
        if next_attempt_ms((*time_ms, delay_ms)) > now_ms {
            scope.insert(
                context,
                id,
                (delay_ms.min(now_ms.saturating_add(LONGEST_RETRY_MS)), delay_ms),
            )?;
            continue;
        }
        scope.timers().remove(context, id)?;
        let mut on_timer: fn(_, &Context<'_>, &str) -> _ = M::__on_timer;
        if delay_ms > 0 {
            if scope.failures().get(context, id)?.is_some_and(|(_, attempts, _)| attempts > 0) {
                on_timer = M::__on_retry;
            }
            scope.failures().remove(context, id)?;
        } else {
            answer = protocol::FIRED;
        }
        context.with_own_key(&id.0, || on_timer(scope, context, &id.1)).map_err(|failure| {
            Failure::new(failure.code, format!("{}: {}", scope.describe(id), failure.message))
        })?;
    }
    if let (true, Some([last])) = (is_in_order, due.as_deref()) {
        turns::pass::<M>(context, (scope, last), false)?;
    }
    rearm::<M>(context).map(|()| answer)
}

/// Sets aside what the last wake tried. `has_failed`: otherwise it only lacks room.
pub(super) fn set_aside<M: Timers>(context: &Context<'_>, has_failed: bool) -> Answer {
    let (suspects, note) = (suspects(context), Note::decode(&context.key()));
    let (scope, due, is_in_order) = next::<M>(context, suspects, note.skips_retries)?;
    let answer = match &due.unwrap_or_default()[..] {
        due if is_outdated(scope, context, &note, due) => {
            set_suspects(context, suspects);
            protocol::IDLE
        }
        [failed] => {
            set_suspects(context, suspects.saturating_sub(1));
            let answer = postpone(scope, context, &failed.1, &note.error, has_failed)?;
            if is_in_order {
                turns::pass::<M>(context, (scope, failed), true)?;
            }
            answer
        }
        batch => {
            set_suspects(context, batch.len() as u8);
            &[]
        }
    };
    rearm::<M>(context).map(|()| answer)
}

/// Whether the timer that failed may be gone, so that a healthy one would be blamed.
fn is_outdated(
    scope: &Scope,
    context: &Context<'_>,
    Note { error, .. }: &Note,
    due: &[Due],
) -> bool {
    let is_named =
        |(_, id): &Due| scope.describe(id).bytes().zip(error.bytes()).all(|(a, b)| a == b);
    context.get(SUSPECTS).is_some_and(|row| row.len() > 1)
        || (error.starts_with("timer \"") && !due.iter().any(is_named))
}

/// Makes the next failure count only if it happens again.
pub(super) fn forget_failure(context: &Context<'_>) {
    context.put(SUSPECTS, &[suspects(context), 1]);
}

/// The timers of a wake, and whether they are the next in the order of times.
fn next<M: Timers>(
    context: &Context<'_>,
    suspects: u8,
    skips_retries: bool,
) -> Result<(&'static Scope, Option<Vec<Due>>, bool), Failure> {
    match turns::take::<M>(context) {
        Some((scope, due)) => Ok((scope, Some(vec![due]), false)),
        None => earliest::<M>(context, suspects, skips_retries).map(|(of, due)| (of, due, true)),
    }
}

/// The next timers of the type with the earliest one.
fn earliest<M: Timers>(
    context: &Context<'_>,
    suspects: u8,
    skips_retries: bool,
) -> Result<(&'static Scope, Option<Vec<Due>>), Failure> {
    let (mut next, mut earliest_ms) = ((Scope::MAIN, None), None);
    for scope in each(M::__scope) {
        let Some(due) = next_of::<M>(scope, context, suspects, skips_retries)? else { continue };
        let Some(&(time_ms, _)) = due.first() else { return Ok((scope, Some(due))) };
        if earliest_ms.is_none_or(|earliest_ms| time_ms < earliest_ms) {
            (next, earliest_ms) = ((scope, Some(due)), Some(time_ms));
        }
    }
    Ok(next)
}

/// A type's next timers: one retry, or first attempts. None if there is nothing to do.
fn next_of<M: Timers>(
    scope: &Scope,
    context: &Context<'_>,
    suspects: u8,
    skips_retries: bool,
) -> Result<Option<Vec<Due>>, Failure> {
    const { assert!(M::TIMERS_PER_WAKE > 0, "a wake fires at least one timer") };
    let most = if suspects > 0 { 1 } else { M::TIMERS_PER_WAKE.into() };
    let mut due = scope.agenda().peek_due(context, most)?;
    if skips_retries || due.len() > 1 {
        match due.iter().position(|(_, id)| scope.is_retry(context, id)) {
            Some(0) if skips_retries => {
                return first_attempt_after(scope, context, due.swap_remove(0));
            }
            Some(place) => due.truncate(place.max(1)),
            None => {}
        }
    }
    Ok(Some(due).filter(|due| !due.is_empty()))
}

/// Looks behind the retries at the agenda's head. Empty if the next wake has to look further.
fn first_attempt_after(
    scope: &Scope,
    context: &Context<'_>,
    head: Due,
) -> Result<Option<Vec<Due>>, Failure> {
    let now_ms = context.time_ms();
    let stored = context.get(&scope.frontier()).and_then(|row| Due::decode_key(&mut &row[..]));
    let start = stored.filter(|stored| *stored > head && stored.0 < now_ms).unwrap_or(head);
    let (mut frontier, mut found, mut bytes) = (None, None, 0);
    for due in scope.agenda().due_from(context, start.0, &start.1)? {
        let due = due?;
        let (time_ms, id) = &due;
        // A new timer can still get the present time.
        if *time_ms < now_ms && due > start {
            frontier = Some(protocol::encode(&due));
        }
        if !scope.is_retry(context, id) {
            found = Some(vec![due]);
            break;
        }
        if bytes >= SKIPPED_BYTES {
            found = Some(Vec::new());
            break;
        }
        bytes += (id.0.len() + id.1.len()).max(LEAST_SKIPPED_BYTES);
    }
    if let Some(frontier) = frontier {
        context.put(&scope.frontier(), &frontier);
    }
    Ok(found)
}

fn postpone(
    scope: &Scope,
    context: &Context<'_>,
    id: &TimerId,
    error: &str,
    has_failed: bool,
) -> Answer {
    let timer = scope.describe(id);
    let error = error.strip_prefix(&format!("{timer}: ")).unwrap_or(error);
    let has_failed = has_failed && !error.starts_with(OUTBOX_FULL);
    let known = scope.history(context, id)?;
    let Some((time_ms, delay_ms)) = scope.remove(context, id)? else { return Ok(&[]) };
    // An older SDK kept only the delay.
    let (due_ms, before, _) = known.unwrap_or((time_ms, (delay_ms > 0).into(), String::new()));
    let attempts = before.saturating_add(has_failed.into());
    let doubled_ms = delay_ms.saturating_mul(2).max(FIRST_RETRY_MS);
    let (delay_ms, answer) = match attempts {
        _ if !has_failed => (doubled_ms.min(LONGEST_WAIT_FOR_ROOM_MS), &[][..]),
        1 => (FIRST_RETRY_MS, protocol::FAILED),
        // A node that sends no error has no command to retry a parked timer either.
        ATTEMPTS.. if !error.is_empty() => {
            (context.time_ms().saturating_add(PARKED_MS), protocol::PARKED)
        }
        _ => (doubled_ms.min(LONGEST_RETRY_MS), protocol::FAILED_AGAIN),
    };
    let colon = if error.is_empty() { "" } else { ": " };
    let (state, seconds) = (if has_failed { "failed" } else { "waits" }, delay_ms / 1000);
    match answer {
        protocol::PARKED => {
            warn!(context, "{timer} failed {attempts} times, and is parked{colon}{error}");
        }
        _ => warn!(context, "{timer} {state}, and is retried in {seconds} s{colon}{error}"),
    }
    scope.insert(
        context,
        id,
        (context.time_ms().saturating_add(delay_ms.min(LONGEST_RETRY_MS)), delay_ms),
    )?;
    scope.failures().put(context, id, &(due_ms, attempts, error.to_owned())).map(|()| answer)
}

/// Leaves a mark that the next wake of a module of any SDK removes. It changes nothing for a plugin that gives each
/// timer a wake anyway.
pub(super) fn mark(context: &Context<'_>) {
    set_suspects(context, u8::MAX);
}

pub(super) fn is_marked(context: &Context<'_>) -> bool {
    suspects(context) == u8::MAX
}

fn suspects(context: &Context<'_>) -> u8 {
    context.get(SUSPECTS).and_then(|count| count.first().copied()).unwrap_or(0)
}

fn set_suspects(context: &Context<'_>, count: u8) {
    match count {
        0 => context.delete(SUSPECTS),
        _ => context.put(SUSPECTS, &[count]),
    }
}
