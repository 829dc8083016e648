//! Runs queries with the limits of short ones, where long reads of others do not delay them: on the thread
//! that received them, or on a helper if they compute or may wait for the disk.

use std::time::{Duration, Instant};

use raft_kv_engine::{Query, QueryReplies, QueryReply, ShardReader};
use raft_kv_storage::Storage;
use raft_lite::Command;
use tokio::task;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Reads, prefetch::key_of_get};
use crate::{
    CallOptions, ServiceError,
    admission::{Claim, LARGE_READ_BYTES, MethodCost},
    request::method_of,
    routing::ShardRoute,
};

/// A read yields to others after this many queries.
const QUERIES_A_TURN: usize = 64;
/// After a turn on a serving thread that took longer, the queries count as a long read.
const LONGEST_TURN: Duration = Duration::from_millis(5);

/// Where the queries of one read are tried as short ones.
#[derive(Clone, Copy)]
pub(super) struct Short<'a> {
    /// Of the first query's method, which stands for all.
    pub(super) cost: &'a MethodCost,
    /// Until when they may wait for a helper; none if they need none.
    pub(super) helper_until: Option<Instant>,
}

impl Reads {
    /// None if one of the queries was too long lately. `prefetches`: the caller takes care of the disk for the
    /// key-value store's gets.
    pub(super) fn plan_short(
        &self,
        route: &ShardRoute,
        requests: &[Command],
        prefetches: bool,
        options: CallOptions,
    ) -> Option<Short<'_>> {
        let helpers = &self.admission.helpers;
        let method = requests.first().map_or(0, |first| method_of(&first.payload));
        let cost = helpers.cost_of(route.keyspace.0, method);
        let computes = cost.is_worth_a_helper(requests.len().min(QUERIES_A_TURN));
        let was_long = |query: &Command| {
            helpers.take_long_run(hash_of(route, query.key.as_deref(), &query.payload))
        };
        if computes && requests.iter().any(was_long) {
            return None;
        }
        let may_wait = cost.may_wait_for_disk()
            && !(prefetches
                && self.machine.can_prefetch(route.group)
                && requests.iter().all(|query| key_of_get(query).is_some()));
        let needs_helper = (computes && helpers.count() > 1) || (may_wait && helpers.count() > 0);
        Some(Short { cost, helper_until: needs_helper.then(|| self.admission.deadline(options)) })
    }

    /// None if the queries turn out to be long.
    pub(super) async fn run_short(
        &self,
        route: &ShardRoute,
        reader: &ShardReader,
        queries: &[Query],
        short: Short<'_>,
        is_urgent: bool,
    ) -> Result<Option<QueryReplies>, ServiceError> {
        let helpers = &self.admission.helpers;
        let mut all = QueryReplies { replies: Vec::new(), depends_on_time: false };
        let mut left = queries;
        loop {
            let turn;
            (turn, left) = left.split_at(left.len().min(QUERIES_A_TURN));
            let ran = match short.helper_until {
                None => timed(|| reader.query(turn, true)),
                Some(deadline) => {
                    let (tenant, reader, turn) = (reader.tenant(), reader.clone(), turn.to_vec());
                    let work = move || timed(|| reader.query_on_helper(&turn));
                    Box::pin(helpers.run(tenant, Claim::of_query(deadline, is_urgent), work))
                        .await?
                }
            };
            let (more, Cost { took, has_waited }) =
                ran.map_err(|error| ServiceError::of_query(error, &route.name))?;
            short.cost.note_disk(has_waited, more.replies.len());
            if let Some(long) = more.replies.iter().position(|one| *one == QueryReply::TooLong) {
                short.cost.note_long();
                helpers.note_long(hash_of(route, turn[long].key.as_deref(), &turn[long].request));
                return Ok(None);
            }
            let answered = more.replies.len();
            short.cost.note(took, answered);
            all.depends_on_time |= more.depends_on_time;
            match all.replies.is_empty() {
                true => all.replies = more.replies,
                false => all.replies.extend(more.replies),
            }
            if left.is_empty() {
                return Ok(Some(all));
            }
            if answered < turn.len()
                || (took > LONGEST_TURN && short.helper_until.is_none())
                || all.replies.iter().map(bytes_of).sum::<usize>() >= LARGE_READ_BYTES
            {
                return Ok(None);
            }
            task::yield_now().await;
        }
    }
}

pub(super) struct Cost {
    pub(super) took: Duration,
    /// Whether a query waited for the disk.
    pub(super) has_waited: bool,
}

pub(super) fn timed<T, E>(run: impl FnOnce() -> Result<T, E>) -> Result<(T, Cost), E> {
    let (began, waits) = (Instant::now(), Storage::disk_waits_of_thread());
    let result = run()?;
    Ok((
        result,
        Cost { took: began.elapsed(), has_waited: Storage::disk_waits_of_thread() != waits },
    ))
}

fn hash_of(route: &ShardRoute, key: Option<&[u8]>, request: &[u8]) -> u64 {
    xxh3_64_with_seed(request, xxh3_64_with_seed(key.unwrap_or_default(), route.group.0))
}

fn bytes_of(reply: &QueryReply) -> usize {
    match reply {
        QueryReply::Done(Ok(answer)) => answer.len(),
        _ => 0,
    }
}
