//! The services `Lock` and `Election`, built from transactions and watches.
//!
//! Each contender has the key `NAME/LEASE`, and the oldest key wins. The clients' own recipes use the same
//! keys, so both kinds exclude each other.

mod follow;
mod queue;

use bytes::Bytes;
use raft_kv_plugin_etcd::protocol::TxnRequest;
use raft_kv_users::Role;
use tonic::{Code, Status};

use crate::{Sink, access::require, api, kv, store::Store};
use follow::{Following, patiently};
use queue::{Queue, delete, if_created, put};

const NOT_LEADER: &str = "election: not leader";

pub(crate) async fn lock(
    store: &Store,
    request: api::LockRequest,
) -> Result<api::LockResponse, Status> {
    let api::LockRequest { name, lease } = request;
    let won = Queue::new(store, name).win(lease, Bytes::new()).await?;
    let won = won.ok_or_else(|| Status::unknown("mutex: session is expired"))?;
    Ok(api::LockResponse { header: store.header(won.at), key: won.key })
}

pub(crate) async fn unlock(
    store: &Store,
    request: api::UnlockRequest,
) -> Result<api::HeaderResponse, Status> {
    let header = kv::txn(store, TxnRequest::of([delete(request.key)])).await?.header;
    Ok(api::HeaderResponse { header })
}

pub(crate) async fn campaign(
    store: &Store,
    request: api::CampaignRequest,
) -> Result<api::CampaignResponse, Status> {
    let api::CampaignRequest { name, lease, value } = request;
    let queue = Queue::new(store, name);
    let won = queue.win(lease, value).await?.ok_or_else(|| Status::unknown(NOT_LEADER))?;
    let leader =
        api::LeaderKey { name: queue.name(), key: won.key, rev: won.created, lease: won.lease };
    Ok(api::CampaignResponse { header: store.header(won.joined), leader: Some(leader) })
}

pub(crate) async fn proclaim(
    store: &Store,
    request: api::ProclaimRequest,
) -> Result<api::HeaderResponse, Status> {
    let api::LeaderKey { key, rev, lease, .. } = request.leader.ok_or_else(no_leader_key)?;
    let change = put(key.clone(), request.value, queue::lease_or_new(store, lease).await?);
    let api::TxnResponse { header, succeeded, .. } =
        kv::txn(store, if_created(key, rev, change)).await?;
    if succeeded { Ok(api::HeaderResponse { header }) } else { Err(Status::unknown(NOT_LEADER)) }
}

pub(crate) async fn resign(
    store: &Store,
    request: api::ResignRequest,
) -> Result<api::HeaderResponse, Status> {
    let api::LeaderKey { key, rev, .. } = request.leader.ok_or_else(no_leader_key)?;
    let header = kv::txn(store, if_created(key.clone(), rev, delete(key))).await?.header;
    Ok(api::HeaderResponse { header })
}

pub(crate) async fn elected(
    store: &Store,
    request: api::LeaderRequest,
) -> Result<api::LeaderResponse, Status> {
    match Queue::new(store, request.name).first().await? {
        (_, None) => Err(Status::unknown("election: no leader")),
        (revision, kv) => Ok(api::LeaderResponse { header: store.header(revision), kv }),
    }
}

/// Sends the leader's value, each one that it proclaims, and then those of the next leader.
pub(crate) async fn observe(
    store: &Store,
    request: api::LeaderRequest,
    sink: &mut impl Sink,
) -> Result<(), Status> {
    let (queue, mut sent) = (Queue::new(store, request.name), None);
    loop {
        let (mut revision, mut leader) = patiently(|| queue.first()).await?;
        if leader.is_none() {
            let (key, end) = queue.range();
            let first = Following::new(store, key, end, revision).next().await?;
            leader = first.filter(|event| !event.is_delete).map(|event| event.kv);
            revision = leader.as_ref().map_or(revision, |kv| kv.mod_revision);
        }
        let Some(key) = leader.as_ref().map(|kv| Bytes::copy_from_slice(&kv.key)) else {
            continue;
        };
        let mut changes = Following::new(store, key.clone(), Bytes::new(), revision);
        while let Some(kv) = leader {
            // After an interrupted watch, the same value is read again.
            let version = Some((key.clone(), kv.mod_revision));
            if sent != version {
                sent = version;
                require(store.allows(Role::Read, &key, &[]))?;
                let header = store.header(revision.max(kv.mod_revision));
                sink.send(api::LeaderResponse { header, kv: Some(kv) }).await?;
            }
            leader = changes.next().await?.filter(|event| !event.is_delete).map(|event| event.kv);
        }
    }
}

fn no_leader_key() -> Status {
    Status::unknown(r#""leader" field must be provided"#)
}

/// In these services etcd's errors have the code `Unknown`. Those that ask for a retry keep theirs here.
pub(crate) fn as_in_etcd(status: Status) -> Status {
    let asks_for_retry = matches!(status.code(), Code::Unavailable | Code::Unauthenticated);
    match status.message().starts_with("etcdserver: ") && !asks_for_retry {
        true => Status::unknown(status.message()),
        false => status,
    }
}
