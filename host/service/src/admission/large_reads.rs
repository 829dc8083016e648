//! Remembers queries whose answers were large, so that they are not tried on a serving thread again.
//!
//! The database copies a value before its size is known. That takes milliseconds for a large one, in which
//! the thread serves neither clients nor other nodes.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use raft_kv_engine::{HEAVY_BYTES, Query, QueryReply};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const PLACES: usize = 256;

/// Hashes of recent queries with large answers. A newer one replaces an older one in its place.
pub(crate) struct LargeReads {
    places: [AtomicU64; PLACES],
    /// Until the first large answer, no query is hashed.
    is_used: AtomicBool,
}

impl LargeReads {
    pub(crate) fn new() -> Self {
        LargeReads {
            places: [const { AtomicU64::new(0) }; PLACES],
            is_used: AtomicBool::new(false),
        }
    }

    fn place_of(&self, key: Option<&[u8]>, request: &[u8]) -> (&AtomicU64, u64) {
        let hash = match key {
            Some(key) => xxh3_64_with_seed(request, xxh3_64(key)),
            None => xxh3_64(request),
        };
        (&self.places[hash as usize % PLACES], hash)
    }

    pub(crate) fn contains(&self, key: Option<&[u8]>, request: &[u8]) -> bool {
        if !self.is_used.load(Relaxed) {
            return false;
        }
        let (place, hash) = self.place_of(key, request);
        place.load(Relaxed) == hash
    }

    /// Remembers the queries with large replies, and forgets the others.
    pub(crate) fn note(&self, queries: &[Query], replies: &[QueryReply]) {
        for (query, reply) in queries.iter().zip(replies) {
            let (place, hash) = self.place_of(query.key.as_deref(), &query.request);
            if is_large(reply) {
                place.store(hash, Relaxed);
                self.is_used.store(true, Relaxed);
            } else if place.load(Relaxed) == hash {
                place.store(0, Relaxed);
            }
        }
    }
}

pub(crate) fn is_large(reply: &QueryReply) -> bool {
    matches!(reply, QueryReply::Done(Ok(answer)) if answer.len() >= HEAVY_BYTES)
}

#[cfg(test)]
mod tests {
    use raft_kv_storage::Slot;

    use super::*;

    #[test]
    fn a_query_is_remembered_while_its_answer_is_large() {
        let reads = LargeReads::new();
        let queries = ["a", "b"].map(|key| Query {
            slot: Slot(0),
            request: key.into(),
            key: None,
            caller: None,
        });
        let known_after = |lengths: [usize; 2]| {
            reads.note(&queries, &lengths.map(|bytes| QueryReply::Done(Ok(vec![0; bytes].into()))));
            queries.each_ref().map(|query| reads.contains(None, &query.request))
        };
        assert_eq!(known_after([HEAVY_BYTES, 8]), [true, false]);
        assert_eq!(known_after([8, HEAVY_BYTES]), [false, true]);
    }
}
