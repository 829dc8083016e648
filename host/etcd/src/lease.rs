//! The service `Lease`.

use bytes::Bytes;
use futures::{Stream, StreamExt};
use raft_kv_plugin_etcd::protocol::{
    Lease, LeaseIds, LeaseQuery, NO_END, Position, RangeRequest, Reply, Request,
    jobs::{LeaseKeys, LeaseList},
};
use raft_kv_service::Consistency;
use raft_kv_users::Role;
use tonic::Status;

use crate::{
    Sink,
    access::require,
    api, error,
    front::decode,
    store::{Effect, Store, is_outdated},
};

/// The most renewals of a stream that share one command.
const RENEWALS_AT_ONCE: usize = 256;

pub(crate) async fn grant(
    store: &Store,
    request: api::LeaseGrantRequest,
) -> Result<api::LeaseResponse, Status> {
    store.check_writer()?;
    let asked = Lease { id: request.id, ttl: request.ttl, ..Lease::default() };
    let reply = store.apply(&Request::Grant(asked), Effect::MayGrow).await?;
    let Lease { id, ttl, .. } = *reply.leases.first().ok_or_else(error::foreign_reply)?;
    Ok(api::LeaseResponse { header: store.header(reply.revision), id, ttl })
}

pub(crate) async fn revoke(
    store: &Store,
    request: api::LeaseRequest,
) -> Result<api::HeaderResponse, Status> {
    store.check_lease(request.id).await?;
    let reply = store.apply(&Request::Revoke(request.id), Effect::KeepsAlive).await?;
    Ok(api::HeaderResponse { header: store.header(reply.revision) })
}

pub(crate) async fn keep_alive(
    store: &Store,
    requests: impl Stream<Item = Result<Bytes, Status>> + Unpin,
    sink: &mut impl Sink,
) -> Result<(), Status> {
    let ids = requests.map(|request| Ok(decode::<api::LeaseRequest>(request?)?.id));
    let mut batches = ids.ready_chunks(RENEWALS_AT_ONCE);
    while let Some(ids) = batches.next().await {
        let ids = ids.into_iter().collect::<Result<_, Status>>()?;
        store.check_writer()?;
        let request = Request::Renew(LeaseIds { ids });
        // Boxed, so that an idle stream is small.
        let reply = Box::pin(store.apply(&request, Effect::KeepsAlive)).await?;
        let header = store.header(reply.revision);
        for Lease { id, ttl, .. } in reply.leases {
            sink.send(api::LeaseResponse { header, id, ttl }).await?;
        }
    }
    Ok(())
}

/// An unknown lease has a TTL of -1.
pub(crate) async fn time_to_live(
    store: &Store,
    api::LeaseRequest { id, keys }: api::LeaseRequest,
) -> Result<api::LeaseTimeToLiveResponse, Status> {
    let mut reply = match keys {
        true => lease_with_keys(store, id, false).await?,
        false => lease(store, id, false).await?,
    };
    let Lease { ttl, remaining, keys, .. } =
        reply.leases.pop().unwrap_or(Lease { remaining: -1, ..Lease::default() });
    require(keys.iter().all(|key| store.allows(Role::Read, key, &[])))?;
    let header = store.header(reply.revision);
    Ok(api::LeaseTimeToLiveResponse { header, id, ttl: remaining, granted_ttl: ttl, keys })
}

pub(crate) async fn leases(store: &Store) -> Result<api::LeaseLeasesResponse, Status> {
    store.check_lease_list().await?;
    let reply = lease_list(store).await?;
    let leases = reply.leases.iter().map(|lease| api::LeaseStatus { id: lease.id }).collect();
    Ok(api::LeaseLeasesResponse { header: store.header(reply.revision), leases })
}

pub(crate) async fn all_leases(store: &Store) -> Result<Vec<Lease>, Status> {
    Ok(lease_list(store).await?.leases)
}

pub(crate) async fn lease_keys(store: &Store, id: i64) -> Result<Vec<Bytes>, Status> {
    Ok(lease_with_keys(store, id, false).await?.leases.pop().unwrap_or_default().keys)
}

/// The first and the last key of a lease.
pub(crate) async fn lease_ends(store: &Store, id: i64) -> Result<Option<(Bytes, Bytes)>, Status> {
    let keys = lease_with_keys(store, id, true).await?.leases.pop().unwrap_or_default().keys;
    Ok(keys.first().cloned().zip(keys.last().cloned()))
}

/// Has every lease that exists from its first page to its last.
async fn lease_list(store: &Store) -> Result<Reply, Status> {
    let (mut call, mut leases) = (LeaseList::default(), Vec::new());
    loop {
        let page = match store.query_call(&call, Consistency::Linearizable).await {
            Err(status) if is_outdated(&status) => {
                return store.query(&Request::Leases(()), Consistency::Linearizable).await;
            }
            page => page?,
        };
        leases.extend(page.answer.leases);
        call.from = page.answer.next;
        if call.from.is_empty() {
            return Ok(Reply { revision: page.revision, leases, ..Reply::default() });
        }
    }
}

async fn lease(store: &Store, id: i64, with_keys: bool) -> Result<Reply, Status> {
    store.query(&Request::Lease(LeaseQuery { id, with_keys }), Consistency::Linearizable).await
}

/// A lease with the keys that it has at the reply's revision.
async fn lease_with_keys(store: &Store, id: i64, only_ends: bool) -> Result<Reply, Status> {
    let mut call = LeaseKeys::default();
    (call.id, call.only_ends) = (id, only_ends);
    let first = match store.query_call(&call, Consistency::Linearizable).await {
        Err(status) if is_outdated(&status) => return lease(store, id, true).await,
        first => first?,
    };
    let (revision, mut leases) = (first.revision, first.answer.leases);
    call.from = first.answer.next;
    while let Some(lease) = leases.first_mut().filter(|_| !call.from.is_empty()) {
        let _hold = store.hold(revision);
        let page = store.query_call(&call, Consistency::Linearizable).await?;
        if page.revision != revision {
            lease.keys.extend(keys_in_history(store, id, call.from, revision).await?);
            break;
        }
        lease.keys.extend(page.answer.leases.into_iter().flat_map(|lease| lease.keys));
        call.from = page.answer.next;
    }
    Ok(Reply { revision, leases, ..Reply::default() })
}

/// A lease's own list has no history, so this reads all keys from `key` on.
async fn keys_in_history(
    store: &Store,
    id: i64,
    key: Bytes,
    revision: i64,
) -> Result<Vec<Bytes>, Status> {
    let range =
        RangeRequest { key, range_end: NO_END.into(), keys_only: true, ..Default::default() };
    let (mut read, mut keys) = (range.read(Position::after(revision)), Vec::new());
    while !read.key.is_empty() {
        let request = Request::Read(read.clone());
        let reply = store.query_on(&request, Consistency::Linearizable).await?;
        let page = reply.page.ok_or_else(error::foreign_reply)?;
        let attached = page.kvs.iter().filter(|kv| kv.lease == id);
        keys.extend(attached.map(|kv| Bytes::copy_from_slice(&kv.key)));
        read.key = page.next;
    }
    Ok(keys)
}
