//! Reads the rows of gets from the disk on other threads, many at once, before the gets run.
//!
//! A get runs on the thread that received it, where a wait for the disk would delay all other requests. A
//! prefetch only fills the cache, so it changes no result.

use std::{future::ready, sync::Arc};

use futures::{StreamExt, stream};
use raft_kv_plugin_kv::protocol;
use raft_kv_storage::{Slot, Storage};
use raft_lite::Command;
use tokio::{sync::Semaphore, task};

use crate::admission::{LARGE_READ_BYTES, PREFETCHES};

/// The key, if a query of the key-value store is a get.
pub(super) fn key_of_get(query: &Command) -> Option<&[u8]> {
    match protocol::Query::decode(&query.payload) {
        Ok(protocol::Query::Get { key }) => Some(key),
        _ => None,
    }
}

/// Prefetches for those queries of a shipped key-value store that are gets. It ends once the values are large
/// together, because their read is paced on another thread then.
pub(super) async fn prefetch(storage: &Arc<Storage>, places: &Arc<Semaphore>, queries: &[Command]) {
    let uncached_row = |query: &Command| {
        let key = key_of_get(query).filter(|key| !storage.is_cached(Slot(query.slot), key))?;
        Some((Slot(query.slot), query.payload.slice_ref(key)))
    };
    let rows: Vec<_> = queries.iter().filter_map(uncached_row).collect();
    let fetches = stream::iter(rows).map(|(slot, key)| {
        let (storage, places) = (Arc::clone(storage), Arc::clone(places));
        async move {
            let place = places.acquire_owned().await;
            let fetch = move || {
                // The permit is held until the read ends, even if the request is cancelled.
                let _place = place;
                storage.prefetch(slot, &key)
            };
            task::spawn_blocking(fetch).await.unwrap_or(0)
        }
    });
    let mut all_bytes = 0;
    let is_enough = |bytes| {
        all_bytes += bytes;
        ready(all_bytes >= LARGE_READ_BYTES)
    };
    fetches.buffer_unordered(PREFETCHES).any(is_enough).await;
}
