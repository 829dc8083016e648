//! The service `KV`. Every call is a transaction of the plugin, whose ranges are completed here: their
//! further pages are read in the same state, and then filtered, sorted and cut.

use std::{
    cmp::Ordering,
    time::{Duration, Instant},
    vec,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::{
    Message,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use raft_kv_common::bounds::Bound;
use raft_kv_plugin_etcd::protocol::{
    KeyValue, Operation, Page, PutRequest, RangeRequest, Read, Refusal, Reply, Request, SortOrder,
    SortTarget, Step, TxnRequest,
};
use raft_kv_service::service::{Consistency, ServiceError, Share};
use raft_kv_users::Role;
use tonic::{Code, Status};

use crate::{
    api::{self, response_op::Response},
    error,
    store::{Effect, Store},
};

/// The most compares and operations of a transaction, nested ones included.
const MAX_ITEMS: usize = 4096;
/// Kubernetes writes a revision to this key before it compacts.
const COMPACTION_KEY: &[u8] = b"compact_rev_key";
const REVISION_DIGITS: usize = 20;
const MARK_EVERY: Duration = Duration::from_secs(10);
/// A response of this size is refused while `answer-bytes` is half full, or long ones would wait for each other.
const GREEDY_BYTES: usize = 16 << 20;
/// A response may take `answer-bytes` divided by this.
const SHARE_OF_ANSWERS: usize = 2;

impl Store {
    /// A range, put or delete by itself.
    pub async fn single(&self, operation: Operation) -> Result<Bytes, Status> {
        let api::TxnResponse { header, mut responses, .. } =
            self.txn(TxnRequest::of([operation])).await?;
        Ok(match responses.pop().and_then(|one| one.response) {
            Some(Response::ResponseRange(one)) => self.encode(api::RangeResponse { header, ..one }),
            Some(Response::ResponsePut(one)) => self.encode(api::PutResponse { header, ..one }),
            Some(Response::ResponseDeleteRange(one)) => {
                self.encode(api::DeleteRangeResponse { header, ..one })
            }
            _ => return Err(error::foreign_reply()),
        })
    }

    pub async fn txn(&self, txn: TxnRequest) -> Result<api::TxnResponse, Status> {
        self.check_txn(&txn).await?;
        let (may_write, consistency, effect) =
            (txn.may_write(), consistency(&txn), self.effect(&txn));
        let request = Request::Txn(txn);
        let Reply { revision, branches, steps, has_written, .. } = match may_write {
            true => self.apply(&request, effect).await?,
            false => self.query(&request, consistency).await?,
        };
        let Request::Txn(txn) = &request else { unreachable!("it was just made") };
        let (branches, steps) = (branches.into_iter(), steps.into_iter());
        let room = self.admission().answers().share(0);
        let mut results = Results { store: self, consistency, branches, steps, bytes: 0, room };
        match results.of_txn(txn).await {
            Ok(response) => Ok(api::TxnResponse { header: self.header(revision), ..response }),
            Err(status) if has_written && status.code() != Code::Unavailable => {
                Err(Status::data_loss(format!(
                    "the write took effect, but has no response: {}",
                    status.message()
                )))
            }
            Err(status) => Err(status),
        }
    }

    /// Kubernetes' compaction marker may exceed the quota, but is rate-limited: each adds to the
    /// history.
    fn effect(&self, txn: &TxnRequest) -> Effect {
        let is_mark = |put: &PutRequest| {
            put.key == COMPACTION_KEY && put.value.len() <= REVISION_DIGITS && !put.ignore_value
        };
        if txn.any(&mut |one| matches!(one, Operation::Put(put) if !is_mark(put))) {
            return Effect::MayGrow;
        }
        if txn.any(&mut |one| matches!(one, Operation::Put(_))) {
            let mut marked = self.tenant.marked.lock();
            if marked.is_some_and(|at| at.elapsed() < MARK_EVERY) {
                return Effect::MayGrow;
            }
            *marked = Some(Instant::now());
        }
        Effect::MakesRoom
    }

    pub async fn compact(
        &self,
        request: api::CompactionRequest,
    ) -> Result<api::HeaderResponse, Status> {
        self.check_all_keys(Role::Write)?;
        let reply = self.apply(&Request::Compact(request.revision), Effect::MakesRoom).await?;
        Ok(api::HeaderResponse { header: self.header(reply.revision) })
    }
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

/// Converts the plugin's reply to a transaction into the response.
struct Results<'a> {
    store: &'a Store,
    consistency: Consistency,
    branches: vec::IntoIter<bool>,
    steps: vec::IntoIter<Step>,
    /// The size of the ranges that are complete.
    bytes: usize,
    /// Accounts for the lists of pairs. The router counts the pages that hold their keys and
    /// values.
    room: Share,
}

impl Results<'_> {
    fn of_txn<'a>(
        &'a mut self,
        txn: &'a TxnRequest,
    ) -> BoxFuture<'a, Result<api::TxnResponse, Status>> {
        Box::pin(async move {
            let succeeded = self.branches.next().ok_or_else(error::foreign_reply)?;
            let mut responses = Vec::new();
            for operation in txn.branch(succeeded) {
                responses.push(api::ResponseOp { response: Some(self.of(operation).await?) });
            }
            Ok(api::TxnResponse {
                header: Some(api::ResponseHeader::default()),
                succeeded,
                responses,
            })
        })
    }

    async fn of(&mut self, operation: &Operation) -> Result<Response, Status> {
        if let Operation::Txn(inner) = operation {
            return Ok(Response::ResponseTxn(self.of_txn(inner).await?));
        }
        let step = self.steps.next().ok_or_else(error::foreign_reply)?;
        let header = Some(api::ResponseHeader { revision: step.revision, ..Default::default() });
        let deleted = step.deleted;
        let mut found = match operation.range() {
            Some(range) => self.complete(&range, step).await?,
            None => api::RangeResponse::default(),
        };
        Ok(match operation {
            Operation::Put(_) => {
                Response::ResponsePut(api::PutResponse { header, prev_kv: found.kvs.pop() })
            }
            Operation::Delete(_) => Response::ResponseDeleteRange(api::DeleteRangeResponse {
                header,
                deleted,
                prev_kvs: found.kvs,
            }),
            _ => Response::ResponseRange(api::RangeResponse { header, ..found }),
        })
    }

    async fn complete(
        &mut self,
        range: &RangeRequest,
        step: Step,
    ) -> Result<api::RangeResponse, Status> {
        let limit =
            usize::try_from(range.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let (mut read, mut first) = (range.read(step.at), step.page);
        let (mut found, mut bytes) = (api::RangeResponse::default(), 0);
        while !read.key.is_empty() {
            let mut page = match first.take() {
                Some(page) => page,
                None => Box::pin(self.further_page(read.clone())).await?,
            };
            (read.key, read.take) = (page.next, read.take.saturating_sub(page.kvs.len() as u64));
            found.count += page.count;
            let read_pairs = page.kvs.len();
            page.kvs.retain(|kv| passes(range, kv));
            if page.kvs.len() < read_pairs && !read.key.is_empty() {
                release_pages(&mut page.kvs);
            }
            bytes += size_of_pairs(&page.kvs);
            found.kvs.append(&mut page.kvs);
            if read.key.is_empty() || found.kvs.len() / 2 > limit {
                sort(range, &mut found.kvs);
                found.more |= found.kvs.len() > limit;
                found.kvs.truncate(limit);
                if !read.key.is_empty() {
                    release_pages(&mut found.kvs);
                }
                bytes = size_of_pairs(&found.kvs);
            }
            self.check_room(bytes, found.kvs.len())?;
        }
        self.bytes += bytes;
        if range.keys_only {
            found.kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
        }
        Ok(found)
    }

    fn check_room(&mut self, bytes: usize, pairs: usize) -> Result<(), Status> {
        let most = self.store.admission().limits().answer_bytes / SHARE_OF_ANSWERS;
        if self.bytes + bytes > most {
            let message = format!("the response has more than {most} bytes: read it with a limit");
            return Err(Status::resource_exhausted(Bound::AnswerBytes.refusal(&message)));
        }
        if self.bytes + bytes >= GREEDY_BYTES && self.store.admission().answers().are_many() {
            return Err(error::status_of(ServiceError::of_bound(Bound::AnswerBytes)));
        }
        if pairs > 1 {
            self.room.set(pairs * size_of::<KeyValue>());
        }
        Ok(())
    }

    /// Waits for the turn of a heavy read first.
    async fn further_page(&self, read: Read) -> Result<Page, Status> {
        let (store, request) = (self.store, Request::Read(read));
        store.admission().go_on(store.deadline()).await.map_err(error::status_of)?;
        let reply = match store.query_on(&request, self.consistency).await {
            // A stale read can reach a replica that is behind that of the first page.
            Err(status) if status.code() == Code::OutOfRange => {
                store.query_on(&request, Consistency::Linearizable).await
            }
            reply => reply,
        };
        reply?.page.ok_or_else(error::foreign_reply)
    }
}

/// Copies pairs, so that a few do not keep their whole pages.
fn release_pages(kvs: &mut [KeyValue]) {
    for kv in kvs {
        (kv.key, kv.value) = (Bytes::copy_from_slice(&kv.key), Bytes::copy_from_slice(&kv.value));
    }
}

fn size_of_pairs(kvs: &[KeyValue]) -> usize {
    kvs.iter().map(|kv| size_of::<KeyValue>() + kv.encoded_len()).sum()
}

fn passes(range: &RangeRequest, kv: &KeyValue) -> bool {
    let is_within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
    is_within(kv.mod_revision, range.min_mod_revision, range.max_mod_revision)
        && is_within(kv.create_revision, range.min_create_revision, range.max_create_revision)
}

/// Pairs that are equal in the target stay in the order of their keys.
fn sort(range: &RangeRequest, kvs: &mut [KeyValue]) {
    let compare: fn(&KeyValue, &KeyValue) -> Ordering = match range.sort_target() {
        SortTarget::Key => |one, other| one.key.cmp(&other.key),
        SortTarget::Version => |one, other| one.version.cmp(&other.version),
        SortTarget::Create => |one, other| one.create_revision.cmp(&other.create_revision),
        SortTarget::Mod => |one, other| one.mod_revision.cmp(&other.mod_revision),
        SortTarget::Value => |one, other| one.value.cmp(&other.value),
    };
    match range.sort_order() {
        SortOrder::Descend => kvs.sort_by(|one, other| compare(other, one)),
        SortOrder::Ascend | SortOrder::None => kvs.sort_by(compare),
    }
}

#[cfg(test)]
mod tests {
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
