//! Plain gRPC calls to RaftKV, without retries, redirects or coalescing, so every response is
//! counted as the node sent it.

use std::{error::Error, pin::pin, time::Duration};

use bytes::Bytes;
use futures::StreamExt;
use raft_kv_proto::{
    ClusterId, Token, detail_of,
    keyspace::{KEYSPACE_ID_METADATA, KEYSPACE_METADATA},
    message,
    v1::{
        self, error_detail::Detail, kv_client::KvClient, operation::Operation as WireOperation,
        operation_result::Result as WireResult, state_machine_client::StateMachineClient,
    },
};
use tonic::{
    Code, Status,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};

use super::{Answer, Broken, PLUGIN_ERROR, Watch, reason, root, within};
use crate::{args::Args, keys::RECORD_PREFIX, watchers::Stamp, workload::Operation};

/// The metadata of each call: the cluster and keyspace that it is meant for, and the user's token.
#[derive(Clone, Debug)]
pub struct Heading {
    pub cluster: ClusterId,
    token: Token,
    /// The keyspace's name and id.
    keyspace: Option<(AsciiMetadataValue, AsciiMetadataValue)>,
}

impl Heading {
    /// For a cluster that is not known yet.
    pub fn new(args: &Args) -> Self {
        let token = args.credentials.token().expect("the arguments were checked");
        let keyspace = args.keyspace.found.as_ref().map(|keyspace| {
            (keyspace.name.parse().expect("the arguments were checked"), keyspace.id.into())
        });
        Self { cluster: ClusterId::default(), token, keyspace }
    }
}

impl Interceptor for Heading {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, Status> {
        if let Some((name, id)) = &self.keyspace {
            request.metadata_mut().insert(KEYSPACE_METADATA, name.clone());
            request.metadata_mut().insert(KEYSPACE_ID_METADATA, id.clone());
        }
        self.cluster.call(self.token.call(request)?)
    }
}

/// An HTTP/2 connection to a node, which its clones share.
#[derive(Clone, Debug)]
pub struct Unary {
    client: Box<KvClient<InterceptedService<Channel, Heading>>>,
    machine: Box<StateMachineClient<InterceptedService<Channel, Heading>>>,
    timeout: Duration,
}

impl Unary {
    /// `timeout` applies to each call.
    pub fn new(channel: Channel, timeout: Duration, heading: Heading) -> Self {
        let machine = StateMachineClient::with_interceptor(channel.clone(), heading.clone())
            .max_decoding_message_size(usize::MAX);
        let client = KvClient::with_interceptor(channel, heading)
            .max_decoding_message_size(usize::MAX)
            .max_encoding_message_size(usize::MAX);
        Self { client: Box::new(client), machine: Box::new(machine), timeout }
    }

    /// Carries out one operation with a call of its own.
    pub async fn single(&mut self, operation: Operation) -> Answer {
        let call = pin!(async {
            let mut answer = Answer::default();
            match operation {
                Operation::Put { key, value } => {
                    self.client.put(put(key, value)).await?;
                    answer.put();
                }
                Operation::Get { key } => {
                    let response = self.client.get(get(key)).await?;
                    answer.got(response.get_ref().found);
                }
            }
            Ok(answer)
        });
        within(self.timeout, 1, call).await
    }

    /// Reads up to `records` records whose keys follow `after`, with further calls if the node
    /// ends one early.
    pub async fn scan(&mut self, after: Bytes, records: u64) -> Answer {
        let call = pin!(async {
            let (mut cursor, mut read) = (after, 0_usize);
            while !cursor.is_empty() && (read as u64) < records {
                let request = message!(v1::ScanRequest {
                    prefix: Bytes::from_static(RECORD_PREFIX),
                    limit: records - read as u64,
                    cursor: std::mem::take(&mut cursor),
                });
                let mut pages = self.client.scan(request).await?.into_inner();
                while let Some(page) = pages.message().await? {
                    read += page.pairs.len();
                    cursor = page.cursor;
                }
            }
            Ok(Answer::scanned(read))
        });
        within(self.timeout, 1, call).await
    }

    /// Watches a prefix.
    pub async fn watch(&self, prefix: Bytes) -> Result<Watch, String> {
        let request = message!(v1::WatchRequest { key: prefix, prefix: true });
        let responses = self.client.clone().watch(request).await.map_err(reason)?.into_inner();
        let stamps = responses.map(|response| {
            let events = response.map_err(reason)?.events;
            Ok(events.iter().filter_map(|event| Stamp::read(&event.value)).collect())
        });
        Ok(stamps.boxed())
    }

    /// Runs a command of the cluster's plugin.
    pub async fn apply(&mut self, key: Bytes, command: Bytes) -> Answer {
        let call = pin!(async {
            self.machine.apply(message!(v1::ApplyRequest { key, command })).await?;
            Ok(Answer::applied())
        });
        within(self.timeout, 1, call).await
    }

    /// Runs a linearizable query of the cluster's plugin.
    pub async fn query(&mut self, key: Bytes, request: Bytes) -> Answer {
        let consistency = v1::Consistency::Linearizable.into();
        let call = pin!(async {
            self.machine.query(message!(v1::QueryRequest { key, request, consistency })).await?;
            Ok(Answer::applied())
        });
        within(self.timeout, 1, call).await
    }

    /// Carries out many operations with one call.
    pub async fn batch(&mut self, operations: Vec<Operation>) -> Answer {
        let count = operations.len();
        let operations = operations.into_iter().map(to_wire).collect();
        let call = pin!(async {
            let response = self.client.batch(message!(v1::BatchRequest { operations })).await?;
            from_results(count, response.into_inner().results)
        });
        within(self.timeout, count, call).await
    }
}

fn put(key: Bytes, value: Bytes) -> v1::PutRequest {
    message!(v1::PutRequest { key, value })
}

fn get(key: Bytes) -> v1::GetRequest {
    message!(v1::GetRequest { key, consistency: v1::Consistency::Linearizable.into() })
}

fn to_wire(operation: Operation) -> v1::Operation {
    let operation = match operation {
        Operation::Put { key, value } => WireOperation::Put(put(key, value)),
        Operation::Get { key } => WireOperation::Get(get(key)),
    };
    message!(v1::Operation { operation: Some(operation) })
}

fn from_results(count: usize, results: Vec<v1::OperationResult>) -> Result<Answer, Broken> {
    if results.len() != count {
        let message = format!("{} results for {count} operations", results.len());
        return Err(Broken::new("BadResponse", message));
    }
    let mut answer = Answer::default();
    for result in results {
        match result.result {
            Some(WireResult::Put(_) | WireResult::Delete(_) | WireResult::Increment(_)) => {
                answer.put();
            }
            Some(WireResult::Get(response)) => answer.got(response.found),
            Some(WireResult::Error(error)) => {
                let detail = error.detail.and_then(|detail| detail.detail);
                let kind = kind(Code::from(error.code), detail.as_ref());
                answer.refused(Broken::new(kind, error.message));
            }
            None => answer.refused(Broken::new("BadResponse", "a result of nothing")),
        }
    }
    Ok(answer)
}

impl From<Status> for Broken {
    fn from(status: Status) -> Self {
        match status.source() {
            // Only a status created on the client side has a source.
            Some(source) => Self::new("Connection", root(source)),
            None => Self::new(kind(status.code(), detail_of(&status).as_ref()), status.message()),
        }
    }
}

/// The name of a failure that a node reported.
fn kind(code: Code, detail: Option<&Detail>) -> String {
    match detail {
        Some(Detail::NotLeader(_)) => "NotLeader".to_owned(),
        Some(Detail::StaleRouting(_)) => "StaleRouting".to_owned(),
        Some(Detail::ShardUnavailable(_)) => "ShardUnavailable".to_owned(),
        Some(Detail::PluginError(_)) => PLUGIN_ERROR.to_owned(),
        Some(Detail::InvalidArgument(_)) => "InvalidArgument".to_owned(),
        Some(Detail::ResourceExhausted(_)) => "ResourceExhausted".to_owned(),
        Some(Detail::NotFound(_)) => "NotFound".to_owned(),
        Some(Detail::Conflict(_)) => "Conflict".to_owned(),
        Some(Detail::OtherCluster(_)) => "OtherCluster".to_owned(),
        Some(Detail::OtherPlugin(_)) => "OtherPlugin".to_owned(),
        Some(Detail::OutcomeUnknown(_)) => "OutcomeUnknown".to_owned(),
        Some(Detail::NodeUnavailable(_)) => "NodeUnavailable".to_owned(),
        _ => format!("{code:?}"),
    }
}
