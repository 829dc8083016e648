//! Looks at all shards of a keyspace, and changes them.
//!
//! Invariant: a change takes effect only at the epoch that the look has found. So a check that is made between the
//! two is still true of the shard.

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use raft_kv_controller::{ChangeOutcome, Look};
use raft_kv_engine::ShardChange;
use raft_kv_proto::FeatureLevel;
use raft_kv_topology::{
    Keyspace, ShardDescriptor, SlotRange,
    meta::{Change, Observe},
    normalized, without,
};
use raft_lite::{GroupId, Rejection};

use super::{BackupFront, restore::FIND_WITHIN};
use crate::{ServiceError, agent::catch_up_everywhere, caller};

/// A node flushes once for all shards whose changes wait.
const SHARDS_AT_ONCE: usize = 128;
/// A record has up to two configurations of 4 KiB.
const RECORDS_AT_ONCE: usize = 64;

/// A shard as it was found, and what is to become of it.
pub(super) type Planned<'a> = (&'a ShardDescriptor, ShardChange);

/// A failure that a later attempt may not meet.
pub(super) fn not_now(shard: &str, reason: String) -> ServiceError {
    ServiceError::ShardUnavailable { shard: shard.to_owned(), reason }
}

/// The slots of a keyspace that none of these shards owns.
pub(super) fn unowned(keyspace: Keyspace, shards: &[Look]) -> Vec<SlotRange> {
    without(&[keyspace.range()], &slots_of(shards.iter().map(|shard| &shard.record)))
}

fn slots_of<'a>(shards: impl Iterator<Item = &'a ShardDescriptor>) -> Vec<SlotRange> {
    normalized(shards.flat_map(|shard| shard.slots.iter().copied()))
}

impl BackupFront {
    /// Brings the copy of meta up to date, and refuses a cluster in which a node may know neither held nor paused
    /// shards.
    pub(super) async fn check_level(&self, subject: &str) -> Result<(), ServiceError> {
        self.meta_client.catch_up_with_meta().await?;
        let (level, needed) = (self.meta.level(), FeatureLevel::DEFAULTS);
        if level >= needed {
            return Ok(());
        }
        let message = format!(
            "{subject} requires feature level {needed}, and the cluster is at level {level}: upgrade \
             its nodes, and run `raft-kv-client cluster raise-level`"
        );
        Err(ServiceError::Conflict { message })
    }

    /// Each shard of a keyspace, as its leader has it. Meta knows these records afterwards.
    pub(super) async fn look_at_all(&self, keyspace: Keyspace) -> Result<Vec<Look>, ServiceError> {
        let copy = self.meta.copy().clone();
        let groups: Vec<GroupId> = copy.shards_of(keyspace.id).map(|shard| shard.group).collect();
        let mut shards = Vec::new();
        for some in groups.chunks(SHARDS_AT_ONCE) {
            let mut looks = Vec::new();
            for group in some {
                looks.push(self.look_at(*group));
            }
            shards.extend(try_join_all(looks).await?);
        }
        // Meta may hear of a split's parent before its child.
        let expected = match copy.operations_in(keyspace.id).next() {
            Some(_) => vec![keyspace.range()],
            None => slots_of(copy.shards_of(keyspace.id)),
        };
        if !without(&expected, &slots_of(shards.iter().map(|shard| &shard.record))).is_empty() {
            return Err(not_now("", "the keyspace's shards are being changed".to_owned()));
        }
        let records: Vec<_> = shards.iter().map(|shard| shard.record.clone()).collect();
        self.announce(&records).await?;
        Ok(shards)
    }

    async fn look_at(&self, group: GroupId) -> Result<Look, ServiceError> {
        let route = self.routing.route_of(group).map_err(|error| not_now("", error.to_string()))?;
        // A deposed leader could show an old phase. One that commits an entry first does not.
        self.proposals.move_time_on(&route, caller::options()).await?;
        let look = self.orders.look(group, FIND_WITHIN).await;
        look.map_err(|error| not_now(&route.name, error.to_string()))
    }

    /// Makes the changes, and waits for the other nodes, which admit clients by their own routing tables. After an
    /// error, any of the changes may have been made.
    pub(super) async fn change_all(&self, planned: &[Planned<'_>]) -> Result<(), ServiceError> {
        let mut records = Vec::new();
        for some in planned.chunks(SHARDS_AT_ONCE) {
            let mut changes = Vec::new();
            for (shard, change) in some {
                changes.push(self.change_one(shard, change));
            }
            for changed in join_all(changes).await {
                records.push(changed?);
            }
        }
        self.announce(&records).await?;
        for some in records.chunks(SHARDS_AT_ONCE) {
            let mut waits = Vec::new();
            for record in some {
                waits.push(catch_up_everywhere(&self.orders, &self.meta, record));
            }
            join_all(waits).await;
        }
        Ok(())
    }

    async fn change_one(
        &self,
        shard: &ShardDescriptor,
        change: &ShardChange,
    ) -> Result<ShardDescriptor, ServiceError> {
        match self.orders.change_shard(shard.group, shard.epoch, change, FIND_WITHIN).await {
            Ok(ChangeOutcome::Applied(after)) => Ok(*after),
            Ok(ChangeOutcome::Refused(_, reason)) => Err(not_now(&shard.name, reason)),
            Ok(ChangeOutcome::StaleEpoch) => {
                Err(ServiceError::of_rejection(Rejection::StaleEpoch, &shard.name))
            }
            // The next look shows whether it was made.
            Err(error) => Err(not_now(&shard.name, error.to_string())),
        }
    }

    /// Tells meta of the records that it lacks. Their leaders would, but the next step relies on them.
    async fn announce(&self, records: &[ShardDescriptor]) -> Result<(), ServiceError> {
        let (copy, mut news) = (self.meta.copy().clone(), Vec::new());
        for record in records {
            if copy.shards.get(&record.group).is_none_or(|known| known.epoch < record.epoch) {
                news.push(Bytes::from(record.encode()));
            }
        }
        for some in news.chunks(RECORDS_AT_ONCE) {
            self.meta_client.tell_meta(Change::Observe(Observe { records: some.to_vec() })).await?;
        }
        Ok(())
    }
}
