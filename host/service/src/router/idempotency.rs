//! Deduplicates writes over HTTP, where the node decides how long a write is remembered.

use std::{cmp::Reverse, time::Duration};

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::RequestRouter;
use crate::{Caller, KeyspaceId, MetaWatch, Once, ServiceError};

/// How long a token is remembered, in milliseconds. A write may stay open for an hour at most, by
/// the clock of whichever node checks it.
const REMEMBERED_MS: u64 = 30 * 60_000;

impl MetaWatch {
    /// The session in which a user's write has its outcome if it was first sent before users were checked.
    ///
    /// Only an idempotency key is looked up there: a session that the caller chose could be another user's.
    pub(crate) fn session_without_user(
        &self,
        once: Option<Once>,
        caller: Option<Caller>,
    ) -> Option<u64> {
        let once = once.filter(|once| once.is_of_key && caller.is_some_and(|one| !one.is_web()))?;
        // Other nodes may have stayed open for a while longer.
        let remembered = Duration::from_millis(2 * REMEMBERED_MS);
        (!self.enforcement.has_checked_for(remembered)).then_some(once.session)
    }
}

impl RequestRouter {
    /// The session of one write, which `token` identifies among the writes of `key`. Every node
    /// derives the same one, so the derivation must not change between versions.
    ///
    /// # Errors
    /// If the key is invalid, or no shard owns it.
    pub fn once_of_token(
        &self,
        keyspace: KeyspaceId,
        key: &[u8],
        token: &[u8],
    ) -> Result<Once, ServiceError> {
        let hash = xxh3_128_with_seed(key, xxh3_64(token));
        Ok(Once {
            session: ((hash >> 64) as u64).max(1),
            sequence: hash as u64,
            not_after_ms: self.remembered_until(keyspace, key)?,
            acked_below: 0,
            is_of_key: true,
        })
    }

    /// The key under which a write of several is remembered: the first valid one of the highest slot.
    ///
    /// # Errors
    /// If the keyspace does not exist.
    pub fn deciding_key<'a>(
        &self,
        keyspace: KeyspaceId,
        keys: impl Iterator<Item = &'a Bytes>,
    ) -> Result<Option<&'a Bytes>, ServiceError> {
        let table = self.routing.table();
        let space = &table.keyspace(keyspace)?.keyspace;
        let valid = keys.filter(|key| (1..=self.admission.limits.key_bytes).contains(&key.len()));
        Ok(valid.min_by_key(|key| Reverse(space.slot_of(key))))
    }

    /// The `not_after_ms` of a write of `key` that arrives now.
    ///
    /// # Errors
    /// If the key is invalid, or no shard owns it.
    pub fn remembered_until(&self, keyspace: KeyspaceId, key: &[u8]) -> Result<u64, ServiceError> {
        self.admission.check_key(key)?;
        let table = self.routing.table();
        let (_, route) = table.route(keyspace, key)?;
        Ok(self.routing.time_of(route).saturating_add(REMEMBERED_MS))
    }
}
