//! Shows and changes this node's log levels, for HTTP and gRPC alike.

use std::time::Duration;

use raft_kv_client::duration;
use raft_kv_proto::{message, v1::LogLevelResponse};
use raft_kv_service::{AdminFront, ServiceError};

use super::audit;
use crate::logging::{self, Levels};

pub(super) fn show(admin: &AdminFront) -> LogLevelResponse {
    response(admin, logging::levels())
}

pub(super) async fn set(
    admin: &AdminFront,
    filter: &str,
    lasts: Option<Duration>,
) -> Result<LogLevelResponse, ServiceError> {
    let time = lasts.map(|lasts| format!(" for {}", duration::format(lasts))).unwrap_or_default();
    audit::describe(&format!("log levels{time}: {filter}"));
    let lasts_ms = lasts.unwrap_or_default().as_millis().to_le_bytes();
    let arguments = [admin.node_id().as_bytes(), filter.as_bytes(), &lasts_ms];
    let set = async {
        let levels = logging::override_levels(filter, lasts).map_err(|error| {
            ServiceError::invalid("filter", "levels and TARGET=LEVEL", &error.to_string())
        })?;
        Ok(response(admin, levels))
    };
    admin.once("log level", &arguments, set).await
}

fn response(admin: &AdminFront, levels: Levels) -> LogLevelResponse {
    let Levels { configured, filter, expires_in } = levels;
    // 0 would mean that the override does not end.
    let expires_in_ms = expires_in.map_or(0, |left| (left.as_millis() as u64).max(1));
    message!(LogLevelResponse {
        node_id: admin.node_id().to_owned(),
        configured,
        filter,
        expires_in_ms
    })
}
