//! Syncs each batch of a log file before the next one is written.
//!
//! When raft-engine recovers, it checks the entries of only the last batch, and a power cut may tear an earlier
//! batch and spare a later one. Yet it writes several batches without a sync when it copies old entries. A torn
//! copy would then hide the sound original.
//!
//! A batch is one call of `write`. The store syncs its own batches, so they cause no further sync here.

use std::{
    io::{self, Seek, SeekFrom, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use raft_engine::env::{DefaultFileSystem, FileSystem, Handle, WriteExt};

type Descriptor = <DefaultFileSystem as FileSystem>::Handle;

#[cfg(test)]
type Hook = Box<dyn FnMut()>;

#[cfg(test)]
thread_local! {
    /// Called before each sync on this thread, when a power cut can do the most harm.
    pub(super) static BEFORE_SYNC: std::cell::RefCell<Option<Hook>> =
        const { std::cell::RefCell::new(None) };
}

/// An open log file. Raft-engine writes and syncs it under one lock.
pub(super) struct LogFile {
    descriptor: Arc<Descriptor>,
    /// False at first, since opening the store syncs the newest file of each queue.
    has_unsynced: AtomicBool,
}

impl LogFile {
    pub(super) fn new(descriptor: Descriptor) -> Self {
        LogFile { descriptor: Arc::new(descriptor), has_unsynced: AtomicBool::new(false) }
    }

    pub(super) fn descriptor(&self) -> Arc<Descriptor> {
        Arc::clone(&self.descriptor)
    }
}

impl Handle for LogFile {
    fn truncate(&self, offset: usize) -> io::Result<()> {
        self.descriptor.truncate(offset)
    }

    fn file_size(&self) -> io::Result<usize> {
        self.descriptor.file_size()
    }

    fn sync(&self) -> io::Result<()> {
        #[cfg(test)]
        BEFORE_SYNC.with_borrow_mut(|hook| hook.iter_mut().for_each(|hook| hook()));
        self.descriptor.sync()?;
        self.has_unsynced.store(false, Relaxed);
        Ok(())
    }
}

/// The writer of such a file.
pub(super) struct OneByOne<W> {
    file: Arc<LogFile>,
    writer: W,
}

impl<W> OneByOne<W> {
    pub(super) fn new(file: Arc<LogFile>, writer: W) -> Self {
        OneByOne { file, writer }
    }
}

impl<W: Write> Write for OneByOne<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.file.has_unsynced.load(Relaxed) {
            self.file.sync()?;
        }
        self.file.has_unsynced.store(true, Relaxed);
        self.writer.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

impl<W: Seek> Seek for OneByOne<W> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.writer.seek(to)
    }
}

impl<W: WriteExt> WriteExt for OneByOne<W> {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        self.writer.truncate(offset)
    }

    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        self.writer.allocate(offset, size)
    }
}
