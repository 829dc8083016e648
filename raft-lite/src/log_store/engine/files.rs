//! Log files whose blocks are written once, with zeros, before small batches go into them.
//!
//! Raft-engine reserves space with `fallocate`, which leaves the blocks marked as unwritten. The first
//! write to such a block changes the file's metadata, so `fdatasync` has to write that as well. Zeros
//! written ahead pay this once for many batches. Large batches get none: they would be written twice.
//!
//! Invariant: zeros go only where space was reserved and nothing was written since. Those bytes read as
//! zeros already, so the contents of a file do not depend on this module. Where the file system cannot
//! reserve space, the zeros lengthen the file: closing cuts them off, and so does recovery.

use std::{
    io::{self, Seek, SeekFrom, Write},
    ops::Range,
    path::Path,
    sync::Arc,
};

use raft_engine::env::{DefaultFileSystem, FileSystem, Permission, WriteExt};

use super::one_by_one::{LogFile, OneByOne};

/// Zeros are written ahead of batches of at most this size.
const SMALL_BATCH_BYTES: usize = 32 << 10;
/// Zeros written at once. The batch before them waits until they are synced.
const AHEAD_BYTES: u64 = 256 << 10;
/// Zeros are written page by page. A larger write makes the kernel cache the range as one unit, and
/// every later sync of a part of it costs more.
static PAGE: [u8; 4096] = [0; 4096];

/// The operating system's files, written through [`OneByOne`] and [`ZeroAhead`].
pub(super) struct LogFiles;

impl FileSystem for LogFiles {
    type Handle = LogFile;
    type Reader = <DefaultFileSystem as FileSystem>::Reader;
    type Writer = OneByOne<ZeroAhead<<DefaultFileSystem as FileSystem>::Writer>>;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<Self::Handle> {
        DefaultFileSystem.create(path).map(LogFile::new)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<Self::Handle> {
        DefaultFileSystem.open(path, permission).map(LogFile::new)
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        super::removal::remove(path.as_ref())
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        DefaultFileSystem.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<Self::Handle>) -> io::Result<Self::Reader> {
        DefaultFileSystem.new_reader(handle.descriptor())
    }

    fn new_writer(&self, handle: Arc<Self::Handle>) -> io::Result<Self::Writer> {
        let writer = DefaultFileSystem.new_writer(handle.descriptor())?;
        Ok(OneByOne::new(handle, ZeroAhead::new(writer)))
    }
}

/// A writer that fills reserved space with zeros ahead of small writes.
pub(super) struct ZeroAhead<W> {
    file: W,
    /// Reserved, and not written since.
    unwritten: Range<u64>,
}

impl<W: Write + Seek> ZeroAhead<W> {
    fn new(file: W) -> Self {
        ZeroAhead { file, unwritten: 0..0 }
    }

    /// Writes zeros from the file's position on, which is where the unwritten space begins.
    fn write_zeros(&mut self) -> io::Result<()> {
        let end = self.unwritten.end.min(self.unwritten.start + AHEAD_BYTES);
        let page = PAGE.len() as u64;
        let mut position = std::mem::replace(&mut self.unwritten.start, end);
        while position < end {
            let bytes = (page - position % page).min(end - position);
            self.file.write_all(&PAGE[..bytes as usize])?;
            position += bytes;
        }
        Ok(())
    }
}

impl<W: Write + Seek> Write for ZeroAhead<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        let position = self.file.stream_position()?;
        if position > self.unwritten.start {
            self.unwritten.start = position;
            if bytes.len() <= SMALL_BATCH_BYTES && !self.unwritten.is_empty() {
                // The batch is written, and does not need the zeros.
                let _ = self.write_zeros();
                self.file.seek(SeekFrom::Start(position))?;
            }
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl<W: Seek> Seek for ZeroAhead<W> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}

impl<W: WriteExt> WriteExt for ZeroAhead<W> {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        self.unwritten = 0..0;
        self.file.truncate(offset)
    }

    /// Raft-engine reserves only at the end of a file.
    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        self.file.allocate(offset, size)?;
        self.unwritten = offset as u64..(offset + size) as u64;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    /// The fill byte of space that is reserved but not yet written.
    const UNWRITTEN: u8 = 0xee;
    const RESERVED: usize = 1 << 20;

    struct File(Cursor<Vec<u8>>);

    impl Write for File {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Seek for File {
        fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
            self.0.seek(to)
        }
    }

    impl WriteExt for File {
        fn truncate(&mut self, offset: usize) -> io::Result<()> {
            self.0.get_mut().truncate(offset);
            Ok(())
        }

        fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
            self.0.get_mut().resize(offset + size, UNWRITTEN);
            Ok(())
        }
    }

    fn reserved() -> ZeroAhead<File> {
        let mut writer = ZeroAhead::new(File(Cursor::default()));
        writer.allocate(0, RESERVED).unwrap();
        writer
    }

    /// The file as runs of equal bytes: each byte with its count.
    fn runs(writer: &ZeroAhead<File>) -> Vec<(u8, usize)> {
        writer.file.0.get_ref().chunk_by(|a, b| a == b).map(|run| (run[0], run.len())).collect()
    }

    #[test]
    fn small_batches_go_into_zeros_that_were_written_once() {
        let mut writer = reserved();
        writer.write_all(&[1; 100]).unwrap();
        writer.write_all(&[2; 50]).unwrap();
        let ahead = AHEAD_BYTES as usize;
        let expected = [(1, 100), (2, 50), (0, ahead - 50), (UNWRITTEN, RESERVED - ahead - 100)];
        assert_eq!(runs(&writer), expected);
    }

    #[test]
    fn large_batches_are_written_once() {
        let mut writer = reserved();
        let large = SMALL_BATCH_BYTES + 1;
        writer.write_all(&vec![1; large]).unwrap();
        assert_eq!(runs(&writer), [(1, large), (UNWRITTEN, RESERVED - large)]);
    }

    #[test]
    fn zeros_never_make_a_file_longer() {
        let mut writer = reserved();
        writer.write_all(&vec![1; RESERVED - 20]).unwrap();
        writer.write_all(&[2; 10]).unwrap();
        assert_eq!(runs(&writer), [(1, RESERVED - 20), (2, 10), (0, 10)]);
        writer.truncate(RESERVED - 10).unwrap();
        writer.write_all(&[3; 5]).unwrap();
        assert_eq!(runs(&writer), [(1, RESERVED - 20), (2, 10), (3, 5)]);
    }

    #[test]
    fn a_write_after_a_seek_back_erases_nothing_behind_it() {
        let mut writer = reserved();
        writer.write_all(&vec![1; RESERVED / 2]).unwrap();
        writer.rewind().unwrap();
        writer.write_all(&[2; 10]).unwrap();
        assert_eq!(runs(&writer), [(2, 10), (1, RESERVED / 2 - 10), (UNWRITTEN, RESERVED / 2)]);
    }
}
