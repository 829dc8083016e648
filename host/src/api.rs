//! The ways in: gRPC and HTTP on one port.
//!
//! Both translate to and from [`Service`] and add nothing to what it does. Other
//! nodes come in by the same port; what they say goes to the [`Network`].

mod audit;
mod bare_errors;
mod connections;
mod grpc;
mod http;
mod intake;
mod limits;
mod operation;
mod paused;
mod places;
mod same_cluster;
mod same_site;
mod server;
mod untaken;

use std::sync::Arc;

use axum::Router;

use crate::{
    network::{Introduction, Network},
    service::Service,
};

pub use self::http::recode_scan_url;
use intake::Intake;
pub use limits::ServerLimits;
use same_cluster::SameCluster;
use same_site::SameSite;
pub use server::{serve, serve_birth};

/// What each connection comes to.
type Entrance = SameSite<SameCluster<Intake<Router>>>;

/// What is behind the ways in.
pub struct Doors {
    /// For clients.
    pub service: Arc<Service>,
    /// For other nodes of the cluster.
    pub network: Arc<Network>,
    /// For nodes that look for their cluster.
    pub introduction: Introduction,
    /// What may come in at once.
    pub limits: ServerLimits,
}
