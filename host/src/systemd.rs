//! Tells systemd the node's state, if systemd started it with `Type=notify`.
//!
//! `READY=1` means that the node has done all that it can do alone: it serves, or it listens and waits
//! for other nodes. If it meant `/readyz`, starting the nodes of a new cluster one after the other would
//! block at the first, and systemd would kill nodes for waiting. `STATUS` says which of the two it is.

use std::{pin::pin, time::Duration};

use parking_lot::Mutex;
use sd_notify::NotifyState;
use tokio::time::timeout;

/// How long a node waits for others before it reports that, and between two looks at the reason. A
/// running cluster answers sooner, so its refusal of a new node still fails `systemctl start`.
const PATIENCE: Duration = Duration::from_secs(2);

const STOPPING: &str = "stopping";

/// The last status. It is locked while one is sent, so none overtakes [`STOPPING`].
static REPORTED: Mutex<String> = Mutex::new(String::new());

/// Reports that the start is complete, with the node's readiness as in `/readyz`, if that has changed.
pub(crate) fn started(readiness: &Result<(), String>) {
    let status = match readiness {
        Ok(()) => "serving".to_owned(),
        // A line feed would begin another assignment, and the reason may quote a peer.
        Err(reason) => format!("not ready: {}", reason.replace(char::is_control, " ")),
    };
    let mut reported = REPORTED.lock();
    if *reported != status && *reported != STOPPING {
        notify(&[NotifyState::Ready, NotifyState::Status(&status)]);
        *reported = status;
    }
}

/// Reports that the node has begun to stop.
pub fn stopping() {
    let mut reported = REPORTED.lock();
    STOPPING.clone_into(&mut reported);
    notify(&[NotifyState::Stopping, NotifyState::Status(STOPPING)]);
}

/// Awaits other nodes. If that takes a while, it reports the start as complete, with the `reason`.
pub(crate) async fn waiting<T>(reason: impl Fn() -> String, others: impl Future<Output = T>) -> T {
    let mut others = pin!(others);
    let mut has_reported = false;
    loop {
        if let Ok(outcome) = timeout(PATIENCE, &mut others).await {
            if has_reported {
                started(&Err("the node is starting".to_owned()));
            }
            return outcome;
        }
        started(&Err(reason()));
        has_reported = true;
    }
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!("cannot notify systemd at NOTIFY_SOCKET: {error}");
    }
}
