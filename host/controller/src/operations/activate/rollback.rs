//! The target of a rollback, which never goes forward.

use raft_kv_topology::{PluginId, ShardDescriptor, meta::MetaState};
use semver::Version;

/// The plugin that a shard goes back to, or the reason for which it cannot.
pub fn target(copy: &MetaState, shard: &ShardDescriptor) -> Result<PluginId, String> {
    let name = &shard.name;
    let previous =
        shard.previous.ok_or_else(|| format!("shard {name} ran no other plugin before"))?;
    let release = |id| {
        let known = &copy.plugins.get(id)?.description;
        Some((&known.name, Version::parse(&known.version).ok()?))
    };
    match release(&shard.plugin).zip(release(&previous)) {
        Some(((plugin, now), (other, before))) if plugin == other && before > now => Err(format!(
            "shard {name} runs {plugin} {now} and ran the newer {before} before; a rollback never \
             goes forward: activate the version that you want"
        )),
        _ => Ok(previous),
    }
}

/// The name and version of a plugin.
pub(super) fn label(copy: &MetaState, id: &PluginId) -> String {
    match copy.plugins.get(id) {
        Some(known) => format!("{} {}", known.description.name, known.description.version),
        None => "an unknown plugin".to_owned(),
    }
}
