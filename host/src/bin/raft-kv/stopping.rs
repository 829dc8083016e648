//! Ends the process when a signal asks for it, whatever it is doing.
//!
//! A thread of its own waits for signals, so that no stuck thread and no full runtime can keep
//! it from hearing them. The node is asked to stop in an orderly way; if that takes too long,
//! the process ends all the same. Nothing acknowledged is lost by that: the log is on the disk.
//!
//! Hooks for log rotation and certificate renewal send SIGHUP, and systemd does not restart a process that
//! dies of it. So it stops only a node whose terminal was closed.

use std::{
    io::{self, IsTerminal},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use raft_kv::{logging, systemd};
use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGTERM},
    iterator::Signals,
    low_level,
};
use tokio::sync::watch;

use crate::FAILED;

/// For so long the process goes on while nothing is served yet: it may be opening its database.
const STARTING_WITHIN: Duration = Duration::from_millis(500);
/// For so long it goes on with requests under way and threads at work.
const SERVING_WITHIN: Duration = Duration::from_secs(8);
/// Who sends a signal to a process and to its group sends it twice within this.
const SAME_KEYSTROKE: Duration = Duration::from_millis(200);
/// Between two looks at whether it is time.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Knows whether the process was asked to stop.
#[derive(Clone)]
pub struct Stop {
    asked: watch::Receiver<bool>,
    serving: Arc<AtomicBool>,
}

impl Stop {
    /// Begins to listen to SIGHUP, SIGINT and SIGTERM.
    pub fn listen() -> io::Result<Self> {
        let mut signals = Signals::new([SIGHUP, SIGINT, SIGTERM])?;
        let had_terminal = io::stderr().is_terminal();
        let (ask, asked) = watch::channel(false);
        let serving = Arc::new(AtomicBool::new(false));
        let stop = Stop { asked, serving: Arc::clone(&serving) };
        thread::Builder::new().name("signals".to_owned()).spawn(move || {
            if signals.forever().any(|signal| asks_to_stop(signal, had_terminal)) {
                end(signals, &ask, &serving);
            }
        })?;
        Ok(stop)
    }

    /// From now on requests are served, which take their time to end.
    pub fn now_serving(&self) {
        self.serving.store(true, Ordering::Relaxed);
    }

    /// Resolves when the process is asked to stop.
    pub async fn asked(mut self) {
        // The other side lives as long as the process.
        let _ = self.asked.wait_for(|asked| *asked).await;
        // Not on the thread that keeps the deadline: the message may block.
        systemd::stopping();
    }
}

fn asks_to_stop(signal: i32, had_terminal: bool) -> bool {
    // A terminal that was closed no longer answers as one.
    if signal != SIGHUP || (had_terminal && !io::stderr().is_terminal()) {
        return true;
    }
    tracing::info!(
        "SIGHUP is ignored: certificates and users are reloaded when their files change"
    );
    false
}

fn end(mut signals: Signals, ask: &watch::Sender<bool>, serving: &AtomicBool) {
    let asked = Instant::now();
    tracing::info!("stopping");
    ask.send_replace(true);
    loop {
        thread::sleep(LOOK_EVERY);
        let waited = asked.elapsed();
        if signals.pending().any(|signal| signal == SIGINT) && waited >= SAME_KEYSTROKE {
            // It ends as if nobody had listened. An error leaves the deadlines below.
            let _ = low_level::emulate_default_handler(SIGINT);
        }
        if !serving.load(Ordering::Relaxed) {
            if waited >= STARTING_WITHIN {
                tracing::info!("stopped before it served");
                logging::flush();
                low_level::exit(0);
            }
        } else if waited >= SERVING_WITHIN {
            logging::last_words(&format!(
                "raft-kv: not everything came to its end within {SERVING_WITHIN:?}; stopping at \
                 once: nothing acknowledged is lost"
            ));
            low_level::exit(FAILED.into());
        }
    }
}
