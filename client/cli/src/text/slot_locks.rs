//! The locks of transactions as text.

use raft_kv_client::SlotLock;
use raft_kv_text::escape;

use super::{table, time};

/// A table with a row for each lock.
pub fn list(locks: &[SlotLock]) -> String {
    if locks.is_empty() {
        return "no slot is locked\n".to_owned();
    }
    let header = ["KEYSPACE", "SHARD", "SLOT", "AGE", "TRANSACTION", "QUEUED", "WAITS FOR"];
    let mut rows = vec![header.map(String::from)];
    rows.extend(locks.iter().map(|lock| {
        [
            lock.keyspace.clone(),
            lock.shard_id.clone(),
            lock.slot.to_string(),
            age(lock),
            lock.transaction.clone(),
            lock.waiting.to_string(),
            lock.waits_for.clone(),
        ]
    }));
    table(&rows)
}

/// The part of `status` on a lock that is held for too long.
pub fn oldest(lock: &SlotLock) -> String {
    let SlotLock { keyspace, slot, waits_for, .. } = lock;
    format!(
        "\nslot {slot} of {keyspace} has been locked for {}, and waits for {}\n  `shard locks` lists all locks\n",
        age(lock),
        escape(waits_for)
    )
}

fn age(lock: &SlotLock) -> String {
    if lock.age_ms < 1000 { format!("{}ms", lock.age_ms) } else { time(lock.age_ms / 1000) }
}
