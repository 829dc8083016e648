//! The etcd target. Gets are linearizable by default, as in RaftKV. A batch is an unconditional
//! transaction.

use std::{error::Error as _, pin::pin, time::Duration};

use bytes::Bytes;
use etcd_client::{
    Client, Compare, CompareOp, ConnectOptions, Error, GetOptions, KvClient, Txn, TxnOp,
    TxnOpResponse, WatchClient, WatchOptions,
};
use futures::StreamExt;
use raft_kv_client::{Endpoint, duration};

use super::{Answer, Broken, Watch, channels::Unreachable, root, within};
use crate::{
    accounts::Payment, args::Args, keys::RECORD_PREFIX, watchers::Stamp, workload::Operation,
};

/// etcd's default limit on operations per transaction (`--max-txn-ops`).
pub const MAX_TXN_OPERATIONS: usize = 128;

/// An HTTP/2 connection to a node, which its clones share.
#[derive(Clone)]
pub struct Etcd {
    client: KvClient,
    watches: WatchClient,
    timeout: Duration,
}

// The client has no `Debug` of its own.
impl std::fmt::Debug for Etcd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Etcd").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

impl Etcd {
    /// Connects to a node.
    ///
    /// # Errors
    /// If it does not answer within the timeout of a call.
    pub async fn connect(endpoint: &Endpoint, args: &Args) -> Result<Self, Unreachable> {
        let options = ConnectOptions::new().with_connect_timeout(args.timeout);
        let unreachable = |reason| Unreachable::new(std::slice::from_ref(endpoint), reason);
        let client = Client::connect([endpoint.url()], Some(options))
            .await
            .map_err(|error| unreachable(root(&error)))?;
        let mut status = client.maintenance_client();
        let answer = tokio::time::timeout(args.timeout, status.status()).await;
        match answer {
            Ok(Ok(_)) => {
                let watches = client.watch_client().max_decoding_message_size(usize::MAX);
                let client = client.kv_client().max_decoding_message_size(usize::MAX);
                Ok(Self { client, watches, timeout: args.timeout })
            }
            Ok(Err(error)) => Err(unreachable(root(&error))),
            Err(_) => {
                Err(unreachable(format!("no answer within {}", duration::format(args.timeout))))
            }
        }
    }

    /// Carries out one operation with a call of its own.
    pub async fn single(&mut self, operation: Operation) -> Answer {
        let call = pin!(async {
            let mut answer = Answer::default();
            match operation {
                Operation::Put { key, value } => {
                    self.client.put(key, value, None).await?;
                    answer.put();
                }
                Operation::Get { key } => {
                    let response = self.client.get(key, None).await?;
                    answer.got(!response.kvs().is_empty());
                }
            }
            Ok(answer)
        });
        within(self.timeout, 1, call).await
    }

    /// Reads up to `records` records whose keys follow `after`.
    pub async fn scan(&mut self, after: Bytes, records: u64) -> Answer {
        let mut first = after.to_vec();
        first.push(0);
        let mut end = RECORD_PREFIX.to_vec();
        end.push(u8::MAX);
        let options = GetOptions::new().with_range(end).with_limit(records as i64);
        let call = pin!(async {
            let response = self.client.get(first, Some(options)).await?;
            Ok(Answer::scanned(response.kvs().len()))
        });
        within(self.timeout, 1, call).await
    }

    /// Transfers on condition of both revisions. A transaction that fails reads for the next one.
    pub async fn pay_by_versions(&mut self, payment: Payment) -> Answer {
        let gets = || [&payment.from, &payment.to].map(|key| TxnOp::get(key.clone(), None));
        let call = pin!(async {
            let mut response = self.client.txn(Txn::new().and_then(gets())).await?;
            loop {
                let read = response.op_responses();
                let mut found = read.iter().filter_map(|one| match one {
                    TxnOpResponse::Get(got) => got.kvs().first(),
                    _ => None,
                });
                let (from, to) = found.next().zip(found.next()).ok_or_else(Broken::no_funds)?;
                let [debited, credited] =
                    payment.settle(from.value(), to.value()).ok_or_else(Broken::no_funds)?;
                let unchanged = [from, to].map(|one| {
                    Compare::mod_revision(one.key(), CompareOp::Equal, one.mod_revision())
                });
                let puts =
                    [TxnOp::put(from.key(), debited, None), TxnOp::put(to.key(), credited, None)];
                response = self
                    .client
                    .txn(Txn::new().when(unchanged).and_then(puts).or_else(gets()))
                    .await?;
                if response.succeeded() {
                    return Ok(Answer::applied());
                }
            }
        });
        within(self.timeout, 1, call).await
    }

    /// A key's value, or nothing.
    pub async fn value(&mut self, key: Bytes) -> Result<Bytes, String> {
        let in_time = tokio::time::timeout(self.timeout, self.client.get(key, None)).await;
        let response = in_time.map_err(|late| root(&late))?.map_err(|error| root(&error))?;
        Ok(response.kvs().first().map_or_else(Bytes::new, |pair| pair.value().to_vec().into()))
    }

    /// Watches a prefix.
    pub async fn watch(&self, prefix: Bytes) -> Result<Watch, String> {
        let options = WatchOptions::new().with_prefix();
        let responses = self.watches.clone().watch(prefix, Some(options)).await;
        let stamps = responses.map_err(|error| root(&error))?.map(|response| {
            let response = response.map_err(|error| root(&error))?;
            if response.canceled() {
                return Err(format!("etcd cancelled the watch: {}", response.cancel_reason()));
            }
            Ok(response
                .events()
                .iter()
                .filter_map(|event| Stamp::read(event.kv()?.value()))
                .collect())
        });
        Ok(stamps.boxed())
    }

    /// Carries out many operations with one call.
    pub async fn batch(&mut self, operations: Vec<Operation>) -> Answer {
        let count = operations.len();
        let operations = operations.into_iter().map(|operation| match operation {
            Operation::Put { key, value } => TxnOp::put(key, value, None),
            Operation::Get { key } => TxnOp::get(key, None),
        });
        let txn = Txn::new().and_then(operations.collect::<Vec<_>>());
        let call = pin!(async {
            let mut answer = Answer::default();
            for response in self.client.txn(txn).await?.op_responses() {
                match response {
                    TxnOpResponse::Get(response) => answer.got(!response.kvs().is_empty()),
                    _ => answer.put(),
                }
            }
            Ok(answer)
        });
        within(self.timeout, count, call).await
    }
}

impl From<Error> for Broken {
    fn from(error: Error) -> Self {
        match error {
            // Only a status created on the client side has a source.
            Error::GRpcStatus(status) => match status.source() {
                Some(source) => Self::new("Connection", root(source)),
                None => Self::new(format!("{:?}", status.code()), status.message()),
            },
            Error::TransportError(error) => Self::new("Connection", root(&error)),
            error => Self::new("Other", error.to_string()),
        }
    }
}
