//! Reads of slots that transactions may have locked.
//!
//! A lock can belong to a transaction that is acknowledged already. So a linearizable read looks for locks after its
//! barrier and before its snapshot, and waits for those. It waits for no later one, and thus cannot starve.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_common::bounds::Bound;
use raft_kv_engine::{Shard, ShardReader};
use raft_kv_storage::Slot;
use raft_kv_topology::transaction::{LockId, may_read_together};
use raft_lite::{Command, Rejection};
use tokio::time::sleep_until;

use super::{Reads, open_reader, reply_of};
use crate::{
    CallOptions, Consistency, Reply, ServiceError, caller::ending_before, proposals::MovedOn,
    retry::backoff, routing::ShardRoute,
};

/// After this time a read is refused as by a frozen shard, and is routed again.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

impl Reads {
    /// As [`Self::reader`], with the writes of all acknowledged transactions in these slots.
    pub(crate) async fn reader_of_slots(
        &self,
        route: &ShardRoute,
        slots: &[Slot],
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<ShardReader, ServiceError> {
        let reader = self.reader(route, consistency, options).await?;
        if consistency == Consistency::Stale || !reader.has_met_locks() {
            return Ok(reader);
        }
        let passing = self.pass_locks(route, reader, slots.to_vec(), options);
        let (reader, locked) = Box::pin(passing).await?;
        if locked.is_empty() { Ok(reader) } else { Err(refusal(route)) }
    }

    /// Exchanges a linearizable reader for one after the present locks of these slots. Also gives the slots whose
    /// locks were not released in time, in order: they must not be read.
    pub(super) async fn pass_locks(
        &self,
        route: &ShardRoute,
        mut reader: ShardReader,
        mut slots: Vec<Slot>,
        options: CallOptions,
    ) -> Result<(ShardReader, Vec<Slot>), ServiceError> {
        slots.sort_unstable();
        slots.dedup();
        let until = Instant::now() + ending_before(options.deadline, LONGEST_WAIT);
        loop {
            let shard = Arc::clone(reader.replica());
            drop(reader);
            let mut locks = Vec::from_iter(slots.iter().filter_map(|slot| lock_of(&shard, *slot)));
            let released = async {
                for lock in &locks {
                    shard.locks().released(lock).await;
                }
            };
            tokio::select! {
                biased;
                () = released => {}
                () = sleep_until(until.into()) => {}
                () = self.follow_closely(route) => {}
            }
            locks.retain(|lock| lock_of(&shard, Slot(lock.slot)) == Some(*lock));
            reader = open_reader(self, route, Consistency::Linearizable)?;
            if Arc::ptr_eq(&shard, reader.replica()) {
                return Ok((reader, locks.iter().map(|lock| Slot(lock.slot)).collect()));
            }
            // A new record may have other slots, and with them older locks.
            reader = self.reader(route, Consistency::Linearizable, options).await?;
        }
    }

    /// Never ends. A follower that did not ask would hear of a release only with a later entry or heartbeat.
    async fn follow_closely(&self, route: &ShardRoute) {
        let mut pauses = backoff();
        loop {
            pauses.wait().await;
            if !self.raft.leads(route.group) {
                _ = self.read_barrier(route, CallOptions::default()).await;
            }
        }
    }

    /// Answers queries from one linearizable snapshot. None if they need the log: the shard has no replica here,
    /// the snapshot has a lock on one of their slots, or the answers are too large for one job.
    pub(crate) async fn read_together(
        &self,
        route: &ShardRoute,
        requests: &[Command],
        options: CallOptions,
    ) -> Result<Option<Vec<Reply>>, ServiceError> {
        if self.routing.is_elsewhere(route) {
            return Ok(None);
        }
        let (slots, is_long) = (slots_of(requests), self.was_large(requests));
        if is_long {
            self.admission.pacer.begin(self.admission.deadline(options)).await;
        }
        let mut moved_on = Some(MovedOn::load(route));
        let replies = loop {
            let reader =
                self.reader_of_slots(route, &slots, Consistency::Linearizable, options).await?;
            let locked = reader.lock_times(slots.iter().copied());
            let locked = locked.map_err(|error| ServiceError::of_query(error, &route.name))?;
            if !may_read_together(slots.iter().map(|slot| locked.contains_key(slot))) {
                return Ok(None);
            }
            let time_ms = reader.time_ms();
            let short = self.plan_short(route, requests, false, options).filter(|_| !is_long);
            let answers = self.run_queries(route, reader, requests, short, options).await?;
            match moved_on.take().filter(|_| answers.depends_on_time) {
                Some(moved_on) if self.proposals.lags(time_ms, moved_on).await => {
                    self.proposals.move_time_on(route, options).await?;
                }
                _ => break answers.replies,
            }
        };
        let replies = replies.into_iter().map(|reply| reply_of(reply, route)).collect();
        let held = self.admission.hold_part(replies, &mut 0);
        let held = held.ok_or_else(|| ServiceError::of_bound(Bound::AnswerBytes))?;
        Ok((held.len() == requests.len()).then_some(held))
    }

    /// Answers all of some queries from a snapshot of [`Self::reader_of_slots`], in as many jobs as that takes.
    pub(crate) async fn query_snapshot(
        &self,
        route: &ShardRoute,
        reader: &ShardReader,
        requests: &[Command],
        options: CallOptions,
    ) -> Result<Vec<Reply>, ServiceError> {
        let deadline = self.admission.deadline(options);
        let (mut replies, mut held) = (Vec::new(), 0);
        while replies.len() < requests.len() {
            let left = &requests[replies.len()..];
            let is_long = !replies.is_empty() || self.was_large(left);
            if is_long {
                self.admission.go_on(deadline).await?;
            }
            let short = self.plan_short(route, left, false, options).filter(|_| !is_long);
            let answers = self.run_queries(route, reader.clone(), left, short, options).await?;
            let part = answers.replies.into_iter().map(|reply| reply_of(reply, route)).collect();
            match self.admission.hold_part(part, &mut held) {
                Some(part) => replies.extend(part),
                None if replies.is_empty() => self.admission.answers.room(deadline).await?,
                None => return Err(ServiceError::of_bound(Bound::AnswerBytes)),
            }
        }
        Ok(replies)
    }
}

fn lock_of(shard: &Shard, slot: Slot) -> Option<LockId> {
    shard.locks().of(slot).map(|mark| mark.lock.id)
}

pub(super) fn slots_of(requests: &[Command]) -> Vec<Slot> {
    requests.iter().map(|request| Slot(request.slot)).collect()
}

/// Learns from another node's replies which slots stay locked.
pub(super) fn note_refusals(route: &ShardRoute, requests: &[Command], replies: &[Reply]) {
    let mut locked = route.locked_elsewhere.lock();
    for (request, reply) in requests.iter().zip(replies) {
        match reply {
            Err(ServiceError::Frozen { .. }) => locked.insert(request.slot),
            _ => locked.remove(&request.slot),
        };
    }
}

/// The error of a read whose slot stayed locked.
pub(super) fn refusal(route: &ShardRoute) -> ServiceError {
    ServiceError::of_rejection(Rejection::Frozen, &route.name)
}
