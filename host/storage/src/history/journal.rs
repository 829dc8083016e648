//! Writes the journal, and the marks that refer to it.
//!
//! An applier copies its batch into a buffer. The journal's thread is woken once for each [`WAKE_BYTES`]; it adds
//! the checksums and writes them. Only a mark or a flush makes it sync, and the kernel has written most pages by then, so the
//! Raft log's syncs do not queue behind a burst.
//!
//! Invariants:
//! - Appending never waits for the disk. A full buffer or an error makes a gap, which lasts until the next point.
//! - Offsets never repeat, and a gap skips one. So a reader notices any missing record.
//! - A mark reaches its file only after the journal is synced up to its offset.
//!
//! Lock order: `writer`, then `state`.

use std::{
    fs::File,
    io::{self, ErrorKind, Write},
    mem,
    path::PathBuf,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};
use raft_kv_common::files::open_parent;
use raft_kv_topology::{SlotRange, normalized, overlap};

use super::records::{self, RecordKind};

const WAKE_BYTES: usize = 256 << 10;
/// The kernel is asked to write the file after this many bytes.
const WRITE_BACK_BYTES: u64 = 1 << 20;
/// Marks wait this long for others to share their sync.
const MARKS_WAIT: Duration = Duration::from_millis(500);

/// The end of the journal at one time: all that a mark needs to find a state again.
#[derive(Clone, Debug)]
pub struct JournalPlace {
    /// The point to start from, named by the offset at which its journal begins.
    pub point: u64,
    /// The offset after the last write.
    pub offset: u64,
    pub(super) gaps: u64,
    replaced: Vec<SlotRange>,
}

impl JournalPlace {
    /// Whether the point and the journal have all changes of these slots. They lack installed snapshots.
    pub fn covers(&self, slots: &[SlotRange]) -> bool {
        !overlap(&self.replaced, slots)
    }

    pub(super) fn covers_all(&self) -> bool {
        self.replaced.is_empty()
    }
}

/// A mark on its way to its file.
pub(super) struct QueuedMark {
    pub(super) file: PathBuf,
    /// A sealed record.
    pub(super) record: Vec<u8>,
    pub(super) is_durable: bool,
}

/// A point whose journal has begun.
#[derive(Clone, Copy)]
pub(super) struct Begun {
    pub(super) offset: u64,
    gaps: u64,
}

#[derive(Default)]
pub(super) struct Journal {
    state: Mutex<State>,
    has_work: Condvar,
    writer: Mutex<Writer>,
    /// A buffer of this size takes no further record.
    most_bytes: usize,
}

#[derive(Default)]
struct State {
    is_on: bool,
    /// The offset of the next record.
    end: u64,
    buffer: Vec<u8>,
    marks: Vec<QueuedMark>,
    marks_due: Option<Instant>,
    /// The newest complete point, unless a gap has followed.
    point: Option<u64>,
    /// The slots that snapshots have replaced since that point began, and since the newest one did.
    replaced: Vec<SlotRange>,
    replaced_lately: Vec<SlotRange>,
    gaps: u64,
    /// The cause of the last gap or failed point, until a point is complete.
    failure: Option<String>,
    is_closed: bool,
}

impl State {
    fn make_gap(&mut self, failure: Option<String>) {
        (self.is_on, self.point) = (false, None);
        self.end += 1;
        self.gaps += 1;
        self.failure = failure;
    }
}

#[derive(Default)]
struct Writer {
    /// The journal of the newest point.
    file: Option<File>,
    /// Its length, and the parts of that which are synced and being written back.
    length: u64,
    synced: u64,
    written_back: u64,
    buffer: Vec<u8>,
}

impl Journal {
    pub(super) fn new(most_bytes: usize) -> Self {
        Journal { most_bytes, ..Journal::default() }
    }

    /// Appends the records of one write, unless there is a gap. `fill` appends them to the buffer.
    #[inline]
    pub(super) fn append(&self, fill: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.state.lock();
        let before = state.buffer.len();
        if !state.is_on {
            return;
        }
        if before >= self.most_bytes {
            return state.make_gap(Some("its disk did not keep up with the writes".to_owned()));
        }
        fill(&mut state.buffer);
        let bytes = state.buffer.len() - before;
        state.end += bytes as u64;
        if before < WAKE_BYTES && state.buffer.len() >= WAKE_BYTES {
            self.has_work.notify_one();
        }
    }

    /// The offset of the next record.
    pub(super) fn end(&self) -> u64 {
        self.state.lock().end
    }

    /// Continues above the offsets of an earlier process.
    pub(super) fn skip_past(&self, offset: u64) {
        let mut state = self.state.lock();
        state.end = state.end.max(offset + 1);
    }

    pub(super) fn place(&self) -> Option<JournalPlace> {
        let state = self.state.lock();
        let (point, replaced) = (state.point?, state.replaced.clone());
        Some(JournalPlace { point, offset: state.end, gaps: state.gaps, replaced })
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.state.lock().failure.clone()
    }

    pub(super) fn note_failure(&self, failure: String) {
        self.state.lock().failure = Some(failure);
    }

    pub(super) fn note_gap(&self, cause: &str) {
        self.state.lock().make_gap(Some(cause.to_owned()));
    }

    pub(super) fn note_replaced(&self, slots: &[SlotRange]) {
        let state = &mut *self.state.lock();
        for replaced in [&mut state.replaced, &mut state.replaced_lately] {
            *replaced = normalized(replaced.iter().chain(slots).copied());
        }
    }

    /// Continues in the file that `open` makes for a new point at an offset.
    pub(super) fn begin(&self, open: impl FnOnce(u64) -> io::Result<File>) -> io::Result<Begun> {
        let mut writer = self.writer.lock();
        let begun = self.drain(&mut writer, true, |state| {
            let begun = Begun { offset: state.end, gaps: state.gaps };
            // An empty write gives the next point another offset, even on an idle node.
            let bytes = records::append(&mut state.buffer, RecordKind::Writes, |_| {});
            state.end += bytes;
            state.is_on = true;
            state.replaced_lately.clear();
            begun
        });
        // Until the new point is complete, marks need the old file too.
        match writer.sync().and_then(|()| open(begun.offset)) {
            Ok(file) => *writer = Writer { file: Some(file), ..Writer::default() },
            Err(error) => {
                self.give_up(&mut writer, Some(error.to_string()));
                return Err(error);
            }
        }
        Ok(begun)
    }

    /// Lets marks use a point whose checkpoint is on the disk, unless a gap has followed its beginning.
    pub(super) fn complete(&self, begun: Begun) {
        let state = &mut *self.state.lock();
        if state.gaps == begun.gaps {
            (state.point, state.failure) = (Some(begun.offset), None);
            state.replaced.clone_from(&state.replaced_lately);
        }
    }

    /// Call before a point is removed. With the newest one, the journal ends.
    pub(super) fn forget(&self, point: u64, is_newest: bool) {
        if is_newest {
            return self.give_up(&mut self.writer.lock(), None);
        }
        self.state.lock().point.take_if(|used| *used == point);
    }

    /// Queues a mark, unless a gap has followed its place.
    pub(super) fn add_mark(&self, place: &JournalPlace, mark: QueuedMark) {
        let mut state = self.state.lock();
        if state.gaps == place.gaps {
            state.marks.push(mark);
            if state.marks_due.is_none() {
                state.marks_due = Some(Instant::now() + MARKS_WAIT);
                self.has_work.notify_one();
            }
        }
    }

    /// Writes all records and marks so far, on the caller's thread.
    pub(super) fn settle(&self) {
        self.drain(&mut self.writer.lock(), true, |_| {});
    }

    /// Writes all records so far, on the caller's thread.
    pub(super) fn write_out(&self) {
        self.drain(&mut self.writer.lock(), false, |_| {});
    }

    /// The same, and syncs them.
    pub(super) fn sync(&self) {
        let mut writer = self.writer.lock();
        self.drain(&mut writer, false, |_| {});
        if let Err(error) = writer.sync() {
            self.give_up(&mut writer, Some(format!("its journal cannot be synced: {error}")));
        }
    }

    /// Ends [`Journal::run`].
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.has_work.notify_one();
    }

    /// The journal's thread.
    pub(super) fn run(&self) {
        while let Some(with_marks) = self.wait_for_work() {
            self.drain(&mut self.writer.lock(), with_marks, |_| {});
        }
    }

    /// Returns whether marks are due; none once the journal is closed.
    fn wait_for_work(&self) -> Option<bool> {
        let mut state = self.state.lock();
        while !state.is_closed {
            let due = state.marks_due;
            let are_marks_due = due.is_some_and(|due| due <= Instant::now());
            if are_marks_due || state.buffer.len() >= WAKE_BYTES {
                return Some(are_marks_due);
            }
            match due {
                Some(due) => _ = self.has_work.wait_until(&mut state, due),
                None => self.has_work.wait(&mut state),
            }
        }
        None
    }

    /// Writes the buffer. No record comes between its last one and `then`.
    fn drain<R>(
        &self,
        writer: &mut Writer,
        with_marks: bool,
        then: impl FnOnce(&mut State) -> R,
    ) -> R {
        // A burst's memory is given back with the next mark.
        let most_kept = if with_marks { 2 * WAKE_BYTES } else { usize::MAX };
        writer.buffer.shrink_to(most_kept);
        let (mut state, mut marks) = (self.state.lock(), Vec::new());
        mem::swap(&mut state.buffer, &mut writer.buffer);
        if with_marks {
            marks = mem::take(&mut state.marks);
            state.marks_due = None;
        }
        let result = then(&mut state);
        drop(state);
        if let Err(error) = writer.write(&marks) {
            self.give_up(writer, Some(format!("its journal cannot be written: {error}")));
        }
        writer.buffer.clear();
        writer.buffer.shrink_to(most_kept);
        result
    }

    /// Makes a gap, and drops all that waits to be written.
    fn give_up(&self, writer: &mut Writer, failure: Option<String>) {
        *writer = Writer::default();
        let mut state = self.state.lock();
        state.make_gap(failure);
        state.buffer = Vec::new();
        state.marks.clear();
    }
}

impl Writer {
    fn write(&mut self, marks: &[QueuedMark]) -> io::Result<()> {
        let Some(file) = &mut self.file else { return Ok(()) };
        records::seal(&mut self.buffer);
        file.write_all(&self.buffer)?;
        self.length += self.buffer.len() as u64;
        let whole = self.length - self.length % WRITE_BACK_BYTES;
        if mem::replace(&mut self.written_back, whole) < whole {
            write_back(file, whole);
        }
        if !marks.is_empty() {
            self.sync()?;
        }
        marks.iter().try_for_each(store)
    }

    fn sync(&mut self) -> io::Result<()> {
        match &self.file {
            Some(file) if self.synced < self.length => file.sync_data()?,
            _ => {}
        }
        self.synced = self.length;
        Ok(())
    }
}

/// Starts writing the beginning of a file to the disk, and drops its written pages from the cache. This waits for
/// no commit of the file system.
#[cfg(target_os = "linux")]
fn write_back(file: &File, length: u64) {
    let length = std::num::NonZeroU64::new(length);
    _ = rustix::fs::fadvise(file, 0, length, rustix::fs::Advice::DontNeed);
}

#[cfg(not(target_os = "linux"))]
fn write_back(_: &File, _: u64) {}

fn store(mark: &QueuedMark) -> io::Result<()> {
    let mut file = match File::options().append(true).create(true).open(&mark.file) {
        // Its point was removed meanwhile.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    file.write_all(&mark.record)?;
    if mark.is_durable {
        file.sync_data()?;
        open_parent(&mark.file)?.sync_all()?;
    }
    Ok(())
}
