//! Closes a keyspace for a restore, and opens it; see [`RestoreMark`]. Below feature level 3 there is no mark.

use raft_kv_client::{ClusterKeyspace, Quota};
use raft_kv_proto::{FeatureLevel, keyspace::RestoreMark};

use super::{Scope, level_of};
use crate::{
    error::{Error, Result},
    options::Options,
    patience::persist,
};

/// One change lifts the mark, unless it reaches a node of another release than the view came from.
const MAX_CHANGES: u32 = 16;

impl Scope {
    /// Whether the mark keeps clients from a shard, as of the look-up.
    pub(crate) async fn is_closed(&self, options: &Options) -> Result<bool> {
        Ok(self.shards().any(|shard| shard.state == "frozen")
            && self.view(options).await?.as_ref().and_then(lifting_rate).is_some())
    }

    pub(crate) async fn close(&self, options: &Options) -> Result<()> {
        let Some(view) = self.view(options).await? else { return Ok(()) };
        let (_, rate) = RestoreMark::split(view.max_rate);
        self.set_rate(RestoreMark::Closed.on(rate), options).await
    }

    /// Lifts the mark, and gives whether there was one.
    pub(crate) async fn open(&self, options: &Options) -> Result<bool> {
        for changes in 0..MAX_CHANGES {
            match self.view(options).await?.as_ref().and_then(lifting_rate) {
                Some(rate) => self.set_rate(rate, options).await?,
                None => return Ok(changes > 0),
            }
        }
        Err(Error::Refused(format!(
            "keyspace {} stays closed: end any other restore into it, and run this again",
            self.keyspace.name
        )))
    }

    async fn view(&self, options: &Options) -> Result<Option<ClusterKeyspace>> {
        if level_of(&self.cluster) < FeatureLevel::PLATFORM {
            return Ok(None);
        }
        persist(options, || self.admin.keyspace(&self.keyspace.name)).await.map(Some)
    }

    async fn set_rate(&self, rate: u64, options: &Options) -> Result<()> {
        let quota = Quota::new().max_rate(rate);
        persist(options, || self.admin.set_keyspace_quota(&self.keyspace.name, quota)).await?;
        Ok(())
    }
}

/// The rate quota that lifts a keyspace's mark, if it has one.
fn lifting_rate(view: &ClusterKeyspace) -> Option<u64> {
    let is_warned = view.warnings.iter().any(|warning| warning == RestoreMark::WARNING);
    match RestoreMark::split(view.max_rate) {
        // The node does not know marks, and stores the number that it gets.
        (Some(_), rate) => Some(rate),
        (None, rate) => is_warned.then(|| RestoreMark::Lifted.on(rate)),
    }
}
