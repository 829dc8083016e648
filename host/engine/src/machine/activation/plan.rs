//! Which module migrates a shard's data in a switch, decided from the two manifests alone.
//!
//! Replicas apply by these rules, so they never change for modules that a release has accepted.

use bytes::Bytes;
use raft_kv_sandbox::{Manifest, PluginModule};
use semver::Version;

use super::NotCarriedOver;

/// The handling of a shard's data in a switch.
#[derive(Default)]
pub(super) struct Plan<'a> {
    pub(super) migration: Option<Migration<'a>>,
    /// The refusal of a shard that has data, unless the switch is forced.
    pub(super) objection: Option<NotCarriedOver>,
}

/// The call of `migrate` that each slot with data gets.
pub(super) struct Migration<'a> {
    pub(super) module: &'a PluginModule,
    pub(super) is_upgrade: bool,
    pub(super) request: Bytes,
}

impl<'a> Migration<'a> {
    /// The incoming module migrates up and the outgoing one down, if it exports `migrate`.
    pub(super) fn between(
        from: &'a PluginModule,
        to: &'a PluginModule,
        is_upgrade: bool,
    ) -> Option<Self> {
        let (module, direction) = if is_upgrade { (to, "up") } else { (from, "down") };
        let (old, new) = (manifest(from), manifest(to));
        let mut request = format!(
            "direction={direction}\nfrom-name={}\nfrom-version={}\nto-name={}\nto-version={}\n",
            old.name, old.version, new.name, new.version
        );
        if manifest(module).layout.is_some() {
            request += &format!("from-layout={}\nto-layout={}\n", layout(from), layout(to));
        }
        module.info().has_migrate.then(|| Migration { module, is_upgrade, request: request.into() })
    }

    /// A module's own steps between two layouts, for a trial.
    pub(super) fn of_layouts(module: &'a PluginModule, from: u32, to: u32) -> Self {
        let (Manifest { name, version, .. }, is_upgrade) = (manifest(module), from < to);
        let direction = if is_upgrade { "up" } else { "down" };
        let request = format!(
            "direction={direction}\nfrom-name={name}\nfrom-version={version}\nto-name={name}\n\
             to-version={version}\nfrom-layout={from}\nto-layout={to}\n"
        );
        Migration { module, is_upgrade, request: request.into() }
    }
}

impl<'a> Plan<'a> {
    pub(super) fn of(from: &'a PluginModule, to: &'a PluginModule) -> Self {
        if from.hash() == to.hash() {
            return Plan::default();
        }
        if manifest(from).name != manifest(to).name {
            return Plan::takeover(from, to);
        }
        let is_upgrade = version(to) >= version(from);
        let (older, newer) = if is_upgrade { (from, to) } else { (to, from) };
        match (manifest(newer).layout, layout(from) == layout(to)) {
            (Some(_), true) => Plan::default(),
            (Some(_), false) => Plan::steps(from, to, older),
            (None, true) => {
                Plan { migration: Migration::between(from, to, is_upgrade), objection: None }
            }
            (None, false) => {
                let (older, newer) = (older.to_string(), newer.to_string());
                Plan::refusing(NotCarriedOver::NumberDropped { older, newer })
            }
        }
    }

    fn steps(from: &'a PluginModule, to: &'a PluginModule, older: &PluginModule) -> Self {
        let Some(migration) = Migration::between(from, to, layout(to) > layout(from)) else {
            return Plan::refusing(NotCarriedOver::NoSteps { from: layout(from), to: layout(to) });
        };
        let unknown = || NotCarriedOver::UnknownLayout { plugin: older.to_string() };
        Plan { migration: Some(migration), objection: migrates_by_version(older).then(unknown) }
    }

    fn takeover(from: &'a PluginModule, to: &'a PluginModule) -> Self {
        // Logs hold unforced takeovers by modules without a layout. Only the trial refuses those.
        if migrates_by_version(to) || manifest(to).takes_over.contains(&manifest(from).name) {
            return Plan { migration: Migration::between(from, to, true), objection: None };
        }
        let is_numbered = manifest(to).layout.is_some();
        let (from, to) = (from.to_string(), to.to_string());
        Plan::refusing(match is_numbered {
            true => NotCarriedOver::Undeclared { from, to },
            false => NotCarriedOver::Foreign { from, to },
        })
    }

    fn refusing(objection: NotCarriedOver) -> Self {
        Plan { migration: None, objection: Some(objection) }
    }
}

/// Whether a module exports `migrate` and has no layout number.
pub(super) fn migrates_by_version(module: &PluginModule) -> bool {
    module.info().has_migrate && manifest(module).layout.is_none()
}

pub(super) fn manifest(module: &PluginModule) -> &Manifest {
    &module.info().manifest
}

pub(super) fn layout(module: &PluginModule) -> u32 {
    manifest(module).layout.unwrap_or(1)
}

/// The module's version, which validation has already checked.
pub(super) fn version(module: &PluginModule) -> Version {
    Version::parse(&manifest(module).version).unwrap_or_else(|_| Version::new(0, 0, 0))
}
