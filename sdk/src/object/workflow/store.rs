//! The rows of a run: its journal, a copy of its summary by which a slot lists runs, and one timer.
//!
//! The journal is in a table of the object, so every version deletes it with the object. A summary without
//! a journal, as a module of an older SDK leaves it then, counts for nothing.

use super::journal::{Journal, Summary};
use crate::object::rows::{self, Address};
use crate::object::{Error, ErrorKind, json};
use crate::storage::KeyBytes;
use crate::{Buffer, Context, Failure, QueryContext, codes};

/// The first byte of a summary's key.
pub(super) const SUMMARIES: u8 = 11;
pub(super) const TIMER_PREFIX: &str = "raftkv:run:";
/// The timer's call while the run sleeps. A version without workflows lacks it, so the timer fails and waits.
const RESUME: &[u8] = b"$resume {}";
/// Its call once the run has ended.
const FORGET: &[u8] = b"$forget {}";

pub(crate) fn summary_key(object: Address<'_>, name: &str) -> Buffer {
    let mut key = Buffer::new();
    (SUMMARIES, object.scope.name, object.key, name).encode_key(&mut key);
    key
}

/// Removes an ended run if this is its timer's call, and says so. Every plugin has this code, so that its
/// last workflow can be removed.
pub(crate) fn expire(
    context: &Context<'_>,
    object: Address<'_>,
    timer: &str,
    command: &[u8],
) -> Result<bool, Failure> {
    let Some(name) = timer.strip_prefix(TIMER_PREFIX).filter(|_| command == FORGET) else {
        return Ok(false);
    };
    context.delete(&object.row(rows::JOURNALS, name)?);
    context.delete(&summary_key(object, name));
    Ok(true)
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
    pub(super) fn row(self) -> Result<Buffer, Failure> {
        self.object.row(rows::JOURNALS, self.name)
    }

    pub(super) fn timer(self) -> String {
        [TIMER_PREFIX, self.name].concat()
    }

    pub(super) fn load(self, context: &QueryContext<'_>) -> Result<Option<Journal>, Failure> {
        context.get(&self.row()?).map(|row| parse(&row)).transpose()
    }

    pub(super) fn require(self, context: &QueryContext<'_>) -> Result<Journal, Failure> {
        self.load(context)?.ok_or_else(|| {
            let message = format!(
                "{} has no run {:?}; one that has ended is kept for 7 days",
                self.object,
                json::shown(self.name)
            );
            Error::named(ErrorKind::NotFound, "unknown_run", message).into()
        })
    }

    pub(super) fn put(self, context: &Context<'_>, journal: &Journal) -> Result<(), Failure> {
        let mut value = Vec::with_capacity(1024);
        json::write(&mut value, "the journal", journal)?;
        rows::put(context, &self.row()?, &value)
    }

    /// Stores a journal, and brings the summary and the timer into line with it. `listed` is the stored
    /// summary, if it is known.
    pub(super) fn save(
        self,
        context: &Context<'_>,
        journal: &Journal,
        listed: Option<&Summary>,
    ) -> Result<(), Failure> {
        self.put(context, journal)?;
        if listed != Some(&journal.summary) {
            let mut value = Vec::new();
            json::write(&mut value, "the summary", &journal.summary)?;
            context.put(&summary_key(self.object, self.name), &value);
        }
        let (scope, timer) = (self.object.scope, self.timer());
        let call = self.object.row(rows::CALLS, &timer)?;
        if let Some(due_ms) = journal.due_ms() {
            scope.set(context, &timer, due_ms)?;
            context.put(&call, if journal.is_running() { RESUME } else { FORGET });
        } else if context.contains(&call) {
            scope.cancel(context, &timer)?;
            context.delete(&call);
        }
        Ok(())
    }
}
