//! Lines on stderr that say what a slow step waits for.

use std::{
    io::{self, IsTerminal},
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_client::{Admin, OperationState};
use raft_kv_text::{escape, to_stderr};

use super::output::is_json;

/// A step that ends sooner shows nothing.
const DELAY: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(4);

/// A step. It ends when this is dropped.
pub(super) struct Waiting {
    /// The state of its operation; `None` after its end.
    detail: Arc<Mutex<Option<String>>>,
    _end: mpsc::Sender<()>,
}

impl Waiting {
    pub(super) fn on(subject: &'static str) -> Self {
        let (detail, began) = (Arc::new(Mutex::new(Some(String::new()))), Instant::now());
        let (_end, ended) = mpsc::channel();
        let waiting = Waiting { detail: Arc::clone(&detail), _end };
        let show = move || {
            let mut pause = DELAY;
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
                && let Some(detail) = &*detail.lock()
            {
                let seconds = began.elapsed().as_secs();
                to_stderr(&format_args!("waiting for {subject} ({seconds} s){}", escape(detail)));
                pause = INTERVAL;
            }
        };
        // A program that reads JSON expects only the error on stderr.
        if !is_json() || io::stderr().is_terminal() {
            // The step does not need the thread.
            _ = thread::Builder::new().spawn(show);
        }
        waiting
    }

    /// Adds the step's progress.
    pub(super) fn tell(&self, progress: &str) {
        *self.detail.lock() = Some(format!(": {progress}"));
    }

    /// Adds the state of the operations that `admin` waits for.
    pub(super) fn following(&self, admin: Admin) -> Admin {
        let detail = Arc::clone(&self.detail);
        admin.on_progress(move |operation| {
            if let (OperationState::Running, Some(detail)) = (&operation.state, &mut *detail.lock())
            {
                let state =
                    if operation.message.is_empty() { &operation.step } else { &operation.message };
                *detail = format!(": operation {}: {state}", operation.id);
            }
        })
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        *self.detail.lock() = None;
    }
}
