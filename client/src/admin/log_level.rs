//! The log levels of one node.

use std::time::Duration;

use raft_kv_proto::{
    message,
    v1::{LogLevelRequest, LogLevelResponse, SetLogLevelRequest},
};

use super::Admin;
use crate::{error::Result, rpc::admin};

impl Admin {
    /// The log levels of one node, which the answer names. To choose the node, use a client with
    /// that endpoint alone and [`direct(false)`](crate::ClientBuilder::direct).
    pub async fn log_level(&self) -> Result<LogLevelResponse> {
        let ask = |channel, request| async move { admin(channel).log_level(request).await };
        Ok(self.cluster.call(LogLevelRequest::default(), ask).await?.answer)
    }

    /// Overrides the log levels of one node, chosen as for [`Admin::log_level`], for `duration` or
    /// else until it stops. The filter is a list such as `warn,raft_lite=debug`; an empty one
    /// restores the configured levels.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) if the filter is malformed.
    pub async fn set_log_level(
        &self,
        filter: &str,
        duration: Option<Duration>,
    ) -> Result<LogLevelResponse> {
        // To the node 0 means no end.
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1);
        let request = message!(SetLogLevelRequest {
            filter: filter.to_owned(),
            duration_ms: duration.map_or(0, ms)
        });
        let set = |channel, request| async move { admin(channel).set_log_level(request).await };
        Ok(self.cluster.call(request, set).await?.answer)
    }
}
