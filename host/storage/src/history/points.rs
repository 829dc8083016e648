//! The points and scratch databases on the disk, and the bytes that they hold.
//!
//! ```text
//! OFFSET-TIME/db/           a checkpoint of the database
//! OFFSET-TIME/journal       the records from that offset on, up to the next point's
//! OFFSET-TIME/marks/NAME.ID the marks of a keyspace that start from this point
//! OFFSET-TIME/modules/HASH  the modules that they name
//! scratch-NUMBER/           a scratch database
//! ```
//! Checkpoints share files with each other and with the database. Each file counts once, for the newest point that
//! has it, and only after the database has dropped it. So removing the oldest point frees the bytes that it counts.

use std::{
    collections::{HashMap, HashSet},
    fs::{self, DirEntry, File},
    io::{self, ErrorKind},
    os::unix::fs::DirEntryExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use raft_kv_common::files::folder_bytes;

use super::Rebuild;

pub(super) const MARKS: &str = "marks";
pub(super) const MODULES: &str = "modules";

pub(super) struct Point {
    /// The offset at which its journal begins, which names it.
    pub(super) begin: u64,
    pub(super) unix_ms: u64,
    pub(super) folder: PathBuf,
    /// The size of its tables and blob files.
    pub(super) database_bytes: u64,
    /// The size of its journal and marks, and of its modules.
    own_bytes: u64,
    module_bytes: u64,
    /// The size of the checkpoint's files that count for it.
    held_bytes: u64,
}

impl Point {
    fn at(folder: PathBuf) -> Option<Self> {
        let (begin, unix_ms) = folder.file_name()?.to_str()?.split_once('-')?;
        let (begin, unix_ms) = (begin.parse().ok()?, unix_ms.parse().ok()?);
        let [database_bytes, own_bytes, module_bytes, held_bytes] = [0; 4];
        Some(Point { begin, unix_ms, folder, database_bytes, own_bytes, module_bytes, held_bytes })
    }

    pub(super) fn database(&self) -> PathBuf {
        self.folder.join("db")
    }

    pub(super) fn journal(&self) -> PathBuf {
        self.folder.join("journal")
    }

    pub(super) fn journal_bytes(&self) -> u64 {
        self.journal().metadata().map_or(0, |found| found.len())
    }

    /// The bytes that it counts, as last measured.
    pub(super) fn bytes(&self) -> u64 {
        self.growth_bytes() + self.module_bytes
    }

    /// The part of them that a new point would begin without.
    pub(super) fn growth_bytes(&self) -> u64 {
        self.own_bytes + self.held_bytes
    }

    fn measure_own(&mut self) {
        self.own_bytes = self.journal_bytes() + folder_bytes(&self.folder.join(MARKS));
        self.module_bytes = folder_bytes(&self.folder.join(MODULES));
    }

    /// Makes its folder, and returns its empty journal.
    fn create(&self) -> io::Result<File> {
        fs::create_dir_all(self.folder.join(MARKS))?;
        fs::create_dir(self.folder.join(MODULES))?;
        let (journal, probe) = (File::create_new(self.journal())?, self.folder.join("probe"));
        // RocksDB would copy the whole database instead.
        fs::hard_link(self.journal(), &probe).map_err(|error| {
            io::Error::new(error.kind(), format!("it requires hard links: {error}"))
        })?;
        fs::remove_file(probe)?;
        // Its own folder, history's and the database's. The node has synced those above at its start.
        for folder in self.folder.ancestors().take(3) {
            File::open(folder)?.sync_all()?;
        }
        Ok(journal)
    }
}

pub(super) struct Points {
    folder: PathBuf,
    /// The oldest first.
    all: Vec<Point>,
    /// The files of the checkpoints by their inodes: the size, and the newest point that has it.
    files: HashMap<u64, (u64, u64)>,
    scratches: Vec<(PathBuf, Arc<Rebuild>)>,
    scratches_made: u64,
    /// The size of the files that only scratch databases have, as last measured.
    pub(super) scratch_bytes: u64,
}

impl Points {
    /// Reads the folder, if there is one, and removes the scratch databases of an earlier process.
    pub(super) fn load(folder: &Path) -> io::Result<Self> {
        let mut points = Points {
            folder: folder.to_owned(),
            all: Vec::new(),
            files: HashMap::new(),
            scratches: Vec::new(),
            scratches_made: 0,
            scratch_bytes: 0,
        };
        for path in entries(folder)?.iter().map(DirEntry::path) {
            match Point::at(path.clone()) {
                Some(point) => points.all.push(point),
                None if path.is_dir() => remove_folder(&path)?,
                None => {}
            }
        }
        points.all.sort_by_key(|point| point.begin);
        points.all.iter_mut().for_each(Point::measure_own);
        for begin in Vec::from_iter(points.all.iter().map(|point| point.begin)) {
            points.note_checkpoint(begin)?;
        }
        Ok(points)
    }

    pub(super) fn all(&self) -> &[Point] {
        &self.all
    }

    pub(super) fn get(&self, begin: u64) -> Option<&Point> {
        self.all.iter().find(|point| point.begin == begin)
    }

    /// The bytes of all points, as last measured.
    pub(super) fn bytes(&self) -> u64 {
        self.all.iter().map(Point::bytes).sum()
    }

    pub(super) fn has_scratches(&self) -> bool {
        !self.scratches.is_empty()
    }

    /// Adds a point that has no checkpoint yet, and returns its journal.
    pub(super) fn add(&mut self, begin: u64, unix_ms: u64) -> io::Result<File> {
        let folder = self.folder.join(format!("{begin:020}-{unix_ms}"));
        let point = Point::at(folder).expect("that is the name of a point");
        let journal = point.create().inspect_err(|_| _ = remove_folder(&point.folder))?;
        self.all.push(point);
        Ok(journal)
    }

    /// Counts the files of the newest checkpoint.
    pub(super) fn note_checkpoint(&mut self, begin: u64) -> io::Result<()> {
        let Some(point) = self.all.iter_mut().find(|point| point.begin == begin) else {
            return Ok(());
        };
        for entry in entries(&point.database())? {
            let bytes = entry.metadata()?.len();
            self.files.insert(entry.ino(), (bytes, begin));
            if entry.path().extension().is_some_and(|end| end == "sst" || end == "blob") {
                point.database_bytes += bytes;
            }
        }
        Ok(())
    }

    /// Removes the oldest point. Its marks go first, so that no crash leaves a mark without its state.
    pub(super) fn remove_oldest(&mut self) -> io::Result<()> {
        let Some(Point { begin, folder, .. }) = self.all.first() else { return Ok(()) };
        remove_folder(&folder.join(MARKS))?;
        remove_folder(folder)?;
        self.files.retain(|_, (_, point)| *point != *begin);
        self.all.remove(0);
        Ok(())
    }

    /// Names the folder of a scratch database. It is removed once nothing else has `rebuild`.
    pub(super) fn add_scratch(&mut self, rebuild: &Arc<Rebuild>) -> PathBuf {
        self.scratches_made += 1;
        let folder = self.folder.join(format!("scratch-{}", self.scratches_made));
        self.scratches.push((folder.clone(), Arc::clone(rebuild)));
        folder
    }

    /// Asks the users of all scratch databases to give them up.
    pub(super) fn cancel_rebuilds(&self) {
        self.scratches.iter().for_each(|(_, rebuild)| rebuild.cancel());
    }

    /// Removes the scratch databases that are no longer used, and measures the rest and the points.
    pub(super) fn measure(&mut self, database: &Path) -> io::Result<()> {
        self.scratches.retain(|(folder, rebuild)| {
            Arc::strong_count(rebuild) > 1 || remove_folder(folder).is_err()
        });
        // Marks still reach the point before the newest.
        self.all.iter_mut().rev().take(2).for_each(Point::measure_own);
        let mut counted: HashSet<u64> = entries(database)?.iter().map(DirEntryExt::ino).collect();
        let mut held = HashMap::<u64, u64>::new();
        for (inode, (bytes, point)) in &self.files {
            if counted.insert(*inode) {
                *held.entry(*point).or_default() += bytes;
            }
        }
        for point in &mut self.all {
            point.held_bytes = held.get(&point.begin).copied().unwrap_or(0);
        }
        self.scratch_bytes = 0;
        for (folder, _) in &self.scratches {
            for entry in entries(folder)?.iter().filter(|entry| counted.insert(entry.ino())) {
                self.scratch_bytes += entry.metadata().map_or(0, |found| found.len());
            }
        }
        Ok(())
    }
}

/// The entries of a folder; none if it is missing.
pub(super) fn entries(folder: &Path) -> io::Result<Vec<DirEntry>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        found => found?.collect(),
    }
}

/// Removes a folder, unless it is missing.
pub(super) fn remove_folder(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
