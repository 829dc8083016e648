//! The service `KV`. Every call is a transaction of the plugin, whose ranges are completed here, in the
//! state that it names. A short response is built [`whole`], and a [`long`] one is read while it is sent.

mod counts;
mod list;
mod long;
mod order;
mod pages;
mod whole;

use std::time::{Duration, Instant};

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use raft_kv_plugin_etcd::protocol::{
    KeyValue, Operation, PutRequest, RangeRequest, Refusal, Reply, Request, Step, TxnRequest,
};
use raft_kv_service::Consistency;
use raft_kv_users::Role;
use tonic::{Code, Status};

use crate::{
    Answer,
    api::{self, response_op::Response},
    error,
    store::{Effect, Store, is_outdated},
};

pub(crate) use counts::Counts;
pub use long::{LongAnswer, Pieces};
pub(crate) use pages::{Pages, Turns};

/// The most compares and operations of a transaction, nested ones included.
const MAX_ITEMS: usize = 4096;
/// Kubernetes writes a revision to this key before it compacts.
const COMPACTION_KEY: &[u8] = b"compact_rev_key";
const REVISION_DIGITS: usize = 20;
const MARK_EVERY: Duration = Duration::from_secs(10);

/// A transaction that has run.
struct Outcome {
    txn: TxnRequest,
    reply: Reply,
}

impl Outcome {
    /// The oldest revision in which a range is read, unless the reply has all of them complete.
    fn revision_to_hold(&self) -> Option<i64> {
        let ranges = || self.reply.steps.iter().filter(|step| step.at.revision > 0);
        let is_open = |step: &Step| step.page.as_ref().is_none_or(|page| !page.next.is_empty());
        ranges().map(|step| step.at.revision - 1).min().filter(|_| ranges().any(is_open))
    }

    fn failure(&self, status: Status) -> Status {
        if !self.reply.has_written || status.code() == Code::Unavailable {
            return status;
        }
        Status::data_loss(format!(
            "the write took effect, but has no response: {}",
            status.message()
        ))
    }
}

/// A range, put or delete by itself.
pub(crate) async fn single(store: &Store, operation: Operation) -> Result<Answer, Status> {
    answer_operations(store, TxnRequest::of([operation]), true).await
}

pub(crate) async fn answer_txn(store: &Store, txn: TxnRequest) -> Result<Answer, Status> {
    answer_operations(store, txn, false).await
}

/// A transaction of the front's own, whose response fits in memory.
pub(crate) async fn txn(store: &Store, txn: TxnRequest) -> Result<api::TxnResponse, Status> {
    let mut outcome = run_txn(store, txn).await?;
    let _hold = outcome.revision_to_hold().map(|revision| store.hold(revision));
    let form = whole::Form { is_single: false, may_stream: false };
    match whole::response(store, &mut outcome, form).await? {
        Some(Response::ResponseTxn(response)) => Ok(response),
        _ => unreachable!("a transaction that may not stream has its whole response"),
    }
}

async fn answer_operations(
    store: &Store,
    txn: TxnRequest,
    is_single: bool,
) -> Result<Answer, Status> {
    let mut outcome = run_txn(store, txn).await?;
    let mut form = whole::Form { is_single, may_stream: store.has_calls() };
    let response = loop {
        let hold = outcome.revision_to_hold().map(|revision| store.hold(revision));
        if let Some(response) = whole::response(store, &mut outcome, form).await? {
            break response;
        }
        outcome.reply.steps.iter_mut().for_each(|step| step.page = None);
        match Box::pin(LongAnswer::plan(store, &outcome, is_single, hold)).await {
            Ok(long) => return Ok(Answer::Long(Box::new(long))),
            Err(status) if is_outdated(&status) => form.may_stream = false,
            Err(status) => return Err(outcome.failure(status)),
        }
    };
    Ok(Answer::Whole(match response {
        Response::ResponseRange(one) => store.encode(one),
        Response::ResponsePut(one) => store.encode(one),
        Response::ResponseDeleteRange(one) => store.encode(one),
        Response::ResponseTxn(one) => store.encode(one),
    }))
}

async fn run_txn(store: &Store, txn: TxnRequest) -> Result<Outcome, Status> {
    store.check_txn(&txn).await?;
    let (may_write, consistency, effect) =
        (txn.may_write(), consistency(&txn), effect(store, &txn));
    let request = Request::Txn(txn);
    let reply = match may_write {
        true => store.apply(&request, effect).await?,
        false if consistency == Consistency::Stale => {
            Box::pin(store.query_serializable(&request)).await?
        }
        false => store.query(&request, consistency).await?,
    };
    let Request::Txn(txn) = request else { unreachable!("it was just made") };
    Ok(Outcome { txn, reply })
}

/// Kubernetes' compaction marker may exceed the quota, but is rate-limited: each adds to the
/// history.
fn effect(store: &Store, txn: &TxnRequest) -> Effect {
    let is_mark = |put: &PutRequest| {
        put.key == COMPACTION_KEY && put.value.len() <= REVISION_DIGITS && !put.ignore_value
    };
    if txn.any(&mut |one| matches!(one, Operation::Put(put) if !is_mark(put))) {
        return Effect::MayGrow;
    }
    if txn.any(&mut |one| matches!(one, Operation::Put(_))) {
        let mut marked = store.tenant.marked.lock();
        if marked.is_some_and(|at| at.elapsed() < MARK_EVERY) {
            return Effect::MayGrow;
        }
        *marked = Some(Instant::now());
    }
    Effect::MakesRoom
}

pub(crate) async fn compact(
    store: &Store,
    request: api::CompactionRequest,
) -> Result<api::HeaderResponse, Status> {
    store.check_all_keys(Role::Write)?;
    let revision = store.compact_at(request.revision).await?;
    Ok(api::HeaderResponse { header: store.header(revision) })
}

/// A transaction may read a stale state only if it has nothing but ranges that allow it.
fn consistency(txn: &TxnRequest) -> Consistency {
    let is_strict = |one: &Operation| !matches!(one, Operation::Range(range) if range.serializable);
    let is_empty = txn.success.is_empty() && txn.failure.is_empty();
    if is_empty || txn.any(&mut { is_strict }) {
        Consistency::Linearizable
    } else {
        Consistency::Stale
    }
}

/// Refuses a transaction with too many items before it is decoded: each takes far more memory than bytes.
pub(crate) fn check_items(txn: &[u8]) -> Result<(), Status> {
    /// The fields of a `RequestOp` that are not a nested transaction are skipped.
    const NESTED: u32 = 4;
    let (mut open, mut items) = (vec![(txn, true)], 0);
    while let Some((mut message, is_txn)) = open.pop() {
        while !message.is_empty() {
            let (number, kind) = decode_key(&mut message).map_err(error::malformed)?;
            if kind != WireType::LengthDelimited {
                let context = DecodeContext::default();
                skip_field(kind, number, &mut message, context).map_err(error::malformed)?;
                continue;
            }
            let length = decode_varint(&mut message).map_err(error::malformed)? as usize;
            let content =
                message.split_off(..length).ok_or_else(|| error::malformed("it is cut"))?;
            if matches!((is_txn, number), (true, 2 | 3) | (false, NESTED)) {
                open.push((content, !is_txn));
            }
            items += 1;
            // An operation counts twice: in its branch, and as the field of its `RequestOp`.
            if items > 2 * MAX_ITEMS {
                return Err(Status::invalid_argument(Refusal::TooManyOperations.status().1));
            }
        }
    }
    Ok(())
}

fn limit_of(range: &RangeRequest) -> usize {
    usize::try_from(range.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

fn passes(range: &RangeRequest, kv: &KeyValue) -> bool {
    let is_within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
    is_within(kv.mod_revision, range.min_mod_revision, range.max_mod_revision)
        && is_within(kv.create_revision, range.min_create_revision, range.max_create_revision)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn the_items_of_nested_transactions_are_counted() {
        let nested = |operations: usize| {
            let inner = TxnRequest::of(vec![Operation::Range(RangeRequest::default()); operations]);
            TxnRequest::of(vec![Operation::Txn(inner); 64]).encode_to_vec()
        };
        assert!(check_items(&nested(63)).is_ok());
        assert!(check_items(&nested(64)).unwrap_err().message().contains("too many operations"));
        assert!(check_items(&nested(1)[..3]).unwrap_err().message().contains("malformed"));
    }
}
