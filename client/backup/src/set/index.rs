//! The index of a backup set. It is written last, and shows whether a sub-folder was lost or replaced.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use raft_kv_proto::keyspace::check_keyspace_name;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    error::{Error, Result},
    files,
    manifest::{Checksum, KEYSPACE_FORMAT, Manifest, read_json},
};

const FILE: &str = "keyspaces.json";

/// The id of each keyspace's backup.
type Backups = BTreeMap<String, Checksum>;

#[derive(Serialize, Deserialize)]
struct Index {
    format: u32,
    /// The checksum of `keyspaces`.
    checksum: Checksum,
    keyspaces: Backups,
}

/// Whether [`create_all`](crate::create_all) wrote this folder.
pub fn is_set(folder: &Path) -> bool {
    folder.join(FILE).exists()
}

pub(super) fn write(folder: &Path, manifests: &[Manifest]) -> Result<()> {
    let entry = |manifest: &Manifest| (manifest.keyspace.name.clone(), manifest.id);
    let keyspaces = manifests.iter().map(entry).collect();
    let index = Index { format: KEYSPACE_FORMAT, checksum: checksum_of(&keyspaces), keyspaces };
    let text = serde_json::to_vec_pretty(&index).expect("an index has only plain fields");
    files::publish(folder, FILE, &text)
}

/// The keyspaces and their folders, if each has the manifest that the index names.
pub(super) fn read(folder: &Path) -> Result<Vec<(String, PathBuf)>> {
    let path = folder.join(FILE);
    let index: Index = read_json(&path)?;
    if index.checksum != checksum_of(&index.keyspaces) {
        return Err(Error::damaged(&path, "does not match its own checksum"));
    }
    let find = |(name, id): (String, Checksum)| {
        check_keyspace_name(&name)
            .map_err(|rule| Error::damaged(&path, format!("names {rule}")))?;
        let own = folder.join(&name);
        if !own.exists() {
            return Err(Error::damaged(&own, "is missing"));
        }
        let found = Manifest::read(&own)?;
        if found.id != id || found.keyspace.name != name {
            let problem = format!("is not backup {id} of keyspace {name}, which {FILE} names");
            return Err(Error::damaged(&own, problem));
        }
        Ok((name, own))
    };
    index.keyspaces.into_iter().map(find).collect()
}

fn checksum_of(backups: &Backups) -> Checksum {
    Checksum(xxh3_64(&serde_json::to_vec(backups).expect("an index has only plain fields")))
}
