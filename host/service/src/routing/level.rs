//! Whether the cluster has a feature level that this build serves at.

use raft_kv_topology::meta::{FeatureLevel, META_GROUP};

use super::Routing;

impl Routing {
    /// Checks that the cluster has a level that this build serves at. Success costs one atomic load.
    ///
    /// # Errors
    /// What the rise to that level waits for.
    pub fn check_level(&self) -> Result<(), String> {
        if self.meta.has_served_level() {
            return Ok(());
        }
        let level = self.meta.copy().level;
        let missing = self.missing_votes(META_GROUP);
        let refusal = self.meta.levels.last_refusal().map(|why| format!("; {why}"));
        Err(format!(
            "the cluster is at feature level {level}, and serves once a majority of its nodes runs \
             this release and has raised the level to {}{missing}{}",
            FeatureLevel::OLDEST,
            refusal.unwrap_or_default()
        ))
    }
}
