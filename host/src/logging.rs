//! Non-blocking logging to stderr.
//!
//! Log lines go into a bounded queue, and one thread writes them. A stalled or closed stderr
//! therefore blocks and fails nothing: lines are dropped and counted when the queue is full or the
//! write fails. Only process exit and panics wait for the queue, briefly.

mod filter;
mod format;
mod levels;

use std::{
    io::{self, ErrorKind, Write},
    panic::PanicHookInfo,
    sync::LazyLock,
    thread,
    time::Duration,
};

use parking_lot::{Condvar, Mutex};
use prometheus::{IntCounter, register_int_counter};
use tracing::Level;

pub use filter::{InvalidFilter, LogFilter};
use format::unfiltered_line;
pub use format::{EscapedFields, LogFormat, subscribe};
pub use levels::{Levels, levels, override_levels};

const QUEUE_BYTES: usize = 1 << 20;
/// Flush timeout at process exit.
const LAST_WORDS_WITHIN: Duration = Duration::from_millis(500);
/// Flush timeout after a panic, whose message may be the last output of the process.
const PANIC_WITHIN: Duration = Duration::from_millis(50);
/// Retry interval for a stderr that another process has made non-blocking.
const PAUSE: Duration = Duration::from_millis(10);

static QUEUE: Queue = Queue::new();

static DROPPED: LazyLock<IntCounter> = LazyLock::new(|| {
    let help = "Log lines dropped because stderr did not take them";
    register_int_counter!("raftkv_log_lines_dropped_total", help)
        .expect("the name is valid and used once")
});

/// Starts the writer thread, and routes panics and `raft-lite`'s abort messages through it. Call it
/// once, before anything is logged.
///
/// # Errors
/// If the thread can not be started.
pub fn start() -> io::Result<()> {
    // Export the counter before the first line is dropped.
    LazyLock::force(&DROPPED);
    thread::Builder::new().name("log".to_owned()).spawn(|| QUEUE.write_to(io::stderr()))?;
    std::panic::set_hook(Box::new(report_panic));
    raft_lite::on_abort(last_words);
    Ok(())
}

/// Logs the reason for exiting as the final line, and flushes with a short timeout.
pub fn last_words(line: &str) {
    QUEUE.push_always(unfiltered_line(Level::ERROR, line).as_bytes());
    flush();
}

/// Ends the process at once, as a crash would, and says why.
pub fn abort(line: &str) -> ! {
    last_words(line);
    std::process::abort()
}

/// Waits until the queued lines are written, with a short timeout.
pub fn flush() {
    QUEUE.flush(LAST_WORDS_WITHIN);
}

fn report_panic(panic: &PanicHookInfo<'_>) {
    let thread = thread::current();
    let name = thread.name().unwrap_or("without a name");
    let message = panic.payload_as_str().unwrap_or("no message");
    let place = panic.location().map(ToString::to_string).unwrap_or_default();
    // Captured only if RUST_BACKTRACE asks for it.
    let trace = std::backtrace::Backtrace::capture();
    match trace.status() {
        std::backtrace::BacktraceStatus::Captured => {
            tracing::error!("thread {name} panicked at {place}: {message}\n{trace}");
        }
        _ => tracing::error!("thread {name} panicked at {place}: {message}"),
    }
    QUEUE.flush(PANIC_WITHIN);
}

/// Takes one line with each write, and never fails or waits.
#[derive(Clone, Copy, Debug)]
pub struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if !QUEUE.push(line) {
            DROPPED.inc();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Lines waiting for the writer thread.
struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    waiting: Vec<u8>,
    /// Dropped lines that the log has not reported yet.
    dropped: u64,
    /// Whether the writer thread is writing a batch.
    writing: bool,
}

impl Queue {
    const fn new() -> Self {
        let state = State { waiting: Vec::new(), dropped: 0, writing: false };
        Queue { state: Mutex::new(state), changed: Condvar::new() }
    }

    /// Enqueues a line. Returns false if the queue is full.
    fn push(&self, line: &[u8]) -> bool {
        let mut state = self.state.lock();
        let has_room = state.waiting.len() + line.len() <= QUEUE_BYTES;
        match has_room {
            true => state.append(line),
            false => state.dropped += 1,
        }
        drop(state);
        self.changed.notify_all();
        has_room
    }

    /// Enqueues a line even if the queue is full.
    fn push_always(&self, line: &[u8]) {
        self.state.lock().append(line);
        self.changed.notify_all();
    }

    /// Waits up to `limit` until all queued lines are written.
    fn flush(&self, limit: Duration) {
        let mut state = self.state.lock();
        let is_busy = |state: &mut State| state.writing || !state.waiting.is_empty();
        self.changed.wait_while_for(&mut state, is_busy, limit);
    }

    /// The writer thread's loop. It never returns.
    fn write_to(&self, mut output: impl Write) {
        let mut lines = Vec::new();
        loop {
            let mut state = self.state.lock();
            state.writing = false;
            self.changed.notify_all();
            let is_idle = |state: &mut State| state.waiting.is_empty();
            self.changed.wait_while(&mut state, is_idle);
            lines.clear();
            std::mem::swap(&mut lines, &mut state.waiting);
            let dropped = std::mem::take(&mut state.dropped);
            state.writing = true;
            drop(state);
            let logged_bytes = lines.len();
            if dropped > 0 {
                let told = format!(
                    "raft-kv: {dropped} log lines were dropped here: stderr did not take them"
                );
                lines.extend_from_slice(unfiltered_line(Level::WARN, &told).as_bytes());
            }
            let written = write_all(&mut output, &lines);
            if written < lines.len() {
                let lost = count_lines(lines.get(written..logged_bytes).unwrap_or_default());
                DROPPED.inc_by(lost);
                self.state.lock().dropped += dropped + lost;
            }
        }
    }
}

impl State {
    fn append(&mut self, line: &[u8]) {
        self.waiting.extend_from_slice(line);
    }
}

/// The lines that end in these bytes. An indented one continues the one before it.
fn count_lines(bytes: &[u8]) -> u64 {
    let ends_line = |at: &usize| bytes[*at] == b'\n' && bytes.get(at + 1) != Some(&b' ');
    (0..bytes.len()).filter(ends_line).count() as u64
}

/// Writes as much as the output takes, and returns the number of those bytes.
fn write_all(output: &mut impl Write, bytes: &[u8]) -> usize {
    let mut written = 0;
    while written < bytes.len() {
        match output.write(&bytes[written..]) {
            Ok(0) => break,
            Ok(more) => written += more,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => thread::sleep(PAUSE),
            Err(_) => break,
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        mpsc::{Receiver, Sender, channel},
    };

    use super::*;

    /// A writer that blocks until released, and forwards the bytes to the test.
    struct Gate {
        let_in: Receiver<()>,
        written: Sender<Vec<u8>>,
    }

    impl Write for Gate {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.let_in.recv().map_err(|_| ErrorKind::BrokenPipe)?;
            let _ = self.written.send(bytes.to_vec());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn an_output_that_stands_still_costs_lines_and_no_time() {
        let queue = Arc::new(Queue::new());
        let ((open, let_in), (written, output)) = (channel(), channel());
        let writer = Arc::clone(&queue);
        thread::spawn(move || writer.write_to(Gate { let_in, written }));
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        let taken = (0..5000).filter(|_| queue.push(&line)).count();
        // The batch that the thread took before it blocked has left the queue.
        assert!((1024..=2048).contains(&taken), "{taken}");
        queue.flush(Duration::from_millis(1));
        queue.push_always(b"last words\n");
        open.send(()).unwrap();
        open.send(()).unwrap();
        queue.flush(Duration::from_secs(20));
        let text = String::from_utf8(output.try_iter().flatten().collect()).unwrap();
        assert_eq!(text.matches("xxx\n").count(), taken);
        // A thread that first runs when the queue is full reports the drops in two parts.
        let notes = text.lines().filter_map(|line| line.strip_prefix("raft-kv: ")?.split_once(' '));
        let dropped: usize = notes.map(|(count, _)| count.parse::<usize>().unwrap()).sum();
        assert_eq!(dropped, 5000 - taken);
        assert!(text.contains("last words\n"));
        // The gate may let one more write in. After that each fails, and its line is counted.
        drop(open);
        let dropped_after_one_more = || {
            assert!(queue.push(b"one line\n    in two parts\n"));
            queue.flush(Duration::from_secs(20));
            queue.state.lock().dropped
        };
        let before = dropped_after_one_more();
        assert_eq!([dropped_after_one_more(), dropped_after_one_more()], [before + 1, before + 2]);
    }
}
