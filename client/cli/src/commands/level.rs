//! The commands about the cluster's feature level.

use std::io::Write;

use super::Session;
use crate::{Failure, args::ClusterCommand, json, text};

impl<W: Write> Session<'_, W> {
    pub(super) async fn level(self, command: ClusterCommand) -> Result<(), Failure> {
        let admin = self.admin().await?;
        let status = match command {
            ClusterCommand::Level => admin.cluster().await?.level.unwrap_or_else(|| {
                let reason = "the node that answered runs an older release: upgrade it".to_owned();
                let waiting_for = vec![reason];
                raft_kv_client::LevelStatus { level: 1, newest_level: 1, held: false, waiting_for }
            }),
            ClusterCommand::HoldLevel => admin.hold_level().await?,
            ClusterCommand::RaiseLevel => admin.raise_level().await?,
        };
        self.print(&text::cluster::level(&status), [json::of(&status)])
    }
}
