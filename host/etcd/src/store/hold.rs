//! Keeps the history that a long read needs from being swept.

use std::time::{Duration, Instant};

use raft_kv_plugin_etcd::protocol::jobs::Hold;
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};
use tonic::Status;

use super::{Effect, Store};

/// A compaction removes nothing for 10 s, and a hold lasts for 20 s.
const FIRST_AFTER: Duration = Duration::from_secs(2);
const RENEWED_AFTER: Duration = Duration::from_secs(5);
const LONGEST: Duration = Duration::from_secs(3600);

/// Renews a hold until it is dropped.
pub(crate) struct Held(JoinHandle<()>);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Store {
    /// Holds the history from a revision that was just read. A short read causes no command.
    pub fn hold(&self, revision: i64) -> Held {
        let store = self.clone();
        Held(tokio::spawn(async move {
            let renewing = async {
                sleep(FIRST_AFTER).await;
                while store.has_calls() {
                    // If a hold is lost, the read fails as compacted.
                    let _ = store.send_hold(revision).await;
                    sleep(RENEWED_AFTER).await;
                }
            };
            let _ = timeout(LONGEST, renewing).await;
        }))
    }

    /// Many reads share a command.
    async fn send_hold(&self, revision: i64) -> Result<(), Status> {
        let mut last = self.tenant.long_work.held.lock().await;
        if last.is_some_and(|(held, sent)| held <= revision && sent.elapsed() < RENEWED_AFTER) {
            return Ok(());
        }
        let sent = Instant::now();
        let mut hold = Hold::default();
        hold.revision = revision;
        self.unchecked().apply_call(&hold, Effect::KeepsAlive).await?;
        *last = Some((revision, sent));
        Ok(())
    }
}
