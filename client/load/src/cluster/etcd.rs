//! The etcd target: plain gRPC calls, over the same kind of connection as RaftKV's. Gets are
//! linearizable, as in RaftKV. A batch is an unconditional transaction.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream};
use prost::Message;
use raft_kv_client::{Endpoint, duration};
use raft_kv_tls::Connector;
use tonic::{Request, Status, client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};
use tonic_prost::ProstCodec;

use super::{
    Answer, Broken, Watch,
    channels::{self, Unreachable},
    reason, root, within,
};
use crate::{
    accounts::Payment, args::Args, keys::RECORD_PREFIX, watchers::Stamp, workload::Operation,
};
use api::{
    Compare, KeyValue, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, TxnRequest,
    TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse, compare::CompareTarget,
    request_op, response_op, watch_request::RequestUnion,
};

mod api {
    #![allow(dead_code, reason = "the load uses only a part of etcd's API")]
    #![allow(clippy::enum_variant_names, reason = "the names are etcd's")]
    include!(concat!(env!("OUT_DIR"), "/etcd.rs"));
}

/// etcd's default limit on operations per transaction (`--max-txn-ops`).
pub const MAX_TXN_OPERATIONS: usize = 128;

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";

/// An HTTP/2 connection to a node, which its clones share.
#[derive(Clone, Debug)]
pub struct Etcd {
    grpc: Grpc<Channel>,
    timeout: Duration,
}

impl Etcd {
    /// Connects to a node.
    ///
    /// # Errors
    /// If it does not answer within the timeout of a call.
    pub async fn connect(endpoint: &Endpoint, args: &Args) -> Result<Self, Unreachable> {
        let unreachable = |reason| Unreachable::new(std::slice::from_ref(endpoint), reason);
        let connector = Connector::new(args.credentials.tls(), args.timeout);
        let channel = channels::connect(endpoint, &connector).await.map_err(unreachable)?;
        let grpc = Grpc::new(channel).max_decoding_message_size(usize::MAX);
        let mut etcd = Self { grpc, timeout: args.timeout };
        match tokio::time::timeout(args.timeout, etcd.call(STATUS, ())).await {
            Ok(Ok(())) => Ok(etcd),
            Ok(Err(status)) => Err(unreachable(reason(status))),
            Err(_) => {
                Err(unreachable(format!("no answer within {}", duration::format(args.timeout))))
            }
        }
    }

    /// Carries out one operation with a call of its own.
    pub async fn single(&mut self, operation: Operation) -> Answer {
        let limit = self.timeout;
        let call = pin!(async {
            let mut answer = Answer::default();
            match operation {
                Operation::Put { key, value } => {
                    let _: PutResponse = self.call(PUT, put(key, value)).await?;
                    answer.put();
                }
                Operation::Get { key } => answer.got(!self.range(get(key)).await?.is_empty()),
            }
            Ok(answer)
        });
        within(limit, 1, call).await
    }

    /// Reads up to `records` records whose keys follow `after`.
    pub async fn scan(&mut self, after: Bytes, records: u64) -> Answer {
        let request = RangeRequest {
            key: [&after[..], &[0]].concat().into(),
            range_end: end_of(RECORD_PREFIX),
            limit: records as i64,
            ..Default::default()
        };
        let limit = self.timeout;
        let call = pin!(async { Ok(Answer::scanned(self.range(request).await?.len())) });
        within(limit, 1, call).await
    }

    /// Transfers on condition of both revisions. A transaction that fails reads for the next one.
    pub async fn pay_by_versions(&mut self, payment: Payment) -> Answer {
        let gets = || {
            let get = |key: &Bytes| to_wire(Operation::Get { key: key.clone() });
            vec![get(&payment.from), get(&payment.to)]
        };
        let limit = self.timeout;
        let call = pin!(async {
            let mut read = self.txn(TxnRequest { success: gets(), ..Default::default() }).await?;
            loop {
                let mut found = read.responses.iter().filter_map(|one| match &one.response {
                    Some(response_op::Response::ResponseRange(range)) => range.kvs.first(),
                    _ => None,
                });
                let (from, to) = found.next().zip(found.next()).ok_or_else(Broken::no_funds)?;
                let [debited, credited] =
                    payment.settle(&from.value, &to.value).ok_or_else(Broken::no_funds)?;
                let puts = [(from, debited), (to, credited)].map(|(account, value)| {
                    to_wire(Operation::Put { key: account.key.clone(), value })
                });
                let compare = vec![unchanged(from), unchanged(to)];
                read =
                    self.txn(TxnRequest { compare, success: puts.into(), failure: gets() }).await?;
                if read.succeeded {
                    return Ok(Answer::applied());
                }
            }
        });
        within(limit, 1, call).await
    }

    /// A key's value, or nothing.
    pub async fn value(&mut self, key: Bytes) -> Result<Bytes, String> {
        let in_time = tokio::time::timeout(self.timeout, self.range(get(key))).await;
        let mut pairs = in_time.map_err(|late| root(&late))?.map_err(reason)?;
        Ok(pairs.pop().map_or_else(Bytes::new, |pair| pair.value))
    }

    /// Watches a prefix.
    pub async fn watch(&self, prefix: Bytes) -> Result<Watch, String> {
        let create =
            WatchCreateRequest { range_end: end_of(&prefix), key: prefix, ..Default::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // The request stream stays open, as that of etcd's own client does.
        let requests = Request::new(stream::iter([create]).chain(stream::pending()));
        let mut grpc = self.grpc.clone();
        grpc.ready().await.map_err(|error| root(&error))?;
        let path = PathAndQuery::from_static(WATCH);
        let responses = grpc.streaming(requests, path, ProstCodec::default()).await;
        let stamps = responses.map_err(reason)?.into_inner().map(|response| {
            let response: WatchResponse = response.map_err(reason)?;
            if response.canceled {
                return Err(format!("etcd cancelled the watch: {}", response.cancel_reason));
            }
            let pairs = response.events.iter().filter_map(|event| event.kv.as_ref());
            Ok(pairs.filter_map(|pair| Stamp::read(&pair.value)).collect())
        });
        Ok(stamps.boxed())
    }

    /// Carries out many operations with one call.
    pub async fn batch(&mut self, operations: Vec<Operation>) -> Answer {
        let (count, limit) = (operations.len(), self.timeout);
        let success = operations.into_iter().map(to_wire).collect();
        let call = pin!(async {
            let mut answer = Answer::default();
            for one in self.txn(TxnRequest { success, ..Default::default() }).await?.responses {
                match one.response {
                    Some(response_op::Response::ResponseRange(range)) => {
                        answer.got(!range.kvs.is_empty());
                    }
                    _ => answer.put(),
                }
            }
            Ok(answer)
        });
        within(limit, count, call).await
    }

    async fn range(&mut self, request: RangeRequest) -> Result<Vec<KeyValue>, Status> {
        let response: RangeResponse = self.call(RANGE, request).await?;
        Ok(response.kvs)
    }

    async fn txn(&mut self, request: TxnRequest) -> Result<TxnResponse, Status> {
        self.call(TXN, request).await
    }

    async fn call<Response: Message + Default + 'static>(
        &mut self,
        path: &'static str,
        request: impl Message + 'static,
    ) -> Result<Response, Status> {
        self.grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        let (request, path) = (Request::new(request), PathAndQuery::from_static(path));
        Ok(self.grpc.unary(request, path, ProstCodec::default()).await?.into_inner())
    }
}

fn put(key: Bytes, value: Bytes) -> PutRequest {
    PutRequest { key, value, ..Default::default() }
}

fn get(key: Bytes) -> RangeRequest {
    RangeRequest { key, ..Default::default() }
}

fn to_wire(operation: Operation) -> RequestOp {
    let request = match operation {
        Operation::Put { key, value } => request_op::Request::RequestPut(put(key, value)),
        Operation::Get { key } => request_op::Request::RequestRange(get(key)),
    };
    RequestOp { request: Some(request) }
}

/// The condition that a pair has not been written since it was read.
fn unchanged(pair: &KeyValue) -> Compare {
    Compare {
        target: CompareTarget::Mod.into(),
        key: pair.key.clone(),
        mod_revision: pair.mod_revision,
        ..Default::default()
    }
}

/// The end of the range of the load's keys with this prefix. Those keys are ASCII.
fn end_of(prefix: &[u8]) -> Bytes {
    [prefix, &[u8::MAX]].concat().into()
}
