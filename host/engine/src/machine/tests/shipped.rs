//! The committed modules in `plugins/dist` against the sources that they were built from.

use std::process;

use raft_kv_sandbox::{ModuleHash, check_module};

use super::*;

const ADVICE: &str = "run `make plugins` and commit plugins/dist";

#[test]
fn each_shipped_module_is_built_from_these_sources() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (name, module) in SHIPPED_PLUGINS {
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
    for (name, module) in SHIPPED_PLUGINS {
        let version = check_module(module).unwrap().manifest.version;
        assert_eq!(shipped_version(name), Some(&*version));
        let listed = SHIPPED_VERSIONS.iter().filter(|one| (one.0, one.1) == (name, &version));
        assert_eq!(
            Vec::from_iter(listed.map(|one| one.2)),
            [ModuleHash::of(module).to_string()],
            "the module has changed: raise the version in plugins/{name}/Cargo.toml, {ADVICE}, and \
             add a line to SHIPPED_VERSIONS; replace a line only if its version was never released"
        );
    }
}
