//! Refuses all requests while the cluster is below the oldest feature level that this build serves at.
//!
//! No handler, and nothing below one, checks for those levels.

use http::StatusCode;
use raft_kv_service::Routing;

use super::{
    class::{Class, Kind},
    error::ApiError,
    refusal::{Reason, Refusal},
    status::node_unavailable,
};

pub(super) fn check(routing: &Routing, class: Class) -> Result<(), Refusal> {
    let Err(reason) = routing.check_level() else { return Ok(()) };
    if class.is_of_operator() || class.is_grpc_health() || class.kind == Kind::Node {
        return Ok(());
    }
    let json = ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", &reason);
    Err(Refusal::new(Reason::Either(json, node_unavailable(reason))))
}
