//! The handles that [`RaftKVClient::keyspace`](crate::RaftKVClient::keyspace) has given out, by
//! name, so that asking again costs a lookup and neither a routing table nor new sessions.

use std::{
    collections::HashMap,
    sync::{Arc, PoisonError, RwLock},
};

use crate::{call::Cluster, keyspace::check_name};

/// A handle that is evicted keeps working for those who hold it.
const MOST_HANDLES: usize = 2048;

#[derive(Debug, Default)]
pub(crate) struct Handles(RwLock<HashMap<String, Arc<Cluster>>>);

impl Handles {
    /// The handle of a name; a new one over the connections of `any` if its keyspace was deleted.
    pub fn get(&self, name: &str, any: &Cluster) -> Arc<Cluster> {
        let find = |handles: &HashMap<String, Arc<Cluster>>| {
            handles.get(name).filter(|handle| !handle.keyspace.is_deleted()).cloned()
        };
        if let Some(handle) = find(&self.0.read().unwrap_or_else(PoisonError::into_inner)) {
            return handle;
        }
        if check_name(name).is_err() {
            return any.for_keyspace(name);
        }
        let mut handles = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(handle) = find(&handles) {
            return handle;
        }
        if handles.len() >= MOST_HANDLES {
            // Evict unbound and deleted keyspaces first, then arbitrary ones until an eighth is
            // free.
            let mut kept = 0..MOST_HANDLES - MOST_HANDLES / 8;
            handles.retain(|_, handle| {
                handle.keyspace.is_ready() && !handle.keyspace.is_deleted() && kept.next().is_some()
            });
        }
        let handle = any.for_keyspace(name);
        handles.insert(name.to_owned(), handle.clone());
        handle
    }

    /// Drops a cached handle, because its name may refer to another keyspace from now on.
    pub fn forget(&self, name: &str) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).remove(name);
    }
}
