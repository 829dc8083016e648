//! Edits the users file. Writes are atomic, and a lock serializes editors.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, fchown},
    path::{Path, PathBuf},
};

use crate::{UserFile, UserFileError, comments};

/// Earlier releases began the file with this.
const OLD_HEADING: &str = "# The users of a RaftKV cluster. `raft-kv-client user` rewrites this file and drops comments.\n\n";

/// A file that is being changed. Other editors in its folder wait until this is dropped.
#[derive(Debug)]
pub struct Editor {
    /// The content, which [`Editor::save`] writes.
    pub file: UserFile,
    path: PathBuf,
    /// Holds the lock. The file cannot, since it is replaced.
    folder: File,
}

impl Editor {
    /// Locks and reads a file. A file that does not exist has no users.
    ///
    /// # Errors
    /// If it cannot be locked or read, or is not valid.
    pub fn open(path: &Path) -> Result<Self, UserFileError> {
        // A symbolic link stays, and its target is replaced.
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let parent = path.parent().filter(|folder| !folder.as_os_str().is_empty());
        let folder = File::open(parent.unwrap_or(Path::new(".")))
            .and_then(|folder| folder.lock().map(|()| folder))
            .map_err(|source| UserFileError::Io { action: "lock", path: path.clone(), source })?;
        let file = match UserFile::read(&path) {
            Err(UserFileError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
                UserFile::default()
            }
            read => read?,
        };
        Ok(Editor { file, path, folder })
    }

    /// Replaces the file durably. It keeps its owner, mode and comments; a new file has mode 0600.
    ///
    /// # Errors
    /// If the content is not valid, or cannot be written.
    pub fn save(self) -> Result<(), UserFileError> {
        let path = self.path.clone();
        if let Err(reason) = self.file.check() {
            return Err(UserFileError::Invalid { path, reason });
        }
        self.replace().map_err(|source| UserFileError::Io { action: "write", path, source })
    }

    fn replace(&self) -> io::Result<()> {
        let text = toml::to_string(&self.file).map_err(io::Error::other)?;
        let old = raft_kv_text::read(&self.path).unwrap_or_default();
        // The roles matter more than the comments, so the merged text has to read back the same.
        let text = comments::carry_over(&old.replace(OLD_HEADING, ""), &text)
            .filter(|text| toml::from_str::<UserFile>(text).is_ok_and(|read| read == self.file))
            .unwrap_or(text);
        let draft_path = self.path.with_added_extension("tmp");
        // Remove a draft left by a crash, which would make `create_new` fail.
        let _ = fs::remove_file(&draft_path);
        let mut draft =
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft_path)?;
        if let Ok(old) = fs::metadata(&self.path) {
            // After an edit by root, the node's account still has to be able to read it.
            fchown(&draft, Some(old.uid()), Some(old.gid()))?;
            draft.set_permissions(old.permissions())?;
        }
        draft.write_all(text.as_bytes())?;
        draft.sync_all()?;
        fs::rename(&draft_path, &self.path)?;
        self.folder.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::Permissions,
        os::unix::fs::{PermissionsExt, symlink},
        thread,
    };

    use super::*;
    use crate::User;

    fn add(path: &Path, name: &str) -> Result<(), UserFileError> {
        let mut editor = Editor::open(path)?;
        editor.file.users.insert(name.to_owned(), User::default());
        editor.save()
    }

    #[test]
    fn concurrent_edits_are_all_kept() {
        let folder = tempfile::tempdir().unwrap();
        let path = &folder.path().join("users.toml");
        thread::scope(|scope| {
            for number in 0..8 {
                scope.spawn(move || add(path, &format!("user{number}")).unwrap());
            }
        });
        assert_eq!(UserFile::read(path).unwrap().users.len(), 8);
    }

    #[test]
    fn a_new_file_is_private_and_an_edit_keeps_its_mode_and_its_links() {
        let folder = tempfile::tempdir().unwrap();
        let (path, link) = (folder.path().join("users.toml"), folder.path().join("link"));
        let mode = || fs::metadata(&path).unwrap().mode() & 0o777;
        add(&path, "a").unwrap();
        assert_eq!(mode(), 0o600);
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        symlink(&path, &link).unwrap();
        add(&link, "b").unwrap();
        add(&link, "not a name").unwrap_err();
        assert_eq!((mode(), UserFile::read(&path).unwrap().users.len()), (0o640, 2));
    }
}
