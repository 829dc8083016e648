//! The plugins that ship with the node. A module is stored and compiled only when a keyspace first uses it.

use std::sync::LazyLock;

use raft_kv_sandbox::ModuleHash;
use raft_kv_storage::PluginId;

use crate::plugin_id;

/// The key-value store, the plugin of every cluster that names no other.
pub static DEFAULT_PLUGIN: &[u8] = include_bytes!("../../../../plugins/dist/kv.wasm");

/// The name and the module of each.
pub static SHIPPED_PLUGINS: [(&str, &[u8]); 5] = [
    ("kv", DEFAULT_PLUGIN),
    ("lock", include_bytes!("../../../../plugins/dist/lock.wasm")),
    ("queue", include_bytes!("../../../../plugins/dist/queue.wasm")),
    ("ledger", include_bytes!("../../../../plugins/dist/ledger.wasm")),
    ("etcd", include_bytes!("../../../../plugins/dist/etcd.wasm")),
];

/// The name, version and SHA-256 of the modules that ship or once did, the oldest first. Data folders and backups hold the older
/// ones. A cluster refuses a second module under a version that it has, so a released line never changes.
pub const SHIPPED_VERSIONS: &[(&str, &str, &str)] = &[
    ("kv", "0.4.0", "9dffa358608eb85c53e5c2af317960d6d01fc32a6fc2ac1d39ea97741ff7ead3"),
    ("kv", "0.5.0", "7282b9dc6c27816a4ab1daa473d337dee4f8449134611bdf27d4e34560337f31"),
    ("kv", "0.5.1", "669a6e9a5c989a688d3fec61ad321cba80edcaf69b5b3ebd78aaeb68c79060b0"),
    ("kv", "0.5.2", "d2c7ebe745ac60b9ec50c0b82a4acc53b26e84cd3b2e609c4e473e29d0d93200"),
    ("kv", "0.5.3", "3370f7c5cd8c862d8c0433dcf51ceac2b5c7bf454f254af15edd31b2e18e28ff"),
    ("lock", "0.1.2", "ddfd67b14bb9bc78080db17c0a236ff022be6258bd888ad0e5c5a72d1a20267d"),
    ("lock", "0.1.3", "5fa7754d45ec68f57c9e93f624594aa15f8d97f8e126754aeb56ac7806cc8ae9"),
    ("lock", "0.1.4", "aef4b01153a52bdb06845ca1e00c4a749c868edbc05ae4c6ab5492b974d93897"),
    ("lock", "0.1.5", "d5b3b33d4bf44de9b31a159be338a06b787d3e9f9d52839a9398c50f7604965d"),
    ("queue", "0.1.2", "17d9b40102bdfc35d0842e69ee68996660d36afbb904d6fca99244178e5e1d5a"),
    ("queue", "0.1.3", "fbe36246ac7b073edf1dc0127c9f45a0415924a112d0ad047302fa69c4dee885"),
    ("queue", "0.1.4", "030a3264dc2855dc89d1125a9b05fdb08bdf941bb869baf8b963eb605ea7a978"),
    ("queue", "0.1.5", "e5f2a79f5e2b899554dac1fcfb02529c11b8dbc622d049e95b13971a0c59e8a1"),
    ("queue", "0.1.6", "07597c3ac6c36de69c49934b15cdc93a3fdf78f5e73d9d3e543722ccf94cfc23"),
    ("ledger", "0.1.1", "b31e9d12fbf6639f7428b3a792d6984de55b780e3d6840b25c48fc2b8540d608"),
    ("ledger", "0.1.2", "549f7388554d53f0b87409329b2953da025d4d372d0b193e194790a713ae08b5"),
    ("ledger", "0.1.3", "aecedb2e9515e52bc5befe1081aac1360e4a2119d127b032384fc9c23a1cb40c"),
    ("ledger", "0.1.4", "96eb9aacd825cf4ce78f1d29db30441d222816a8deaaf0e37e328faeb344bac6"),
    ("etcd", "0.1.0", "cea899479860f4554e1d77bfe20f0c3d9bbb9df90c7b33f18e0da3feecbb92d6"),
    ("etcd", "0.1.1", "5c220910ed411daf6ad48544346311c673f812cfd39bf3b297de60445053aa81"),
    ("etcd", "0.1.2", "6f9d462e076b62de62b1239eb72f3bafdccf3ec228bdf39e313a01fcc99f9c4c"),
    ("etcd", "0.1.3", "9bd59295904e28608b62f9c9366aa189173922db9726c99e1289a21d6334abc7"),
];

/// The module with this hash, if the program has it.
pub fn shipped_plugin(id: &PluginId) -> Option<&'static [u8]> {
    SHIPPED_PLUGINS.iter().map(|(_, module)| *module).find(|module| ModuleHash::of(module).0 == *id)
}

/// The version of a plugin that the program has.
pub fn shipped_version(name: &str) -> Option<&'static str> {
    SHIPPED_VERSIONS.iter().rfind(|(one, ..)| *one == name).map(|(_, version, _)| *version)
}

/// The name of the plugin, if this is one of [`SHIPPED_VERSIONS`].
pub fn shipped_name(id: &PluginId) -> Option<&'static str> {
    static IDS: LazyLock<Vec<(PluginId, &str)>> = LazyLock::new(|| {
        SHIPPED_VERSIONS.iter().map(|(name, _, id)| (plugin_id(id), *name)).collect()
    });
    IDS.iter().find(|(known, _)| known == id).map(|(_, name)| *name)
}

/// Whether this is a shipped key-value store. Those keep each value in the row of its key; another plugin of
/// that name may not. Apply reads this, so all nodes of a cluster have to agree on it.
pub fn is_shipped_kv(id: &PluginId) -> bool {
    shipped_name(id) == Some("kv")
}
