//! The index of a backup set. It is written last, and shows whether a sub-folder was lost or replaced.

use std::{collections::BTreeMap, path::Path};

use raft_kv_proto::keyspace::check_keyspace_name;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::users::StoredUsers;
use crate::{
    error::{Error, Result},
    folder::Folder,
    manifest::{Checksum, KEYSPACE_FORMAT, Manifest, parse_json},
    outline::Outline,
};

pub(crate) const FILE: &str = "keyspaces.json";

/// The id of each keyspace's backup.
type Backups = BTreeMap<String, Checksum>;

#[derive(Serialize, Deserialize)]
struct Index {
    format: u32,
    /// The checksum of `keyspaces`.
    checksum: Checksum,
    keyspaces: Backups,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    users: Option<StoredUsers>,
}

/// Whether [`create_all`](crate::create_all) wrote this local folder.
pub fn is_set(folder: &Path) -> bool {
    folder.join(FILE).exists()
}

pub(super) fn write(
    folder: &Folder,
    manifests: &[Manifest],
    users: Option<StoredUsers>,
) -> Result<()> {
    let entry = |manifest: &Manifest| (manifest.keyspace.name.clone(), manifest.id);
    let keyspaces = manifests.iter().map(entry).collect();
    let index =
        Index { format: KEYSPACE_FORMAT, checksum: checksum_of(&keyspaces), keyspaces, users };
    let text = serde_json::to_vec_pretty(&index).expect("an index has only plain fields");
    folder.publish(FILE, &text)
}

pub(crate) fn has_index(folder: &Folder) -> bool {
    parse(folder).is_ok()
}

fn parse(folder: &Folder) -> Result<Index> {
    let path = folder.path().join(FILE);
    parse_json(&path, &folder.text(FILE)?.ok_or_else(|| Error::damaged(&path, "is missing"))?)
}

fn checked(folder: &Folder) -> Result<Index> {
    let index = parse(folder)?;
    let has_intact_users = index.users.as_ref().is_none_or(StoredUsers::is_intact);
    match has_intact_users && index.checksum == checksum_of(&index.keyspaces) {
        true => Ok(index),
        false => Err(Error::damaged(&folder.path().join(FILE), "does not match its own checksum")),
    }
}

/// The users of a set; none for a single backup.
pub(super) fn users(folder: &Folder) -> Result<Option<StoredUsers>> {
    match folder.existing_entries()?.files.contains_key(FILE) {
        true => Ok(checked(folder)?.users),
        false => Ok(None),
    }
}

/// The number of users in a set.
pub(crate) fn user_count(folder: &Folder) -> Result<usize> {
    Ok(checked(folder)?.users.map_or(0, |users| users.count))
}

/// The keyspaces' backups, if each has the manifest that the index names.
pub(super) fn read(folder: &Folder) -> Result<Vec<(Folder, Outline)>> {
    let (path, index) = (folder.path().join(FILE), checked(folder)?);
    let find = |(name, id): (String, Checksum)| {
        check_keyspace_name(&name)
            .map_err(|rule| Error::damaged(&path, format!("names {rule}")))?;
        let own = folder.child(&name);
        let found = match Outline::read(&own) {
            Err(error) if error.is_not_found() => Err(Error::damaged(own.path(), "is missing")),
            found => found,
        }?;
        if found.id != id || found.keyspace != name {
            let problem = format!("is not backup {id} of keyspace {name}, which {FILE} names");
            return Err(Error::damaged(own.path(), problem));
        }
        Ok((own, found))
    };
    index.keyspaces.into_iter().map(find).collect()
}

fn checksum_of(backups: &Backups) -> Checksum {
    Checksum(xxh3_64(&serde_json::to_vec(backups).expect("an index has only plain fields")))
}
