//! The front's entry points: decodes a request, and gives it to its handler.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{Arc, atomic::AtomicU64},
    time::Instant,
};

use bytes::Bytes;
use futures::Stream;
use parking_lot::Mutex;
use prost::Message;
use raft_kv_plugin_etcd::protocol::Operation;
use raft_kv_service::service::{CallOptions, KeyspaceId, RequestRouter, Routing, WaitFront};
use raft_lite::Budget;
use tonic::Status;

use crate::{
    Method, api, counters, error, kv,
    session::Session,
    store::Store,
    watch::{self, FeedSlot},
};

/// The longest request, as in etcd.
pub const MAX_REQUEST_BYTES: usize = 3 << 19;

/// The endpoint on which a call arrived.
pub trait Door: Sync {
    /// The URL that leads to the same keyspace on the node with this address.
    fn client_url(&self, address: &str) -> String;

    /// Whether a token is this user's; none if the node has no users.
    fn is_token_of(&self, user: &str, token: &str) -> Option<bool>;
}

/// Takes the responses of a stream.
pub trait Sink: Send {
    /// Returns once the connection has taken the response. An error ends the stream.
    ///
    /// Many streams can share a response's values, so it must be encoded only once it has room.
    fn send(
        &mut self,
        response: impl Message + 'static,
    ) -> impl Future<Output = Result<(), Status>> + Send;
}

/// A node's etcd front.
pub struct EtcdFront {
    pub(crate) router: Arc<RequestRouter>,
    pub(crate) routing: Arc<Routing>,
    pub(crate) waits: Arc<WaitFront>,
    /// The permits for the watches of all streams.
    pub(crate) watches: Arc<Budget>,
    tenants: Mutex<HashMap<KeyspaceId, Arc<Tenant>>>,
}

/// The state that the calls for one keyspace share.
#[derive(Default)]
pub(crate) struct Tenant {
    pub session: Session,
    pub feed: FeedSlot,
    /// The newest generation that the plugin is known to have taken note of.
    pub generation: AtomicU64,
    /// When Kubernetes' compaction marker was last exempted from the quota.
    pub marked: Mutex<Option<Instant>>,
}

impl EtcdFront {
    /// A front for at most `max_watches` watches.
    pub fn new(
        router: Arc<RequestRouter>,
        routing: Arc<Routing>,
        waits: Arc<WaitFront>,
        max_watches: usize,
    ) -> Arc<Self> {
        counters::register();
        let (watches, tenants) = (Budget::new(max_watches), Mutex::default());
        Arc::new(EtcdFront { router, routing, waits, watches, tenants })
    }

    /// Answers a method that is not a stream.
    pub async fn call(
        self: &Arc<Self>,
        method: Method,
        request: Bytes,
        options: CallOptions,
        door: &dyn Door,
    ) -> Result<Bytes, Status> {
        let deadline = Some(self.router.admission().deadline(options));
        let answered = self.answer(method, request, CallOptions { deadline, ..options }, door);
        counters::count(method, answered.await)
    }

    async fn answer(
        self: &Arc<Self>,
        method: Method,
        request: Bytes,
        options: CallOptions,
        door: &dyn Door,
    ) -> Result<Bytes, Status> {
        if method == Method::Authenticate {
            return Ok(authenticate(decode(request)?, door)?.encode_to_vec().into());
        }
        let store = Store::open(self, options)?;
        Ok(match method {
            Method::Range => store.single(Operation::Range(decode(request)?)).await?,
            Method::Put => store.single(Operation::Put(decode(request)?)).await?,
            Method::DeleteRange => store.single(Operation::Delete(decode(request)?)).await?,
            Method::Txn => {
                kv::check_items(&request)?;
                store.encode(store.txn(decode(request)?).await?)
            }
            Method::Compact => store.encode(store.compact(decode(request)?).await?),
            Method::LeaseGrant => store.encode(store.grant(decode(request)?).await?),
            Method::LeaseRevoke => store.encode(store.revoke(decode(request)?).await?),
            Method::LeaseTimeToLive => store.encode(store.time_to_live(decode(request)?).await?),
            Method::LeaseLeases => store.encode(store.leases().await?),
            Method::MemberList => store.encode(store.members(door)),
            Method::Alarm => store.encode(store.alarms(decode(request)?).await?),
            Method::Status => store.encode(store.status().await?),
            // The storage compacts its files by itself.
            Method::Defragment => store.encode(api::HeaderResponse { header: store.header(0) }),
            Method::Watch | Method::LeaseKeepAlive | Method::Authenticate => {
                return Err(error::unimplemented());
            }
        })
    }

    /// Serves a method that is a stream, until it ends. `needs_leader` is etcd's metadata `hasleader`.
    pub async fn stream(
        self: &Arc<Self>,
        method: Method,
        requests: impl Stream<Item = Result<Bytes, Status>> + Send,
        (options, needs_leader): (CallOptions, bool),
        sink: &mut impl Sink,
    ) -> Result<(), Status> {
        let requests = pin!(requests);
        let serving = async {
            let store = Store::open(self, CallOptions { deadline: None, ..options })?;
            match method {
                Method::Watch => watch::serve(store, requests, sink).await,
                _ => store.keep_alive(requests, sink).await,
            }
        };
        let ended = tokio::select! {
            // First, or the failed read of a stopping node would pass for a lost leader.
            biased;
            () = self.router.admission().stopped() => Err(error::stopping()),
            ended = serving => ended.map_err(|status| resumable(status, needs_leader)),
        };
        counters::count(method, ended)
    }

    pub(crate) fn tenant(&self, keyspace: KeyspaceId) -> Arc<Tenant> {
        let mut tenants = self.tenants.lock();
        if !tenants.contains_key(&keyspace) {
            let table = self.routing.table();
            tenants.retain(|id, _| table.keyspace(*id).is_ok());
        }
        Arc::clone(tenants.entry(keyspace).or_default())
    }
}

/// etcd's Go client resumes a stream only after `Unavailable`, and not after "no leader".
fn resumable(status: Status, needs_leader: bool) -> Status {
    let is_leaderless = [error::no_leader(), error::timed_out()]
        .iter()
        .any(|one| one.message() == status.message());
    match is_leaderless {
        true if needs_leader => error::no_leader(),
        true => error::timed_out(),
        false => error::for_stream(status),
    }
}

pub(crate) fn decode<M: Message + Default>(request: Bytes) -> Result<M, Status> {
    if request.len() > MAX_REQUEST_BYTES {
        return Err(error::too_large());
    }
    M::decode(request).map_err(error::malformed)
}

/// A user's token is its password, and also the token of its later requests.
fn authenticate(
    request: api::AuthenticateRequest,
    door: &dyn Door,
) -> Result<api::AuthenticateResponse, Status> {
    match door.is_token_of(&request.name, &request.password) {
        Some(true) => {
            let header = Some(api::ResponseHeader::default());
            Ok(api::AuthenticateResponse { header, token: request.password })
        }
        Some(false) => Err(Status::invalid_argument(
            "etcdserver: authentication failed, invalid user ID or password",
        )),
        None => Err(Status::failed_precondition("etcdserver: authentication is not enabled")),
    }
}
