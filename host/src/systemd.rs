//! Tells systemd the node's state, if systemd started it with `Type=notify`.
//!
//! `READY=1` means that the node has done all that it can do alone: it serves, or it listens and waits
//! for other nodes. If it meant `/readyz`, starting the nodes of a new cluster one after the other would
//! block at the first, and systemd would kill nodes for waiting. `STATUS` says which of the two it is.

use std::{
    pin::pin,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use sd_notify::NotifyState;
use tokio::time::timeout;

/// How long a node waits for others before it reports that, and between two looks at the reason. A
/// running cluster answers sooner, so its refusal of a new node still fails `systemctl start`.
const PATIENCE: Duration = Duration::from_secs(2);

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Reports that the start is complete, with the node's readiness as in `/readyz`.
pub(crate) fn started(readiness: &Result<(), String>) {
    if IS_STOPPING.load(Relaxed) {
        return;
    }
    let status = match readiness {
        Ok(()) => "serving".to_owned(),
        // A line feed would begin another assignment, and the reason may quote a peer.
        Err(reason) => format!("not ready: {}", reason.replace(char::is_control, " ")),
    };
    notify(&[NotifyState::Ready, NotifyState::Status(&status)]);
}

/// Reports that the node has begun to stop.
pub fn stopping() {
    IS_STOPPING.store(true, Relaxed);
    notify(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

/// Awaits other nodes. If that takes a while, it reports the start as complete, with the `reason`.
pub(crate) async fn waiting<T>(reason: impl Fn() -> String, others: impl Future<Output = T>) -> T {
    let mut others = pin!(others);
    let mut reported = Ok(());
    loop {
        if let Ok(outcome) = timeout(PATIENCE, &mut others).await {
            return outcome;
        }
        let now = Err(reason());
        if now != reported {
            started(&now);
            reported = now;
        }
    }
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!("cannot notify systemd at NOTIFY_SOCKET: {error}");
    }
}
