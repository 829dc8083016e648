//! Finds the plugins' modules in the folders.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use raft_kv_proto::{message, v1::PluginInfo};
use raft_kv_sandbox::{ModuleHash, check_module};
use raft_kv_storage::PluginId;

use super::{OfflineError, folder::Folder, refuse, shards::Replica};

/// Returns each module's name and file: all that shards run, and the others that a node accepts.
pub(super) fn find(
    folders: &[Folder],
    replicas: &[Replica<'_>],
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<PluginId, (PluginInfo, PathBuf)>, OfflineError> {
    let mut files = intact_files(folders);
    let mut found = BTreeMap::new();
    for Replica { record, .. } in replicas {
        if found.contains_key(&record.plugin) {
            continue;
        }
        let (shard, hash) = (&record.name, ModuleHash(record.plugin));
        let Some(file) = files.remove(&record.plugin) else {
            return refuse(format!(
                "shard {shard} runs a module that is missing or damaged in all folders: put it into \
                 one as plugins/{hash}.wasm"
            ));
        };
        let plugin = describe(&file).or_else(|reason| refuse(format!(
            "shard {shard} runs a module that this release refuses; activate a corrected one with \
             the cluster's own release first: {reason}"
        )))?;
        found.insert(record.plugin, (plugin, file));
    }
    for (id, file) in files {
        let is_taken = |new: &PluginInfo| {
            found.values().any(|(old, _)| old.name == new.name && old.version == new.version)
        };
        let reason = match describe(&file) {
            Ok(plugin) if is_taken(&plugin) => "another has its name and version".to_owned(),
            Ok(plugin) => {
                found.insert(id, (plugin, file));
                continue;
            }
            Err(reason) => reason,
        };
        warnings.push(format!("the unused module {} is left out: {reason}", file.display()));
    }
    Ok(found)
}

/// The files whose names are their hashes. An unreadable one counts as missing: any copy will do.
fn intact_files(folders: &[Folder]) -> BTreeMap<PluginId, PathBuf> {
    let lists = folders.iter().filter_map(|folder| fs::read_dir(folder.path.join("plugins")).ok());
    let intact = |path: PathBuf| {
        let name = path.file_name()?.to_str()?.strip_suffix(".wasm")?;
        let hash = ModuleHash::of(&fs::read(&path).ok()?);
        (name == hash.to_string()).then_some((hash.0, path))
    };
    lists.flatten().filter_map(|entry| intact(entry.ok()?.path())).collect()
}

fn describe(file: &Path) -> Result<PluginInfo, String> {
    let module = fs::read(file).map_err(|error| error.to_string())?;
    let manifest = check_module(&module).map_err(|error| error.to_string())?.manifest;
    let sha256 = ModuleHash::of(&module).to_string();
    Ok(message!(PluginInfo { name: manifest.name, version: manifest.version, sha256 }))
}
