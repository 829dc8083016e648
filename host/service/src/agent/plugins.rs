//! The checks before a shard switches its plugin, and before a plugin is deleted.

mod deletion;
mod revival;
mod trial;

use std::sync::Arc;

use super::Leaderships;
use crate::part::part;

pub(crate) use deletion::check_plugin_deletion;

part! {
    /// Tries switches of plugins on the shards that this node leads.
    pub(crate) struct Trials {
        uses raft, network, machine, info, meta, routing, admission;
        takes leaderships: Arc<Leaderships>;
    }
}
