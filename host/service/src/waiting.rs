//! Waiting queries: long polls for any plugin.
//!
//! A call waits until the shard's leader reports a change of the key's slot, and then runs an ordinary
//! linearizable query. The index that it returns was applied before that query began. So a caller who
//! passes it back may see a state twice, and never misses the latest one.

mod lines;
mod polls;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use raft_kv_common::bounds::Bound;
use raft_kv_storage::Slot;
use raft_kv_users::Role;
use raft_lite::{Budget, Permit, RequestError, Tenant};
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    CallOptions, Consistency, RequestKind, RequestRouter, ServiceError, caller::ending_before,
};
use lines::{Lines, Turn};
use polls::Polls;

pub(super) const DEFAULT_WAIT: Duration = Duration::from_secs(30);
const LONGEST_WAIT: Duration = Duration::from_secs(300);
const SOON: Duration = Duration::from_millis(500);
/// Waiting requests may hold this fraction of `node-request-bytes`, apart from those that run.
const ROOM_DIVISOR: usize = 4;
/// The memory of a waiting call besides its key and request, roughly.
const OVERHEAD_BYTES: usize = 2048;

/// A node's waiting queries. See the module.
pub struct WaitFront {
    router: Arc<RequestRouter>,
    room: Arc<Budget>,
    polls: Polls,
    lines: Lines,
}

impl WaitFront {
    pub fn new(router: Arc<RequestRouter>) -> Self {
        let room = Budget::new(router.admission.limits.node_request_bytes / ROOM_DIVISOR);
        WaitFront { router, room, polls: Polls::default(), lines: Lines::default() }
    }

    /// Answers a query once the key's slot has changed after an index, or the wait is over; at once
    /// for index 0. Returns the response, and the index for the next call.
    ///
    /// # Errors
    /// Those of a query; or if the wait is too long, the slot has not reached the index, the feature
    /// level is below 3, or the node stops.
    pub async fn wait(
        &self,
        key: &[u8],
        request: Bytes,
        after_index: u64,
        wait: Option<Duration>,
        options: CallOptions,
    ) -> Result<(Bytes, u64), ServiceError> {
        let (admission, wait) = (&self.router.admission, wait.unwrap_or(DEFAULT_WAIT));
        // The leader may change during the wait.
        let options = CallOptions { direct: false, ..options };
        let room = admission.admitted(self.admit(key, &request, 0, wait, options))?;
        let until = Instant::now() + ending_before(options.deadline, wait);
        let index = self.index_unless_stopped(key, after_index, until, options).await?;
        drop(room);
        Ok((self.query(key, request, options).await?, index))
    }

    /// As [`wait`](Self::wait), for a node's own reader of a busy slot. It saves a linearizable read by
    /// checking `after_index` only if no change comes soon.
    ///
    /// # Errors
    /// As [`wait`](Self::wait).
    #[doc(hidden)]
    pub async fn follow(
        &self,
        key: &[u8],
        request: Bytes,
        after_index: u64,
        options: CallOptions,
    ) -> Result<(Bytes, u64), ServiceError> {
        match timeout(SOON, self.last_change(key, Some(after_index), options)).await {
            Ok(Ok(index)) => Ok((self.query(key, request, options).await?, index)),
            _ => self.wait(key, request, after_index, None, options).await,
        }
    }

    /// As [`wait`](Self::wait), but goes on waiting until the response is `awaited`, if that is given.
    /// This node's callers with the same key, request and `awaited` get it one at a time.
    ///
    /// # Errors
    /// As [`wait`](Self::wait).
    pub async fn wait_for(
        &self,
        key: &[u8],
        request: Bytes,
        awaited: Option<Bytes>,
        after_index: u64,
        wait: Option<Duration>,
        options: CallOptions,
    ) -> Result<(Bytes, u64), ServiceError> {
        let Some(awaited) = awaited.filter(|_| after_index > 0) else {
            return self.wait(key, request, after_index, wait, options).await;
        };
        let (admission, wait) = (&self.router.admission, wait.unwrap_or(DEFAULT_WAIT));
        let options = CallOptions { direct: false, ..options };
        let line_bytes = key.len() + request.len() + awaited.len();
        let _room = admission.admitted(self.admit(key, &request, line_bytes, wait, options))?;
        admission.admitted(self.authorized_slot(key, options))?;
        let until = Instant::now() + ending_before(options.deadline, wait);
        let subject = [Bytes::copy_from_slice(key), request.clone(), awaited.clone()];
        let line = self.lines.join((options.keyspace, subject));
        // When the node stops, each waiter fails at the front and so lets the next one in.
        let mut front = timeout_at(until, line.front.lock()).await.ok();
        let mut previous = front.as_deref_mut().and_then(Option::take);
        let mut index = previous.map_or(after_index, |turn| turn.index.max(after_index));
        loop {
            let latest = previous.map_or(until, |turn| turn.ends.min(until));
            index = self.index_unless_stopped(key, index, latest, options).await?;
            let response = self.query(key, request.clone(), options).await?;
            if response == awaited
                && let Some(turn) = front.as_deref_mut()
            {
                *turn = Some(Turn::after(previous, index));
                return Ok((response, index));
            }
            if Instant::now() >= until {
                return Ok((response, index));
            }
            previous = None;
        }
    }

    /// The index of the last change of a key's slot, once it is above `after`. That change was applied before
    /// this returns.
    pub(super) async fn last_change(
        &self,
        key: &[u8],
        after: Option<u64>,
        options: CallOptions,
    ) -> Result<u64, ServiceError> {
        let slot = (options.keyspace, self.authorized_slot(key, options)?);
        let Some(after) = after else {
            return Ok(Box::pin(self.router.reads.poll_slot(slot, None, None)).await?.changed);
        };
        loop {
            let changed = self.polls.join(&self.router.reads, slot, after).await?.changed;
            if changed > after {
                return Ok(changed);
            }
        }
    }

    async fn query(
        &self,
        key: &[u8],
        request: Bytes,
        options: CallOptions,
    ) -> Result<Bytes, ServiceError> {
        // Boxed, so that a waiter does not hold its large future.
        Box::pin(self.router.query(key, request, Consistency::Linearizable, options)).await
    }

    pub(super) async fn index_unless_stopped(
        &self,
        key: &[u8],
        after: u64,
        until: Instant,
        options: CallOptions,
    ) -> Result<u64, ServiceError> {
        let admission = &self.router.admission;
        let index = tokio::select! {
            index = self.next_index(key, after, until, options) => index,
            () = admission.stopped() => {
                let reason = RequestError::Stopping.to_string();
                Err(ServiceError::ShardUnavailable { shard: String::new(), reason })
            }
        };
        admission.admitted(index)
    }

    pub(super) fn admit(
        &self,
        key: &[u8],
        request: &[u8],
        line_bytes: usize,
        wait: Duration,
        options: CallOptions,
    ) -> Result<Permit, ServiceError> {
        let kind = RequestKind::Query(Consistency::Linearizable);
        self.router.plugin_terms(key, request, kind, None)?;
        if wait > LONGEST_WAIT {
            let limit = format!("at most {LONGEST_WAIT:?}");
            let message =
                format!("wait is {wait:?}, and must be {limit}: call again to wait longer");
            return Err(ServiceError::invalid("wait", &limit, &message));
        }
        let bytes = key.len() + request.len() + line_bytes + OVERHEAD_BYTES;
        let room = self.room.take_for(Tenant(options.keyspace.0), bytes);
        room.ok_or_else(|| ServiceError::of_bound(Bound::NodeRequestBytes))
    }

    /// The slot of a key, if the caller may query it now.
    fn authorized_slot(&self, key: &[u8], options: CallOptions) -> Result<Slot, ServiceError> {
        let table = self.router.routing.table();
        let space = table.keyspace(options.keyspace)?;
        if let Some(caller) = options.caller {
            caller.check_opaque(&space.name, Role::Read)?;
        }
        Ok(space.keyspace.slot_of(key))
    }

    /// An applied index that covers a change above `after`, or any from `after` on when the time is up.
    async fn next_index(
        &self,
        key: &[u8],
        after: u64,
        until: Instant,
        options: CallOptions,
    ) -> Result<u64, ServiceError> {
        let slot = (options.keyspace, self.authorized_slot(key, options)?);
        let mut known = Box::pin(self.router.reads.poll_slot(slot, None, options.deadline)).await?;
        if after > known.applied {
            let limit = format!("at most {}", known.applied);
            let message = format!(
                "after_index is {after}, and the key's slot is only at index {}: pass the index of an \
                 earlier answer for this key in this keyspace, or 0",
                known.applied
            );
            return Err(ServiceError::invalid("after_index", &limit, &message));
        }
        while known.changed <= after {
            let poll = self.polls.join(&self.router.reads, slot, known.changed);
            let Ok(polled) = timeout_at(until, poll).await else { break };
            known = polled?;
            self.authorized_slot(key, options)?;
        }
        // A new leader may not have applied as much yet.
        Ok(known.applied.max(after))
    }
}
