//! Finds an uploaded module's breaking changes against the running versions.

use std::collections::BTreeSet;

use bytes::Bytes;
use tokio::task::spawn_blocking;

use super::{Plugin, PluginKeeper};
use crate::{ServiceError, objects::interface_in};

/// An upload is compared with at most this many running versions.
const MAX_VERSIONS: usize = 8;

impl PluginKeeper {
    /// Refuses a module whose interface no node could serve.
    pub(super) async fn check_interface(&self, module: &Bytes) -> Result<(), ServiceError> {
        let module = module.clone();
        let read = spawn_blocking(move || interface_in(&module).map(drop)).await;
        let read = read.map_err(|error| ServiceError::Internal(error.to_string()))?;
        read.map_err(|problem| ServiceError::invalid("module", "a valid interface", &problem))
    }

    /// One line per breaking change, prefixed with the running version.
    pub async fn breaks(&self, plugin: &Plugin, module: Bytes) -> Vec<String> {
        let running: BTreeSet<_> =
            self.routing.table().shards().iter().map(|route| route.module).collect();
        let copy = self.meta.copy().clone();
        let versions = running.into_iter().filter_map(|id| {
            let other = &copy.plugins.get(&id)?.description;
            (other.name == plugin.name && other.version != plugin.version)
                .then(|| (id, other.version.clone()))
        });
        let mut lines = Vec::new();
        for (place, (id, version)) in versions.collect::<Vec<_>>().into_iter().enumerate() {
            if place >= MAX_VERSIONS {
                lines.push(format!("from {version}: not compared, as too many versions run"));
                continue;
            }
            let (old, new) = (self.stored_module(id).await, module.clone());
            let compare = move || match old.map(|old| (interface_in(&old), interface_in(&new))) {
                Some((Ok(Some(old)), Ok(Some(new)))) => old.broken_by(&new),
                Some((Ok(Some(_)), _)) => vec!["the module no longer has objects".to_owned()],
                Some(_) => Vec::new(),
                None => vec!["this node lacks that version, and cannot compare".to_owned()],
            };
            let found =
                spawn_blocking(compare).await.unwrap_or_else(|error| vec![error.to_string()]);
            lines.extend(found.into_iter().map(|line| format!("from {version}: {line}")));
        }
        lines
    }
}
