//! The files of a backup. Everything here blocks; [`blocking`] runs it beside the async tasks.
//!
//! A file of rows is a sequence of blocks in the order of their slots. Each is the slot and the length of
//! the block, 4 bytes each and little endian, then rows as [`raft_kv_proto::rows`] encodes them.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, BufReader, BufWriter, ErrorKind, Read, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    panic::resume_unwind,
    path::{Path, PathBuf},
};

use raft_kv_proto::rows::{MAX_BLOCK_BYTES, rows_of};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::{
    error::{Error, Result},
    manifest::{Checksum, Digests, FileSum, Part},
};

const DRAFT: &str = "manifest.draft";
const HEADER_BYTES: u64 = 8;
/// A file is synced after this many bytes. One long sync at its end would stall a node on the same disk.
const SYNC_BYTES: u64 = 32 << 20;

/// Runs disk work on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.unwrap_or_else(|error| resume_unwind(error.into_panic()))
}

/// Whether a name from a manifest stays within the backup's folder.
pub(crate) fn is_plain_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
    !name.is_empty() && !name.starts_with('.') && name.bytes().all(is_plain)
}

/// Creates a new backup's folder with owner-only access. An existing empty folder is accepted.
pub(crate) fn make_folder(folder: &Path) -> Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(Error::at(folder))?;
    // A new volume has this folder at its root.
    let mut entries = fs::read_dir(folder).map_err(Error::at(folder))?;
    if !entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")) {
        return Err(Error::FolderNotEmpty(folder.to_owned()));
    }
    sync_folder(&folder.join(".."))
}

fn sync_folder(folder: &Path) -> Result<()> {
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(Error::at(folder))
}

/// Creates a file with owner-only access. Fails on an existing file, which may be hard-linked to a
/// base.
fn create(path: &Path) -> Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path).map_err(Error::at(path))
}

pub(crate) fn write_whole(folder: &Path, name: &str, content: &[u8]) -> Result<FileSum> {
    let path = folder.join(name);
    let mut file = create(&path)?;
    file.write_all(content).and_then(|()| file.sync_all()).map_err(Error::at(&path))?;
    let (bytes, xxh3) = (content.len() as u64, Checksum(xxh3_64(content)));
    Ok(FileSum { name: name.to_owned(), bytes, xxh3 })
}

/// Adds the file that completes a folder, durably and atomically.
pub(crate) fn publish(folder: &Path, name: &str, content: &[u8]) -> Result<()> {
    write_whole(folder, DRAFT, content)?;
    // The files that it lists must be durable first.
    sync_folder(folder)?;
    let path = folder.join(name);
    fs::rename(folder.join(DRAFT), &path).map_err(Error::at(&path))?;
    sync_folder(folder)
}

/// Opens a file of a backup, and checks its length.
fn open(path: &Path, sum: &FileSum) -> Result<File> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(Error::damaged(path, "is missing"));
        }
        file => file.map_err(Error::at(path))?,
    };
    let bytes = file.metadata().map_err(Error::at(path))?.len();
    if bytes != sum.bytes {
        return Err(Error::damaged(path, format!("has {bytes} bytes instead of {}", sum.bytes)));
    }
    Ok(file)
}

fn mismatch(path: &Path) -> Error {
    Error::damaged(path, "does not match its checksum")
}

/// Reads a small file, and checks it.
pub(crate) fn read_whole(folder: &Path, sum: &FileSum) -> Result<Vec<u8>> {
    let (path, mut content) = (folder.join(&sum.name), Vec::new());
    open(&path, sum)?.read_to_end(&mut content).map_err(Error::at(&path))?;
    if Checksum(xxh3_64(&content)) != sum.xxh3 {
        return Err(mismatch(&path));
    }
    Ok(content)
}

/// Hard-links a file into another folder, or copies it if that fails.
pub(crate) fn link_or_copy(from: &Path, to: &Path, sum: &FileSum) -> Result<()> {
    let (source, target) = (from.join(&sum.name), to.join(&sum.name));
    if fs::hard_link(&source, &target).is_ok() {
        return Ok(());
    }
    let (mut source, mut copy) = (open(&source, sum)?, create(&target)?);
    io::copy(&mut source, &mut copy).and_then(|_| copy.sync_all()).map_err(Error::at(&target))
}

/// Removes the file of a failed attempt, if there is one.
pub(crate) fn discard(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::at(path)(error)),
        _ => Ok(()),
    }
}

/// Adds a block's rows to the digests; false if it is malformed.
fn digest_block(digests: &mut Digests, slot: u32, block: &[u8]) -> bool {
    let Some(rows) = rows_of(block).filter(|rows| !rows.is_empty()) else { return false };
    let digest = digests.entry(slot).or_default();
    for (key, value) in rows {
        digest.add(key, value);
    }
    true
}

/// A file of rows that is being written.
pub(crate) struct RowWriter {
    name: String,
    path: PathBuf,
    file: BufWriter<File>,
    bytes: u64,
    synced_bytes: u64,
    hasher: Box<Xxh3>,
    digests: Digests,
}

impl RowWriter {
    pub(crate) fn create(folder: &Path, name: String) -> Result<Self> {
        let path = folder.join(&name);
        let file = BufWriter::new(create(&path)?);
        let (hasher, digests) = (Box::new(Xxh3::new()), Digests::new());
        Ok(RowWriter { name, path, file, bytes: 0, synced_bytes: 0, hasher, digests })
    }

    pub(crate) fn push(&mut self, slot: u32, block: &[u8]) -> Result<()> {
        if block.len() > MAX_BLOCK_BYTES || !digest_block(&mut self.digests, slot, block) {
            return Err(Error::bad_response("with a malformed block of rows"));
        }
        let (slot, length) = (slot.to_le_bytes(), (block.len() as u32).to_le_bytes());
        for piece in [&slot[..], &length[..], block] {
            self.hasher.update(piece);
            self.file.write_all(piece).map_err(Error::at(&self.path))?;
            self.bytes += piece.len() as u64;
        }
        if self.bytes - self.synced_bytes >= SYNC_BYTES {
            self.sync()?;
        }
        Ok(())
    }

    /// Syncs the file; gives its checksum, and the digests of the rows that were written.
    pub(crate) fn finish(mut self) -> Result<(FileSum, Digests)> {
        self.sync()?;
        let xxh3 = Checksum(self.hasher.digest());
        Ok((FileSum { name: self.name, bytes: self.bytes, xxh3 }, self.digests))
    }

    fn sync(&mut self) -> Result<()> {
        self.synced_bytes = self.bytes;
        self.file
            .flush()
            .and_then(|()| self.file.get_ref().sync_all())
            .map_err(Error::at(&self.path))
    }
}

/// A file of rows that is being read. Its checksum is known to match only after the last block.
pub(crate) struct RowReader {
    path: PathBuf,
    file: BufReader<File>,
    left_bytes: u64,
    hasher: Box<Xxh3>,
    expected: Checksum,
}

impl RowReader {
    pub(crate) fn open(folder: &Path, sum: &FileSum) -> Result<Self> {
        let path = folder.join(&sum.name);
        let (file, hasher) = (BufReader::new(open(&path, sum)?), Box::new(Xxh3::new()));
        Ok(RowReader { path, file, left_bytes: sum.bytes, hasher, expected: sum.xxh3 })
    }

    /// The next block and its slot; none after the last.
    pub(crate) fn next_block(&mut self) -> Result<Option<(u32, Vec<u8>)>> {
        if self.left_bytes == 0 {
            let is_intact = Checksum(self.hasher.digest()) == self.expected;
            return if is_intact { Ok(None) } else { Err(mismatch(&self.path)) };
        }
        let header = self.take(HEADER_BYTES)?;
        let (numbers, _) = header.as_chunks::<4>();
        let (slot, length) = (u32::from_le_bytes(numbers[0]), u32::from_le_bytes(numbers[1]));
        Ok(Some((slot, self.take(length.into())?)))
    }

    fn take(&mut self, bytes: u64) -> Result<Vec<u8>> {
        if bytes > self.left_bytes.min(MAX_BLOCK_BYTES as u64) {
            return Err(Error::damaged(&self.path, "has a block of an impossible length"));
        }
        let mut piece = vec![0; bytes as usize];
        self.file.read_exact(&mut piece).map_err(Error::at(&self.path))?;
        self.hasher.update(&piece);
        self.left_bytes -= bytes;
        Ok(piece)
    }
}

/// Checks the file of a part against the manifest: its length, its checksum, and the digests of its
/// rows. `read` is told the length of each block.
pub(crate) fn check_part(folder: &Path, part: &Part, read: &mut dyn FnMut(u64)) -> Result<()> {
    let (mut reader, mut digests) = (RowReader::open(folder, &part.file)?, Digests::new());
    while let Some((slot, block)) = reader.next_block()? {
        if !part.holds(slot) || !digest_block(&mut digests, slot, &block) {
            return Err(Error::damaged(&reader.path, "has a malformed block"));
        }
        read(block.len() as u64);
    }
    match digests == part.digests() {
        true => Ok(()),
        false => Err(Error::damaged(&reader.path, "has other rows than the manifest says")),
    }
}
