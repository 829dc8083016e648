//! Closes a keyspace for a restore, and opens it; see [`RestoreMark`].

use raft_kv_client::{ClusterKeyspace, Quota};
use raft_kv_proto::keyspace::RestoreMark;

use super::Scope;
use crate::{error::Result, options::Options, patience::persist};

impl Scope {
    /// Whether the mark keeps clients from a shard, as of the look-up.
    pub(crate) async fn is_closed(&self, options: &Options) -> Result<bool> {
        Ok(self.shards().any(|shard| shard.state == "frozen")
            && self.view(options).await?.closed_for_restore == Some(true))
    }

    pub(crate) async fn close(&self, options: &Options) -> Result<()> {
        let rate = self.view(options).await?.max_rate;
        self.set_rate(RestoreMark::Closed.on(rate), options).await
    }

    /// Lifts the mark, also if the node does not say whether there is one. Gives whether it said so.
    pub(crate) async fn open(&self, options: &Options) -> Result<bool> {
        let view = self.view(options).await?;
        if view.closed_for_restore != Some(false) {
            self.set_rate(RestoreMark::Lifted.on(view.max_rate), options).await?;
        }
        Ok(view.closed_for_restore == Some(true))
    }

    pub(crate) async fn view(&self, options: &Options) -> Result<ClusterKeyspace> {
        persist(options, || self.admin.keyspace(&self.keyspace.name)).await
    }

    async fn set_rate(&self, rate: u64, options: &Options) -> Result<()> {
        let quota = Quota::new().max_rate(rate);
        persist(options, || self.admin.set_keyspace_quota(&self.keyspace.name, quota)).await?;
        Ok(())
    }
}
