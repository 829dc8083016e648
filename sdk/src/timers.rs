//! Named timers for each routing key, kept in the plugin's rows and fired by the slot's wakes.

pub(crate) mod failing;
mod firing;
pub mod protocol;

use self::protocol::{History, TimerId};
use crate::storage::{Agenda, Map};
use crate::wake::AFTER_FAILURE;
use crate::{Context, Failure, QueryContext, Response, Wake};

const LONGEST_RETRY_MS: u64 = 600_000;

const NAME: &str = "raftkv:timers";
/// Each timer's time, and the delay of its last retry or 0. A parked timer has the time of its next
/// attempt in place of the delay.
const TIMERS: Map<TimerId, (u64, u64)> = Map::new(NAME);
const AGENDA: Agenda<TimerId> = Agenda::new(NAME);
/// A row counts only while its timer has a delay: a module of an older SDK does not remove it.
const FAILURES: Map<TimerId, History> = Map::new("raftkv:timers:failed");

/// Named timers for each routing key. They require `plugin!(Machine, wake)` and feature level 3.
///
/// - A timer fires once, at its time or later, in the order of the times within its slot. Its removal
///   and its handler's writes are atomic.
/// - A command can run between that time and the handler. Where a deadline is strict, check it there too.
/// - Timers are [rows](crate::storage#layout), so they survive restarts, splits, moves and restores.
/// - If a handler fails, panics or exceeds a limit, its writes and events are dropped. It is retried
///   after 1 s, and then after twice as long each time, up to 10 minutes. Other timers go first.
///   After 20 failures on a node it is *parked*: tried once a day, or when an operator retries it.
///
/// ```
/// use raft_kv_sdk::{Context, Failure, QueryContext, Response, StateMachine, Timers};
///
/// struct Watchdog;
///
/// impl StateMachine for Watchdog {
///     fn apply(context: &Context<'_>, _: &[u8]) -> Result<Response, Failure> {
///         Self::set_timer(context, "silent", context.time_ms() + 5000)?;
///         Ok(Response::empty())
///     }
///     fn query(context: &QueryContext<'_>, _: &[u8]) -> Result<Response, Failure> {
///         Ok(Self::timer(context, "silent")?.map_or("down", |_| "up").into())
///     }
/// }
///
/// impl Timers for Watchdog {
///     fn on_timer(context: &Context<'_>, name: &str) -> Result<(), Failure> {
///         context.emit(&context.key(), name.as_bytes());
///         Ok(())
///     }
/// }
///
/// raft_kv_sdk::plugin!(Watchdog, wake, name: "watchdog");
///
/// let mut host = raft_kv_sdk::testing::TestHost::<Watchdog>::new();
/// host.set_key("pump");
/// host.apply(b"")?;
/// host.run_for_ms(5000)?;
/// assert_eq!(host.events()[0].topic, b"pump");
/// # Ok::<(), Failure>(())
/// ```
pub trait Timers {
    /// The most handlers in one wake. With 1, each starts from the module's clean image, as a command does.
    /// More are faster, but share their `static`s and the limits of one command.
    const TIMERS_PER_WAKE: u8 = 1;

    /// Handles a timer, with the routing key that set it and no caller. It may set the timer again.
    fn on_timer(context: &Context<'_>, name: &str) -> Result<(), Failure>;

    /// Runs when an operator drops a failing timer, to remove rows that only its handler would have.
    fn on_timer_dropped(_context: &Context<'_>, _name: &str) -> Result<(), Failure> {
        Ok(())
    }

    /// Sets the routing key's timer of this name, or moves it. A time in the past counts as now.
    ///
    /// # Errors
    /// [`TOO_LONG`](crate::codes::TOO_LONG) if the routing key and the name have more than 65,539 bytes
    /// together. A zero byte counts twice.
    fn set_timer(context: &Context<'_>, name: &str, time_ms: u64) -> Result<(), Failure> {
        let id = timer_id(context, name);
        remove(context, &id)?;
        insert(context, &id, (time_ms.max(context.time_ms()), 0))
    }

    /// Cancels the routing key's timer of this name, and says whether it was set.
    fn cancel_timer(context: &Context<'_>, name: &str) -> Result<bool, Failure> {
        Ok(remove(context, &timer_id(context, name))?.is_some())
    }

    /// The time of the routing key's timer of this name, if it is set; after a failure, of its retry.
    fn timer(context: &QueryContext<'_>, name: &str) -> Result<Option<u64>, Failure> {
        Ok(TIMERS.get(context, &timer_id(context, name))?.map(next_attempt_ms))
    }
}

impl<M: Timers> Wake for M {
    const __HAS_TIMERS: bool = true;

    fn wake(context: &Context<'_>) -> Result<(), Failure> {
        firing::fire::<M>(context, false).map(drop)
    }

    fn wake_after_failure(context: &Context<'_>) -> Result<(), Failure> {
        firing::set_aside::<M>(context, true).map(drop)
    }

    fn __dispatch(context: &Context<'_>, payload: &[u8]) -> Result<Response, Failure> {
        let answer = match payload {
            protocol::REQUEST => return failing::change::<M>(context),
            AFTER_FAILURE | protocol::NO_ROOM => {
                firing::set_aside::<M>(context, payload == AFTER_FAILURE)
            }
            _ => firing::fire::<M>(context, payload == protocol::FIRST_ATTEMPTS),
        };
        answer.map(Response::from)
    }
}

/// Whether a stored key belongs to the rows of [`Timers`]. A scan over a whole slot must skip them.
#[must_use]
pub fn is_timer_row(stored_key: &[u8]) -> bool {
    matches!(stored_key, [1 | 5 | 7, rest @ ..] if rest.starts_with(NAME.as_bytes()))
}

fn next_attempt_ms((time_ms, delay_ms): (u64, u64)) -> u64 {
    if delay_ms > LONGEST_RETRY_MS { time_ms.max(delay_ms) } else { time_ms }
}

fn timer_id(context: &QueryContext<'_>, name: &str) -> TimerId {
    (context.key().to_vec(), name.to_owned())
}

fn describe((key, name): &TimerId) -> String {
    let [name, key] = [name.as_bytes(), key].map(|text| text[..text.len().min(100)].escape_ascii());
    format!("timer \"{name}\" of key \"{key}\"")
}

fn insert(context: &Context<'_>, id: &TimerId, timer: (u64, u64)) -> Result<(), Failure> {
    // The agenda has the longer key, so a refusal comes before any write.
    AGENDA.schedule(context, timer.0, id)?;
    TIMERS.put(context, id, &timer)
}

fn remove(context: &Context<'_>, id: &TimerId) -> Result<Option<(u64, u64)>, Failure> {
    let timer = TIMERS.get(context, id)?;
    if let Some((time_ms, delay_ms)) = timer {
        AGENDA.remove(context, time_ms, id)?;
        TIMERS.remove(context, id)?;
        if delay_ms > 0 {
            FAILURES.remove(context, id)?;
        }
    }
    Ok(timer)
}

/// None unless the timer is failing.
pub(crate) fn history(
    context: &QueryContext<'_>,
    id: &TimerId,
) -> Result<Option<History>, Failure> {
    match TIMERS.get(context, id)? {
        Some((_, 1..)) => FAILURES.get(context, id),
        _ => Ok(None),
    }
}
