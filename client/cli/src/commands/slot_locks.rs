//! The locks of transactions, in `shard locks` and `status`.

use std::io::Write;

use raft_kv_client::SlotLock;

use super::Session;
use crate::{Failure, json, text};

/// `status` names a lock of this age. By then, recovery has normally released that of a dead coordinator.
const OLD_MS: u64 = 2000;

impl<W: Write> Session<'_, W> {
    pub(super) async fn slot_locks(self) -> Result<(), Failure> {
        let list = self.admin().await?.slot_locks(self.keyspace.as_deref()).await?;
        if !list.missing_nodes.is_empty() {
            let nodes = list.missing_nodes.join(", ");
            self.warn(&format!("no answer from {nodes}: any shards led there are not shown"));
        }
        if list.omitted > 0 {
            self.warn(&format!("{} younger locks are not shown", list.omitted));
        }
        self.print(&text::slot_locks::list(&list.locks), list.locks.iter().map(json::of))
    }

    /// The cluster's oldest lock, if it is held for too long.
    pub(super) async fn old_lock(&self) -> Option<SlotLock> {
        let list = async { self.admin().await?.slot_locks(None).await }.await;
        let list = list.inspect_err(|error| self.warn(&format!("locks are not shown: {error}")));
        list.ok()?.locks.into_iter().next().filter(|lock| lock.age_ms >= OLD_MS)
    }
}
