//! Times a small sync on a folder's disk. Unlike the log's own syncs, it is the same on every node,
//! and does not depend on the load or wait behind it.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::mpsc::{self, Receiver, Sender, TryRecvError},
    thread,
    time::{Duration, Instant},
};

/// The file has this name only for a moment.
const FILE: &str = "sync-probe";

pub(super) struct Probe {
    folder: PathBuf,
    every_beats: u32,
    /// Beats since the last sync began.
    beats: u32,
    is_waiting: bool,
    /// A thread of its own: the runtime would wait for one of its pool when the node stops.
    thread: Option<(Sender<()>, Receiver<Duration>)>,
}

impl Probe {
    pub(super) fn new(folder: PathBuf, every_beats: u32) -> Self {
        Probe { folder, every_beats, beats: 0, is_waiting: false, thread: None }
    }

    /// Begins a sync if one is due. Returns the time of one that has ended since the last beat.
    pub(super) fn beat(&mut self) -> Option<Duration> {
        self.beats = self.beats.saturating_add(1);
        let answer = self.thread.as_ref().map(|(_, times)| times.try_recv());
        self.is_waiting &= answer == Some(Err(TryRecvError::Empty));
        if answer == Some(Err(TryRecvError::Disconnected)) {
            self.thread = None;
        }
        if !self.is_waiting && self.beats >= self.every_beats {
            let (orders, _) = self.thread.get_or_insert_with(|| start(self.folder.clone()));
            (self.is_waiting, self.beats) = (orders.send(()).is_ok(), 0);
        }
        answer?.ok()
    }

    /// For how long the present sync has lasted.
    pub(super) fn waited_beats(&self) -> u32 {
        if self.is_waiting { self.beats } else { 0 }
    }
}

/// A failure ends the thread, and the next sync starts another. The log and the database report
/// a disk that fails.
fn start(folder: PathBuf) -> (Sender<()>, Receiver<Duration>) {
    let ((order, orders), (time, times)) = (mpsc::channel(), mpsc::channel());
    let thread = thread::Builder::new().name("disk-probe".to_owned());
    let _ = thread.spawn(move || sync_on_order(&folder.join(FILE), &orders, &time));
    (order, times)
}

fn sync_on_order(path: &Path, orders: &Receiver<()>, times: &Sender<Duration>) -> io::Result<()> {
    let file = File::create(path)?;
    fs::remove_file(path)?;
    for () in orders {
        let began = Instant::now();
        file.write_all_at(&rand::random::<u64>().to_le_bytes(), 0)?;
        file.sync_data()?;
        times.send(began.elapsed()).map_err(io::Error::other)?;
    }
    Ok(())
}
