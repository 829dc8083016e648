//! Reading a log without changing it. Opening one cuts a torn tail off and writes a marker, so a
//! copy is opened in its place.

use std::{fs, io, os::unix::fs::symlink, path::Path};

use super::{
    EngineLogStore, EngineOptions, LogStoreError,
    witness::{APPENDED, FILE_NAME, REWRITTEN, newest},
};

impl EngineLogStore {
    /// Opens a copy, made in the new folder `scratch`, of the log in `path`, which must not be in
    /// use and stays as it is. The copy takes the space of two log files at most. A missing folder is an
    /// empty log.
    ///
    /// # Errors
    /// The outer error is a failure to make the copy. The inner one is damage to the log.
    pub fn open_copy(path: &Path, scratch: &Path) -> io::Result<Result<Self, LogStoreError>> {
        fs::create_dir(scratch)?;
        if path.try_exists()? {
            copy(&path.canonicalize()?, scratch)?;
        }
        let (original, copied) = (path.display().to_string(), scratch.display().to_string());
        Ok(Self::open(scratch, EngineOptions::default()).map_err(|error| match error {
            LogStoreError::Open { message, .. } => {
                LogStoreError::Open { message: message.replace(&copied, &original), path: original }
            }
            other => other,
        }))
    }
}

/// Raft-engine opens all but the newest file of each queue read-only, so links suffice for those.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let written = [newest(from, APPENDED)?, newest(from, REWRITTEN)?];
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name());
        let text = name.to_string_lossy();
        if text == FILE_NAME || written.iter().flatten().any(|(_, newest)| *newest == path) {
            fs::copy(&path, to.join(&name))?;
        } else if text.ends_with(APPENDED) || text.ends_with(REWRITTEN) {
            symlink(&path, to.join(&name))?;
        }
    }
    Ok(())
}
