//! The parts of a request for one key, whatever its kind, and the unary call that carries it.

use std::{cmp::Reverse, num::NonZeroU32};

use raft_kv_proto::{
    slot_of,
    v1::{self, operation::Operation as Wire, pipeline_request, pipeline_response},
};
use tonic::Status;

use crate::{
    routing::Routing,
    rpc::{Connection, kv, machine, set_direct},
};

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
pub(crate) fn key_of<'a>(request: &'a Request, routing: &Routing) -> &'a [u8] {
    match request {
        Request::Apply(v1::ApplyRequest { key, .. })
        | Request::Query(v1::QueryRequest { key, .. })
        | Request::Put(v1::PutRequest { key, .. })
        | Request::Get(v1::GetRequest { key, .. })
        | Request::Delete(v1::DeleteRequest { key, .. })
        | Request::Increment(v1::IncrementRequest { key, .. }) => key,
        Request::Atomic(request) => key_of_atomic(request, routing),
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

/// Whether a request has a field that a node of 0.3.0 would ignore.
pub(crate) fn needs_level(request: &Request) -> bool {
    match request {
        Request::Put(put) => put.keep_ttl,
        Request::Increment(increment) => increment.ttl_ms.is_some(),
        Request::Atomic(atomic) => atomic.operations.iter().any(|one| match &one.operation {
            Some(Wire::Put(put)) => put.keep_ttl,
            Some(Wire::Increment(increment)) => increment.ttl_ms.is_some(),
            _ => false,
        }),
        _ => false,
    }
}

/// A write's deduplication header; `None` for a read.
pub(crate) fn once_of(request: &mut Request) -> Option<&mut v1::Once> {
    match request {
        Request::Apply(v1::ApplyRequest { once, .. })
        | Request::Put(v1::PutRequest { once, .. })
        | Request::Delete(v1::DeleteRequest { once, .. })
        | Request::Increment(v1::IncrementRequest { once, .. }) => {
            Some(once.get_or_insert_default())
        }
        Request::Atomic(v1::AtomicRequest { once, .. }) => once.as_mut(),
        Request::Get(_) | Request::Query(_) => None,
    }
}

/// About how many bytes a request takes.
pub(crate) fn size_of(request: &Request) -> usize {
    match request {
        Request::Apply(v1::ApplyRequest { key, command: payload, .. })
        | Request::Query(v1::QueryRequest { key, request: payload, .. })
        | Request::Put(v1::PutRequest { key, value: payload, .. }) => key.len() + payload.len(),
        Request::Get(v1::GetRequest { key, .. })
        | Request::Delete(v1::DeleteRequest { key, .. })
        | Request::Increment(v1::IncrementRequest { key, .. }) => key.len(),
        Request::Atomic(request) => values_len(request),
    }
}

/// The first key in the highest slot. That slot decides a transaction, and holds its session.
pub(crate) fn deciding_key<'a>(
    keys: impl Iterator<Item = &'a [u8]>,
    slots: Option<NonZeroU32>,
) -> &'a [u8] {
    let slots = slots.map_or(1, NonZeroU32::get);
    // A node rejects a request without keys.
    keys.min_by_key(|key| Reverse(slot_of(key, slots))).unwrap_or_default()
}

fn key_of_atomic<'a>(request: &'a v1::AtomicRequest, routing: &Routing) -> &'a [u8] {
    let compared = request.compares.iter().map(|compare| &compare.key[..]);
    let used = request.operations.iter().map(|operation| parts(operation).0);
    deciding_key(compared.chain(used), routing.slots())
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
