//! The latest log lines of all plugins on a node, for `plugin logs`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

/// The memory that the lines may take together. The oldest go first.
const KEPT_BYTES: usize = 2 << 20;

/// A line that a plugin has logged, or the warning of its fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// It rises with each line of the node, also across restarts.
    pub sequence: u64,
    /// The id of the call's keyspace.
    pub keyspace: u64,
    /// The call's slot in it.
    pub slot: u32,
    /// The log index and position of a command, which all replicas share; none for a query.
    pub place: Option<(u64, u32)>,
    /// A command's replicated time, or the node's for a query, in milliseconds since 1970.
    pub time_ms: u64,
    /// From 0 for an error to 3 for debugging.
    pub level: u32,
    /// The plugin's name and version.
    pub plugin: Arc<str>,
    /// Its text.
    pub text: String,
}

impl LogLine {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.text.len()
    }
}

/// The lines that a node keeps.
#[derive(Default)]
pub struct RecentLines(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    lines: VecDeque<LogLine>,
    bytes: usize,
}

impl RecentLines {
    /// Keeps a line, and gives it its sequence number.
    pub(super) fn push(&self, mut line: LogLine) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        line.sequence = kept.lines.back().map_or(now.as_micros() as u64, |last| last.sequence + 1);
        if line.place.is_none() {
            line.time_ms = now.as_millis() as u64;
        }
        kept.bytes += line.bytes();
        kept.lines.push_back(line);
        while kept.bytes > KEPT_BYTES {
            kept.bytes -= kept.lines.pop_front().map_or(0, |oldest| oldest.bytes());
        }
    }

    /// A keyspace's lines after a sequence number, oldest first.
    pub fn after(&self, keyspace: u64, sequence: u64) -> Vec<LogLine> {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // A number from the future is of a run whose clock was ahead.
        let is_future = kept.lines.back().is_some_and(|last| last.sequence < sequence);
        let first = kept.lines.partition_point(|line| !is_future && line.sequence <= sequence);
        kept.lines.range(first..).filter(|line| line.keyspace == keyspace).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_lines_are_kept_within_the_bound_and_apart_by_keyspace() {
        let recent = RecentLines::default();
        for slot in 0..4000 {
            recent.push(LogLine {
                sequence: 0,
                keyspace: u64::from(slot % 2),
                slot,
                place: None,
                time_ms: 0,
                level: 2,
                plugin: "a 1.0.0".into(),
                text: "x".repeat(1000),
            });
        }
        let odd = recent.after(1, 0);
        assert!((900..1050).contains(&odd.len()), "{}", odd.len());
        let last = recent.after(1, odd[odd.len() - 3].sequence);
        assert_eq!(Vec::from_iter(last.iter().map(|line| line.slot)), [3997, 3999]);
        assert_eq!(recent.after(1, u64::MAX), odd);
    }
}
