//! The messages between callers and nodes, and the texts that people write.

use bytes::Bytes;
use prost::Message;
use raft_kv_client::{Endpoint, duration};
use raft_kv_peer::Address;
use raft_kv_proto::{
    detail_of, message, status_with_detail,
    v1::{self, error_detail::Detail},
};
use tonic::{Code, Status};

use crate::{
    Seeds,
    input::{check_message, texts},
};

/// The requests with lists or nested messages, and the responses that the client acts on.
pub(crate) fn grpc_message(input: &[u8]) {
    check_message::<v1::PipelineRequest>(input);
    check_message::<v1::PipelineResponse>(input);
    check_message::<v1::BatchRequest>(input);
    check_message::<v1::BatchResponse>(input);
    check_message::<v1::AtomicRequest>(input);
    check_message::<v1::AtomicResponse>(input);
    check_message::<v1::ScanRequest>(input);
    check_message::<v1::ScanResponse>(input);
    check_message::<v1::RoutingResponse>(input);
    check_message::<v1::CreateShardRequest>(input);
    check_message::<v1::SplitShardRequest>(input);
    check_message::<v1::MergeShardsRequest>(input);
    check_message::<v1::ActivatePluginRequest>(input);
    check_message::<v1::RollBackPluginRequest>(input);
}

pub(crate) fn grpc_message_seeds() -> Seeds {
    let (key, value) = ("key".into(), "value".into());
    let put = message!(v1::PutRequest { key, value, ttl_ms: Some(1) });
    let operation =
        message!(v1::Operation { operation: Some(v1::operation::Operation::Put(put.clone())) });
    let request = Some(v1::pipeline_request::Request::Put(put));
    vec![
        message!(v1::BatchRequest { operations: vec![operation] }).encode_to_vec(),
        message!(v1::PipelineRequest { tag: 1, request }).encode_to_vec(),
    ]
}

/// The details of an error: a node that passes one on keeps its kind.
pub(crate) fn grpc_status(input: &[u8]) {
    let status = Status::with_details(Code::Internal, "failed", Bytes::copy_from_slice(input));
    let Some(detail) = detail_of(&status) else { return };
    let kind = std::mem::discriminant(&detail);
    let passed_on = detail_of(&status_with_detail(Code::Internal, "failed", detail));
    assert_eq!(passed_on.as_ref().map(std::mem::discriminant), Some(kind));
}

pub(crate) fn grpc_status_seeds() -> Seeds {
    let detail = Detail::NotLeader(message!(v1::NotLeader { shard: "shard".into() }));
    vec![status_with_detail(Code::Unavailable, "not the leader", detail).details().to_vec()]
}

pub(crate) fn duration(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let strict = duration::parse(&text).ok();
    if let Ok(length) = duration::parse_or_seconds(&text) {
        assert!(strict.is_none_or(|strict| strict == length));
        assert_eq!(duration::parse(&duration::format(length)), Ok(length));
    }
}

pub(crate) fn duration_seeds() -> Seeds {
    texts(&["0s", "1500ms", "90", "5m", "24h", "213503982334d"])
}

/// A node's address, and a client's endpoint.
pub(crate) fn address(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    if let Ok(address) = text.parse::<Address>() {
        assert!(address.is_same(&address));
        assert_eq!(address.to_string().parse::<Address>(), Ok(address));
    }
    if let Ok(endpoint) = text.parse::<Endpoint>() {
        assert_eq!(endpoint.url().parse::<Endpoint>().ok(), Some(endpoint));
    }
}

pub(crate) fn address_seeds() -> Seeds {
    texts(&["127.0.0.1:5001", "[::1]:5001", "node-1.local.:80", "http://localhost:5001/"])
}
