//! The committed modules in `plugins/dist` against the sources that they were built from.

use std::process;

use raft_kv_sandbox::{ModuleHash, check_module};

use super::*;

const ADVICE: &str = "run `make plugins` and commit plugins/dist";

/// The SHA-256 of each version's module. A cluster refuses a second module under a version that it has,
/// so the line of a released version never changes.
const MODULES: [(&str, &str); 19] = [
    // Released with commit fc02a1d.
    ("kv 0.3.0", "8accf5b66043e4abcd8bc7ee50109705958ff3372a5544e750f2b316b5476d2b"),
    // Released with commit 0d2f02e8.
    ("kv 0.3.1", "fd01d4719f4bab0e17e9771a55fcecef605fa3973c11f5d93a50e7a89a54f847"),
    // Released with commit 089484e1.
    ("kv 0.4.0", "9dffa358608eb85c53e5c2af317960d6d01fc32a6fc2ac1d39ea97741ff7ead3"),
    ("kv 0.5.0", "7282b9dc6c27816a4ab1daa473d337dee4f8449134611bdf27d4e34560337f31"),
    ("lock 0.1.2", "ddfd67b14bb9bc78080db17c0a236ff022be6258bd888ad0e5c5a72d1a20267d"),
    ("queue 0.1.2", "17d9b40102bdfc35d0842e69ee68996660d36afbb904d6fca99244178e5e1d5a"),
    ("ledger 0.1.1", "b31e9d12fbf6639f7428b3a792d6984de55b780e3d6840b25c48fc2b8540d608"),
    ("etcd 0.1.0", "cea899479860f4554e1d77bfe20f0c3d9bbb9df90c7b33f18e0da3feecbb92d6"),
    // Released with commit 667976ef.
    ("kv 0.5.1", "669a6e9a5c989a688d3fec61ad321cba80edcaf69b5b3ebd78aaeb68c79060b0"),
    ("lock 0.1.3", "5fa7754d45ec68f57c9e93f624594aa15f8d97f8e126754aeb56ac7806cc8ae9"),
    ("queue 0.1.3", "fbe36246ac7b073edf1dc0127c9f45a0415924a112d0ad047302fa69c4dee885"),
    ("ledger 0.1.2", "549f7388554d53f0b87409329b2953da025d4d372d0b193e194790a713ae08b5"),
    ("etcd 0.1.1", "5c220910ed411daf6ad48544346311c673f812cfd39bf3b297de60445053aa81"),
    // Version 0.3.0.
    ("kv 0.5.2", "d2c7ebe745ac60b9ec50c0b82a4acc53b26e84cd3b2e609c4e473e29d0d93200"),
    ("lock 0.1.4", "aef4b01153a52bdb06845ca1e00c4a749c868edbc05ae4c6ab5492b974d93897"),
    ("queue 0.1.4", "030a3264dc2855dc89d1125a9b05fdb08bdf941bb869baf8b963eb605ea7a978"),
    ("ledger 0.1.3", "aecedb2e9515e52bc5befe1081aac1360e4a2119d127b032384fc9c23a1cb40c"),
    ("etcd 0.1.2", "6f9d462e076b62de62b1239eb72f3bafdccf3ec228bdf39e313a01fcc99f9c4c"),
    // Not released yet.
    ("queue 0.1.5", "e5f2a79f5e2b899554dac1fcfb02529c11b8dbc622d049e95b13971a0c59e8a1"),
];

#[test]
fn each_shipped_module_is_built_from_these_sources() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (name, module) in SHIPPED_PLUGINS.into_iter().filter(|(_, one)| *one != BASE_PLUGIN) {
        let (manifest, folder) =
            (check_module(module).unwrap().manifest, format!("plugins/{name}"));
        let mut script = process::Command::new(root.join("scripts/plugin-source-hash.sh"));
        let sources = String::from_utf8(script.arg(&folder).output().unwrap().stdout).unwrap();
        let built_from = ModuleHash(manifest.source_hash.unwrap()).to_string();
        assert_eq!(built_from, sources.trim(), "{name} is out of date: {ADVICE}");
        assert_eq!((&*manifest.name, manifest.abi()), (name, "1"));
        let package = std::fs::read_to_string(root.join(folder).join("Cargo.toml")).unwrap();
        assert!(package.contains(&format!("\nversion = \"{}\"", manifest.version)), "{name}");
    }
}

#[test]
fn a_version_has_only_one_module() {
    for (name, module) in embedded_plugins() {
        let version = format!("{name} {}", check_module(module).unwrap().manifest.version);
        let listed: Vec<_> = MODULES.into_iter().filter(|(listed, _)| *listed == version).collect();
        assert_eq!(
            listed,
            [(&*version, &*ModuleHash::of(module).to_string())],
            "the module has changed: raise the version in plugins/{name}/Cargo.toml, {ADVICE}, and \
             add a line to MODULES; replace a line only if its version was never released, and \
             keep a released module in SUPERSEDED_PLUGINS"
        );
    }
}

#[test]
fn the_base_plugin_has_no_import_that_requires_a_feature_level() {
    let info = check_module(BASE_PLUGIN).unwrap();
    assert!(!info.takes_config && !info.checks_slots && !info.takes_caller);
    assert!(!info.takes_wakes && !info.emits);
}
