//! All that holds a plugin's values across a switch. A value may be read only under the layout that it was
//! written for, so each carrier is converted, or is waited for, or is named by the check.
//!
//! The check before a switch, the switch, and the check after an undo all go by this list.

#[derive(Clone, Copy)]
pub(super) enum Carrier {
    /// Fields, tables, timers, delayed messages and callbacks, which the steps convert; and indexes, which
    /// they have rebuilt.
    Rows,
    /// Journals with their signals and their children's results. The steps convert them, and the check replays them.
    Runs,
    /// Their receiver converts them, or holds those of a layout that it lacks.
    Messages,
    /// Likewise, when they are retried.
    DeadLetters,
    /// The writes and messages of prepared transactions.
    Locks,
    /// Methods' results that are recorded for retries, callbacks and runs, and events. No step converts them: the
    /// comparison of the interfaces names a changed type, and undeclared numbers in a handler's result.
    Answers,
}

impl Carrier {
    /// In the order of the check.
    pub(super) const ALL: [Self; 6] =
        [Self::Rows, Self::Runs, Self::Messages, Self::DeadLetters, Self::Locks, Self::Answers];

    /// Whether a shard has any that a migration has to wait for.
    pub(super) fn delays_migration(self, shard: &super::Shard) -> bool {
        match self {
            Self::Locks => !shard.locks().is_empty(),
            Self::Rows | Self::Runs | Self::Messages | Self::DeadLetters | Self::Answers => false,
        }
    }
}
