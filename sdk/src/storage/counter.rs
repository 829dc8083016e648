//! A stored counter.

use super::space::{Kind, Space};
use crate::{Context, Failure, QueryContext, Row, codes};

/// Log indexes have 43 bits, so ids stay below 2^53, where JSON numbers are exact.
const IDS_PER_INDEX: u64 = 1 << 10;

/// A number that begins at 0. Its layout and its failures are those of [`storage`](crate::storage).
#[derive(Debug)]
pub struct Counter {
    space: Space,
    name: &'static str,
}

impl Counter {
    /// The counter of this name, shared by all routing keys of a slot.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self { space: Space::new(Kind::Counter, name), name }
    }

    /// A counter of this name for each routing key.
    #[must_use]
    pub const fn per_key(name: &'static str) -> Self {
        Self { space: Space::per_key(Kind::Counter, name), name }
    }

    /// The number; 0 if it was never set.
    pub fn get(&self, context: &QueryContext<'_>) -> Result<u64, Failure> {
        Ok(self.space.get(context, &self.space.head(context)?)?.unwrap_or(0))
    }

    /// Sets the number.
    pub fn set(&self, context: &Context<'_>, number: u64) -> Result<(), Failure> {
        self.space.put(context, &self.space.head(context)?, &number)
    }

    /// Adds `amount` and gives the sum.
    ///
    /// # Errors
    /// [`codes::OVERFLOW`] if the sum exceeds `u64::MAX`; the number is unchanged.
    pub fn add(&self, context: &Context<'_>, amount: u64) -> Result<u64, Failure> {
        self.change(context, |number| number.checked_add(amount))
    }

    /// Raises the number and gives it, for ids and fencing tokens. It counts 1, 2, 3 until the shard's
    /// [generation](QueryContext::generation) first changes. From then on it follows the log index, so that
    /// the ids of lost writes are not given out again. That requires an average of at most 1,024 ids for each
    /// log entry.
    ///
    /// # Errors
    /// [`codes::OVERFLOW`] if the number is `u64::MAX`.
    pub fn next_id(&self, context: &Context<'_>) -> Result<u64, Failure> {
        let least = match context.generation() {
            0 => 0,
            _ => context.log_index().saturating_mul(IDS_PER_INDEX),
        };
        self.change(context, |number| number.max(least).checked_add(1))
    }

    /// Subtracts `amount` and returns the difference.
    ///
    /// # Errors
    /// [`codes::OVERFLOW`] if the difference is below 0; the number stays as it is.
    pub fn subtract(&self, context: &Context<'_>, amount: u64) -> Result<u64, Failure> {
        self.change(context, |number| number.checked_sub(amount))
    }

    fn change(
        &self,
        context: &Context<'_>,
        change: impl FnOnce(u64) -> Option<u64>,
    ) -> Result<u64, Failure> {
        let changed = change(self.get(context)?).ok_or_else(|| {
            let message = format!("the counter `{}` would leave its range", self.name);
            Failure::new(codes::OVERFLOW, message)
        })?;
        self.set(context, changed)?;
        Ok(changed)
    }

    /// For a [gradual step](crate::Step::gradual): the changed value of a stored row if it is
    /// this counter, for any routing key, and else `None`.
    pub fn convert(
        &self,
        row: Row<'_>,
        change: impl FnOnce(u64) -> Result<u64, Failure>,
    ) -> Result<Option<Vec<u8>>, Failure> {
        self.space.convert(row, change)
    }
}
