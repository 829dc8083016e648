//! Saves records as the files `1.record`, `2.record` and so on.

use std::{
    collections::HashMap,
    fs::{self, DirBuilder, OpenOptions},
    io::{self, ErrorKind, Write},
    path::{Path, PathBuf},
};

use raft_kv_proto::v1::RecordedCall;
use sha2::{Digest, Sha256};

const EXTENSION: &str = "record";

/// A folder of records. Only the user can read its new files, and no file is ever overwritten.
#[derive(Debug)]
pub struct RecordFolder {
    path: PathBuf,
    /// The files by the SHA-256 of their content.
    saved: HashMap<[u8; 32], PathBuf>,
    last_number: u64,
}

impl RecordFolder {
    /// Creates the folder if it is missing, and reads the records that it has.
    ///
    /// # Errors
    /// If the folder cannot be created or listed. The error names it.
    pub fn open(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        let failed = |error| named("cannot use the folder", &path, &error);
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(&path).map_err(failed)?;
        let (mut saved, mut last_number) = (HashMap::new(), 0_u64);
        for entry in fs::read_dir(&path).map_err(failed)? {
            let file = entry.map_err(failed)?.path();
            if file.extension().is_none_or(|extension| extension != EXTENSION) || !file.is_file() {
                continue;
            }
            let number = file.file_stem().and_then(|stem| stem.to_str()?.parse::<u32>().ok());
            last_number = last_number.max(number.map_or(0, u64::from));
            // Another user's record cannot be read, and so counts as a different record.
            if let Ok(content) = fs::read(&file) {
                saved.insert(digest(&content), file);
            }
        }
        Ok(RecordFolder { path, saved, last_number })
    }

    /// The folder's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Saves a call's record, unless the folder has it already. Gives the path of its file.
    ///
    /// # Errors
    /// If the call has no record, or the file cannot be written. No partial file remains.
    pub fn save(&mut self, call: &RecordedCall) -> io::Result<PathBuf> {
        let content = call.record.as_bytes();
        if content.is_empty() {
            let reason = match call.why_no_record.as_str() {
                "" => "it was not asked for",
                reason => reason,
            };
            let message = format!("the call has no record: {reason}");
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }
        let digest = digest(content);
        if let Some(file) = self.saved.get(&digest) {
            return Ok(file.clone());
        }
        loop {
            self.last_number += 1;
            let file = self.path.join(format!("{}.{EXTENSION}", self.last_number));
            match write_new(&file, content) {
                // Another program saves to this folder too.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(named("cannot write", &file, &error)),
                Ok(()) => {
                    self.saved.insert(digest, file.clone());
                    return Ok(file);
                }
            }
        }
    }
}

fn digest(content: &[u8]) -> [u8; 32] {
    Sha256::digest(content).into()
}

fn write_new(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.write(true).create_new(true).open(path)?;
    file.write_all(content).inspect_err(|_| drop(fs::remove_file(path)))
}

fn named(action: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{action} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use raft_kv_proto::message;

    use super::*;

    fn call(record: &str) -> RecordedCall {
        message!(RecordedCall { record: record.to_owned() })
    }

    #[test]
    fn a_record_is_saved_once_and_overwrites_no_other() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("new/faults");
        let (mut one, mut other) =
            (RecordFolder::open(&path).unwrap(), RecordFolder::open(&path).unwrap());
        assert_eq!(one.save(&call("a")).unwrap(), path.join("1.record"));
        assert_eq!(one.save(&call("a")).unwrap(), path.join("1.record"));
        assert_eq!(other.save(&call("b")).unwrap(), path.join("2.record"));
        assert!(one.save(&call("")).is_err());

        fs::rename(path.join("1.record"), path.join("checkout.record")).unwrap();
        let mut later = RecordFolder::open(&path).unwrap();
        assert_eq!(later.save(&call("a")).unwrap(), path.join("checkout.record"));
        assert_eq!(later.save(&call("c")).unwrap(), path.join("3.record"));
        assert_eq!(fs::read_to_string(path.join("2.record")).unwrap(), "b");
        assert_eq!(fs::read_dir(&path).unwrap().count(), 3);
    }

    #[test]
    #[cfg(unix)]
    fn only_the_user_can_read_a_record() {
        use std::os::unix::fs::PermissionsExt;

        let root = tempfile::tempdir().unwrap();
        let file = RecordFolder::open(root.path()).unwrap().save(&call("a")).unwrap();
        assert_eq!(fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_file_in_place_of_the_folder_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = RecordFolder::open(file.path()).unwrap_err().to_string();
        assert!(error.contains(file.path().to_str().unwrap()), "{error}");
    }
}
