//! The files of a backup. Everything here blocks; [`blocking`] runs it beside the async tasks.
//!
//! A file of rows is a sequence of blocks in the order of their slots. Each is the slot and the length of
//! the block, 4 bytes each and little endian, then rows as [`raft_kv_proto::rows`] encodes them.
//! A block's slot keeps its mark for mail rows. A file of outcomes has the same form.

use std::{
    io::{Read, Write},
    panic::resume_unwind,
    path::PathBuf,
};

use raft_kv_proto::rows::{MAX_BLOCK_BYTES, rows_of, split_mail_mark};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::{
    error::{Error, Result},
    folder::{Folder, Output},
    manifest::{Checksum, Digests, FileSum, Part},
};

const HEADER_BYTES: u64 = 8;

/// Runs work with files on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.unwrap_or_else(|error| resume_unwind(error.into_panic()))
}

/// Whether a name from a manifest stays within the backup's folder.
pub(crate) fn is_plain_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
    !name.is_empty() && !name.starts_with('.') && name.bytes().all(is_plain)
}

pub(crate) fn write_whole(folder: &Folder, name: &str, content: &[u8]) -> Result<FileSum> {
    let mut file = folder.create(name)?;
    file.write_all(content).and_then(|()| file.finish()).map_err(Error::at(&folder.path_of(name)))
}

/// Reads a small file, and checks it.
pub(crate) fn read_whole(folder: &Folder, sum: &FileSum) -> Result<Vec<u8>> {
    let (path, mut content) = (folder.path_of(&sum.name), Vec::new());
    folder.open(sum)?.read_to_end(&mut content).map_err(Error::reading(&path))?;
    if Checksum(xxh3_64(&content)) != sum.xxh3 {
        return Err(Error::mismatch(&path));
    }
    Ok(content)
}

/// Adds a block's rows to the digests; false if it is malformed.
fn digest_block(digests: &mut Digests, slot: u32, block: &[u8]) -> bool {
    let Some(rows) = rows_of(block).filter(|rows| !rows.is_empty()) else { return false };
    let (slot, is_mail) = split_mail_mark(slot);
    let digest = digests.entry(slot).or_default();
    for (key, value) in rows {
        match is_mail {
            true => digest.add_mail(key, value),
            false => digest.add(key, value),
        }
    }
    true
}

/// A file of rows that is being written.
pub(crate) struct RowWriter {
    path: PathBuf,
    file: Output,
    digests: Digests,
}

impl RowWriter {
    pub(crate) fn create(folder: &Folder, name: &str) -> Result<Self> {
        Ok(RowWriter {
            path: folder.path_of(name),
            file: folder.create(name)?,
            digests: Digests::new(),
        })
    }

    pub(crate) fn push(&mut self, slot: u32, block: &[u8]) -> Result<()> {
        if block.len() > MAX_BLOCK_BYTES || !digest_block(&mut self.digests, slot, block) {
            return Err(Error::bad_response("with a malformed block of rows"));
        }
        let (slot, length) = (slot.to_le_bytes(), (block.len() as u32).to_le_bytes());
        for piece in [&slot[..], &length[..], block] {
            self.file.write_all(piece).map_err(Error::at(&self.path))?;
        }
        Ok(())
    }

    /// Syncs the file; gives its checksum, and the digests of the rows that were written.
    pub(crate) fn finish(self) -> Result<(FileSum, Digests)> {
        Ok((self.file.finish().map_err(Error::at(&self.path))?, self.digests))
    }
}

/// A file of rows that is being read. Its checksum is known to match only after the last block.
pub(crate) struct RowReader {
    path: PathBuf,
    file: Box<dyn Read + Send>,
    left_bytes: u64,
    hasher: Box<Xxh3>,
    expected: Checksum,
}

impl RowReader {
    pub(crate) fn open(folder: &Folder, sum: &FileSum) -> Result<Self> {
        let path = folder.path_of(&sum.name);
        let (file, hasher) = (folder.open(sum)?, Box::new(Xxh3::new()));
        Ok(RowReader { path, file, left_bytes: sum.bytes, hasher, expected: sum.xxh3 })
    }

    /// The next block and its slot; none after the last.
    pub(crate) fn next_block(&mut self) -> Result<Option<(u32, Vec<u8>)>> {
        if self.left_bytes == 0 {
            // This also authenticates an encrypted file without rows.
            let more = self.file.read(&mut [0]).map_err(Error::reading(&self.path))?;
            let is_intact = more == 0 && Checksum(self.hasher.digest()) == self.expected;
            return if is_intact { Ok(None) } else { Err(Error::mismatch(&self.path)) };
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
        self.file.read_exact(&mut piece).map_err(Error::reading(&self.path))?;
        self.hasher.update(&piece);
        self.left_bytes -= bytes;
        Ok(piece)
    }
}

/// Checks the files of a part against the manifest: their lengths, their checksums, and the digests of the
/// rows. `read` is told the length of each block of rows.
pub(crate) fn check_part(folder: &Folder, part: &Part, read: &mut dyn FnMut(u64)) -> Result<()> {
    if let Some(file) = &part.outcomes {
        let mut reader = RowReader::open(folder, file)?;
        while reader.next_block()?.is_some() {}
    }
    let (mut reader, mut digests) = (RowReader::open(folder, &part.file)?, Digests::new());
    while let Some((slot, block)) = reader.next_block()? {
        let (plain, is_mail) = split_mail_mark(slot);
        let is_listed = part.holds(plain) && (part.has_messages || !is_mail);
        if !is_listed || !digest_block(&mut digests, slot, &block) {
            return Err(Error::damaged(&reader.path, "has a malformed block"));
        }
        read(block.len() as u64);
    }
    match digests == part.digests() {
        true => Ok(()),
        false => Err(Error::damaged(&reader.path, "has other rows than the manifest says")),
    }
}
