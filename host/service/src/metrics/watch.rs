//! The metrics of watches.

use super::page::Page;

/// The watches that a node serves.
#[derive(Clone, Copy, Debug, Default)]
pub struct WatchFigures {
    /// Open watches.
    pub watchers: u64,
    /// Events read for them since the start.
    pub events: u64,
    /// Watches that ended with `compacted` since the start.
    pub compactions: u64,
    /// Bytes reserved for their long messages.
    pub unsent_bytes: usize,
}

impl WatchFigures {
    pub(super) fn write(&self, page: &mut Page) {
        page.gauge("raftkv_watchers", "Open watches, bounded by max-watches").set(self.watchers);
        let help = "Events read for watches on this node";
        page.counter("raftkv_watch_events_total", help).set(self.events);
        let help = "Watches that ended because their next events were no longer kept";
        page.counter("raftkv_watch_compacted_total", help).set(self.compactions);
        let help = "Bytes reserved for unsent long messages of watches, bounded by watch-bytes";
        page.gauge("raftkv_watch_bytes", help).set(self.unsent_bytes);
    }
}
