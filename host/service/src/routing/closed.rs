//! Keeps clients from shards that a restore has yet to fill.
//!
//! A shard's own phase closes it only once it has the backup's slots and plugin. Its keyspace's
//! [`RestoreMark`] covers the time before that, and a shard that replaces a lost one. In a restore in place, the
//! keyspace's record covers a shard that was rebuilt or created after the others were cleared.

use raft_kv_proto::keyspace::RestoreMark;
use raft_kv_storage::ShardDescriptor;
use raft_kv_topology::{
    KeyspaceId,
    meta::{META_GROUP, MetaState},
};

use super::{Routing, ShardRoute};
use crate::ServiceError;

/// A filled shard opens by its own record, so it does not wait for a copy of meta that is behind.
pub(super) fn is_closed(shard: &ShardDescriptor, meta: &MetaState, awaits_default: bool) -> bool {
    let id = shard.keyspace.id;
    let is_awaited = (awaits_default && id == KeyspaceId::DEFAULT)
        || meta.keyspaces.get(&id).is_some_and(|row| RestoreMark::closes(row.quota.max_rate));
    let is_unfilled = (is_awaited && shard.lineage.restored_from.is_none())
        || meta.replacement(id).is_some_and(|replacement| replacement.awaits(shard));
    shard.is_restoring() || (is_unfilled && shard.group != META_GROUP)
}

/// A merge or a rebuild may drop the note of the backup, but keeps a generation. A generation alone
/// proves nothing: an aborted restore leaves one too.
pub(super) fn is_restored_default(shard: &ShardDescriptor) -> bool {
    let may_lack_note = shard.rebuilt_from.is_some() || !shard.absorbed.is_empty();
    let has_ended = may_lack_note && shard.lineage.generation.0 != 0 && !shard.is_restoring();
    shard.keyspace.id == KeyspaceId::DEFAULT
        && shard.group != META_GROUP
        && (has_ended || shard.lineage.restored_from.is_some())
}

impl Routing {
    /// Refuses a stale read of a replica that has missed a restore, and so is still empty.
    pub(crate) fn check_generation(&self, route: &ShardRoute) -> Result<(), ServiceError> {
        if route.generation != 0
            && let Some(replica) = self.machine.shard(route.group)
            && replica.record().lineage.generation.0 < route.generation
        {
            let reason = "this node's replica has yet to get the restored rows".to_owned();
            return Err(ServiceError::ShardUnavailable { shard: route.name.to_string(), reason });
        }
        Ok(())
    }
}
