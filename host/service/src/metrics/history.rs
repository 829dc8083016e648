//! The metrics of history.

use super::page::Page;

/// How a node's history stands.
#[derive(Clone, Debug, Default)]
pub(crate) struct HistoryFigures {
    /// The bytes that only history holds.
    pub bytes: u64,
    /// The time of the oldest point, and its age; 0 without one.
    pub from_unix_ms: u64,
    pub reach_seconds: u64,
    /// The age of the oldest change without a mark, in the shards that the node leads.
    pub unmarked_seconds: u64,
    /// Why the node keeps no history, and why it takes no mark, if that has lasted.
    pub failure: String,
    pub mark_failure: String,
}

impl HistoryFigures {
    pub(super) fn write(&self, page: &mut Page) {
        let help = "Bytes that only history holds; they count as free";
        page.gauge("raftkv_history_bytes", help).set(self.bytes);
        let help = "Age of this node's oldest checkpoint of history";
        page.gauge("raftkv_history_reach_seconds", help).set(self.reach_seconds);
        let help = "Age of the oldest write that no moment has, in the shards that this node leads";
        page.gauge("raftkv_history_unmarked_seconds", help).set(self.unmarked_seconds);
        let help = "1 if this node should keep history, and has kept none for a minute";
        page.gauge("raftkv_history_failed", help).set(u8::from(!self.failure.is_empty()));
    }
}
