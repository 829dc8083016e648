//! Builds a response in memory: reads the further pages of its ranges, and filters, sorts and cuts them.
//!
//! The plugin etcd 0.1.0 cannot serve a [long](super::long) response, so all of its responses are built here.

use std::{cmp::Ordering, slice};

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use raft_kv_common::bounds::Bound;
use raft_kv_plugin_etcd::protocol::{
    KeyValue, Operation, Page, RangeRequest, Read, Request, SortOrder, SortTarget, Step, TxnRequest,
};
use raft_kv_service::{Consistency, ServiceError, Share, upgrade_command};
use tonic::{Code, Status};

use super::{Outcome, consistency, counts, limit_of, passes};
use crate::{
    api::{self, response_op::Response},
    error,
    store::Store,
};

/// A response is long if it needs further pairs after reading this much.
const SHORT_BYTES: usize = 128 << 10;
/// A response of this size is refused while `answer-bytes` is half full, or long ones would wait for each other.
const GREEDY_BYTES: usize = 16 << 20;
/// A response may take `answer-bytes` divided by this.
const SHARE_OF_ANSWERS: usize = 2;

/// How a response is given.
#[derive(Clone, Copy)]
pub(super) struct Form {
    /// The response is that of the transaction's only operation.
    pub is_single: bool,
    pub may_stream: bool,
}

/// The response, or none if it may stream and proves long.
pub(super) async fn response(
    store: &Store,
    outcome: &mut Outcome,
    Form { is_single, may_stream }: Form,
) -> Result<Option<Response>, Status> {
    let Outcome { txn, reply } = &mut *outcome;
    let header = store.header(reply.revision);
    let mut results = Results {
        store,
        consistency: consistency(txn),
        may_stream,
        branches: reply.branches.iter(),
        steps: reply.steps.iter_mut(),
        read_bytes: 0,
        bytes: 0,
        room: store.admission().answers().share(0),
    };
    let first = txn.branch(true).next();
    let built = match first {
        Some(operation) if is_single => results.of(operation).await,
        _ => results.of_txn(txn).await.map(Response::ResponseTxn),
    };
    match built {
        Ok(mut response) => {
            *header_of(&mut response) = header;
            Ok(Some(response))
        }
        Err(Stop::Long) => Ok(None),
        Err(Stop::Failed(status)) => Err(outcome.failure(status)),
    }
}

fn header_of(response: &mut Response) -> &mut Option<api::ResponseHeader> {
    match response {
        Response::ResponseRange(one) => &mut one.header,
        Response::ResponsePut(one) => &mut one.header,
        Response::ResponseDeleteRange(one) => &mut one.header,
        Response::ResponseTxn(one) => &mut one.header,
    }
}

enum Stop {
    Long,
    Failed(Status),
}

impl From<Status> for Stop {
    fn from(status: Status) -> Self {
        Stop::Failed(status)
    }
}

/// Converts the plugin's reply to a transaction into the response.
struct Results<'a> {
    store: &'a Store,
    consistency: Consistency,
    may_stream: bool,
    branches: slice::Iter<'a, bool>,
    steps: slice::IterMut<'a, Step>,
    /// The size of all pairs that were read.
    read_bytes: usize,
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
    ) -> BoxFuture<'a, Result<api::TxnResponse, Stop>> {
        Box::pin(async move {
            let succeeded = *self.branches.next().ok_or_else(error::foreign_reply)?;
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

    async fn of(&mut self, operation: &Operation) -> Result<Response, Stop> {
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
        step: &mut Step,
    ) -> Result<api::RangeResponse, Stop> {
        let limit = limit_of(range);
        let (mut read, mut first) = (range.read(step.at), step.page.take());
        let (mut found, mut bytes) = (api::RangeResponse::default(), 0);
        while !read.key.is_empty() {
            let mut page = match first.take() {
                Some(page) => page,
                None if self.may_stream && read.take > 0 && self.read_bytes >= SHORT_BYTES => {
                    return Err(Stop::Long);
                }
                None => Box::pin(self.further_page(read.clone())).await?,
            };
            (read.key, read.take) = (page.next, read.take.saturating_sub(page.kvs.len() as u64));
            self.read_bytes += size_of_pairs(&page.kvs);
            found.count += page.count;
            if read.take == 0
                && !page.kvs.is_empty()
                && !read.key.is_empty()
                && let Some(count) = Box::pin(counts::of(self.store, range, step.at)).await?
            {
                (found.count, read.key) = (count, Bytes::new());
            }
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
            if !self.may_stream {
                self.check_room(bytes)?;
            }
            if found.kvs.len() > 1 {
                self.room.set(found.kvs.len() * size_of::<KeyValue>());
            }
        }
        if let Some(last) = found.kvs.last().filter(|_| found.more) {
            counts::note(self.store, range, step.at, (found.count, &last.key[..]));
        }
        self.bytes += bytes;
        if range.keys_only {
            found.kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
        }
        Ok(found)
    }

    fn check_room(&self, bytes: usize) -> Result<(), Status> {
        let most = self.store.admission().limits().answer_bytes / SHARE_OF_ANSWERS;
        if self.bytes + bytes > most {
            let message = format!(
                "the response has more than {most} bytes: read it with a limit, or upgrade the \
                 keyspace with {}",
                upgrade_command("etcd", &self.store.space.name)
            );
            return Err(Status::resource_exhausted(Bound::AnswerBytes.refusal(&message)));
        }
        if self.bytes + bytes >= GREEDY_BYTES && self.store.admission().answers().are_many() {
            return Err(error::status_of(ServiceError::of_bound(Bound::AnswerBytes)));
        }
        Ok(())
    }

    /// The caller was admitted with the transaction, and is not checked again.
    async fn further_page(&self, read: Read) -> Result<Page, Status> {
        let (store, request) = (self.store.unchecked(), Request::Read(read));
        if !self.may_stream {
            store.admission().go_on(store.deadline()).await.map_err(error::status_of)?;
        }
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
