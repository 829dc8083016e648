//! Shuts the process down on a signal, in any state.
//!
//! A dedicated thread waits for signals, so a stuck thread or a saturated runtime cannot block
//! them. The node is asked to stop gracefully; after a timeout the process exits anyway. No
//! acknowledged write is lost, because the log is on disk.
//!
//! Hooks for log rotation and certificate renewal send SIGHUP, and systemd does not restart a
//! process that dies of it. So it stops only a node whose terminal was closed.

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

/// Grace period before the node serves: it may be opening its database.
const STARTING_WITHIN: Duration = Duration::from_millis(500);
/// Grace period of a serving node, for in-flight requests and busy threads.
const SERVING_WITHIN: Duration = Duration::from_secs(8);
/// A signal sent to both the process and its group arrives twice within this window.
const SAME_KEYSTROKE: Duration = Duration::from_millis(200);
/// Polling interval during the grace period.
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

    /// Switches to the longer grace period of a serving node.
    pub fn now_serving(&self) {
        self.serving.store(true, Ordering::Relaxed);
    }

    /// Resolves when the process is asked to stop.
    pub async fn asked(mut self) {
        // The sender lives as long as the process.
        let _ = self.asked.wait_for(|asked| *asked).await;
        // Not on the thread that keeps the deadline: the message may block.
        systemd::stopping();
    }
}

fn asks_to_stop(signal: i32, had_terminal: bool) -> bool {
    // `is_terminal` is false once the terminal is closed.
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
            // Exit as if no handler were installed. On an error, the deadlines below apply.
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
