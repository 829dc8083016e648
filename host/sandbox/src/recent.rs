//! The latest log lines of all plugins on a node, for `plugin logs`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use super::subject::LogSubject;

/// The memory that the lines may take together. The oldest go first.
const KEPT_BYTES: usize = 2 << 20;
/// The memory of failures that are older than those lines.
const OLD_FAILURE_BYTES: usize = 512 << 10;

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

type Line = (LogLine, LogSubject);

/// Lines in order, and their memory.
#[derive(Default)]
struct Queue {
    lines: VecDeque<Line>,
    bytes: usize,
}

impl Queue {
    /// Adds a line, and passes on the oldest ones that exceed `most` bytes.
    fn push(&mut self, line: Line, most: usize, mut evict: impl FnMut(Line)) {
        let bytes = |(line, subject): &Line| size_of::<Line>() + line.text.len() + subject.bytes();
        self.bytes += bytes(&line);
        self.lines.push_back(line);
        while self.bytes > most
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= bytes(&oldest);
            evict(oldest);
        }
    }

    fn after(&self, sequence: u64) -> impl Iterator<Item = &Line> {
        self.lines.range(self.lines.partition_point(|(line, _)| line.sequence <= sequence)..)
    }
}

/// The lines that a node keeps.
#[derive(Default)]
pub struct RecentLines(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    old_failures: Queue,
    latest: Queue,
}

impl RecentLines {
    /// Keeps a line, and gives it its sequence number. A query's new line also gets the time.
    pub(super) fn push(&self, mut line: LogLine, subject: LogSubject) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Kept { old_failures, latest } = &mut *kept;
        let last = latest.lines.back();
        if line.place.is_none() && line.sequence == 0 {
            line.time_ms = now.as_millis() as u64;
        }
        line.sequence = last.map_or(now.as_micros() as u64, |(last, _)| last.sequence + 1);
        latest.push((line, subject), KEPT_BYTES, |old| {
            if old.1.is_failure {
                old_failures.push(old, OLD_FAILURE_BYTES, drop);
            }
        });
    }

    /// The latest of the wanted lines that report failures.
    pub(super) fn last_failure(&self, is_wanted: impl Fn(&LogLine) -> bool) -> Option<Line> {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = kept.old_failures.lines.iter().chain(&kept.latest.lines);
        all.rfind(|(line, subject)| subject.is_failure && is_wanted(line)).cloned()
    }

    /// A keyspace's lines after a sequence number, oldest first.
    pub fn after(&self, keyspace: u64, sequence: u64) -> Vec<LogLine> {
        self.select(keyspace, sequence, |_| true).into_iter().map(|(line, _)| line).collect()
    }

    /// The same for some calls, with each line's call.
    pub fn select(
        &self,
        keyspace: u64,
        sequence: u64,
        is_wanted: impl Fn(&LogSubject) -> bool,
    ) -> Vec<(LogLine, LogSubject)> {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // A number from the future is of a run whose clock was ahead.
        let is_future = kept.latest.lines.back().is_some_and(|(last, _)| last.sequence < sequence);
        let sequence = if is_future { 0 } else { sequence };
        let all = kept.old_failures.after(sequence).chain(kept.latest.after(sequence));
        all.filter(|(line, of)| line.keyspace == keyspace && is_wanted(of)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_lines_are_kept_within_the_bound_and_apart_by_keyspace() {
        let recent = RecentLines::default();
        for slot in 0..4000 {
            let line = LogLine {
                sequence: 0,
                keyspace: u64::from(slot % 2),
                slot,
                place: None,
                time_ms: 0,
                level: 2,
                plugin: "a 1.0.0".into(),
                text: "x".repeat(1000),
            };
            let is_failure = slot < 2000 && slot % 2 == 0;
            recent.push(line, LogSubject { is_failure, ..LogSubject::default() });
        }
        let failures = recent.select(0, 0, |subject| subject.is_failure);
        assert!((400..525).contains(&failures.len()), "{}", failures.len());
        assert_eq!(failures.last().unwrap().0.slot, 1998, "other lines do not displace failures");
        let odd = recent.after(1, 0);
        assert_eq!(odd.len(), (KEPT_BYTES / (size_of::<Line>() + 1000)).div_ceil(2));
        let last = recent.after(1, odd[odd.len() - 3].sequence);
        assert_eq!(Vec::from_iter(last.iter().map(|line| line.slot)), [3997, 3999]);
        assert_eq!(recent.after(1, u64::MAX), odd);
    }
}
