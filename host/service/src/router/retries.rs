//! Gives a retry its first answer when the present state keeps it from the log.
//!
//! Invariants:
//! - A write that has an id is looked up in its session before it gets a lasting refusal.
//! - The lookup requires the roles of the write, and is bounded by the keyspace's rate quota.
//! - Such a refusal is not recorded: the same write may be sent again once its cause is gone.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use raft_kv_storage::Slot;
use raft_lite::Command;

use super::RequestRouter;
use crate::{
    CallOptions, Consistency, Reply, RequestTerms, ServiceError, WriteOptions,
    reads::{Reach, is_lasting},
    request::{authorize, command},
    routing::{RoutingTable, ShardRoute},
};

/// A write as its session knows it, without the payload. None if it has no id or its caller may not send it.
fn identify(
    table: &RoutingTable,
    (key, payload): (&[u8], Bytes),
    terms: RequestTerms,
    options: &CallOptions,
) -> Option<Command> {
    terms.once.filter(|once| once.session != 0)?;
    let space = table.keyspace(options.keyspace).ok()?;
    let terms = authorize(options, &space.name, (key, &payload), terms).ok()?;
    Some(Command {
        payload: Bytes::new(),
        ..command(space.keyspace.slot_of(key), key, payload, terms)
    })
}

/// Admits the lookup of a request that was refused before it was routed, or gives its final error.
#[cold]
pub(super) fn admit_lookup<'a>(
    table: &'a RoutingTable,
    (key, payload, terms): (&[u8], Bytes, RequestTerms),
    refusal: &ServiceError,
    (options, now): (&CallOptions, Instant),
) -> Result<(Command, &'a Arc<ShardRoute>), ServiceError> {
    let write = is_lasting(refusal).then(|| identify(table, (key, payload), terms, options));
    let write = write.flatten().ok_or_else(|| refusal.clone())?;
    let route = table.owner(options.keyspace, Slot(write.slot))?;
    table.keyspace(options.keyspace)?.charge_rate(|| now)?;
    Ok((write, route))
}

impl RequestRouter {
    /// The first answer of a request that was refused before it was routed, or else the refusal.
    pub(crate) async fn first_answer_or(
        &self,
        refusal: ServiceError,
        request: (&[u8], Bytes, RequestTerms),
        options: CallOptions,
    ) -> Reply {
        let write =
            admit_lookup(&self.routing.table(), request, &refusal, (&options, Instant::now()))?.0;
        let mut first = self.reads.recall(&[write], Reach::Logged, options).await;
        first.pop().flatten().unwrap_or(Err(refusal))
    }

    /// The answer that a write has in another session than its own.
    pub(super) async fn answer_in(
        &self,
        session: u64,
        write: &Command,
        options: CallOptions,
    ) -> Option<Reply> {
        let write = Command { session, ..write.clone() };
        self.reads.recall(&[write], Reach::Logged, options).await.pop().flatten()
    }

    /// Replaces the lasting refusals among the replies to `commands` by first answers, where there are any.
    pub(super) async fn restore_first_answers(
        &self,
        commands: &[Command],
        replies: &mut [Reply],
        options: CallOptions,
    ) {
        let (writes, refused): (Vec<Command>, Vec<&mut Reply>) = (commands.iter().zip(replies))
            .filter(|(write, reply)| write.session != 0 && reply.as_ref().is_err_and(is_lasting))
            .map(|(write, reply)| (write.clone(), reply))
            .unzip();
        let found = self.reads.recall(&writes, Reach::Logged, options).await;
        for (reply, first) in refused.into_iter().zip(found) {
            if let Some(first) = first {
                *reply = first;
            }
        }
    }

    /// Answers a linearizable query, unless an earlier version has run the same message as a command.
    ///
    /// That command precedes the present version's activation, so it is applied. The lookup runs beside
    /// the query, and adds no round trip.
    pub(crate) async fn first_answer_or_query(
        &self,
        key: &[u8],
        message: Bytes,
        options: WriteOptions,
    ) -> Reply {
        let terms = RequestTerms::of_command(options);
        let write = identify(&self.routing.table(), (key, message.clone()), terms, &options.call);
        let query = async {
            match self.query(key, message, Consistency::Linearizable, options.call).await {
                reply @ (Ok(_) | Err(ServiceError::Plugin { .. })) => Ok(reply),
                Err(error) => Err(error),
            }
        };
        let first = async {
            Ok(self.reads.recall(write.as_slice(), Reach::Acknowledged, options.call).await)
        };
        // The query is polled first, so a request that the rate quota refuses is not looked up.
        let (reply, mut first) = futures::future::try_join(query, first).await?;
        first.pop().flatten().unwrap_or(reply)
    }
}
