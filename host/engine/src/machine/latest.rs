//! Answering a single query from the latest state, and verifying the shard afterwards.
//!
//! A [`ShardReader`](super::ShardReader) takes a snapshot and then checks the shard. Here the query's own
//! read takes the snapshot's place, so the check follows the query. It is enough because a [`Shard`] is
//! marked before another plugin's state or a snapshot is written, is outdated before its slots are
//! wiped or another group applies entries to them, and never loses either mark.
//!
//! Refusals are left to the `ShardReader`: the caller opens one whenever there is no reply here.

use std::{any::Any, sync::Arc, time::Instant};

use raft_kv_sandbox::{HostError, SingleOutcome};
use raft_lite::GroupId;

use super::{
    Freshness, Machine, Query, QueryError, QueryReply, Shard, ShardPlugin,
    latest_storage::{LatestStorage, Overwritten},
    query::{INLINE_FUEL, call_of, is_incomplete, reply_of},
    reruns::ShardTap,
};

/// The reply to a single query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LatestReply {
    pub reply: QueryReply,
    /// The shard's replicated time in milliseconds since 1970, if the reply may depend on it.
    pub time_ms: Option<u64>,
}

/// A query that has run, on a state that may not be its shard's.
pub struct LatestRead {
    shard: Arc<Shard>,
    reply: LatestReply,
}

impl LatestRead {
    /// Runs a query on the calling thread, without a snapshot as long as it reads one key. One that takes
    /// long is given up as [`QueryReply::TooLong`]. None if it requires a [`Machine::reader`].
    pub fn run(
        machine: &Machine,
        group: GroupId,
        freshness: Freshness,
        query: Query,
    ) -> Result<Option<Self>, QueryError> {
        let Some(shard) = machine.shard(group) else { return Ok(None) };
        let Some(ShardPlugin { module, limits, meter, tally }) = &shard.plugin else {
            return Ok(None);
        };
        if shard.is_switching()
            || !shard.record.owns(query.slot)
            || shard.record.is_restoring()
            || (shard.record.is_frozen() && freshness == Freshness::Latest)
            || (query.key.is_none() && shard.takes_key())
        {
            return Ok(None);
        }
        let applied = shard.applied();
        // This check cannot follow the query: the lock over an old row may be released by then.
        if !shard.locks().is_empty() && shard.locks().of(query.slot).is_some() {
            return Ok(None);
        }
        let is_probe = query.request == super::tally::PROBE;
        let call = call_of(&shard, &applied, query);
        let started = Instant::now();
        let outcome = machine.inline_readers.run(|reader| {
            let new = || Box::new(LatestStorage::new(Arc::clone(&machine.storage)));
            let storage = reader.storage.take().unwrap_or_else(new);
            let mut tap = ShardTap::new(machine, &shard);
            let SingleOutcome { result, output_bytes, asked_context, storage } = reader
                .executor
                .tapped(&mut tap)
                .query_one(module, limits, Some(INLINE_FUEL), call, storage)?;
            let storage: Box<dyn Any> = storage;
            let mut storage = storage
                .downcast::<LatestStorage>()
                .expect("the executor gives back what it was given");
            storage.reset();
            reader.storage = Some(storage);
            Ok((result, output_bytes, asked_context))
        });
        let reply = match outcome {
            // Its rows may be newer than the time and the index that it was given.
            Ok((_, _, true)) if shard.has_passed(&applied) => return Ok(None),
            Ok((result, output_bytes, asked_context)) => {
                meter.count_queries(1, started.elapsed());
                tally.count_query(&result, is_probe);
                machine.applying.note_output(output_bytes);
                machine.priorities.note_use(shard.tenant());
                let time_ms = asked_context.then_some(applied.time_ms);
                LatestReply { reply: reply_of(result), time_ms }
            }
            Err(HostError::Storage(error)) if error.own::<Overwritten>().is_some() => {
                return Ok(None);
            }
            Err(error) if is_incomplete(&error) => {
                LatestReply { reply: QueryReply::TooLong, time_ms: None }
            }
            Err(error) => return Err(error.into()),
        };
        Ok(Some(LatestRead { shard, reply }))
    }

    /// The reply, if the shard is still as it was before the query.
    pub fn verify(self) -> Option<LatestReply> {
        (!self.shard.is_switching() && !self.shard.is_outdated()).then_some(self.reply)
    }
}
