//! The plugins that ship with the node. The cluster learns of one when a request first uses it.
//!
//! A module that the cluster knows always wins over a shipped one of the same name and version.

use std::{collections::BTreeSet, sync::OnceLock};

use bytes::Bytes;
use raft_kv_engine::{SHIPPED_PLUGINS, SHIPPED_VERSIONS, shipped_name, shipped_version};
use raft_kv_sandbox::{ModuleHash, check_module};
use raft_kv_topology::meta::PluginDescription;
use semver::Version;

use super::{PluginKeeper, describe_module};
use crate::ServiceError;

/// An error lists at most this many names or versions.
const MOST_LISTED: usize = 32;
/// An error repeats at most this many characters of a name or version.
const MOST_SHOWN: usize = 80;

/// The shipped plugin of this name. Its module is checked when it is first reached.
fn shipped(name: &str) -> Option<&'static Shipped> {
    static CHECKED: [OnceLock<Shipped>; SHIPPED_PLUGINS.len()] = [const { OnceLock::new() }; _];
    let mut all = SHIPPED_PLUGINS.iter().zip(&CHECKED);
    let ((_, module), checked) = all.find(|((one, _), _)| *one == name)?;
    Some(checked.get_or_init(|| tokio::task::block_in_place(|| Shipped::of(module))))
}

/// The command that switches a keyspace to the shipped version of a plugin.
pub fn upgrade_command(plugin: &str, keyspace: &str) -> String {
    let version = shipped_version(plugin).unwrap_or("VERSION");
    format!("`raft-kv-client plugin activate {plugin} {version} --keyspace {keyspace}`")
}

/// A module in the node's program.
pub(crate) struct Shipped {
    pub description: PluginDescription,
    pub(super) module: Bytes,
}

impl Shipped {
    fn of(module: &'static [u8]) -> Self {
        let info = check_module(module).expect("a shipped module is valid");
        Shipped {
            description: describe_module(ModuleHash::of(module), &info, module.len()),
            module: Bytes::from_static(module),
        }
    }
}

impl PluginKeeper {
    /// The shipped plugin of this name and version, unless the cluster knows one.
    pub(crate) fn shipped_only(&self, name: &str, version: &str) -> Option<&'static Shipped> {
        if self.meta.copy().plugin_named(name, version).is_ok() {
            return None;
        }
        shipped(name).filter(|one| one.description.version == version)
    }

    /// The shipped version that a new keyspace gets instead of an earlier patch that is not uploaded.
    /// Requests that were written for an earlier release thus keep working.
    pub(crate) fn later_patch(&self, name: &str, version: &str) -> Option<&'static str> {
        let asked = Version::parse(version).ok().filter(|asked| asked.pre.is_empty())?;
        let shipped = &shipped(name)?.description.version;
        let Version { major, minor, patch, .. } = Version::parse(shipped).ok()?;
        let is_later = (major, minor) == (asked.major, asked.minor) && patch > asked.patch;
        let exists = self.meta.copy().plugin_named(name, version).is_ok();
        (is_later && !exists).then_some(shipped)
    }

    /// Checks that a plugin is uploaded or shipped. Returns `version` or its [`Self::later_patch`], or
    /// the highest if it is empty.
    pub(crate) fn resolve_version(
        &self,
        name: &str,
        version: &str,
    ) -> Result<String, ServiceError> {
        let copy = self.meta.copy().clone();
        let uploaded = copy.plugins.values().map(|entry| &entry.description);
        let shipped = shipped(name).map(|shipped| &shipped.description);
        let is_offered =
            |one: &&_| !version.is_empty() || !uploaded.clone().any(|own| replaces(own, one));
        let all = uploaded.clone().chain(shipped.filter(is_offered));
        let mut known: Vec<(&str, &str)> = all.map(|one| (&*one.name, &*one.version)).collect();
        // An error lists only the names of the others.
        for (other, _) in SHIPPED_PLUGINS.into_iter().filter(|(other, _)| *other != name) {
            known.push((other, ""));
        }
        resolve(&known, name, self.later_patch(name, version).unwrap_or(version)).map(str::to_owned)
    }
}

/// Whether an upload took the place of some patch of a shipped plugin. It then stays the default when
/// a later patch ships.
fn replaces(upload: &PluginDescription, shipped: &PluginDescription) -> bool {
    let series = |one: &PluginDescription| {
        Version::parse(&one.version).ok().map(|version| (version.major, version.minor))
    };
    let mut versions = SHIPPED_VERSIONS.iter();
    upload.name == shipped.name
        && series(upload) == series(shipped)
        && versions.any(|(name, version, _)| (*name, *version) == (&upload.name, &upload.version))
        && upload.plugin[..].try_into().ok().and_then(shipped_name).is_none()
}

fn resolve<'a>(
    known: &[(&'a str, &'a str)],
    name: &str,
    version: &str,
) -> Result<&'a str, ServiceError> {
    let named = known.iter().filter(|(other, _)| *other == name);
    let versions: BTreeSet<&str> = named.map(|(_, version)| *version).collect();
    if versions.is_empty() {
        return Err(unknown("plugin", name, &known.iter().map(|(name, _)| *name).collect()));
    }
    let found = match version {
        "" => versions.iter().max_by_key(|version| Version::parse(version).ok()),
        _ => versions.get(version),
    };
    found.copied().ok_or_else(|| unknown("version", version, &versions))
}

fn unknown(field: &str, asked: &str, known: &BTreeSet<&str>) -> ServiceError {
    let asked: String = asked.chars().take(MOST_SHOWN).collect();
    let more = (known.len() > MOST_LISTED).then_some("…");
    let list = Vec::from_iter(known.iter().copied().take(MOST_LISTED).chain(more)).join(", ");
    let message = format!("there is no {field} {asked:?}: upload the module, or use one of {list}");
    ServiceError::invalid(field, &format!("one of {list}"), &message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_version_is_the_highest_by_semver() {
        let known = [("a", "0.9.0"), ("a", "0.10.0"), ("a", "0.10.0-rc.1"), ("b", "1.0.0")];
        assert_eq!(resolve(&known, "a", ""), Ok("0.10.0"));
        assert_eq!(resolve(&known, "a", "0.9.0"), Ok("0.9.0"));
        assert!(resolve(&known, "a", "1.0.0").is_err());
    }
}
