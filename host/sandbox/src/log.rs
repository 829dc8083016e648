//! Plugin output in the node's log, rate-limited and labelled with the plugin.

use std::cell::Cell;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use raft_kv_common::bounds::Bound;

use super::error::PluginFailure;
use super::limits::MAX_LOG_LINE_BYTES;
use super::recent::{LogLine, RecentLines};
use super::state::{Call, Entry};

thread_local! {
    static IS_MUTED: Cell<bool> = const { Cell::new(false) };
}

/// Drops the lines of the plugins that `work` runs. Those of a trial would tell of things that did not happen.
pub fn without_log<T>(work: impl FnOnce() -> T) -> T {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_MUTED.set(self.0);
        }
    }
    let _restore = Restore(IS_MUTED.replace(true));
    work()
}

/// The log of all instances of one module.
pub(super) struct PluginLog {
    /// The plugin's name and version.
    plugin: Arc<str>,
    lines_per_second: u32,
    /// Real time, because no result depends on it.
    lines: Mutex<Lines>,
    recent: Arc<RecentLines>,
}

/// Lines within one second.
#[derive(Default)]
struct Lines {
    since: Option<Instant>,
    count: u32,
}

impl PluginLog {
    pub(super) fn new(plugin: Arc<str>, lines_per_second: u32, recent: Arc<RecentLines>) -> Self {
        PluginLog { plugin, lines_per_second, lines: Mutex::default(), recent }
    }

    /// Writes a line, unless there were too many.
    pub(super) fn write(&self, level: u32, call: Option<(Entry, &Call)>, line: &str) {
        if IS_MUTED.get() {
            return;
        }
        let place = self.count();
        if place > self.lines_per_second {
            return;
        }
        self.keep(level, call, line);
        let (plugin, slot) = (&*self.plugin, call.map(|(_, call)| call.relative_slot()));
        match level {
            0 => tracing::error!(target: "plugin", plugin, slot, "{line}"),
            1 => tracing::warn!(target: "plugin", plugin, slot, "{line}"),
            2 => tracing::info!(target: "plugin", plugin, slot, "{line}"),
            _ => tracing::debug!(target: "plugin", plugin, slot, "{line}"),
        }
        if place == self.lines_per_second {
            Bound::PluginLog.reached();
            let line = "the plugin logs too much: its lines are dropped for the rest of this second \
                        (plugin-log)";
            tracing::warn!(target: "plugin", plugin, "{line}");
            // Each replica has a limit of its own.
            self.keep(1, call.map(|(_, call)| (Entry::Query, call)), line);
        }
    }

    /// A line outside a call belongs to no keyspace, and stays in the node's own log.
    fn keep(&self, level: u32, call: Option<(Entry, &Call)>, text: &str) {
        let Some((entry, call)) = call else { return };
        self.recent.push(LogLine {
            sequence: 0,
            keyspace: call.environment.keyspace,
            slot: call.relative_slot(),
            place: (entry != Entry::Query).then_some((call.index, call.position)),
            time_ms: call.time_ms,
            level,
            plugin: Arc::clone(&self.plugin),
            text: text.to_owned(),
        });
    }

    /// Warns of a panic, a trap or an exceeded limit, as one of the plugin's lines.
    #[cold]
    pub(super) fn fault(&self, failure: &PluginFailure, call: Option<(Entry, &Call)>) {
        let key = call.and_then(|(_, call)| {
            call.key.as_deref().filter(|key| !call.is_wake && !key.is_empty())
        });
        let key = key.map(|key| format!(" (key \"{}\")", key[..key.len().min(64)].escape_ascii()));
        let line = format!("a call of the plugin failed: {failure}");
        // The panic of an object's method names its key.
        let line =
            line + &key.filter(|_| !failure.message.starts_with("key \"")).unwrap_or_default();
        self.write(1, call, &line[..line.floor_char_boundary(MAX_LOG_LINE_BYTES)]);
    }

    /// Counts a line, and returns its 1-based number within the current second.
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
        let log = Arc::new(PluginLog::new("test 0.1.0".into(), 100, Arc::default()));
        let other = Arc::clone(&log);
        assert_eq!([log.count(), other.count(), log.count()], [1, 2, 3]);
        log.lines.lock().unwrap().since = Instant::now().checked_sub(Duration::from_secs(1));
        assert_eq!(other.count(), 1, "another second");
    }
}
