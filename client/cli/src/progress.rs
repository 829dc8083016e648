//! A spinner on stderr for commands that take longer than a second.
//!
//! It is drawn only if stderr is a terminal. It is removed before the first output, which may
//! reach the same terminal directly or through a pipe; it stays while output goes to a file.

use std::{
    convert::Infallible,
    fs::File,
    io::{self, Write},
    os::fd::AsFd,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use raft_kv_client::Error;
use raft_kv_text::{escape, to_stderr};
use tokio::time::sleep;

/// Commands that finish sooner show nothing.
const DELAY: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(100);
/// The least time between two warnings of an outage.
const REMINDED_AFTER: Duration = Duration::from_secs(10);

/// The spinner. Clones share it.
#[derive(Clone)]
pub struct Progress(ProgressBar);

impl Progress {
    pub fn hidden() -> Self {
        let style = ProgressStyle::with_template("{spinner} {elapsed} {wide_msg}");
        let style = style.expect("the template is valid");
        Self(ProgressBar::hidden().with_style(style).with_message("waiting for the cluster"))
    }

    /// Shows the spinner after the delay, and turns it until this future is dropped.
    pub async fn animate(&self) -> Infallible {
        self.0.reset_elapsed();
        sleep(DELAY).await;
        if !self.0.is_finished() {
            // This target draws nothing unless stderr is a terminal.
            self.0.set_draw_target(ProgressDrawTarget::stderr());
        }
        while !self.0.is_finished() && !self.0.is_hidden() {
            self.0.tick();
            sleep(TICK).await;
        }
        std::future::pending().await
    }

    /// Says what the command is doing.
    pub fn say(&self, message: String) {
        if !self.0.is_finished() {
            self.0.set_message(escape(&message).into_owned());
        }
    }

    /// Writes a warning to stderr, on a line of its own.
    pub fn warn(&self, message: &str) {
        self.0.suspend(|| to_stderr(&format_args!("warning: {}", escape(message))));
    }

    /// Writes a fact to stderr, on a line of its own.
    pub fn note(&self, message: &str) {
        self.0.suspend(|| to_stderr(&escape(message)));
    }

    /// A function that warns of the failures which a command outlasts.
    pub fn retry_warner(&self) -> impl Fn(&Error) + use<> {
        let (progress, warned) = (self.clone(), Mutex::new(None::<Instant>));
        move |error| {
            let mut warned = warned.lock().unwrap_or_else(PoisonError::into_inner);
            if warned.is_none_or(|at| at.elapsed() >= REMINDED_AFTER) {
                *warned = Some(Instant::now());
                progress.warn(&format!("retrying after a failure: {error}"));
            }
        }
    }

    /// Asks on stderr, and reads a line from stdin. Anything but a yes is a no.
    pub fn confirm(&self, question: &str) -> bool {
        let mut answer = String::new();
        let asked = self.0.suspend(|| {
            io::stderr().write_all(question.as_bytes())?;
            io::stdin().read_line(&mut answer)
        });
        asked.is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
    }

    /// Removes the spinner for good.
    pub fn clear(&self) {
        if !self.0.is_finished() {
            self.0.finish_and_clear();
        }
    }

    /// Stdout, which removes the spinner when their output could mix.
    pub fn stdout(&self) -> Stdout {
        Stdout { out: io::stdout().lock(), to_clear: stdout_file().is_none().then(|| self.clone()) }
    }
}

/// See [`Progress::stdout`].
pub struct Stdout {
    out: io::StdoutLock<'static>,
    to_clear: Option<Progress>,
}

/// The regular file that stdout goes to.
fn stdout_file() -> Option<File> {
    let file = io::stdout().as_fd().try_clone_to_owned().map(File::from).ok();
    file.filter(|file| file.metadata().is_ok_and(|metadata| metadata.is_file()))
}

/// Waits until a file has the output on its disk. Network file systems report a full disk only then.
pub fn sync_stdout() -> io::Result<()> {
    match stdout_file().as_ref().map_or(Ok(()), File::sync_data) {
        // The file system cannot sync.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        synced => synced,
    }
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(progress) = self.to_clear.take() {
            progress.clear();
        }
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
