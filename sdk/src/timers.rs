//! Named timers for each routing key, kept in the plugin's rows and fired by the slot's wakes.
//!
//! A wake fires one timer, or a batch, which fails as a whole. After a failure the batch's timers get a
//! wake each, and the one that fails alone is postponed.

use crate::storage::{Agenda, Map};
use crate::{Context, Failure, QueryContext, Wake, warn};

const FIRST_RETRY_MS: u64 = 1000;
const LONGEST_RETRY_MS: u64 = 600_000;

/// A routing key and a name.
type TimerId = (Vec<u8>, String);

const NAME: &str = "raftkv:timers";
/// Each timer's time, and the delay of its last retry or 0.
const TIMERS: Map<TimerId, (u64, u64)> = Map::new(NAME);
const AGENDA: Agenda<TimerId> = Agenda::new(NAME);
/// The row with the number of timers that still get a wake each, in one byte. It is absent for none.
const SUSPECTS: &[u8] = b"\x07raftkv:timers";

/// Named timers for each routing key. They require `plugin!(Machine, wake)` and feature level 3.
///
/// - A timer fires once, at its time or later, in the order of the times within its slot. Its removal
///   and its handler's writes are atomic.
/// - A command can run between that time and the handler. Where a deadline is strict, check it there too.
/// - Timers are [rows](crate::storage#layout), so they survive restarts, splits, moves and restores.
/// - If a handler fails, panics or exceeds a limit, its writes and events are dropped. It is retried
///   after 1 s, and then after twice as long each time, up to 10 minutes. Other timers go on.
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
        Ok(TIMERS.get(context, &timer_id(context, name))?.map(|(time_ms, _)| time_ms))
    }
}

impl<M: Timers> Wake for M {
    fn wake(context: &Context<'_>) -> Result<(), Failure> {
        let suspects = suspects(context);
        let due = AGENDA.peek_due(context, batch_len::<M>(suspects))?;
        if suspects > 0 {
            set_suspects(context, if due.is_empty() { 0 } else { suspects - 1 });
        }
        for (time_ms, id) in due {
            AGENDA.remove(context, time_ms, &id)?;
            // An earlier handler of this wake may have moved or cancelled it.
            if TIMERS.get(context, &id)?.is_some_and(|(set_ms, _)| set_ms == time_ms) {
                TIMERS.remove(context, &id)?;
                context.with_own_key(&id.0, || M::on_timer(context, &id.1)).map_err(|failure| {
                    Failure::new(failure.code, format!("{}: {}", describe(&id), failure.message))
                })?;
            }
        }
        AGENDA.rearm(context)
    }

    fn wake_after_failure(context: &Context<'_>) -> Result<(), Failure> {
        let suspects = suspects(context);
        match &AGENDA.peek_due(context, batch_len::<M>(suspects))?[..] {
            [(_, id)] => {
                postpone(context, id)?;
                set_suspects(context, suspects.saturating_sub(1));
            }
            batch => set_suspects(context, batch.len() as u8),
        }
        AGENDA.rearm(context)
    }
}

/// Whether a stored key belongs to the rows of [`Timers`]. A scan over a whole slot must skip them.
#[must_use]
pub fn is_timer_row(stored_key: &[u8]) -> bool {
    matches!(stored_key, [1 | 5 | 7, rest @ ..] if rest.starts_with(NAME.as_bytes()))
}

fn timer_id(context: &QueryContext<'_>, name: &str) -> TimerId {
    (context.key().to_vec(), name.to_owned())
}

fn describe((key, name): &TimerId) -> String {
    format!("timer \"{}\" of key \"{}\"", name.as_bytes().escape_ascii(), key.escape_ascii())
}

fn insert(context: &Context<'_>, id: &TimerId, timer: (u64, u64)) -> Result<(), Failure> {
    // The agenda has the longer key, so a refusal comes before any write.
    AGENDA.schedule(context, timer.0, id)?;
    TIMERS.put(context, id, &timer)
}

fn remove(context: &Context<'_>, id: &TimerId) -> Result<Option<(u64, u64)>, Failure> {
    let timer = TIMERS.get(context, id)?;
    if let Some((time_ms, _)) = timer {
        AGENDA.remove(context, time_ms, id)?;
        TIMERS.remove(context, id)?;
    }
    Ok(timer)
}

fn postpone(context: &Context<'_>, id: &TimerId) -> Result<(), Failure> {
    let Some((_, delay_ms)) = remove(context, id)? else { return Ok(()) };
    let delay_ms = delay_ms.saturating_mul(2).clamp(FIRST_RETRY_MS, LONGEST_RETRY_MS);
    warn!(context, "{} failed, and is retried in {} s", describe(id), delay_ms / 1000);
    insert(context, id, (context.time_ms().saturating_add(delay_ms), delay_ms))
}

fn batch_len<M: Timers>(suspects: u8) -> usize {
    const { assert!(M::TIMERS_PER_WAKE > 0, "a wake fires at least one timer") };
    if suspects > 0 { 1 } else { M::TIMERS_PER_WAKE.into() }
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
