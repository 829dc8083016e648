//! The front's entry points: decodes a request, and gives it to its handler.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{Arc, atomic::AtomicU64},
    time::Instant,
};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use prost::Message;
use raft_kv_common::bounds::Bound;
use raft_kv_plugin_etcd::protocol::Operation;
use raft_kv_service::{CallOptions, KeyspaceId, RequestRouter, Routing, WaitFront};
use raft_lite::Budget;
use tonic::Status;

use crate::{
    Answer, Credentials, Method, Sink, api, auth, cluster,
    counters::{self, Tally},
    error, hash, health, kv, leader, lease, recipes,
    session::Session,
    snapshot,
    store::{LongWork, Store},
    watch::{self, FeedSlot},
};

/// The longest request, as in etcd.
pub const MAX_REQUEST_BYTES: usize = 3 << 19;
/// Bytes of a waiting request that cost one `max-watches` permit.
const PLACE_BYTES: usize = 4 << 10;

/// The endpoint on which a call arrived.
pub trait Door: Sync {
    /// The URL that leads to the same keyspace on the node with this address.
    fn client_url(&self, address: &str) -> String;

    /// Whether a token is this user's; none if the node has no users.
    fn is_token_of(&self, user: &str, token: &str) -> Option<bool>;
}

/// The metadata of a call.
pub struct Terms {
    /// Its deadline is the client's, if that has one.
    pub options: CallOptions,
    pub credentials: Credentials,
    /// etcd's metadata `hasleader`.
    pub needs_leader: bool,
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
    /// When a write through this node was last acknowledged, unless its replica is known to have it.
    pub last_write: Mutex<Option<Instant>>,
    pub long_work: LongWork,
    pub turns: kv::Turns,
    pub counts: kv::Counts,
    pub exports: snapshot::Turns,
    pub auth: auth::Cache,
    pub calls: counters::Calls,
    pub probes: health::Probes,
    pub leader: leader::Monitor,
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
        terms: &Terms,
        door: &dyn Door,
    ) -> Result<Answer, Status> {
        let tally = Tally::begin(self.tenant(terms.options.keyspace), method);
        let answered = match method {
            Method::Authenticate => Box::pin(self.authenticate(request, terms, door)).await,
            _ if method.waits() => Box::pin(self.wait(method, request, terms, door)).await,
            _ => self.answer(method, request, terms, door).await,
        };
        tally.end(if method.is_recipe() { answered.map_err(recipes::as_in_etcd) } else { answered })
    }

    async fn authenticate(
        self: &Arc<Self>,
        request: Bytes,
        terms: &Terms,
        door: &dyn Door,
    ) -> Result<Answer, Status> {
        let caller = (terms.options, &terms.credentials);
        let response = auth::authenticate(self, decode(request)?, caller, door).await?;
        Ok(Bytes::from(response.encode_to_vec()).into())
    }

    async fn wait(
        self: &Arc<Self>,
        method: Method,
        mut request: Bytes,
        terms: &Terms,
        door: &dyn Door,
    ) -> Result<Answer, Status> {
        let tenant = raft_lite::Tenant(terms.options.keyspace.0);
        let reason = "the keyspace or the node has too many watches and waiting calls";
        let _places =
            match request.len() / PLACE_BYTES {
                0 => None,
                places => Some(self.watches.take_for(tenant, places).ok_or_else(|| {
                    Status::resource_exhausted(Bound::MaxWatches.refusal(reason))
                })?),
            };
        // It would keep the connection's whole buffer.
        request = Bytes::copy_from_slice(&request);
        self.lasting(terms, Box::pin(self.answer(method, request, terms, door))).await
    }

    async fn answer(
        self: &Arc<Self>,
        method: Method,
        request: Bytes,
        terms: &Terms,
        door: &dyn Door,
    ) -> Result<Answer, Status> {
        let mut store = self.open(terms).await?;
        loop {
            store.log_in(method, &terms.credentials).await?;
            let status = match dispatch(&store, method, request.clone(), door).await {
                Ok(answer) => return Ok(answer),
                Err(status) => status,
            };
            store.retry_after(status).await?;
        }
    }

    /// Serves a method that is a stream, until it ends.
    pub async fn stream(
        self: &Arc<Self>,
        method: Method,
        requests: impl Stream<Item = Result<Bytes, Status>> + Send,
        terms: &Terms,
        sink: &mut impl Sink,
    ) -> Result<(), Status> {
        let tally = Tally::begin(self.tenant(terms.options.keyspace), method);
        let mut requests = pin!(requests);
        // The handlers are boxed, so that a stream takes only the memory of its own.
        let serving = pin!(async {
            let mut store = self.open(terms).await?;
            store.options.deadline = None;
            Box::pin(store.log_in(method, &terms.credentials)).await?;
            match method {
                Method::Watch => Box::pin(watch::serve(store, requests, sink)).await,
                Method::LeaseKeepAlive => Box::pin(lease::keep_alive(&store, requests, sink)).await,
                _ => {
                    let request = requests.next().await.ok_or_else(error::no_message)??;
                    match method {
                        Method::Observe => {
                            Box::pin(recipes::observe(&store, decode(request)?, sink)).await
                        }
                        _ => Box::pin(snapshot::snapshot(&store, sink)).await,
                    }
                }
            }
        });
        let ended = self.lasting(terms, serving).await;
        tally.end(ended.map_err(|status| resumable(status, terms.needs_leader)))
    }

    async fn open(self: &Arc<Self>, terms: &Terms) -> Result<Store, Status> {
        if terms.needs_leader {
            self.require_leader(terms.options.keyspace).await?;
        }
        Store::open(self, terms.options)
    }

    /// Ends work that has no deadline when the node stops, or loses a leader that the client needs.
    async fn lasting<T>(
        &self,
        terms: &Terms,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        tokio::select! {
            // First, or the failed read of a stopping node would pass for a lost leader.
            biased;
            () = self.router.admission().stopped() => Err(error::stopping()),
            ended = work => ended,
            status = self.leader_lost(terms.options.keyspace), if terms.needs_leader => Err(status),
        }
    }

    pub(crate) fn tenant(&self, keyspace: KeyspaceId) -> Arc<Tenant> {
        let mut tenants = self.tenants.lock();
        if let Some(tenant) = tenants.get(&keyspace) {
            return Arc::clone(tenant);
        }
        let table = self.routing.table();
        tenants.retain(|id, _| table.keyspace(*id).is_ok());
        Arc::clone(tenants.entry(keyspace).or_default())
    }
}

async fn dispatch(
    store: &Store,
    method: Method,
    request: Bytes,
    door: &dyn Door,
) -> Result<Answer, Status> {
    match method {
        Method::Range => kv::single(store, Operation::Range(decode(request)?)).await,
        Method::Put => kv::single(store, Operation::Put(decode(request)?)).await,
        Method::DeleteRange => kv::single(store, Operation::Delete(decode(request)?)).await,
        Method::Txn => {
            kv::check_items(&request)?;
            kv::answer_txn(store, decode(request)?).await
        }
        // Boxed, so that the frequent calls do not carry the state of the others.
        _ => Box::pin(dispatch_other(store, method, request, door)).await.map(Answer::from),
    }
}

async fn dispatch_other(
    store: &Store,
    method: Method,
    request: Bytes,
    door: &dyn Door,
) -> Result<Bytes, Status> {
    Ok(match method {
        Method::Compact => store.encode(kv::compact(store, decode(request)?).await?),
        Method::LeaseGrant => store.encode(lease::grant(store, decode(request)?).await?),
        Method::LeaseRevoke => store.encode(lease::revoke(store, decode(request)?).await?),
        Method::LeaseTimeToLive => {
            store.encode(lease::time_to_live(store, decode(request)?).await?)
        }
        Method::LeaseLeases => store.encode(lease::leases(store).await?),
        Method::MemberList => store.encode(cluster::members(store, door)),
        Method::Alarm => store.encode(cluster::alarms(store, decode(request)?).await?),
        Method::Status => store.encode(cluster::status(store).await?),
        // The storage compacts its files by itself.
        Method::Defragment => store.encode(api::HeaderResponse { header: store.header(0) }),
        Method::Hash => store.encode(hash::hash(store).await?),
        Method::HashKv => store.encode(hash::hash_kv(store, decode(request)?).await?),
        Method::Lock => store.encode(recipes::lock(store, decode(request)?).await?),
        Method::Unlock => store.encode(recipes::unlock(store, decode(request)?).await?),
        Method::Campaign => store.encode(recipes::campaign(store, decode(request)?).await?),
        Method::Proclaim => store.encode(recipes::proclaim(store, decode(request)?).await?),
        Method::Leader => store.encode(recipes::elected(store, decode(request)?).await?),
        Method::Resign => store.encode(recipes::resign(store, decode(request)?).await?),
        _ => auth::auth(store, method, request).await?,
    })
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
