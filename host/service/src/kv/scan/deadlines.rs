//! The deadlines of a page's pairs. The plugin's scans have no TTLs, so each key is read again in the same snapshot.

use raft_kv_engine::ShardReader;
use raft_kv_plugin_kv::protocol::decode_get;
use raft_kv_topology::Keyspace;

use super::{
    Pair,
    local::{get_of, responses},
};
use crate::ServiceError;

pub(super) struct Deadlines {
    pub(super) keyspace: Keyspace,
    /// For each shard of the scan, the Unix time from which its TTLs count.
    pub(super) unix_ms: Vec<u64>,
}

impl Deadlines {
    pub(super) fn add_to(
        &self,
        page: &mut [Pair],
        shards: &[ShardReader],
    ) -> Result<(), ServiceError> {
        let slots = Vec::from_iter(page.iter().map(|pair| self.keyspace.slot_of(&pair.key)));
        for (shard, unix_ms) in shards.iter().zip(&self.unix_ms) {
            let own = Vec::from_iter((0..page.len()).filter(|at| shard.owns(slots[*at])));
            let gets = Vec::from_iter(own.iter().map(|at| get_of(&page[*at].key, slots[*at])));
            let mut done = 0;
            while done < gets.len() {
                for response in responses(shard, &gets[done..])? {
                    let found = decode_get(&response).map_err(ServiceError::foreign_response)?;
                    let ttl_ms = found.and_then(|found| found.ttl_ms);
                    page[own[done]].expires_at_ms =
                        ttl_ms.map_or(0, |ttl| unix_ms.saturating_add(ttl));
                    done += 1;
                }
            }
        }
        Ok(())
    }
}
