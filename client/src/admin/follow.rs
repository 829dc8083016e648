//! The call that `backup follow` is made of. The crate `raft-kv-backup` drives it.

use std::time::Duration;

use raft_kv_proto::v1;
use tokio::time::timeout;
use tonic::{Request, Streaming};

use super::Admin;
use crate::{
    call::Called,
    endpoint::Endpoint,
    error::{Error, Result},
    rpc::{OpenEnded, history},
};

/// A node sends a message for each page of a journal, and waits a few seconds for a page.
const LEAST_SILENCE: Duration = Duration::from_secs(15);

/// The changes between two marks as they arrive; see [`Admin::follow_history`].
#[derive(Debug)]
pub struct ChangeStream {
    endpoint: Endpoint,
    messages: Streaming<v1::FollowResponse>,
    silence: Duration,
    is_complete: bool,
}

impl ChangeStream {
    /// The next changes, at least one; `None` once all have arrived.
    ///
    /// # Errors
    /// If a node or the connection fails. Call [`Admin::follow_history`] again with the same request then.
    pub async fn next(&mut self) -> Result<Option<Vec<v1::RowChange>>> {
        while let Some(message) = self.message().await? {
            if !message.changes.is_empty() {
                return Ok(Some(message.changes));
            }
        }
        Ok(None)
    }

    async fn message(&mut self) -> Result<Option<v1::FollowResponse>> {
        let Ok(received) = timeout(self.silence, self.messages.message()).await else {
            return Err(Error::Timeout {
                endpoint: self.endpoint.to_string(),
                after: self.silence,
            });
        };
        match received {
            Ok(Some(message)) => {
                self.is_complete = message.is_last;
                Ok(Some(message))
            }
            _ if self.is_complete => Ok(None),
            Ok(None) => {
                Err(Error::Unavailable { message: "the stream of changes ended early".to_owned() })
            }
            Err(status) => Err(Error::from_call(status, &self.endpoint)),
        }
    }
}

impl Admin {
    /// Keeps a keyspace's present state as a moment, and opens the changes since a follower's last one. It needs the
    /// role `backup` there.
    pub async fn follow_history(
        &self,
        request: v1::FollowRequest,
    ) -> Result<(v1::FollowedMark, ChangeStream)> {
        let follow = |channel, request: v1::FollowRequest| async move {
            let mut request = Request::new(request);
            request.extensions_mut().insert(OpenEnded);
            history(channel).follow(request).await
        };
        let called: Called<Streaming<v1::FollowResponse>> =
            self.cluster.call_within(self.history_time(), request, follow).await?;
        let mut stream = ChangeStream {
            endpoint: called.node.endpoint.clone(),
            messages: called.answer,
            silence: self.cluster.request_timeout.max(LEAST_SILENCE),
            is_complete: false,
        };
        let missing = || Error::BadResponse { message: "without the mark".to_owned() };
        let mark = stream.message().await?.and_then(|first| first.mark).ok_or_else(missing)?;
        Ok((mark, stream))
    }
}
