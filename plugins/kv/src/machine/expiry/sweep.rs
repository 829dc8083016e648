//! A wake: removes expired values, the oldest first, or continues a census.
//!
//! A wake that ran out of fuel would leave no trace and fail again. So it estimates its fuel from rows and
//! bytes, stops at a quarter of the shard's limit, and sets another wake for the rest.

use raft_kv_sdk::{Context, Failure};

use super::{
    Index, has_entry_between,
    head::{Census, Found, Head},
    rows::{self, FIRST_KEY, Place},
    wake_after,
};
use crate::{
    machine::{
        emit, remove,
        row::{NOBODYS, Row},
    },
    protocol::EventKind,
};

/// The estimate at which a wake stops whatever the limit, since the shard's other commands wait for it.
const MAX_FUEL: u64 = 3_000_000;
/// An entry takes three reads, three deletes and an event.
pub(super) const ROW_FUEL: u64 = 6_000;
/// A key is copied for each of these, and compared.
const KEY_BYTE_FUEL: u64 = 24;

/// The next deadline may lie behind the tombstones of many refreshed TTLs. So a wake looks for it only up to
/// the next multiple of this, and only the wake at that time looks further.
const HORIZON_MS: u64 = 60_000;
/// A wake that finds no head searches the index only within this time after such a multiple.
const SEARCH_WINDOW_MS: u64 = 1_000;

/// Pointers lie at the time after this one, and so do entries that never expire.
pub(super) const LAST_DEADLINE_MS: u64 = u64::MAX - 1;

/// The bounds of one walk.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    pub(super) fuel: u64,
    pub(super) rows: usize,
}

impl Budget {
    fn of_wake(context: &Context<'_>) -> Self {
        Self { fuel: MAX_FUEL.min(context.fuel_limit() / 4), rows: usize::MAX }
    }
}

/// Why a walk ended.
#[derive(PartialEq, Eq)]
pub(super) enum Stop {
    Budget,
    NotDue,
    End,
}

#[inline(never)]
pub(in crate::machine) fn sweep(context: &Context<'_>) -> Result<(), Failure> {
    let now_ms = context.time_ms();
    let found = Head::read(context);
    if let Found::Head(head) = &found
        && let Some(due_ms) = idle_until(context, head)
    {
        wake_after(context, due_ms);
        return Ok(());
    }
    let mut index = Index::new(match found {
        Found::Head(Head { census: Census::DueAt(ms), .. }) if ms <= now_ms => Head::uncounted(),
        Found::Head(head) => head,
        Found::Nothing => return begin_census(context),
        Found::UsersValue => return sweep_without_head(context),
    });
    match index.head.census {
        Census::Running => index.count(context)?,
        Census::Done => index.expire(context)?,
        Census::DueAt(due_ms) => {
            wake_after(context, due_ms);
            index.expire(context)?;
        }
    }
    index.store(context);
    Ok(())
}

/// The time of the next work, if there is none now. An early wake writes nothing, so that a restored slot
/// still matches its backup. The census waits too, unless an older version left earlier entries.
fn idle_until(context: &Context<'_>, head: &Head) -> Option<u64> {
    let (now_ms, next_ms) = (context.time_ms(), head.next().0);
    match head.census {
        _ if next_ms <= now_ms => None,
        Census::Running => None,
        Census::Done => Some(next_ms),
        Census::DueAt(due_ms) if due_ms > now_ms => Some(due_ms.min(next_ms)),
        Census::DueAt(_) => (!has_entry_between(context, 0, next_ms - 1)).then_some(next_ms),
    }
}

/// Writes nothing to a slot without an index. Most such wakes were set for a key that has been deleted since,
/// and would only pass tombstones.
fn begin_census(context: &Context<'_>) -> Result<(), Failure> {
    let past_ms = context.time_ms() % HORIZON_MS;
    if past_ms >= SEARCH_WINDOW_MS {
        wake_after(context, context.time_ms().saturating_add(HORIZON_MS - past_ms));
        return Ok(());
    }
    let mut index = Index::new(Head::uncounted());
    index.count(context)?;
    if !index.head.is_empty() {
        index.store(context);
    }
    Ok(())
}

/// Walks from the beginning, so only removals make progress. Without any it must not repeat at once.
fn sweep_without_head(context: &Context<'_>) -> Result<(), Failure> {
    let mut index = Index::new(Head::uncounted());
    (index.head.census, index.head.entries) = (Census::Done, u64::MAX);
    match index.walk(context, LAST_DEADLINE_MS, Budget::of_wake(context))? {
        Stop::Budget if index.head.entries < u64::MAX => context.wake_at(context.time_ms()),
        Stop::Budget => wake_after(context, context.time_ms().saturating_add(HORIZON_MS)),
        Stop::NotDue => wake_after(context, index.head.next().0),
        Stop::End => {}
    }
    Ok(())
}

impl Index {
    /// One step of a census.
    pub(super) fn advance_census(
        &mut self,
        context: &Context<'_>,
        budget: Budget,
    ) -> Result<(), Failure> {
        if self.walk(context, u64::MAX, budget)? == Stop::End {
            self.head.census = Census::Done;
            self.move_to((0, FIRST_KEY));
        }
        Ok(())
    }

    /// Continues a census, and sets the next wake.
    fn count(&mut self, context: &Context<'_>) -> Result<(), Failure> {
        self.advance_census(context, Budget::of_wake(context))?;
        if !self.head.is_empty() {
            context.wake_at(context.time_ms());
        }
        Ok(())
    }

    /// Removes entries that are due, and sets the wake for the next one.
    fn expire(&mut self, context: &Context<'_>) -> Result<(), Failure> {
        let (now_ms, next_ms) = (context.time_ms(), self.head.next().0);
        let until_ms = match next_ms % HORIZON_MS {
            0 => LAST_DEADLINE_MS,
            _ => (now_ms.max(next_ms) / HORIZON_MS + 1).saturating_mul(HORIZON_MS) - 1,
        };
        let stop = self.walk(context, until_ms, Budget::of_wake(context))?;
        if stop == Stop::End {
            self.move_to((until_ms + 1, FIRST_KEY));
        }
        match stop {
            Stop::Budget => context.wake_at(now_ms),
            Stop::End if self.head.is_empty() => {}
            Stop::End | Stop::NotDue => wake_after(context, self.head.next().0),
        }
        Ok(())
    }

    /// Checks the next rows, at least one: those that are due, or any during a census. Moves the head to
    /// the row that it stops at.
    pub(super) fn walk(
        &mut self,
        context: &Context<'_>,
        until_ms: u64,
        budget: Budget,
    ) -> Result<Stop, Failure> {
        let (mut checked, mut spent) = (0, 0);
        let scan = rows::between(context, self.head.next(), until_ms);
        let mut found =
            scan.expect_rows(budget.rows.min((budget.fuel / ROW_FUEL) as usize) + 2).rows();
        while let Some(found) = found.next_row() {
            let place = rows::place_of(found.key);
            let is_due = self.head.census == Census::Running || place.0 <= context.time_ms();
            let cost = ROW_FUEL + KEY_BYTE_FUEL * place.1.len() as u64 + found.value.len() as u64;
            if !is_due || checked == budget.rows || (spent > 0 && spent + cost > budget.fuel) {
                self.move_to(place);
                return Ok(if is_due { Stop::Budget } else { Stop::NotDue });
            }
            checked += 1;
            spent += cost;
            let Ok(row) = Row::parse(found.value) else { continue };
            if row.is_entry {
                spent += self.check_entry(context, place)? as u64;
            } else if row.value.is_some_and(|value| value.version == NOBODYS) {
                // Version 0.3 removes entries without their pointers.
                let has_entry = |ms: &u64| rows::is_entry(context, &rows::key_at((*ms, place.1)));
                rows::change_pointer(context, place.1, |ends_ms| ends_ms.filter(has_entry));
            }
        }
        Ok(Stop::End)
    }

    /// Removes an entry unless it is that of a live value, and the value if it has expired. Returns the
    /// number of bytes read.
    fn check_entry(&mut self, context: &Context<'_>, place: Place<'_>) -> Result<usize, Failure> {
        let (entry_ms, key) = place;
        let stored = context.get(key);
        let row = stored.as_ref().and_then(|stored| Row::parse(stored).ok());
        let ends_ms = row.and_then(|row| row.users_value()?.ends_ms);
        let is_over = ends_ms.is_some_and(|ends_ms| ends_ms <= context.time_ms());
        if ends_ms == Some(entry_ms) && !is_over {
            // Only a census comes to an entry that is not due.
            rows::change_pointer(context, key, |_| ends_ms);
            self.head.entries = self.head.entries.saturating_add(1);
        } else {
            if let Some(row) = row.filter(|_| is_over) {
                remove(context, key, &row);
                emit(context, key, &[EventKind::Expire as u8]);
            }
            rows::change_pointer(context, key, |pointed| pointed.filter(|ms| *ms != entry_ms));
            self.remove(context, place)?;
        }
        Ok(stored.map_or(0, |stored| stored.len()))
    }
}
