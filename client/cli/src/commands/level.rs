//! The commands about the cluster's feature level.

use crate::{Printer, Remote, Result, args::ClusterCommand, json, text};

pub async fn level(remote: &Remote, printer: &mut Printer, command: ClusterCommand) -> Result {
    let admin = remote.admin().await?;
    let status = match command {
        ClusterCommand::Level => admin.cluster().await?.level.unwrap_or_default(),
        ClusterCommand::HoldLevel => admin.hold_level().await?,
        ClusterCommand::RaiseLevel => admin.raise_level().await?,
    };
    printer.print(&text::cluster::level(&status), [json::of(&status)])
}
