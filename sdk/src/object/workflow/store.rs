//! The rows of a run: its journal, a copy of its summary by which a slot lists runs, one timer, and while it is
//! held a row by which the host finds it.
//!
//! The journal is in a table of the object, so every version deletes it with the object. A summary without
//! a journal, as a module of an older SDK leaves it then, counts for nothing.

use super::journal::{Journal, Summary};
use super::pages::{Reader, Writer};
use super::runs::Token;
use crate::object::rows::{self, Address};
use crate::object::{Error, ErrorKind, json};
use crate::storage::KeyBytes;
use crate::{Buffer, Context, Failure, QueryContext, codes};

/// The first byte of a summary's key.
pub(super) const SUMMARIES: u8 = 11;
/// The same for the row of a held run, and for that of a request which is not to be tried again.
const HELD: u8 = 13;
pub(super) const RECALLED: u8 = 14;
pub(super) const TIMER_PREFIX: &str = "raftkv:run:";
/// The timer's call while the run sleeps. A version without workflows lacks it, so the timer fails and waits.
const RESUME: &[u8] = b"$resume {}";
/// Its call once the run has ended.
pub(super) const FORGET: &[u8] = b"$forget {}";
/// The time for which an ended run is kept: 7 days.
const KEPT_MS: u64 = 7 * 86_400_000;
/// The timer of a run that needs a turn fires after as long as it has waited, within these bounds. That retries a
/// held run, and wakes a module of an older SDK. After the longer time, a letter counts as lost.
pub(super) const RETRY_MS: (u64, u64) = (10_000, 600_000);

pub(crate) fn summary_key(object: Address<'_>, name: &str) -> Buffer {
    let mut key = Buffer::new();
    (SUMMARIES, object.scope.name, object.key, name).encode_key(&mut key);
    key
}

pub(crate) fn recall_key(token: &[u8]) -> Vec<u8> {
    [&[RECALLED], token].concat()
}

/// Refuses a method's timer that has the name of a run's.
pub(crate) fn check_timer(
    context: &QueryContext<'_>,
    object: Address<'_>,
    timer: &str,
) -> Result<(), Failure> {
    match timer.strip_prefix(TIMER_PREFIX) {
        Some(name) if context.contains(&object.row(rows::JOURNALS, name)?) => {
            let message = "the timer's name is that of a workflow run: choose another";
            Err(Error::new(ErrorKind::Invalid, message).into())
        }
        _ => Ok(()),
    }
}

pub(super) fn parse<'a, T: serde::Deserialize<'a>>(row: &'a [u8]) -> Result<T, Failure> {
    let parsed = str::from_utf8(row).map_err(|error| error.to_string());
    parsed
        .and_then(|text| serde_json::from_str(text).map_err(|error| json::problem(&error)))
        .map_err(|problem| {
            Failure::new(codes::UNREADABLE, format!("a run cannot be read: {problem}"))
        })
}

/// A run's object and name.
#[derive(Clone, Copy)]
pub(super) struct RunId<'a> {
    pub(super) object: Address<'a>,
    pub(super) name: &'a str,
}

impl RunId<'_> {
    pub(super) fn reader<'c, 'h>(self, context: &'c QueryContext<'h>) -> Reader<'c, 'h> {
        Reader(context, self.object.scope.name)
    }

    pub(super) fn writer<'c, 'h>(self, context: &'c Context<'h>) -> Writer<'c, 'h> {
        Writer(context, self.object.scope.name)
    }

    pub(super) fn token(self, id: u64, step: usize) -> Vec<u8> {
        Token { of: self.object.scope.name, id, step, name: self.name }.encode()
    }

    pub(super) fn held_key(self) -> Buffer {
        let mut key = summary_key(self.object, self.name);
        key[0] = HELD;
        key
    }

    pub(super) fn describe(self, journal: &Journal, problem: &str) -> String {
        let (name, workflow) = (json::shown(self.name), &journal.summary.workflow);
        format!("run {name:?} of the workflow {workflow}: {problem}")
    }

    pub(super) fn row(self) -> Result<Buffer, Failure> {
        self.object.row(rows::JOURNALS, self.name)
    }

    pub(super) fn timer(self) -> String {
        [TIMER_PREFIX, self.name].concat()
    }

    pub(super) fn load(self, context: &QueryContext<'_>) -> Result<Option<Journal>, Failure> {
        context.get(&self.row()?).map(|row| Journal::read(&row)).transpose()
    }

    pub(super) fn require(self, context: &QueryContext<'_>) -> Result<Journal, Failure> {
        self.load(context)?.ok_or_else(|| self.unknown())
    }

    pub(super) fn unknown(self) -> Failure {
        let message = format!(
            "{} has no run {:?}; one that has ended is kept for 7 days",
            self.object,
            json::shown(self.name)
        );
        Error::named(ErrorKind::NotFound, "unknown_run", message).into()
    }

    pub(super) fn put(self, context: &Context<'_>, journal: &mut Journal) -> Result<(), Failure> {
        journal.spill(self.writer(context))?;
        rows::put(context, &self.row()?, &journal.write()?)
    }

    /// Stores a journal, and brings its other rows into line with it. `listed` is the stored summary, if it is
    /// known. A run that `is_busy` will soon need a turn, and keeps a timer that is too early.
    pub(super) fn save(
        self,
        context: &Context<'_>,
        journal: &mut Journal,
        listed: Option<&Summary>,
        is_busy: bool,
    ) -> Result<(), Failure> {
        self.set_timer(context, journal, is_busy || journal.needs_turn())?;
        self.put(context, journal)?;
        if listed == Some(&journal.summary) {
            return Ok(());
        }
        let mut value = Vec::new();
        json::write(&mut value, "the summary", &journal.summary)?;
        context.put(&summary_key(self.object, self.name), &value);
        if journal.summary.held.is_some() {
            context.put(&self.held_key(), b"");
        } else if listed.is_some_and(|listed| listed.held.is_some()) {
            context.delete(&self.held_key());
        }
        Ok(())
    }

    fn set_timer(
        self,
        context: &Context<'_>,
        journal: &mut Journal,
        may_be_early: bool,
    ) -> Result<(), Failure> {
        let (now_ms, turns) = (context.time_ms(), &journal.turns);
        let due_ms = match journal.summary.ended_ms {
            Some(ended_ms) => Some(ended_ms.saturating_add(KEPT_MS)),
            None if journal.needs_turn() => {
                let pause_ms = now_ms.saturating_sub(turns.since_ms).clamp(RETRY_MS.0, RETRY_MS.1);
                let sleep_ms = journal.next_sleep_ms().filter(|due_ms| *due_ms > turns.rung_ms);
                sleep_ms.into_iter().chain([now_ms.saturating_add(pause_ms)]).min()
            }
            None => journal.next_sleep_ms(),
        };
        let suits = |set_ms: u64| {
            let is_early = due_ms.is_none_or(|due_ms| set_ms < due_ms);
            set_ms > now_ms && (Some(set_ms) == due_ms || (is_early && may_be_early))
        };
        if turns.timer_ms.is_some_and(suits) {
            return Ok(());
        }
        journal.turns.timer_ms = due_ms.filter(|_| journal.is_running());
        let (scope, timer) = (self.object.scope, self.timer());
        let call = self.object.row(rows::CALLS, &timer)?;
        if let Some(due_ms) = due_ms {
            scope.set(context, &timer, due_ms)?;
            context.put(&call, if journal.is_running() { RESUME } else { FORGET });
        } else if context.contains(&call) {
            scope.cancel(context, &timer)?;
            context.delete(&call);
        }
        Ok(())
    }
}
