//! The handlers of gRPC and HTTP. Requests reach them through [`ingress`](crate::ingress).
//!
//! Both only translate to and from the [`Parts`] of the service. Calls from other nodes go to the
//! [`Network`].

mod etcd;
mod grpc;
mod http;
mod idempotency;
mod live;
mod log_level;
mod operation;
mod outbox;
mod recordings;
mod watch;

use std::sync::Arc;

use raft_kv_etcd::EtcdFront;
use raft_kv_peer::{Introduction, Network};
use raft_kv_service::{
    AdminFront, Admission, KvFront, LiveFront, MetaWatch, NodeAgent, ObjectFront, PluginKeeper,
    RequestRouter, Routing, UserFeed, WaitFront, WatchFront, metrics::WatchFigures,
};
use tonic_health::server::HealthReporter;

use crate::{
    ingress::{Auth, Paused, ServerLimits, Throttle, audit},
    restores::Restores,
};
use grpc::{Closing, Shortcut};

pub use self::http::recode_scan_url;
pub(crate) use grpc::set_health;
pub(crate) use watch::Outbox;

/// The parts of the service. The server gives each handler those that it needs.
pub struct Parts {
    pub meta: Arc<MetaWatch>,
    pub routing: Arc<Routing>,
    pub admission: Arc<Admission>,
    pub router: Arc<RequestRouter>,
    pub kv: Arc<KvFront>,
    pub objects: Arc<ObjectFront>,
    pub watches: Arc<WatchFront>,
    pub waits: Arc<WaitFront>,
    pub live: Arc<LiveFront>,
    pub etcd: Arc<EtcdFront>,
    pub outbox: Outbox,
    pub plugins: Arc<PluginKeeper>,
    pub agent: NodeAgent,
    pub admin: Arc<AdminFront>,
    pub(crate) restores: Arc<Restores>,
    pub throttle: Throttle,
    pub auth: Auth,
    pub user_feed: Arc<UserFeed>,
    /// A node without a certificate joins through this one only with a token.
    pub requires_join_token: bool,
}

impl Parts {
    fn watch_figures(&self) -> WatchFigures {
        WatchFigures {
            watchers: self.watches.watchers(),
            events: self.watches.events_sent(),
            compactions: self.watches.compactions(),
            unsent_bytes: self.outbox.bytes(),
        }
    }
}

/// The dependencies of the handlers.
pub struct Doors {
    pub parts: Arc<Parts>,
    /// Serves calls from other nodes.
    pub network: Arc<Network>,
    /// Answers nodes that are bootstrapping.
    pub introduction: Introduction,
    pub limits: ServerLimits,
}

/// All handlers of a node that belongs to a cluster.
pub(crate) fn handlers(doors: Doors, health: HealthReporter, paused: Arc<Paused>) -> Shortcut {
    let (parts, silence) = (Arc::clone(&doors.parts), doors.limits.silence);
    let kv = Arc::clone(&parts.kv);
    let etcd = etcd::EtcdApi { parts: Arc::clone(&parts), silence };
    let (routes, usual) = http::router(Arc::clone(&parts));
    let router = grpc::router(doors, health, paused).merge(routes);
    Shortcut::new(router.fallback(http::not_found), Some(kv), silence)
        .with_etcd(etcd)
        .with_plugins(parts)
        .with_http(usual)
}

/// The handlers during bootstrap.
pub(crate) async fn birth_handlers(introduction: Introduction, closing: Closing) -> Shortcut {
    let router = grpc::birth_router(introduction.clone(), closing).await;
    let router = router.merge(http::birth_router(introduction.clone()));
    let router = router.fallback(move |request| http::not_born(introduction, request));
    Shortcut::new(router, None, ServerLimits::default().silence)
}
