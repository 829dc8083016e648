//! An operator's requests to list, retry and drop failing timers.

use super::protocol::{self, ATTEMPTS, Page, Request, TimerId};
use super::{
    AGENDA, FAILURES, LONGEST_RETRY_MS, TIMERS, Timers, firing, insert, next_attempt_ms, remove,
};
use crate::storage::Key;
use crate::{Context, Failure, QueryContext, Response, codes};

/// A page ends after rows of this size, of which each takes at least `LEAST_ROW_BYTES`.
const PAGE_BYTES: usize = 64 << 10;
const LEAST_ROW_BYTES: usize = 1024;

/// The answer to a query, if it is the node's request for a list.
#[cfg(target_arch = "wasm32")]
pub(crate) fn list(context: &QueryContext<'_>, query: &[u8]) -> Option<Result<Response, Failure>> {
    let request = query.strip_prefix(protocol::QUERY).filter(|_| context.key().is_empty())?;
    Some(select(context, request, |_| Ok(())).map(|(_, page)| page.encode().into()))
}

/// Retries or drops a page, and answers with it.
pub(super) fn change<M: Timers>(context: &Context<'_>) -> Result<Response, Failure> {
    let (request, mut page) =
        select(context, &context.key(), |id| FAILURES.remove(context, id).map(drop))?;
    for (id, next_ms, history) in &mut page.timers {
        let Some((_, delay_ms)) = remove(context, id)? else { continue };
        if request.drops {
            if *next_ms <= context.time_ms() {
                firing::forget_failure(context);
            }
            context.with_own_key(&id.0, || M::on_timer_dropped(context, &id.1))?;
        } else {
            *next_ms = context.time_ms().min(*next_ms);
            insert(context, id, (*next_ms, delay_ms.min(LONGEST_RETRY_MS)))?;
            FAILURES.put(context, &*id, history)?;
        }
    }
    AGENDA.rearm(context).map(|()| page.encode().into())
}

fn select(
    context: &QueryContext<'_>,
    request: &[u8],
    on_orphan: impl Fn(&TimerId) -> Result<(), Failure>,
) -> Result<(Request, Page), Failure> {
    let malformed = || Failure::new(codes::MALFORMED, "the cursor is wrong: begin without one");
    let request = Request::decode(request).ok_or_else(malformed)?;
    let mut rows = FAILURES.scan(context);
    if !request.key.is_empty() {
        rows = rows.at(&request.key);
    }
    if !request.cursor.is_empty() {
        rows = rows.after(&TimerId::decode_key(&mut &request.cursor[..]).ok_or_else(malformed)?);
    }
    let (mut page, mut bytes) = (Page::default(), 0);
    for row in rows {
        let (id, history) = row?;
        bytes += (id.0.len() + id.1.len() + history.2.len()).max(LEAST_ROW_BYTES);
        if bytes >= PAGE_BYTES {
            page.cursor = protocol::encode(&id);
        }
        // A timer that has only waited for room is healthy, and is dropped only by its key.
        let is_spared = request.drops && request.key.is_empty() && history.1 == 0;
        let is_selected = (request.name.is_empty() || request.name == id.1)
            && (!request.only_parked || history.1 >= ATTEMPTS);
        match TIMERS.get(context, &id)? {
            Some(timer @ (_, 1..)) if is_selected && !is_spared => {
                page.timers.push((id, next_attempt_ms(timer), history));
            }
            Some((_, 1..)) => {}
            _ => page.has_orphans = on_orphan(&id).map(|()| true)?,
        }
        if !page.cursor.is_empty() {
            break;
        }
    }
    Ok((request, page))
}
