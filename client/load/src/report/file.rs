//! The file of `--report`: checked before the run, and replaced in one step after it.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

/// The report's file cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("--report: cannot write {}: {source}", path.display())]
pub struct CannotWrite {
    path: PathBuf,
    source: io::Error,
}

/// Tries the steps of [`replace`] that change nothing.
///
/// # Errors
/// If `path` is not a writable file or a new name, or its folder takes no new file.
pub fn check(path: &Path) -> Result<(), CannotWrite> {
    let tried = Draft::beside(path).map(drop);
    tried.map_err(|source| CannotWrite { path: path.to_owned(), source })
}

/// Writes `page` to `path`.
///
/// # Errors
/// As [`check`], or if the disk fails. An existing file is then unchanged.
pub fn replace(path: &Path, page: &str) -> Result<(), CannotWrite> {
    let written = Draft::beside(path).and_then(|draft| draft.publish(page));
    written.map_err(|source| CannotWrite { path: path.to_owned(), source })
}

/// A new file in the folder of its target. It is removed unless it is published.
struct Draft {
    file: File,
    path: PathBuf,
    target: PathBuf,
}

impl Draft {
    fn beside(target: &Path) -> io::Result<Self> {
        let (target, permissions) = match fs::metadata(target) {
            Ok(found) if found.is_file() => {
                // A rename would replace a read-only file too, and a link instead of its target.
                File::options().write(true).open(target)?;
                (fs::canonicalize(target)?, Some(found.permissions()))
            }
            Ok(found) if found.is_dir() => return Err(io::Error::other("it is a folder")),
            Ok(_) => return Err(io::Error::other("it is not a regular file")),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Err(_) if !ends_in_a_name(target) => return Err(io::Error::other("it names a folder")),
            Err(_) => (target.to_owned(), None),
        };
        let name = format!(".raft-kv-benchmark-{:08x}.tmp", rand::random::<u32>());
        let path = target.with_file_name(name);
        let file = File::create_new(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => io::Error::other("its folder does not exist"),
            _ => error,
        })?;
        let draft = Self { file, path, target };
        if let Some(permissions) = permissions {
            draft.file.set_permissions(permissions)?;
        }
        Ok(draft)
    }

    fn publish(mut self, page: &str) -> io::Result<()> {
        self.file.write_all(page.as_bytes())?;
        self.file.sync_all()?;
        fs::rename(&self.path, &self.target)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // A published draft is gone already.
        let _ = fs::remove_file(&self.path);
    }
}

/// `Path::file_name` alone would take `new/` and `new/.` for the file `new`.
fn ends_in_a_name(path: &Path) -> bool {
    let written = path.as_os_str().as_encoded_bytes();
    path.file_name().is_some_and(|name| written.ends_with(name.as_encoded_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An empty folder that is removed after the test.
    struct Folder(PathBuf);

    impl Folder {
        fn new() -> Self {
            let path = std::env::temp_dir().join(format!("report-{:x}", rand::random::<u64>()));
            fs::create_dir(&path).unwrap();
            Self(path)
        }

        fn files(&self) -> usize {
            fs::read_dir(&self.0).unwrap().count()
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn the_check_changes_nothing_and_a_page_replaces_the_previous_one() {
        let folder = Folder::new();
        let path = folder.0.join("run.html");
        check(&path).unwrap();
        assert_eq!(folder.files(), 0);
        replace(&path, "the first").unwrap();
        check(&path).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "the first");
        replace(&path, "next").unwrap();
        assert_eq!((fs::read_to_string(&path).unwrap().as_str(), folder.files()), ("next", 1));
    }

    #[test]
    fn a_path_that_cannot_be_a_file_is_refused_with_the_reason() {
        let folder = Folder::new();
        for (name, reason) in [
            ("", "it is a folder"),
            ("new/", "it names a folder"),
            ("new/.", "it names a folder"),
            ("new/run.html", "its folder does not exist"),
        ] {
            let path = folder.0.join(name);
            let expected = format!("--report: cannot write {}: {reason}", path.display());
            assert_eq!(check(&path).unwrap_err().to_string(), expected);
        }
        assert_eq!(folder.files(), 0);
    }

    #[cfg(unix)]
    #[test]
    fn a_link_and_the_permissions_of_its_target_are_kept() {
        use std::os::unix::fs::{PermissionsExt, symlink};

        let folder = Folder::new();
        let (link, target) = (folder.0.join("latest.html"), folder.0.join("run.html"));
        fs::write(&target, "old").unwrap();
        fs::set_permissions(&target, fs::Permissions::from_mode(0o600)).unwrap();
        symlink(&target, &link).unwrap();
        replace(&link, "new").unwrap();
        assert!(link.is_symlink());
        assert_eq!(fs::read_to_string(&target).unwrap(), "new");
        assert_eq!(fs::metadata(&target).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
