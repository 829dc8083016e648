//! Sends an import to the plugin of a keyspace.

use std::time::{Duration, Instant};

use prost::Message;
use raft_kv_client::{Error, PluginErrorKind, RaftKVClient};
use raft_kv_pacing::TokenBucket;
use raft_kv_plugin_etcd::protocol::{
    Answered, Call, ROUTING_KEY, call_bytes,
    import::{Abort, Append, Finish},
};
use tokio::time::sleep_until;

use super::Snapshot;
use crate::{Failure, progress::Progress};

/// A batch takes no further item at either bound. It needs about a tenth of the default fuel.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_ITEMS: usize = 1_000;

/// A keyspace that runs the plugin `etcd`.
pub struct Target(pub RaftKVClient);

impl Target {
    /// Sends the items that the keyspace lacks, and opens it. A rate of 0 means no limit.
    pub async fn import(
        &self,
        snapshot: &Snapshot,
        bytes_per_second: u64,
        progress: &Progress,
    ) -> Result<Answered<()>, Failure> {
        let stored = self.call(&snapshot.plan).await?.answer;
        self.append(snapshot, stored, bytes_per_second, progress).await?;
        let mut finish = Finish::default();
        (finish.source, finish.accounts) =
            (snapshot.plan.source.clone(), snapshot.accounts.clone());
        self.call(&finish).await.map_err(Failure::Unfinished)
    }

    /// Removes an unfinished import, and says whether there was one.
    pub async fn abort(&self) -> Result<bool, Error> {
        let mut was_found = false;
        while self.call(&Abort::default()).await?.answer {
            was_found = true;
        }
        Ok(was_found)
    }

    async fn append(
        &self,
        snapshot: &Snapshot,
        stored: u64,
        bytes_per_second: u64,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let mut pace = TokenBucket::full(bytes_per_second, Duration::ZERO, Instant::now());
        let mut items = snapshot.items().skip(stored as usize);
        let (mut batch, mut most_items) = (Append::default(), BATCH_ITEMS);
        (batch.source, batch.first) = (snapshot.plan.source.clone(), stored);
        // The items of a batch that was too large, last first.
        let mut returned = Vec::new();
        loop {
            let mut bytes = 0;
            while bytes < BATCH_BYTES
                && batch.items.len() < most_items
                && let Some(item) = returned.pop().map(Ok).or_else(|| items.next()).transpose()?
            {
                bytes += item.encoded_len();
                batch.items.push(item);
            }
            if batch.items.is_empty() {
                return Ok(());
            }
            progress
                .say(format!("importing: {} %", batch.first * 100 / snapshot.plan.items.max(1)));
            sleep_until(pace.reserve(bytes, Instant::now()).into()).await;
            match self.call(&batch).await {
                Ok(_) => {
                    batch.first += batch.items.len() as u64;
                    batch.items.clear();
                    most_items = BATCH_ITEMS.min(most_items + 1);
                }
                Err(error) if is_too_large(&error) && batch.items.len() > 1 => {
                    most_items = batch.items.len() / 2;
                    returned.extend(batch.items.drain(..).rev());
                }
                Err(error) => return Err(Failure::Unfinished(error)),
            }
        }
    }

    async fn call<C: Call>(&self, call: &C) -> Result<Answered<C::Answer>, Error> {
        let reply = self.0.apply(ROUTING_KEY, call_bytes(call, 0)).await?;
        Answered::decode(reply).map_err(|error| Error::BadResponse { message: error.to_string() })
    }
}

/// Whether a command exceeded a limit that the node or the keyspace has lowered.
fn is_too_large(error: &Error) -> bool {
    use PluginErrorKind::{MemoryLimit, OutOfFuel};
    matches!(
        error,
        Error::InvalidArgument { .. } | Error::Plugin { kind: OutOfFuel | MemoryLimit, .. }
    )
}
