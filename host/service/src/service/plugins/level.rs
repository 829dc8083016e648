//! The feature level that a module requires.

use raft_kv_proto::FeatureLevel;

use crate::wasm::ModuleInfo;

/// The lowest level at which a cluster may know a module, and the kind of plugin that requires it.
pub fn level_of_module(info: &ModuleInfo) -> (FeatureLevel, &'static str) {
    let features = [
        // Whether the module uses it, its level, and its name in a refusal.
        (info.manifest.layout.is_some(), FeatureLevel::PLATFORM, "a plugin with a layout number"),
        (info.takes_config, FeatureLevel::PLATFORM, "a plugin that imports `config`"),
        (info.checks_slots, FeatureLevel::PLATFORM, "a plugin that imports `in_slot`"),
        (info.startup.has_initialisers(), FeatureLevel::PLATFORM, "a plugin with an initialiser"),
        (info.takes_caller, FeatureLevel::TRUST, "a plugin that imports `caller`"),
    ];
    let used = features.into_iter().filter_map(|(used, level, name)| used.then_some((level, name)));
    used.max().unwrap_or((FeatureLevel::BASE, "a plugin"))
}
