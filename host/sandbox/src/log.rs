//! What plugins write to the node's log: bounded, and recognisable as theirs.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use raft_kv_common::bounds::Bound;

use super::error::PluginFailure;
use super::limits::MAX_LOG_LINE_BYTES;

/// The log of all instances of one module.
pub(super) struct PluginLog {
    /// The plugin's name and version.
    plugin: Arc<str>,
    lines_per_second: u32,
    /// Real time, because no result depends on it.
    lines: Mutex<Lines>,
}

/// Lines within one second.
#[derive(Default)]
struct Lines {
    since: Option<Instant>,
    count: u32,
}

impl PluginLog {
    pub(super) fn new(plugin: Arc<str>, lines_per_second: u32) -> Self {
        PluginLog { plugin, lines_per_second, lines: Mutex::default() }
    }

    /// Writes a line, unless there were too many.
    pub(super) fn write(&self, level: u32, slot: Option<u32>, line: &str) {
        let place = self.count();
        if place > self.lines_per_second {
            return;
        }
        let plugin = &*self.plugin;
        match level {
            0 => tracing::error!(target: "plugin", plugin, slot, "{line}"),
            1 => tracing::warn!(target: "plugin", plugin, slot, "{line}"),
            2 => tracing::info!(target: "plugin", plugin, slot, "{line}"),
            _ => tracing::debug!(target: "plugin", plugin, slot, "{line}"),
        }
        if place == self.lines_per_second {
            Bound::PluginLog.reached();
            tracing::warn!(
                target: "plugin",
                plugin,
                "the plugin logs too much: its lines are dropped for the rest of this second \
                 (plugin-log)"
            );
        }
    }

    /// Warns of a panic, a trap or an exceeded limit, as one of the plugin's lines.
    #[cold]
    pub(super) fn fault(&self, failure: &PluginFailure) {
        let line = format!("a call of the plugin failed: {failure}");
        self.write(1, None, &line[..line.floor_char_boundary(MAX_LOG_LINE_BYTES)]);
    }

    /// Which line of its second this one is, from 1.
    fn count(&self) -> u32 {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if lines.since.is_none_or(|since| now - since >= Duration::from_secs(1)) {
            *lines = Lines { since: Some(now), count: 0 };
        }
        lines.count = lines.count.saturating_add(1);
        lines.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_all_instances_are_counted_together() {
        let log = Arc::new(PluginLog::new("test 0.1.0".into(), 100));
        let other = Arc::clone(&log);
        assert_eq!([log.count(), other.count(), log.count()], [1, 2, 3]);
        log.lines.lock().unwrap().since = Instant::now().checked_sub(Duration::from_secs(1));
        assert_eq!(other.count(), 1, "another second");
    }
}
