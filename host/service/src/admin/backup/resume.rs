//! Ends the pause that a restore has left a keyspace in.

use raft_kv_engine::ShardChange;

use super::BackupFront;
use crate::ServiceError;

impl BackupFront {
    /// Lets a keyspace's timers and messages run again. Says whether a shard was paused.
    ///
    /// # Errors
    /// [`ServiceError::Conflict`] while a backup is being restored into it.
    pub async fn resume_keyspace(&self, name: &str) -> Result<bool, ServiceError> {
        self.check_level("`keyspace resume`").await?;
        let keyspace = self.meta.copy().keyspace_named(name)?.keyspace;
        let shards = self.look_at_all(keyspace).await?;
        self.meta.copy().check_not_replaced(keyspace.id)?;
        let mut planned = Vec::new();
        for shard in &shards {
            if shard.record.is_restoring() {
                let message = format!(
                    "a backup is being restored into keyspace {name}: finish that restore first"
                );
                return Err(ServiceError::Conflict { message });
            }
            if shard.record.is_paused {
                planned.push((&shard.record, ShardChange::Resume));
            }
        }
        self.change_all(&planned).await?;
        Ok(!planned.is_empty())
    }
}
