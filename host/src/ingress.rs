//! The entrance of a node: everything between a socket and a handler.
//!
//! [`connection`] accepts connections, and hands other nodes' links to the network. A request is classified
//! once ([`class`]), passes the layers that [`stack`] lists, and reaches a handler or gets a [`refusal`].
//!
//! *Architecture invariant:* nothing here imports `api`. The handlers are passed in as one service.

pub(crate) mod audit;
mod auth;
mod batch;
mod class;
mod compression;
mod conform;
mod connection;
mod event_source;
mod follow;
mod keyspace;
mod level;
mod limits;
mod probe;
mod refusal;
mod same_cluster;
mod same_site;
mod screen;
mod stack;
mod tls;
pub(crate) mod toml_file;
mod traced;
mod web;

pub use auth::Auth;
pub(crate) use auth::{AuthSetup, Pass, Standing};
pub(crate) use batch::{Batch, MAX_BATCH_CALLS};
pub(crate) use class::{acts_on_keyspace, is_grpc, is_plugin_service};
pub(crate) use connection::{Claim, Deputy, EtcdPort, InProcess, Listener, accept};
pub(crate) use follow::{Cause, Followed, Follower, refused_files};
pub(crate) use keyspace::{KeyspaceInPath, call_of};
pub use limits::{
    ServerLimits,
    throttle::{CallerLimits, Quota, TRACKED_CALLERS},
};
pub(crate) use limits::{
    intake::{PREFIX_BYTES, message_length},
    throttle::{Account, REFUSAL_DELAY, Throttle},
    turns::{Paused, Turns},
};
pub(crate) use probe::{EtcdProbe, etcd_path};
pub(crate) use refusal::{error, etcd::etcd_refusal, status};
pub(crate) use same_site::Hosts;
pub(crate) use screen::EtcdArrival;
pub(crate) use stack::{Entrance, Handlers, Member, Stage};
pub use tls::{NodeTls, TlsMode};
pub(crate) use traced::{caller_trace, parent_of};
pub use web::sign_token;
pub(crate) use web::{BodyLimit, Delivery, Webhook};
#[cfg(test)]
pub(crate) use {limits::intake::MAX_HEALTH_CALLS, tls::MAX_HANDSHAKES};
