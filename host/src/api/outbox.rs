//! The calls on a keyspace's outbox, for gRPC and HTTP.

use raft_kv_proto::v1::{OutboxRequest, OutboxResponse};
use raft_kv_service::{CallOptions, OutboxAction, OutboxFront, ServiceError};

use super::audit;

/// Acts on one page. The audit line gets the selection, and the number of messages.
pub(super) async fn run(
    outbox: &OutboxFront,
    action: OutboxAction,
    request: &OutboxRequest,
    options: CallOptions,
) -> Result<OutboxResponse, ServiceError> {
    let OutboxRequest { id, state, destination, force, error, .. } = request;
    let [sender, path] = [&request.sender, &request.path].map(|it| String::from_utf8_lossy(it));
    let mut selection = if id.is_empty() { "all".to_owned() } else { format!("message {id:.32}") };
    for (name, value) in [
        ("state", &**state),
        ("to", destination),
        ("sender", &sender),
        ("path", &path),
        ("error", error),
    ] {
        if !value.is_empty() {
            selection += &format!(", {name} {value:.80}");
        }
    }
    if *force {
        selection += ", forced";
    }
    audit::describe(&selection);
    let page = outbox.act(action, request, options).await?;
    audit::describe(&format!("{selection}; count {}", page.messages.len()));
    Ok(page)
}
