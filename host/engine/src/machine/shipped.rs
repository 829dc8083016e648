//! The plugins that ship with the node. A module is stored and compiled only when a keyspace first uses it.

use std::sync::LazyLock;

use raft_kv_sandbox::ModuleHash;
use raft_kv_storage::PluginId;

/// The key-value store, the plugin of every cluster that names no other.
pub static DEFAULT_PLUGIN: &[u8] = include_bytes!("../../../../plugins/dist/kv.wasm");

/// The key-value store without events and timers, for a cluster below feature level 3. It is never rebuilt.
pub static BASE_PLUGIN: &[u8] = include_bytes!("../../../../plugins/dist/kv-0.4.0.wasm");

/// The name and the module of each, a plugin's newest version first.
pub static SHIPPED_PLUGINS: [(&str, &[u8]); 6] = [
    ("kv", DEFAULT_PLUGIN),
    ("kv", BASE_PLUGIN),
    ("lock", include_bytes!("../../../../plugins/dist/lock.wasm")),
    ("queue", include_bytes!("../../../../plugins/dist/queue.wasm")),
    ("ledger", include_bytes!("../../../../plugins/dist/ledger.wasm")),
    ("etcd", include_bytes!("../../../../plugins/dist/etcd.wasm")),
];

/// The default plugin of the last release.
pub static PREVIOUS_DEFAULT_PLUGIN: &[u8] =
    include_bytes!("../../../../plugins/dist/kv-0.5.1.wasm");

/// Released modules that a later version has replaced, the newest first. Scripts and backups still name them.
static SUPERSEDED_PLUGINS: [(&str, &[u8]); 10] = [
    ("kv", PREVIOUS_DEFAULT_PLUGIN),
    ("lock", include_bytes!("../../../../plugins/dist/lock-0.1.3.wasm")),
    ("queue", include_bytes!("../../../../plugins/dist/queue-0.1.3.wasm")),
    ("ledger", include_bytes!("../../../../plugins/dist/ledger-0.1.2.wasm")),
    ("etcd", include_bytes!("../../../../plugins/dist/etcd-0.1.1.wasm")),
    ("kv", include_bytes!("../../../../plugins/dist/kv-0.5.0.wasm")),
    ("lock", include_bytes!("../../../../plugins/dist/lock-0.1.2.wasm")),
    ("queue", include_bytes!("../../../../plugins/dist/queue-0.1.2.wasm")),
    ("ledger", include_bytes!("../../../../plugins/dist/ledger-0.1.1.wasm")),
    ("etcd", include_bytes!("../../../../plugins/dist/etcd-0.1.0.wasm")),
];

/// The name and module of [`SHIPPED_PLUGINS`], followed by their superseded versions.
pub fn embedded_plugins() -> impl Iterator<Item = (&'static str, &'static [u8])> {
    SHIPPED_PLUGINS.into_iter().chain(SUPERSEDED_PLUGINS)
}

/// The shipped module with this hash.
pub fn shipped_plugin(id: &PluginId) -> Option<&'static [u8]> {
    embedded_plugins().map(|(_, module)| module).find(|module| ModuleHash::of(module).0 == *id)
}

/// Whether this is a shipped key-value store. Those keep each value in the row of its key; another plugin of
/// that name may not.
pub fn is_shipped_kv(id: &PluginId) -> bool {
    static IDS: LazyLock<Vec<PluginId>> = LazyLock::new(|| {
        let stores = embedded_plugins().filter(|(name, _)| *name == "kv");
        stores.map(|(_, module)| ModuleHash::of(module).0).collect()
    });
    IDS.contains(id)
}
