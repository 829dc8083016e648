//! Operations as both ways in carry them out: begun, and then waited for.

pub(super) mod keyspace;
mod row;
pub(super) mod table;

use std::time::Duration;

use bytes::Bytes;

use super::audit;
use crate::service::{
    AdminFront, OperationId, OperationRequest, OperationView, Plugin, ServiceError,
};

/// How long to wait for an operation's end unless said otherwise.
pub(super) const DEFAULT_WAIT: Duration = Duration::from_secs(30);
/// Nobody waits longer for one answer.
pub(super) const LONGEST_WAIT: Duration = Duration::from_secs(24 * 60 * 60);

/// Begins an operation; gives it as it is at its end, or when the time is up. A request that is
/// sent again is known by its `request_id`, unless that is 0.
pub(super) async fn carry_out(
    admin: &AdminFront,
    request: OperationRequest,
    request_id: u64,
    within: Duration,
) -> Result<OperationView, ServiceError> {
    // For a request that is refused, and so gets no operation.
    audit::describe(&request.to_string());
    let id = admin.begin(request, known_by(request_id)).await?;
    ended(admin, id, within).await
}

/// Registers a node that is to join. This is one step, so there is nothing to wait for.
pub(super) async fn add_node(
    admin: &AdminFront,
    node: String,
    address: String,
) -> Result<OperationView, ServiceError> {
    audit::describe(&format!("node {node} at {address}"));
    admin.add_node(node, address).await
}

/// Brings a plugin to all nodes; gives the operation as above, what the plugin is, and what it breaks.
pub(super) async fn upload(
    admin: &AdminFront,
    module: Bytes,
    request_id: u64,
    within: Duration,
) -> Result<(OperationView, Plugin, Vec<String>), ServiceError> {
    let (id, plugin) = admin.plugins().upload_plugin(module.clone(), known_by(request_id)).await?;
    let breaks = admin.plugins().breaks(&plugin, module).await;
    Ok((ended(admin, id, within).await?, plugin, breaks))
}

fn known_by(request_id: u64) -> u64 {
    match request_id {
        0 => rand::random_range(1..=u64::MAX),
        given => given,
    }
}

/// An operation that was begun, as it is at its end, or when the time is up.
async fn ended(
    admin: &AdminFront,
    id: OperationId,
    within: Duration,
) -> Result<OperationView, ServiceError> {
    audit::describe(&format!("operation {id}"));
    let operation = admin.await_operation(id, within).await.inspect(describe);
    // Whoever asked must learn that there is an operation.
    operation.map_err(|error| ServiceError::OutcomeUnknown {
        reason: format!("operation {id} has begun, and what it does now can not be told: {error}"),
    })
}

/// Has an operation rolled back; gives it as it is at its end, or when the time is up.
pub(super) async fn cancel(
    admin: &AdminFront,
    id: OperationId,
    within: Duration,
) -> Result<OperationView, ServiceError> {
    audit::describe(&format!("operation {id}"));
    admin.cancel(id).await?;
    admin.await_operation(id, within).await.inspect(describe)
}

fn describe(operation: &OperationView) {
    let OperationView { id, description, state, .. } = operation;
    audit::describe(&format!("operation {id}, {state}: {description}"));
}
