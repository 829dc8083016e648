//! The feature level that a module requires.

use raft_kv_proto::FeatureLevel;
use raft_kv_sandbox::{Accounting, Declared, ModuleInfo, gives_causes, uses_messages};

/// The lowest level at which a cluster may know a module, and the kind of plugin that requires it.
pub fn level_of_plugin(module: &[u8], info: &ModuleInfo) -> (FeatureLevel, &'static str) {
    if gives_causes(module) {
        (FeatureLevel::SAFETY, "a plugin that imports `send_for`")
    } else if uses_messages(module) {
        (FeatureLevel::APPLICATIONS, "a plugin that uses messages")
    } else if Declared::of(module).is_beyond_name {
        (FeatureLevel::APPLICATIONS, "a plugin that declares its protocol")
    } else {
        level_of_module(info)
    }
}

/// [`level_of_plugin`] up to level 3: a [`ModuleInfo`] does not show the later features.
pub fn level_of_module(info: &ModuleInfo) -> (FeatureLevel, &'static str) {
    let is_deep = info.manifest.accounting == Accounting::V2;
    let features = [
        // Whether the module uses it, its level, and its name in a refusal.
        (info.manifest.layout.is_some(), FeatureLevel::PLATFORM, "a plugin with a layout number"),
        (info.takes_config, FeatureLevel::PLATFORM, "a plugin that imports `config`"),
        (info.checks_slots, FeatureLevel::PLATFORM, "a plugin that imports `in_slot`"),
        (info.takes_wakes, FeatureLevel::PLATFORM, "a plugin that imports `wake_at`"),
        (info.detects_wakes, FeatureLevel::PLATFORM, "a plugin that imports `is_wake`"),
        (info.emits, FeatureLevel::PLATFORM, "a plugin that imports `emit`"),
        (info.takes_fuel_limit, FeatureLevel::PLATFORM, "a plugin that imports `fuel_limit`"),
        (info.startup.has_initialisers(), FeatureLevel::PLATFORM, "a plugin with an initialiser"),
        (info.uses_wasi, FeatureLevel::PLATFORM, "a plugin that imports WASI"),
        (is_deep, FeatureLevel::PLATFORM, "a plugin with accounting 2"),
        (info.takes_caller, FeatureLevel::TRUST, "a plugin that imports `caller`"),
    ];
    let used = features.into_iter().filter_map(|(used, level, name)| used.then_some((level, name)));
    used.max().unwrap_or((FeatureLevel::BASE, "a plugin"))
}

#[cfg(test)]
mod tests {
    use raft_kv_sandbox::{check_module, idle_module};

    use super::*;

    #[test]
    fn each_newer_import_and_rule_requires_level_3() {
        let plain = check_module(&idle_module()).unwrap();
        assert_eq!(level_of_module(&plain).0, FeatureLevel::BASE);
        let mut deep = plain.clone();
        deep.manifest.accounting = Accounting::V2;
        for (info, import) in [
            (ModuleInfo { takes_wakes: true, detects_wakes: true, ..plain.clone() }, "`wake_at`"),
            (ModuleInfo { detects_wakes: true, ..plain.clone() }, "`is_wake`"),
            (ModuleInfo { emits: true, ..plain.clone() }, "`emit`"),
            (ModuleInfo { uses_wasi: true, ..plain.clone() }, "WASI"),
            (deep, "accounting 2"),
            (ModuleInfo { takes_fuel_limit: true, ..plain }, "`fuel_limit`"),
        ] {
            let (level, feature) = level_of_module(&info);
            assert_eq!(level, FeatureLevel::PLATFORM);
            assert!(feature.ends_with(import), "{feature}");
        }
    }
}
