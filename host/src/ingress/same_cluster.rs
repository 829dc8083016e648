//! Rejects requests that are addressed to another cluster.
//!
//! Clients use the addresses in a routing table, which behind NAT can lead to a node of another
//! cluster. A request that names a cluster is served only by that cluster's nodes. A request that
//! names none is not checked.

use http::{Request, StatusCode};
use raft_kv_proto::{
    CLUSTER_METADATA, message, status_with_detail,
    v1::{OtherCluster, error_detail::Detail},
};
use raft_kv_service::Routing;
use tonic::Code;

use super::refusal::{Reason, Refusal, error::ApiError};

pub(super) fn check(routing: &Routing, head: &Request<()>) -> Result<(), Refusal> {
    let (cluster_id, node_id) = (routing.cluster_id(), routing.node_id());
    let wanted = head.headers().get(CLUSTER_METADATA);
    let Some(wanted) = wanted.filter(|wanted| *wanted != cluster_id) else { return Ok(()) };
    // Truncate the id: it may have any length, and it goes into a response header.
    let wanted: String = String::from_utf8_lossy(wanted.as_bytes()).chars().take(64).collect();
    let message = format!(
        "the request is meant for cluster {wanted:?}, and {node_id} belongs to {cluster_id}"
    );
    let json = ApiError::new(StatusCode::MISDIRECTED_REQUEST, "other_cluster", &message);
    let detail =
        message!(OtherCluster { cluster_id: cluster_id.to_owned(), node: node_id.to_owned() });
    let grpc = status_with_detail(Code::FailedPrecondition, message, Detail::OtherCluster(detail));
    Err(Refusal::new(Reason::Either(json, grpc)))
}
