//! The memory for the long messages of all watches. It is apart from that for answers, so watchers cannot
//! make reads wait.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use raft_kv_common::bounds::Bound;
use raft_kv_service::KeyspaceId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The outbox's size is `answer-bytes` divided by this.
const SHARE_OF_ANSWERS: usize = 4;
/// Its patience is `silence` divided by this.
const SHARE_OF_SILENCE: u32 = 10;

/// Reserved bytes, released on drop.
pub(in crate::api) type Reservation = OwnedSemaphorePermit;

/// Gives out room in the order of arrival. A message longer than the limit takes all of it.
pub struct Outbox {
    room: Arc<Semaphore>,
    limit: u32,
    /// For each keyspace, room for one message beyond the limit.
    spares: Mutex<HashMap<KeyspaceId, Arc<Semaphore>>>,
    /// How far a client may fall behind the minimum rate while the outbox is full.
    pub(super) patience: Duration,
}

impl Outbox {
    pub(crate) fn new(answer_bytes: usize, silence: Duration) -> Self {
        let limit = u32::try_from(answer_bytes.div_ceil(SHARE_OF_ANSWERS)).unwrap_or(u32::MAX);
        let room = Arc::new(Semaphore::new(limit as usize));
        Outbox { room, limit, spares: Mutex::default(), patience: silence / SHARE_OF_SILENCE }
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit as usize
    }

    pub(crate) fn bytes(&self) -> usize {
        self.limit() - self.room.available_permits()
    }

    /// True whenever a watch waits, because the first in the queue takes all room that is free.
    pub(super) fn is_full(&self) -> bool {
        self.room.available_permits() == 0
    }

    /// Takes room out of `held` if that is enough, or else out of the free room.
    pub(in crate::api) fn try_reserve(
        &self,
        bytes: usize,
        held: Option<Reservation>,
    ) -> Option<Reservation> {
        let permits = self.permits(bytes);
        let kept = held.and_then(|mut held| held.split(permits as usize));
        kept.or_else(|| Arc::clone(&self.room).try_acquire_many_owned(permits).ok())
    }

    pub(in crate::api) async fn reserve(&self, bytes: usize) -> Reservation {
        Bound::WatchBytes.reached();
        let room = Arc::clone(&self.room).acquire_many_owned(self.permits(bytes));
        room.await.expect("the semaphore is never closed")
    }

    /// Takes the keyspace's spare room if that is free first, so that other keyspaces cannot hold it up.
    pub(in crate::api) async fn reserve_for(
        &self,
        keyspace: KeyspaceId,
        bytes: usize,
    ) -> Reservation {
        if let Some(room) = self.try_reserve(bytes, None) {
            return room;
        }
        let spare = {
            let mut spares = self.spares.lock();
            spares.retain(|_, spare| Arc::strong_count(spare) > 1);
            Arc::clone(spares.entry(keyspace).or_insert_with(|| Arc::new(Semaphore::new(1))))
        };
        tokio::select! {
            biased;
            room = self.reserve(bytes) => room,
            room = spare.acquire_owned() => room.expect("the semaphore is never closed"),
        }
    }

    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes).unwrap_or(u32::MAX).min(self.limit)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    #[test]
    fn an_oversized_message_is_not_overtaken_and_gets_the_whole_outbox() {
        let outbox = Outbox::new(400, Duration::ZERO);
        let first = outbox.try_reserve(60, None).unwrap();
        assert!(!outbox.is_full());
        let mut waiting = pin!(outbox.reserve(1000));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(outbox.is_full() && outbox.try_reserve(1, None).is_none());
        drop(first);
        let all = waiting.now_or_never().unwrap();
        let _needed = outbox.try_reserve(30, Some(all)).unwrap();
        assert_eq!(outbox.bytes(), 30);
    }
}
