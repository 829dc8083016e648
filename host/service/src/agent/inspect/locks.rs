//! Lists the slots that transactions have locked, as the shards' leaders know them.

use std::cmp::Reverse;

use bytes::Bytes;
use prost::Message;
use raft_kv_engine::Mark;
use raft_kv_proto::v1::{LocksOrder, SlotLock, SlotLocksResponse};
use raft_kv_storage::Slot;

use crate::{part::part, routing::ShardRoute};

/// The most locks in a list.
const MAX_LISTED: usize = 1000;

part! {
    /// The locks of the shards that this node leads.
    pub(crate) struct Locks {
        uses raft, machine, routing, gate;
    }
}

impl Locks {
    pub(in crate::agent) fn locks_here(&self, LocksOrder { keyspace }: &LocksOrder) -> Bytes {
        let (table, mut locks) = (self.routing.table(), Vec::new());
        for route in table.shards() {
            let Ok(space) = table.keyspace(route.keyspace) else { continue };
            if !keyspace.is_empty() && *space.name != **keyspace {
                continue;
            }
            for (mark, age_ms) in self.own_locks(route) {
                let (slot, attempt) = (Slot(mark.lock.id.slot), mark.lock.attempt);
                let home = table.holder(route.keyspace, Slot(attempt.home)).ok();
                let mut lock = SlotLock::default();
                (lock.keyspace, lock.shard_id) = (space.name.to_string(), route.name.to_string());
                (lock.slot, lock.age_ms) = (slot.0 - space.keyspace.first.0, age_ms);
                lock.transaction = format!("{:016x}", attempt.id);
                lock.deciding_shard = home.map(|home| home.name.to_string()).unwrap_or_default();
                lock.waits_for = match home {
                    Some(home) => self.awaited_from(home),
                    None => format!(
                        "a shard for slot {}, whose own was deleted: run `shard create`",
                        space.keyspace.relative(Slot(attempt.home))
                    ),
                };
                lock.waiting = self.gate.waiting_at(route.group, slot) as u32;
                locks.push(lock);
            }
        }
        oldest_locks(locks).encode_to_vec().into()
    }

    /// The locks of a shard, if this node leads it, and their ages in milliseconds.
    pub(crate) fn own_locks(&self, route: &ShardRoute) -> Vec<(Mark, u64)> {
        let shard = self.machine.shard(route.group).filter(|shard| !shard.locks().is_empty());
        let Some(shard) = shard.filter(|_| self.raft.leads(route.group)) else { return Vec::new() };
        let behind_ms = self.raft.time_behind(route.group).as_millis() as u64;
        let now_ms = self.routing.unix_ms().saturating_sub(behind_ms);
        // The mark is younger than its lock after a restart, and the shard's time can be set back.
        let with_age = |mark: Mark| {
            let seen_ms = mark.since.elapsed().as_millis() as u64;
            let age_ms = now_ms.saturating_sub(mark.lock.time_ms).max(seen_ms);
            (mark, age_ms)
        };
        shard.locks().all().into_iter().map(with_age).collect()
    }

    fn awaited_from(&self, home: &ShardRoute) -> String {
        let (name, lost) = (&home.name, self.routing.lost_majority(home.group));
        if !lost.is_empty() || self.routing.is_leaderless(home) {
            format!("a leader of {name}{lost}")
        } else if self.machine.shard(home.group).is_some_and(|shard| shard.record().is_frozen()) {
            format!("the end of the operation that has frozen {name}")
        } else {
            format!("the decision of {name}")
        }
    }
}

/// The oldest of these locks, as many as a list may have.
pub(crate) fn oldest_locks(mut locks: Vec<SlotLock>) -> SlotLocksResponse {
    let mut list = SlotLocksResponse::default();
    list.omitted = locks.len().saturating_sub(MAX_LISTED) as u64;
    locks.sort_by_key(|lock| Reverse(lock.age_ms));
    locks.truncate(MAX_LISTED);
    list.locks = locks;
    list
}
