//! Plugin output in the node's log, rate-limited and labelled with the plugin.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use raft_kv_common::bounds::Bound;

use super::backtrace::Backtrace;
use super::error::{FailureKind, PluginFailure};
use super::limits::MAX_LOG_LINE_BYTES;
use super::module::PluginModule;
use super::recent::{LogLine, RecentLines};
use super::sections::{custom_section, has_named_timers};
use super::state::{Call, Entry, Job};
use super::subject::{LogSubject, split_call, without_visitor};
use super::tap::is_fault;

thread_local! {
    static IS_MUTED: Cell<bool> = const { Cell::new(false) };
    /// The lines that wait for the result of their call.
    static DEFERRED: RefCell<Option<Vec<Written>>> = const { RefCell::new(None) };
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

/// Whether this thread is within [`without_log`].
pub(super) fn is_muted() -> bool {
    IS_MUTED.get()
}

impl PluginModule {
    /// Logs the backtrace of a call as if it had come with the line of its failure. Nothing is logged if that
    /// line is gone or was dropped, so the limit on lines holds for backtraces too.
    pub fn log_backtrace(&self, call: &Call, failure: &PluginFailure, backtrace: &Backtrace) {
        let (log, fault) = (self.log(), fault_line(failure, Some(call)));
        let is_its_line = |line: &LogLine| {
            (line.keyspace, line.slot) == (call.environment.keyspace, call.relative_slot())
                && line.place.is_none_or(|place| place == (call.index, call.position))
                && (&line.plugin, &line.text) == (&log.plugin, &fault)
        };
        if let Some(mut text) = backtrace.log_line()
            && let Some((line, subject)) = log.recent.last_failure(is_its_line)
        {
            text.truncate(text.floor_char_boundary(MAX_LOG_LINE_BYTES));
            log.emit(Written::OfCall(LogLine { text, ..line }, Box::new(subject)));
        }
    }

    /// Writes the lines that `work` has this module log only if its result `is_news`.
    #[doc(hidden)]
    pub fn log_if<T>(&self, work: impl FnOnce() -> T, is_news: impl FnOnce(&T) -> bool) -> T {
        struct Reset;
        impl Drop for Reset {
            fn drop(&mut self) {
                DEFERRED.set(None);
            }
        }
        let _reset = Reset;
        DEFERRED.set(Some(Vec::new()));
        let result = work();
        let lines = DEFERRED.take().filter(|_| is_news(&result));
        lines.into_iter().flatten().for_each(|line| self.log().emit(line));
        result
    }
}

/// A line that has passed the rate limit.
enum Written {
    OfCall(LogLine, Box<LogSubject>),
    /// Its level and text. It belongs to no keyspace, and stays in the node's own log.
    Outside(u32, String),
}

/// The log of all instances of one module.
pub(super) struct PluginLog {
    /// The plugin's name and version.
    plugin: Arc<str>,
    lines_per_second: u32,
    /// Real time, because no result depends on it.
    lines: Mutex<Lines>,
    recent: Arc<RecentLines>,
    pub(super) has_objects: bool,
    /// Whether one wake may run the timers of several objects, as with an older SDK.
    pub(super) batches_timers: bool,
}

/// Lines within one second.
#[derive(Default)]
struct Lines {
    since: Option<Instant>,
    /// Of ordinary lines, and of failures, which those must not crowd out.
    counts: [u32; 2],
}

impl PluginLog {
    pub(super) fn new(
        plugin: Arc<str>,
        module: &[u8],
        lines_per_second: u32,
        recent: Arc<RecentLines>,
    ) -> Self {
        let has_objects = custom_section(module, "raftkv.interface").is_some();
        let (batches_timers, lines) = (!has_named_timers(module), Mutex::default());
        PluginLog { plugin, lines_per_second, lines, recent, has_objects, batches_timers }
    }

    /// Writes a line, unless there were too many.
    pub(super) fn write(&self, level: u32, call: Option<(&Job, &Call)>, line: &str) {
        self.record(level, call, line, false);
    }

    fn record(&self, level: u32, call: Option<(&Job, &Call)>, line: &str, is_failure: bool) {
        if IS_MUTED.get() {
            return;
        }
        let place = self.count(is_failure);
        if place > self.lines_per_second {
            return;
        }
        let written = match call {
            Some((job, call)) => {
                let subject = LogSubject { is_failure, ..self.subject(job, call) };
                Written::OfCall(self.line(level, job.entry, call, line), Box::new(subject))
            }
            None => Written::Outside(level, line.to_owned()),
        };
        DEFERRED.with_borrow_mut(|deferred| match deferred {
            Some(lines) => lines.push(written),
            None => self.emit(written),
        });
        if place == self.lines_per_second {
            let plugin = &*self.plugin;
            Bound::PluginLog.reached();
            let line = "the plugin logs too much: its lines are dropped for the rest of this second \
                        (plugin-log)";
            tracing::warn!(target: "plugin", plugin, "{line}");
            // Each replica has a limit of its own.
            if let Some((_, call)) = call {
                let subject = LogSubject { is_failure, is_of_all: true, ..LogSubject::default() };
                self.recent.push(self.line(1, Entry::Query, call, line), subject);
            }
        }
    }

    fn emit(&self, written: Written) {
        let (level, slot, line) = match &written {
            Written::OfCall(line, _) => (line.level, Some(line.slot), &line.text),
            Written::Outside(level, text) => (*level, None, text),
        };
        let plugin = &*self.plugin;
        match level {
            0 => tracing::error!(target: "plugin", plugin, slot, "{line}"),
            1 => tracing::warn!(target: "plugin", plugin, slot, "{line}"),
            2 => tracing::info!(target: "plugin", plugin, slot, "{line}"),
            _ => tracing::debug!(target: "plugin", plugin, slot, "{line}"),
        }
        if let Written::OfCall(line, subject) = written {
            self.recent.push(line, *subject);
        }
    }

    fn subject(&self, job: &Job, call: &Call) -> LogSubject {
        let origin = job.origin.as_ref().map_or(&[][..], |(origin, _)| &origin[..]);
        self.callee(job, call).caused_by(origin, &job.token)
    }

    fn callee(&self, job: &Job, call: &Call) -> LogSubject {
        if let Some(stored) = job.inline_run.subject(job.results.len()).or(job.stored_call()) {
            return stored.clone();
        }
        if call.is_wake || !matches!(job.entry, Entry::Apply | Entry::Query) {
            return LogSubject::default();
        }
        let named = self.has_objects.then(|| split_call(without_visitor(&call.payload))).flatten();
        let method = named.map_or("", |(method, _)| method);
        LogSubject::new(call.key.as_deref().unwrap_or_default(), method.as_bytes())
    }

    fn line(&self, level: u32, entry: Entry, call: &Call, text: &str) -> LogLine {
        LogLine {
            sequence: 0,
            keyspace: call.environment.keyspace,
            slot: call.relative_slot(),
            place: (entry != Entry::Query).then_some((call.index, call.position)),
            time_ms: call.time_ms,
            level,
            plugin: Arc::clone(&self.plugin),
            text: text.to_owned(),
        }
    }

    /// Warns of an object's error if it is the plugin's fault, or a timer's, which has no caller to tell.
    pub(super) fn refusal(&self, failure: &PluginFailure, job: &Job, call: &Call) {
        let is_of_timer = call.is_wake && job.stored_call().is_some();
        if is_fault(failure, is_of_timer) {
            self.fault(failure, Some((job, call)));
        }
    }

    /// Most runs fail as their authors intend, so this is no warning.
    #[cold]
    pub(super) fn failed_run(&self, error: &str, call: Option<(&Job, &Call)>) {
        let line = format!("the run failed: {error}");
        self.record(2, call, &line[..line.floor_char_boundary(MAX_LOG_LINE_BYTES)], true);
    }

    /// Warns of a panic, a trap or an exceeded limit, as one of the plugin's lines.
    #[cold]
    pub(super) fn fault(&self, failure: &PluginFailure, call: Option<(&Job, &Call)>) {
        self.record(1, call, &fault_line(failure, call.map(|(_, call)| call)), true);
    }

    /// Counts a line, and returns its 1-based number within the current second.
    fn count(&self, is_failure: bool) -> u32 {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if lines.since.is_none_or(|since| now - since >= Duration::from_secs(1)) {
            *lines = Lines { since: Some(now), counts: [0; 2] };
        }
        let count = &mut lines.counts[usize::from(is_failure)];
        *count = count.saturating_add(1);
        *count
    }
}

fn fault_line(failure: &PluginFailure, call: Option<&Call>) -> String {
    let key =
        call.and_then(|call| call.key.as_deref().filter(|key| !call.is_wake && !key.is_empty()));
    let key = key.map(|key| format!(" (key \"{}\")", key[..key.len().min(64)].escape_ascii()));
    let mut line = match failure.kind {
        FailureKind::Failed => format!("a call of the plugin failed: {}", failure.message),
        _ => format!("a call of the plugin failed: {failure}"),
    };
    // The panic of an object's method names its key.
    line.extend(key.filter(|_| !failure.message.starts_with("key \"")));
    line.truncate(line.floor_char_boundary(MAX_LOG_LINE_BYTES));
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_all_instances_are_counted_together() {
        let log = Arc::new(PluginLog::new("test 0.1.0".into(), &[], 100, Arc::default()));
        let other = Arc::clone(&log);
        assert_eq!([log.count(false), other.count(false), log.count(false)], [1, 2, 3]);
        assert_eq!(log.count(true), 1, "failures have a limit of their own");
        log.lines.lock().unwrap().since = Instant::now().checked_sub(Duration::from_secs(1));
        assert_eq!(other.count(false), 1, "another second");
    }
}
