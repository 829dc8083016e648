//! The format number of a data folder, which is in `identity.json`. It says which feature level
//! the folder may hold, and never falls.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use raft_kv_peer::{FolderFormat, Levels, UpgradeConfig};
use raft_kv_storage::write_durably;
use raft_kv_topology::meta::FeatureLevel;
use serde::Serialize;
use serde_json::Value;

use super::identity::{DataFolder, IDENTITY_FILE, IdentityError};

/// Locked while a file is read and replaced: a raise may come while the node changes its identity.
static WRITING: Mutex<()> = Mutex::new(());

/// Writes one of a folder's own files, with the format of `level`, or the file's own if that is higher.
pub(super) fn write(file: &Path, content: &impl Serialize, level: FeatureLevel) -> io::Result<()> {
    let _writing = WRITING.lock();
    let found = match read(file) {
        Ok(found) => level_in(&found)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => level,
        Err(error) => return Err(error),
    };
    store(file, serde_json::to_value(content)?, level.max(found))
}

/// Gives a folder that belongs to a cluster the format of a level, unless it has a higher one.
pub(super) fn raise(folder: &Path, level: FeatureLevel) -> io::Result<()> {
    let _writing = WRITING.lock();
    let file = folder.join(IDENTITY_FILE);
    let found = read(&file)?;
    if level_in(&found)? < level { store(&file, found, level) } else { Ok(()) }
}

/// The level whose format a folder has. The folder belongs to a cluster.
pub(super) fn level_of(folder: &Path) -> io::Result<FeatureLevel> {
    level_in(&read(&folder.join(IDENTITY_FILE))?)
}

fn read(file: &Path) -> io::Result<Value> {
    Ok(serde_json::from_slice(&fs::read(file)?)?)
}

fn level_in(content: &Value) -> io::Result<FeatureLevel> {
    let format = content["format"].as_u64().and_then(|format| u32::try_from(format).ok());
    let level = format.and_then(FeatureLevel::of_stored_format);
    level.ok_or_else(|| io::Error::other("it has no format that this program knows"))
}

fn store(file: &Path, mut content: Value, level: FeatureLevel) -> io::Result<()> {
    content["format"] = level.stored_format().into();
    write_durably(file, &serde_json::to_vec_pretty(&content)?)
}

struct Format(PathBuf);

impl FolderFormat for Format {
    fn raise(&self, level: FeatureLevel) -> io::Result<()> {
        raise(&self.0, level)
    }
}

/// The levels of a node whose cluster is known to have at least the level `known`.
pub(super) fn levels(
    config: UpgradeConfig,
    folder: &DataFolder,
    known: FeatureLevel,
) -> Result<Arc<Levels>, IdentityError> {
    let path = folder.path();
    let opened = raise(path, known).and_then(|()| {
        Levels::open(config, path, level_of(path)?, Box::new(Format(path.to_owned())))
    });
    let levels = opened.map_err(|source| folder.error(source))?;
    levels.note_cluster(known);
    Ok(Arc::new(levels))
}

#[cfg(test)]
mod tests {
    use super::{super::identity::Identity, *};

    #[test]
    fn a_raised_format_stays_when_the_identity_is_written_again() {
        let folder = tempfile::tempdir().unwrap();
        let mut held = DataFolder::open(folder.path(), "node1").unwrap();
        held.join(Identity::example(u64::MAX)).unwrap();
        assert_eq!(read(&folder.path().join(IDENTITY_FILE)).unwrap()["format"], 9);
        raise(folder.path(), FeatureLevel::TRUST).unwrap();
        raise(folder.path(), FeatureLevel::BASE).unwrap();
        held.note_begun().unwrap();
        assert_eq!(read(&folder.path().join(IDENTITY_FILE)).unwrap()["format"], 10);
        drop(held);
        assert_eq!(DataFolder::open(folder.path(), "node1").unwrap().number(), u64::MAX);
    }

    #[test]
    fn a_folder_of_a_later_or_a_much_earlier_release_is_refused() {
        for format in [8, 15] {
            let folder = tempfile::tempdir().unwrap();
            fs::write(folder.path().join(IDENTITY_FILE), format!(r#"{{"format": {format}}}"#))
                .unwrap();
            let refusal = DataFolder::open(folder.path(), "node1").unwrap_err().to_string();
            let expected = format!("has format {format}, this program knows 9 to 14");
            assert!(refusal.contains(&expected), "{refusal}");
        }
    }
}
