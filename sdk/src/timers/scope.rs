//! The rows of one object type's timers.
//!
//! Each added type has its own, so a module without the type neither fires nor drops its timers.

use super::next_attempt_ms;
use super::protocol::{History, TimerId};
use crate::storage::{Agenda, Map};
use crate::{Context, Failure, QueryContext};

pub(super) const NAME: &str = "raftkv:timers";

/// An object type's stored name and timers.
pub struct Scope {
    /// Empty for the main type, and for a plugin without objects.
    pub name: &'static str,
    timers: &'static str,
    failures: &'static str,
}

impl Scope {
    /// That of the main type.
    pub const MAIN: &Self = &Self::new("", NAME, "raftkv:timers:failed");

    /// The collections of an added type are `raftkv:timers:NAME` and `raftkv:timers:NAME:failed`.
    pub const fn new(name: &'static str, timers: &'static str, failures: &'static str) -> Self {
        Self { name, timers, failures }
    }

    /// Whether it is that of the main type.
    pub const fn is_main(&self) -> bool {
        self.name.is_empty()
    }

    /// Each timer's time, and the delay of its last retry or 0. A parked timer has the time of its next
    /// attempt in place of the delay.
    pub(super) fn timers(&self) -> Map<TimerId, (u64, u64)> {
        Map::new(self.timers)
    }

    pub(super) fn agenda(&self) -> Agenda<TimerId> {
        Agenda::new(self.timers)
    }

    /// A row counts only while its timer has a delay: a module of an older SDK does not remove it.
    pub(super) fn failures(&self) -> Map<TimerId, History> {
        Map::new(self.failures)
    }

    /// The row with a place in the agenda before which there are only retries.
    pub(super) fn frontier(&self) -> Vec<u8> {
        [b"\x07", self.timers.as_bytes(), b":frontier"].concat()
    }

    /// The row with the random bytes of an object's timer. It is shorter than the agenda's.
    #[cfg(feature = "objects")]
    pub(crate) fn cause_row(&self, key: &str, name: &str) -> crate::Buffer {
        let mut row = crate::Buffer::from(&[b"\x07", self.timers.as_bytes(), b"\0"].concat()[..]);
        crate::storage::KeyBytes::encode_key(&(key, name), &mut row);
        row
    }

    pub(crate) fn set(
        &self,
        context: &Context<'_>,
        name: &str,
        time_ms: u64,
    ) -> Result<(), Failure> {
        let id = timer_id(context, name);
        self.remove(context, &id)?;
        self.insert(context, &id, (time_ms.max(context.time_ms()), 0))
    }

    pub(crate) fn cancel(&self, context: &Context<'_>, name: &str) -> Result<bool, Failure> {
        Ok(self.remove(context, &timer_id(context, name))?.is_some())
    }

    pub(crate) fn due(
        &self,
        context: &QueryContext<'_>,
        name: &str,
    ) -> Result<Option<u64>, Failure> {
        Ok(self.timers().get(context, &timer_id(context, name))?.map(next_attempt_ms))
    }

    /// The word before a key in a message.
    pub(crate) fn noun(&self) -> &'static str {
        if self.is_main() { "key" } else { self.name }
    }

    pub(super) fn describe(&self, (key, name): &TimerId) -> String {
        let [name, key] =
            [name.as_bytes(), key].map(|text| text[..text.len().min(100)].escape_ascii());
        format!("timer \"{name}\" of {} \"{key}\"", self.noun())
    }

    pub(super) fn insert(
        &self,
        context: &Context<'_>,
        id: &TimerId,
        timer: (u64, u64),
    ) -> Result<(), Failure> {
        // The agenda has the longer key, so a refusal comes before any write.
        self.agenda().schedule(context, timer.0, id)?;
        self.timers().put(context, id, &timer)
    }

    pub(super) fn remove(
        &self,
        context: &Context<'_>,
        id: &TimerId,
    ) -> Result<Option<(u64, u64)>, Failure> {
        let timer = self.timers().get(context, id)?;
        if let Some((time_ms, delay_ms)) = timer {
            self.agenda().remove(context, time_ms, id)?;
            self.timers().remove(context, id)?;
            if delay_ms > 0 {
                self.failures().remove(context, id)?;
            }
        }
        Ok(timer)
    }

    pub(super) fn is_retry(&self, context: &Context<'_>, id: &TimerId) -> bool {
        matches!(self.timers().get(context, id), Ok(Some((_, 1..))))
    }

    /// None unless the timer is failing.
    pub(crate) fn history(
        &self,
        context: &QueryContext<'_>,
        id: &TimerId,
    ) -> Result<Option<History>, Failure> {
        match self.timers().get(context, id)? {
            Some((_, 1..)) => self.failures().get(context, id),
            _ => Ok(None),
        }
    }
}

fn timer_id(context: &QueryContext<'_>, name: &str) -> TimerId {
    (context.key().to_vec(), name.to_owned())
}
