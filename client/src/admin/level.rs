//! The cluster's feature level. [`ClusterState::level`](super::ClusterState::level) shows it.

use raft_kv_proto::v1::{self, LevelStatus};

use super::Admin;
use crate::{error::Result, rpc::admin};

impl Admin {
    /// Keeps the feature level from rising by itself, so that nodes can go back to the older release.
    ///
    /// # Errors
    /// [`Error::Conflict`](crate::Error::Conflict) if a raise has begun.
    pub async fn hold_level(&self) -> Result<LevelStatus> {
        let hold = |channel, request| async move { admin(channel).hold_level(request).await };
        let answered = self.once(v1::HoldLevelRequest::default(), hold).await?;
        Ok(answered.status.unwrap_or_default())
    }

    /// Raises the feature level now, and lifts a hold. This cannot be undone.
    ///
    /// # Errors
    /// [`Error::Conflict`](crate::Error::Conflict) if a node is down or runs an older release.
    pub async fn raise_level(&self) -> Result<LevelStatus> {
        let raise = |channel, request| async move { admin(channel).raise_level(request).await };
        let answered = self.once(v1::RaiseLevelRequest::default(), raise).await?;
        Ok(answered.status.unwrap_or_default())
    }
}
