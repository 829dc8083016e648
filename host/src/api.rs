//! The ways in: gRPC and HTTP on one port.
//!
//! Both translate to and from the [`Parts`] of the service and add nothing to what they do. Other
//! nodes come in by the same port, or by one of their own; what they say goes to the [`Network`].

mod audit;
mod bare_errors;
mod connections;
mod follow;
mod gate;
mod grpc;
mod http;
mod idempotency;
mod intake;
mod limits;
mod listener;
mod log_level;
mod operation;
mod paused;
mod places;
mod replay;
mod same_cluster;
mod same_site;
mod screen;
mod server;
mod throttle;
mod tls;
mod traced;
mod turns;
mod untaken;
mod watches;

use std::sync::Arc;

use crate::{
    network::{Introduction, Network},
    service::{
        AdminFront, Admission, KvFront, MetaWatch, NodeAgent, PluginKeeper, RequestRouter, Routing,
    },
};

pub use self::http::recode_scan_url;
pub use gate::Auth;
use gate::Gate;
use intake::Intake;
#[cfg(test)]
pub(crate) use intake::MAX_HEALTH_CALLS;
pub use limits::ServerLimits;
pub use listener::Listener;
use same_cluster::SameCluster;
use same_site::SameSite;
pub use server::{serve, serve_birth};
use throttle::Throttled;
pub use throttle::{CallerLimits, Quota, TRACKED_CALLERS, Throttle};
#[cfg(test)]
pub(crate) use tls::MAX_HANDSHAKES;
pub use tls::{NodeTls, TlsMode};

/// What each connection comes to.
type Entrance = SameSite<SameCluster<Gate<Throttled<Intake<grpc::Shortcut>>>>>;

/// The parts of the service. The server gives each handler those that it needs.
pub struct Parts {
    pub meta: Arc<MetaWatch>,
    pub routing: Arc<Routing>,
    pub admission: Arc<Admission>,
    pub router: Arc<RequestRouter>,
    pub kv: Arc<KvFront>,
    pub plugins: Arc<PluginKeeper>,
    pub agent: Arc<NodeAgent>,
    pub admin: Arc<AdminFront>,
    pub throttle: Throttle,
    /// A node without a certificate joins through this one only with a token.
    pub requires_join_token: bool,
}

/// What is behind the ways in.
pub struct Doors {
    /// What carries requests out.
    pub parts: Arc<Parts>,
    /// For other nodes of the cluster.
    pub network: Arc<Network>,
    /// For nodes that look for their cluster.
    pub introduction: Introduction,
    /// What may come in at once.
    pub limits: ServerLimits,
    /// The users, and the audit log.
    pub auth: Auth,
}
