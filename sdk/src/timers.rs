//! Named timers for each routing key, kept in the plugin's rows and fired by the slot's wakes.

pub(crate) mod failing;
mod firing;
pub mod protocol;
mod scope;
mod turns;

use self::scope::NAME;
pub use self::scope::Scope;
use crate::wake::AFTER_FAILURE;
use crate::{Context, Failure, QueryContext, Response, Wake};

const LONGEST_RETRY_MS: u64 = 600_000;

/// Gives a machine's scopes by their places, from 0.
pub type Scopes = fn(usize) -> Option<&'static Scope>;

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

    /// Whether routing keys take turns while timers are late. It requires one timer a wake.
    #[doc(hidden)]
    const __TAKES_TURNS: bool = false;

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
        Scope::MAIN.set(context, name, time_ms)
    }

    /// Cancels the routing key's timer of this name, and says whether it was set.
    fn cancel_timer(context: &Context<'_>, name: &str) -> Result<bool, Failure> {
        Scope::MAIN.cancel(context, name)
    }

    /// The time of the routing key's timer of this name, if it is set; after a failure, of its retry.
    fn timer(context: &QueryContext<'_>, name: &str) -> Result<Option<u64>, Failure> {
        Scope::MAIN.due(context, name)
    }

    #[doc(hidden)]
    fn __scope(place: usize) -> Option<&'static Scope> {
        (place == 0).then_some(Scope::MAIN)
    }

    #[doc(hidden)]
    fn __after_wake() -> Option<AfterWake> {
        None
    }

    #[doc(hidden)]
    fn __on_timer(_: &'static Scope, context: &Context<'_>, name: &str) -> Result<(), Failure> {
        Self::on_timer(context, name)
    }

    /// The same for a timer that has failed before.
    #[doc(hidden)]
    fn __on_retry(scope: &'static Scope, context: &Context<'_>, name: &str) -> Result<(), Failure> {
        Self::__on_timer(scope, context, name)
    }

    #[doc(hidden)]
    fn __on_timer_dropped(
        _: &'static Scope,
        context: &Context<'_>,
        name: &str,
    ) -> Result<(), Failure> {
        Self::on_timer_dropped(context, name)
    }
}

/// Ends each wake of a plugin that fires one timer a wake. It learns whether a module without such a function has had
/// the slot since: an activation wakes every slot.
pub(crate) type AfterWake = fn(&Context<'_>, bool) -> Result<(), Failure>;

impl<M: Timers> Wake for M {
    const __TIMERS: Option<Scopes> = Some(M::__scope);

    fn wake(context: &Context<'_>) -> Result<(), Failure> {
        firing::fire::<M>(context, false).map(drop)
    }

    fn wake_after_failure(context: &Context<'_>) -> Result<(), Failure> {
        firing::set_aside::<M>(context, true).map(drop)
    }

    fn __dispatch(context: &Context<'_>, payload: &[u8]) -> Result<Response, Failure> {
        let after = M::__after_wake().map(|after| (after, !firing::is_marked(context)));
        let answer = match payload {
            protocol::REQUEST => return failing::change::<M>(context),
            AFTER_FAILURE | protocol::NO_ROOM => {
                firing::set_aside::<M>(context, payload == AFTER_FAILURE)
            }
            _ => firing::fire::<M>(context, payload == protocol::FIRST_ATTEMPTS),
        }?;
        if let Some((after, is_resumed)) = after {
            firing::mark(context);
            after(context, is_resumed)?;
        }
        Ok(answer.into())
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

fn each(scopes: impl Fn(usize) -> Option<&'static Scope>) -> impl Iterator<Item = &'static Scope> {
    (0..).map_while(scopes)
}

/// Asks for the next wake of any type.
fn rearm<M: Timers>(context: &Context<'_>) -> Result<(), Failure> {
    each(M::__scope).try_for_each(|scope| scope.agenda().rearm(context))
}
