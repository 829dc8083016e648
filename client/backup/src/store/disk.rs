//! Backups in local folders, which only their owner can read.

use std::{
    fs::{self, DirBuilder, File, TryLockError},
    io::{self, BufReader, BufWriter, ErrorKind, Read, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
};

use super::{Claim, Entries, NewFile, Store, is_url};

pub(crate) const DRAFT: &str = "manifest.draft";
/// A file is synced after this many bytes. One long sync at its end would stall a node on the same disk.
const SYNC_BYTES: usize = 32 << 20;

pub(crate) struct Disk;

impl Store for Disk {
    fn entries(&self, folder: &Path) -> io::Result<Entries> {
        let mut entries = Entries::default();
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // A link to a folder counts as a file, so that no deletion follows it.
            if entry.file_type()?.is_dir() {
                entries.folders.insert(name);
            } else {
                entries.files.insert(name, fs::metadata(entry.path()).map_or(0, |file| file.len()));
            }
        }
        Ok(entries)
    }

    fn make_folder(&self, folder: &Path) -> io::Result<()> {
        let folder = std::path::absolute(folder)?;
        let missing = folder.ancestors().take_while(|folder| !folder.exists()).count();
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        folder.ancestors().take(missing.max(1)).try_for_each(sync_name)
    }

    fn claim(&self, folder: &Path) -> io::Result<Option<Claim>> {
        let lock = File::open(folder)?;
        // Not every file system has locks.
        let is_taken = matches!(lock.try_lock(), Err(TryLockError::WouldBlock));
        let (lock, Entries { files, folders }) = (Lock(lock), self.entries(folder)?);
        // A new volume has this folder at its root.
        let is_empty = files.is_empty() && folders.iter().all(|name| name == "lost+found");
        Ok((is_empty && !is_taken).then(|| Box::new(lock) as Claim))
    }

    fn lock(&self, folder: &Path) -> io::Result<Option<Claim>> {
        let lock = File::open(folder)?;
        match lock.try_lock() {
            Ok(()) => Ok(Some(Box::new(Lock(lock)))),
            Err(TryLockError::WouldBlock) => Err(ErrorKind::WouldBlock.into()),
            Err(TryLockError::Error(_)) => Ok(None),
        }
    }

    /// Fails on an existing file, which may be hard-linked to a base.
    fn create(&self, file: &Path) -> io::Result<Box<dyn NewFile>> {
        let file = File::options().write(true).create_new(true).mode(0o600).open(file)?;
        Ok(Box::new(DiskFile { file: BufWriter::new(file), unsynced_bytes: 0 }))
    }

    fn publish(&self, file: &Path, content: &[u8]) -> io::Result<()> {
        // An empty file cannot be torn.
        if content.is_empty() {
            File::options().append(true).create(true).mode(0o600).open(file)?.sync_all()?;
            return sync_name(file);
        }
        let draft = file.with_file_name(DRAFT);
        let mut new = self.create(&draft)?;
        new.write_all(content)?;
        new.finish()?;
        // The files that it lists must be durable first.
        sync_name(&draft)?;
        fs::rename(draft, file)?;
        sync_name(file)
    }

    fn open(&self, file: &Path) -> io::Result<(u64, Box<dyn Read + Send>)> {
        let file = File::open(file)?;
        Ok((file.metadata()?.len(), Box::new(BufReader::new(file))))
    }

    fn link(&self, from: &Path, to: &Path) -> bool {
        !is_url(from) && fs::hard_link(from, to).is_ok()
    }

    fn remove(&self, file: &Path) -> io::Result<()> {
        match fs::remove_file(file).and_then(|()| sync_name(file)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn remove_if_empty(&self, folder: &Path) {
        drop(fs::remove_dir(folder));
    }
}

/// Syncs the folder that holds a path.
fn sync_name(path: &Path) -> io::Result<()> {
    std::path::absolute(path)?.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}

struct Lock(File);

impl Drop for Lock {
    /// Closing is not enough while a forked process shares the descriptor.
    fn drop(&mut self) {
        drop(self.0.unlock());
    }
}

struct DiskFile {
    file: BufWriter<File>,
    unsynced_bytes: usize,
}

impl Write for DiskFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes >= SYNC_BYTES {
            self.flush()?;
        }
        self.file.write(bytes).inspect(|written| self.unsynced_bytes += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.unsynced_bytes = 0;
        self.file.flush()?;
        self.file.get_ref().sync_all()
    }
}

impl NewFile for DiskFile {
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        self.flush()
    }
}
