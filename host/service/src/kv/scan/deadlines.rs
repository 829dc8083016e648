//! The deadlines of a scan's pairs. They come with the plugin's pages. A module before kv 0.5.3 refuses that
//! query, so each of its keys is read again in the same snapshot.

use raft_kv_engine::ShardReader;
use raft_kv_plugin_kv::protocol::decode_get;
use raft_kv_topology::Keyspace;

use super::{
    Pair,
    local::{get_of, responses},
};
use crate::ServiceError;

pub(super) struct Deadlines {
    keyspace: Keyspace,
    /// For each shard of the scan, the Unix time from which its TTLs count.
    unix_ms: Vec<u64>,
    /// For each shard, false once its plugin has refused a scan with TTLs.
    are_in_pages: Vec<bool>,
}

impl Deadlines {
    pub(super) fn new(keyspace: Keyspace, unix_ms: Vec<u64>) -> Self {
        Deadlines { keyspace, are_in_pages: vec![true; unix_ms.len()], unix_ms }
    }

    /// The Unix time at which a TTL of this shard ends; 0 without a TTL.
    pub(super) fn of(&self, shard: usize, ttl_ms: Option<u64>) -> u64 {
        ttl_ms.map_or(0, |ttl_ms| self.unix_ms[shard].saturating_add(ttl_ms))
    }

    pub(super) fn are_in_pages(&self, shard: usize) -> bool {
        self.are_in_pages[shard]
    }

    /// Reads this shard's TTLs by gets from now on. Returns false if it did so already.
    pub(super) fn fall_back(&mut self, shard: usize) -> bool {
        std::mem::take(&mut self.are_in_pages[shard])
    }

    /// Adds the deadlines that the plugins' pages lacked.
    pub(super) fn complete(
        &self,
        page: &mut [Pair],
        shards: &[ShardReader],
    ) -> Result<(), ServiceError> {
        if !self.are_in_pages.contains(&false) {
            return Ok(());
        }
        let slots = Vec::from_iter(page.iter().map(|pair| self.keyspace.slot_of(&pair.key)));
        for (place, shard) in shards.iter().enumerate().filter(|(at, _)| !self.are_in_pages[*at]) {
            let own = Vec::from_iter((0..page.len()).filter(|at| shard.owns(slots[*at])));
            let gets = Vec::from_iter(own.iter().map(|at| get_of(&page[*at].key, slots[*at])));
            let mut done = 0;
            while done < gets.len() {
                for response in responses(shard, &gets[done..])? {
                    let found = decode_get(&response).map_err(ServiceError::foreign_response)?;
                    page[own[done]].expires_at_ms = self.of(place, found.and_then(|it| it.ttl_ms));
                    done += 1;
                }
            }
        }
        Ok(())
    }
}
