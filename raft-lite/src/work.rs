//! The workers' counters, for monitoring.

/// Counts since the start, over all workers of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    /// Times that a worker woke up, for an input or a timeout.
    pub wake_ups: u64,
    /// Rounds.
    pub rounds: u64,
    /// Rounds that waited for an fsync.
    pub synced_rounds: u64,
    /// Times that a group took part in a round.
    pub turns: u64,
    /// Entries appended to logs, by leaders and followers.
    pub appended_entries: u64,
    /// Entries of commands that leaders proposed.
    pub proposed_entries: u64,
    /// Commands in those entries.
    pub proposed_commands: u64,
}

impl Work {
    pub(crate) fn add(&mut self, more: Work) {
        self.wake_ups += more.wake_ups;
        self.rounds += more.rounds;
        self.synced_rounds += more.synced_rounds;
        self.turns += more.turns;
        self.appended_entries += more.appended_entries;
        self.proposed_entries += more.proposed_entries;
        self.proposed_commands += more.proposed_commands;
    }
}
