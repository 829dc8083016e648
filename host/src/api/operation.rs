//! Starts admin operations and waits for them, for both gRPC and HTTP.

pub(super) mod keyspace;
mod row;
pub(super) mod table;
pub(super) mod users;

use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_kv_service::{
    AdminFront, OperationFront, OperationId, OperationRequest, OperationView, Plugin, ServiceError,
    SwitchOptions,
};

use super::audit;

/// Default time to wait for an operation to finish.
pub(super) const DEFAULT_WAIT: Duration = Duration::from_secs(30);
/// Maximum wait of one request.
pub(super) const LONGEST_WAIT: Duration = Duration::from_secs(24 * 60 * 60);

/// Starts an operation, and returns its state when it finishes or `within` elapses. Retries are
/// deduplicated by `request_id`, unless that is 0.
pub(super) async fn carry_out(
    admin: &AdminFront,
    request: OperationRequest,
    request_id: u64,
    within: Duration,
) -> Result<OperationView, ServiceError> {
    carry_out_with(admin, request, request_id, SwitchOptions::new(within)).await
}

/// The same with the options of a switch. The checks before the operation and the wait share their time.
pub(super) async fn carry_out_with(
    admin: &AdminFront,
    request: OperationRequest,
    request_id: u64,
    options: SwitchOptions,
) -> Result<OperationView, ServiceError> {
    // A rejected request gets no operation, so audit the request itself first.
    audit::describe(&request.to_string());
    let began = Instant::now();
    let begun = admin.operations.begin(request.clone(), known_by(request_id), options);
    let Some((id, marked)) = begun.await? else { return Ok(OperationFront::fulfilled(&request)) };
    let mut operation = ended(admin, id, options.within.saturating_sub(began.elapsed())).await?;
    operation.marked_unix_ms = marked;
    Ok(operation)
}

/// Registers a node that is to join. This is one step, so there is nothing to wait for.
pub(super) async fn add_node(
    admin: &AdminFront,
    node: String,
    address: String,
) -> Result<OperationView, ServiceError> {
    audit::describe(&format!("node {node} at {address}"));
    admin.joins.add_node(node, address).await
}

/// Uploads a plugin to all nodes. Returns the operation, the plugin and its breaking changes.
pub(super) async fn upload(
    admin: &AdminFront,
    module: Bytes,
    request_id: u64,
    within: Duration,
) -> Result<(OperationView, Plugin, Vec<String>), ServiceError> {
    let (id, plugin) = admin.plugins.upload_plugin(module.clone(), known_by(request_id)).await?;
    let breaks = admin.plugins.breaks(&plugin, module).await;
    Ok((ended(admin, id, within).await?, plugin, breaks))
}

fn known_by(request_id: u64) -> u64 {
    match request_id {
        0 => rand::random_range(1..=u64::MAX),
        given => given,
    }
}

/// Returns an operation's state when it finishes or `within` elapses.
async fn ended(
    admin: &AdminFront,
    id: OperationId,
    within: Duration,
) -> Result<OperationView, ServiceError> {
    audit::describe(&format!("operation {id}"));
    let operation = admin.operations.await_operation(id, within).await.inspect(describe);
    // The caller must learn that the operation has started.
    operation.map_err(|error| ServiceError::OutcomeUnknown {
        reason: format!("operation {id} has begun, and what it does now can not be told: {error}"),
    })
}

/// Requests a rollback, and returns the operation's state when it finishes or `within` elapses.
pub(super) async fn cancel(
    admin: &AdminFront,
    id: OperationId,
    within: Duration,
) -> Result<OperationView, ServiceError> {
    audit::describe(&format!("operation {id}"));
    admin.operations.cancel(id).await?;
    admin.operations.await_operation(id, within).await.inspect(describe)
}

fn describe(operation: &OperationView) {
    let OperationView { id, description, state, .. } = operation;
    audit::describe(&format!("operation {id}, {state}: {description}"));
}
