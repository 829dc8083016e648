//! The context of a method: time, caller, timers, events and logging.

use std::marker::PhantomData;
use std::ops::Deref;
use std::time::Duration;

use chrono::{DateTime, Utc};
use uuid::Uuid;

use super::json::{self, Writer};
use super::workflow::{check_timer, moment};
use super::{ObjectEvent, call, cause, rows, web};
use crate::{Buffer, Encode, Event, Failure, Level};

/// The context of a query, which a method may take after `&self`.
pub struct QueryCx(PhantomData<*const ()>);

/// The context of a command, which a method may take after `&mut self`. It has all of [`QueryCx`].
pub struct Cx(QueryCx);

impl QueryCx {
    /// The object's key.
    #[must_use]
    pub fn key(&self) -> String {
        call::with(|call| call.object.key.to_owned())
    }

    /// The shard's replicated time, in whole milliseconds: the same on every replica.
    #[must_use]
    pub fn now(&self) -> DateTime<Utc> {
        <Utc as Now>::now()
    }

    /// The [user](crate::QueryContext::caller) who called. `None` must get the least rights.
    /// For an end user or a webhook it is `None`.
    #[must_use]
    pub fn caller(&self) -> Option<String> {
        call::with(|call| call.reader.caller()).filter(|name| name != web::CALLER)
    }

    /// The keyspace's [configuration](crate::QueryContext::config).
    #[must_use]
    pub fn config(&self) -> Buffer {
        call::with(|call| call.reader.config())
    }

    /// When the object's timer of this name is due, if it is set.
    #[must_use]
    pub fn due(&self, timer: &str) -> Option<DateTime<Utc>> {
        call::with(|call| call.check(call.object.scope.due(call.reader, timer)))?.map(time)
    }

    /// Writes a line to the plugin's log, as `info!(cx, "…")` and its kin do.
    pub fn log(&self, level: Level, message: &str) {
        call::with(|call| call.reader.log(level, message));
    }
}

impl Cx {
    pub(super) const fn new() -> Self {
        Self(QueryCx(PhantomData))
    }

    /// A random UUID from the log's entropy. Unlike `Uuid::new_v4()`, it is the same in each run of a test.
    #[must_use]
    pub fn uuid(&self) -> Uuid {
        let mut bytes = [0; 16];
        if !moment::fill_random(&mut bytes) {
            call::with(|call| {
                let stream = u64::from(call.reader.next_generator());
                crate::entropy::fill(call.reader.seed(), stream, &mut bytes);
            });
        }
        cause::note_drawn(&bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }

    /// The object's timer of this name, to set or cancel it.
    pub fn timer(&self, name: impl ToString) -> Timer {
        Timer::new(name.to_string())
    }

    /// Sends an event to the watchers of the object's key, if the call succeeds.
    pub fn emit<E: ObjectEvent>(&self, event: E) {
        emit::<()>(event);
    }

    /// Deletes the object with its tables and timers, when the method has ended without an error.
    /// That cancels its callbacks and delayed messages. Its other messages still go. A later write fails the call.
    pub fn delete(&self) {
        call::with(|call| call.is_deleted.set(true));
    }
}

impl Deref for Cx {
    type Target = QueryCx;

    fn deref(&self) -> &QueryCx {
        &self.0
    }
}

pub(super) fn emit<O: 'static>(event: impl serde::Serialize) {
    call::with(|call| {
        call.require_owner::<O>("the event");
        call.check(call.writer().emit_event(call.object.topic(), &AsJson(event)))
    });
}

struct AsJson<E>(E);

impl<E: serde::Serialize> Event for AsJson<E> {
    type Format = Self;
}

impl<E: serde::Serialize> Encode<Self> for AsJson<E> {
    fn encode(event: &Self, bytes: &mut Vec<u8>) -> Result<(), String> {
        json::write_sent(bytes, "its data", &event.0).map_err(|failure| failure.message)
    }
}

/// Gives `Utc::now()` the log's time, unless chrono's feature `now` is on.
pub trait Now {
    /// [`QueryCx::now`].
    fn now() -> DateTime<Utc>;
}

impl Now for Utc {
    fn now() -> DateTime<Utc> {
        call::with(|call| {
            call.draws.time.set(true);
            time(now_ms())
        })
    }
}

fn now_ms() -> u64 {
    moment::time_ms().unwrap_or_else(|| call::with(|call| call.reader.time_ms()))
}

pub(super) fn time(ms: u64) -> DateTime<Utc> {
    let time = i64::try_from(ms).ok().and_then(DateTime::from_timestamp_millis);
    time.unwrap_or(DateTime::<Utc>::MAX_UTC)
}

pub(super) fn time_after(delay: Duration) -> u64 {
    let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
    now_ms().saturating_add(delay_ms)
}

/// A named timer of an object: `cx.timer("hold").after(minutes(5)).release(seat)` sets or moves it.
/// [`Timers`](crate::Timers) has the guarantees, except that objects take turns while timers are late. `O` is its object's type, if that is an added one.
#[must_use = "call `after`, `at` or `cancel`"]
pub struct Timer<O = ()> {
    name: String,
    of: PhantomData<*const O>,
}

impl<O> Timer<O> {
    pub(super) fn new(name: String) -> Self {
        Self { name, of: PhantomData }
    }

    /// Chooses a time from now on.
    pub fn after(self, delay: Duration) -> Scheduled<O> {
        Scheduled { timer: self, time_ms: time_after(delay) }
    }

    /// Chooses a time. One in the past counts as now.
    pub fn at(self, time: DateTime<Utc>) -> Scheduled<O> {
        Scheduled { timer: self, time_ms: time.timestamp_millis().try_into().unwrap_or(0) }
    }

    /// Cancels the timer, and says whether it was set.
    pub fn cancel(self) -> bool {
        call::with(|call| {
            call.check(check_timer(call.reader, call.object, &self.name))?;
            call.check(cancel(call, &self.name))
        }) == Some(true)
    }
}

pub(super) fn cancel(call: &call::Running<'_, '_>, name: &str) -> Result<bool, Failure> {
    call.writer().delete(&call.object.row(rows::CALLS, name)?);
    let was_set = call.object.scope.cancel(call.writer(), name)?;
    if was_set {
        cause::forget(call.writer(), call.object, name);
    }
    Ok(was_set)
}

/// A timer with its time. It has a function for each `#[timer]` method.
#[must_use = "name the method that the timer calls, as in `.after(delay).release(seat)`"]
pub struct Scheduled<O = ()> {
    timer: Timer<O>,
    time_ms: u64,
}

/// Nothing implements this. `#[methods]` requires it of a timer that calls a method without `#[timer]`.
#[diagnostic::on_unimplemented(
    message = "a timer cannot call this method",
    label = "it has no `#[timer]`",
    note = "add `#[timer]` to the method, which must take `&mut self`"
)]
pub trait HasTimerAttribute {}

impl<O: 'static> Scheduled<O> {
    #[doc(hidden)]
    pub fn __call(self, method: &str, arguments: impl FnOnce(&mut Writer) -> Result<(), Failure>) {
        let (mut command, name) = (Writer::new(method), &*self.timer.name);
        call::with(|call| {
            call.require_owner::<O>("the timer's method");
            call.require_alive();
            call.check(arguments(&mut command).and_then(|()| {
                check_timer(call.reader, call.object, name)?;
                let key = call.object.row(rows::CALLS, name)?;
                call.object.scope.set(call.writer(), name, self.time_ms)?;
                cause::keep(call.writer(), call.object, name);
                rows::put(call.writer(), &key, &command.finish())
            }))
        });
    }
}

/// A number of seconds.
#[must_use]
pub const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// A number of minutes.
#[must_use]
pub const fn minutes(count: u64) -> Duration {
    seconds(count.saturating_mul(60))
}

/// A number of hours.
#[must_use]
pub const fn hours(count: u64) -> Duration {
    minutes(count.saturating_mul(60))
}

/// A number of days of 24 hours.
#[must_use]
pub const fn days(count: u64) -> Duration {
    hours(count.saturating_mul(24))
}
