//! The locks of transactions, in `shard locks` and `status`.

use raft_kv_client::SlotLock;

use crate::{Printer, Remote, Result, json, text};

/// `status` names a lock of this age. By then, recovery has normally released that of a dead coordinator.
const OLD_MS: u64 = 2000;

pub async fn slot_locks(remote: &Remote, printer: &mut Printer) -> Result {
    let list = remote.admin().await?.slot_locks(remote.keyspace.as_deref()).await?;
    if !list.missing_nodes.is_empty() {
        let nodes = list.missing_nodes.join(", ");
        printer.warn(&format!("no answer from {nodes}: any shards led there are not shown"));
    }
    if list.omitted > 0 {
        printer.warn(&format!("{} younger locks are not shown", list.omitted));
    }
    printer.print(&text::slot_locks::list(&list.locks), list.locks.iter().map(json::of))
}

/// The cluster's oldest lock, if it is held for too long.
pub async fn old_lock(remote: &Remote, printer: &Printer) -> Option<SlotLock> {
    let list = async { remote.admin().await?.slot_locks(None).await }.await;
    let list = list.inspect_err(|error| printer.warn(&format!("locks are not shown: {error}")));
    list.ok()?.locks.into_iter().next().filter(|lock| lock.age_ms >= OLD_MS)
}
