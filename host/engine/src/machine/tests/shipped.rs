//! The committed modules in `plugins/dist` against the sources that they were built from.

use std::process;

use super::*;
use crate::wasm::{ModuleHash, check_module};

const ADVICE: &str = "run `make plugins` and commit plugins/dist";

/// The SHA-256 of each version's module. A cluster refuses a second module under a version that it has,
/// so the line of a released version never changes.
const MODULES: [(&str, &str); 18] = [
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
    ("kv 0.5.2", "5a8b9fb1c3af83de646662376805fb4d9f8572a1a0543aac4114e7f29ccf0395"),
    ("lock 0.1.4", "711c96aff0c1a2c06759957062c67af62df66a71a8ea7cbf2eac79c88386a2f5"),
    ("queue 0.1.4", "1672abd2db012eaf8b5df4220acf7fa6719682aea36b582ad658117159824ff5"),
    ("ledger 0.1.3", "407f41cfd703a7ff7aac787e431f9aa12182097de4b3aaff8caae529eb598685"),
    ("etcd 0.1.2", "ad28282633317f1e121e00415a6add8c689f8d25cd5020c7fd3888469aab93fa"),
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
