//! Reads the pages of long responses, in turns. Each keyspace has its own turns, so that none waits for another.

use std::{sync::Arc, thread};

use bytes::Bytes;
use raft_kv_plugin_etcd::protocol::{Call, Position, lists::Fetch};
use raft_kv_service::Consistency;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::spawn_blocking,
};
use tonic::Status;

use crate::{error, store::Store};

/// The long responses of a keyspace that are under way at once. Each holds about a page.
const RESPONSES: usize = 64;
/// Those of them that hold the order of very many pairs.
const LARGE_SORTS: usize = 2;
/// Pages are read on half of the cores, and on at most this many.
const MAX_WORKERS: usize = 8;
/// The size of a page, which the plugin can answer in one query.
const PAGE_BYTES: usize = 960 << 10;
/// A pair counts this much more, for the work of finding it.
const PAIR_BYTES: usize = 128;

pub(super) type Turn = OwnedSemaphorePermit;

/// A keyspace's queues, each in the order of arrival.
pub(crate) struct Turns {
    responses: Arc<Semaphore>,
    large_sorts: Arc<Semaphore>,
    /// Never held while a client is waited for.
    workers: Arc<Semaphore>,
}

impl Default for Turns {
    fn default() -> Self {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let counts = [RESPONSES, LARGE_SORTS, (cores / 2).clamp(1, MAX_WORKERS)];
        let [responses, large_sorts, workers] = counts.map(Semaphore::new).map(Arc::new);
        Turns { responses, large_sorts, workers }
    }
}

async fn turn_of(queue: &Arc<Semaphore>) -> Turn {
    Arc::clone(queue).acquire_owned().await.expect("the semaphore is never closed")
}

/// A pair that is not loaded.
#[derive(Clone, Copy)]
pub(super) struct Place {
    pub position: Position,
    /// Its encoded length in the store, and in the response, which may leave out the value.
    pub stored_bytes: u32,
    pub shown_bytes: u32,
    /// Pairs are sorted by this.
    pub rank: i64,
}

/// The reader of a response whose turn has come.
pub(crate) struct Pages {
    pub(super) store: Store,
    _turn: Turn,
}

impl Pages {
    /// The caller was admitted with the transaction, and is not checked again.
    pub async fn in_turn(store: &Store) -> Self {
        Pages { _turn: turn_of(&store.tenant.turns.responses).await, store: store.unchecked() }
    }

    pub async fn large_sort(&self) -> Turn {
        turn_of(&self.store.tenant.turns.large_sorts).await
    }

    /// A state never changes, so any replica that has reached it may answer.
    pub async fn ask<C: Call>(&self, call: &C) -> Result<C::Answer, Status> {
        let turn = turn_of(&self.store.tenant.turns.workers).await;
        if let Ok(answered) = self.store.query_call(call, Consistency::Stale).await {
            return Ok(answered.answer);
        }
        // Other responses need not wait for a leader too.
        drop(turn);
        Ok(self.store.query_call(call, Consistency::Linearizable).await?.answer)
    }

    /// The encoded pairs of the first places, at least one. They count towards `answer-bytes`.
    pub(super) async fn fetch(&self, at: Position, places: &[Place]) -> Result<Vec<Bytes>, Status> {
        let (mut positions, mut bytes) = (Vec::new(), 0);
        for place in places {
            bytes += place.stored_bytes as usize + PAIR_BYTES;
            if bytes > PAGE_BYTES && !positions.is_empty() {
                break;
            }
            positions.push(place.position);
        }
        let pairs = self.ask(&Fetch::of(at, &positions)).await?.pairs;
        let expected = places.iter().take(pairs.len().max(1)).map(|one| one.stored_bytes as usize);
        if !pairs.iter().map(Bytes::len).eq(expected) {
            return Err(error::foreign_reply());
        }
        Ok(pairs)
    }

    /// Runs work of milliseconds or more on a thread of its own.
    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let turn = turn_of(&self.store.tenant.turns.workers).await;
        let done = spawn_blocking(move || {
            let _turn = turn;
            work()
        });
        done.await.map_err(|error| Status::internal(error.to_string()))
    }
}
