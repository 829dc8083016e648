//! The parts of a request for one key, whatever its kind, and the unary call that carries it.

use raft_kv_proto::v1::{self, operation::Operation as Wire, pipeline_request, pipeline_response};
use tonic::Status;

use crate::rpc::{Connection, kv, machine, set_direct};

pub(crate) type Request = pipeline_request::Request;
pub(crate) type Reply = pipeline_response::Result;

/// Sends a request as a unary call.
pub(crate) async fn call_alone(
    channel: Connection,
    request: Request,
    direct: bool,
) -> Result<Reply, Status> {
    fn call<T>(request: T, direct: bool) -> tonic::Request<T> {
        let mut request = tonic::Request::new(request);
        if direct {
            set_direct(request.metadata_mut());
        }
        request
    }
    Ok(match request {
        Request::Put(put) => Reply::Put(kv(channel).put(call(put, direct)).await?.into_inner()),
        Request::Get(get) => Reply::Get(kv(channel).get(call(get, direct)).await?.into_inner()),
        Request::Delete(delete) => {
            Reply::Delete(kv(channel).delete(call(delete, direct)).await?.into_inner())
        }
        Request::Increment(increment) => {
            Reply::Increment(kv(channel).increment(call(increment, direct)).await?.into_inner())
        }
        Request::Atomic(atomic) => {
            Reply::Atomic(kv(channel).atomic(call(atomic, direct)).await?.into_inner())
        }
        Request::Apply(apply) => {
            Reply::Apply(machine(channel).apply(call(apply, direct)).await?.into_inner())
        }
        Request::Query(query) => {
            Reply::Query(machine(channel).query(call(query, direct)).await?.into_inner())
        }
    })
}

/// The key that a request is routed by.
pub(crate) fn key_of(request: &Request) -> &[u8] {
    match request {
        Request::Apply(v1::ApplyRequest { key, .. })
        | Request::Query(v1::QueryRequest { key, .. })
        | Request::Put(v1::PutRequest { key, .. })
        | Request::Get(v1::GetRequest { key, .. })
        | Request::Delete(v1::DeleteRequest { key, .. })
        | Request::Increment(v1::IncrementRequest { key, .. }) => key,
        Request::Atomic(request) => key_of_atomic(request),
    }
}

/// Whether a request is a read that any replica may answer.
pub(crate) fn is_stale(request: &Request) -> bool {
    match request {
        Request::Get(v1::GetRequest { consistency, .. })
        | Request::Query(v1::QueryRequest { consistency, .. }) => {
            *consistency == i32::from(v1::Consistency::Stale)
        }
        _ => false,
    }
}

/// A write's deduplication header; `None` for a read.
pub(crate) fn once_of(request: &mut Request) -> Option<&mut v1::Once> {
    match request {
        Request::Apply(v1::ApplyRequest { once, .. })
        | Request::Put(v1::PutRequest { once, .. })
        | Request::Delete(v1::DeleteRequest { once, .. })
        | Request::Increment(v1::IncrementRequest { once, .. })
        | Request::Atomic(v1::AtomicRequest { once, .. }) => Some(once.get_or_insert_default()),
        Request::Get(_) | Request::Query(_) => None,
    }
}

/// About how many bytes a request takes.
pub(crate) fn size_of(request: &Request) -> usize {
    let payload = match request {
        Request::Apply(apply) => apply.command.len(),
        Request::Query(query) => query.request.len(),
        Request::Put(put) => put.value.len(),
        Request::Get(_) | Request::Delete(_) | Request::Increment(_) => 0,
        Request::Atomic(request) => values_len(request),
    };
    key_of(request).len() + payload
}

/// The key that an atomic request is routed by; any of its keys will do.
pub(crate) fn key_of_atomic(request: &v1::AtomicRequest) -> &[u8] {
    if let Some(compare) = request.compares.first() {
        return &compare.key;
    }
    // A node rejects a request without keys.
    request.operations.first().map_or(&[], |operation| parts(operation).0)
}

/// The total bytes of an atomic request's keys and values.
fn values_len(request: &v1::AtomicRequest) -> usize {
    let compares: usize = request.compares.iter().map(|compare| compare.key.len()).sum();
    let operations = request.operations.iter().map(parts);
    compares + operations.map(|(key, value)| key.len() + value.len()).sum::<usize>()
}

/// Key and value of an operation.
pub(crate) fn parts(operation: &v1::Operation) -> (&[u8], &[u8]) {
    match &operation.operation {
        Some(Wire::Put(v1::PutRequest { key, value, .. })) => (key, value),
        Some(
            Wire::Get(v1::GetRequest { key, .. })
            | Wire::Delete(v1::DeleteRequest { key, .. })
            | Wire::Increment(v1::IncrementRequest { key, .. }),
        ) => (key, &[]),
        None => (&[], &[]),
    }
}
