//! Closes a keyspace for a restore, and opens it; see [`RestoreMark`].

use raft_kv_client::{ClusterKeyspace, Quota};
use raft_kv_proto::keyspace::RestoreMark;

use super::Scope;
use crate::{error::Result, options::Options, patience::persist};

impl Scope {
    /// Whether the mark keeps clients from a shard, as of the look-up.
    pub(crate) async fn is_closed(&self, options: &Options) -> Result<bool> {
        Ok(self.shards().any(|shard| shard.state == "frozen")
            && is_marked(&self.view(options).await?))
    }

    pub(crate) async fn close(&self, options: &Options) -> Result<()> {
        let rate = self.view(options).await?.max_rate;
        self.set_rate(RestoreMark::Closed.on(rate), options).await
    }

    /// Lifts the mark, and gives whether there was one.
    pub(crate) async fn open(&self, options: &Options) -> Result<bool> {
        let view = self.view(options).await?;
        if !is_marked(&view) {
            return Ok(false);
        }
        self.set_rate(RestoreMark::Lifted.on(view.max_rate), options).await?;
        Ok(true)
    }

    async fn view(&self, options: &Options) -> Result<ClusterKeyspace> {
        persist(options, || self.admin.keyspace(&self.keyspace.name)).await
    }

    async fn set_rate(&self, rate: u64, options: &Options) -> Result<()> {
        let quota = Quota::new().max_rate(rate);
        persist(options, || self.admin.set_keyspace_quota(&self.keyspace.name, quota)).await?;
        Ok(())
    }
}

fn is_marked(view: &ClusterKeyspace) -> bool {
    view.warnings.iter().any(|warning| warning == RestoreMark::WARNING)
}
