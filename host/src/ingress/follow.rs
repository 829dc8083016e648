//! Reloads files that an operator replaces while the node runs: users, certificates and endpoints.
//!
//! The files are polled through their symbolic links, which works for Kubernetes' secrets and for
//! network file systems. A change is loaded once two consecutive polls agree, so that a writer can
//! finish. Most polls cost one `stat` per file. The contents are compared periodically, because
//! file times can be too coarse to show a second edit.

use std::{
    collections::{BTreeSet, HashMap},
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    os::unix::fs::MetadataExt,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::{Arc, LazyLock},
    thread::{self, ThreadId},
    time::Duration,
};

use parking_lot::Mutex;
use raft_kv_common::beat::pause_until_beat;
use raft_kv_peer::supervisor::count_restart;

const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The same while an optional file is absent, as it is on most nodes.
const LOOK_FOR_NEW_EVERY: Duration = Duration::from_secs(1);
/// Polls between comparisons of the contents: five seconds.
const LOOKS_PER_READ: u64 = 25;
/// Polls between attempts to load rejected files: one second.
const LOOKS_PER_RETRY: u64 = 5;

/// The followers whose newest files are refused. Like their gauges, it belongs to the process.
static REFUSING: LazyLock<Mutex<HashMap<ThreadId, &'static str>>> = LazyLock::new(Mutex::default);

/// The names of the followers whose newest files are not in force, sorted.
pub(crate) fn refused_files() -> Vec<String> {
    BTreeSet::from_iter(REFUSING.lock().values().map(|name| name.to_string())).into_iter().collect()
}

fn note_refusal(name: Option<&'static str>) {
    let (mut refusing, follower) = (REFUSING.lock(), thread::current().id());
    match name {
        Some(name) => refusing.insert(follower, name),
        None => refusing.remove(&follower),
    };
}

/// Why files are loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Change,
    /// The last attempt failed. A retry can succeed without a change, as when a certificate becomes
    /// valid.
    Retry,
}

/// The state that is kept in step with the files. Its methods run on the follower's thread.
pub(crate) trait Followed: Send + 'static {
    /// The follower ends when this is dropped.
    type Target: Send + Sync + 'static;

    /// Loads the files. Returns false if they are refused and the previous state stays in force.
    fn load(&mut self, target: &Self::Target, cause: Cause) -> bool;

    /// Runs after each poll.
    fn tick(&mut self, _target: &Self::Target) {}

    /// Whether the file is optional, and was absent at the last load.
    fn is_absent(&self) -> bool {
        false
    }

    /// The files to follow from now on, if one file names others.
    fn paths(&self) -> Option<&[PathBuf]> {
        None
    }
}

/// Hashes of the files' metadata and of their contents.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Version {
    metadata: u64,
    contents: u64,
}

/// Follows a set of files that belong together.
pub(crate) struct Follower {
    paths: Vec<PathBuf>,
    looks: u64,
    seen: Option<Version>,
    /// The version of the last attempt to load.
    loaded: Option<Version>,
    is_refused: bool,
}

impl Follower {
    /// Its first polls load the files, unless [`Follower::skip_current`] is called.
    pub(crate) fn new(paths: Vec<PathBuf>) -> Self {
        Follower { paths, looks: 0, seen: None, loaded: None, is_refused: false }
    }

    /// Marks the current files as loaded. The caller loads them afterwards, so no change is missed.
    pub(crate) fn skip_current(&mut self) {
        self.seen = Some(Version { metadata: self.metadata(), contents: self.contents() });
        self.loaded = self.seen;
    }

    /// Follows the files on a thread with this name, until `target` is dropped.
    pub(crate) fn start<F: Followed>(
        mut self,
        name: &'static str,
        target: &Arc<F::Target>,
        mut followed: F,
    ) -> Result<(), String> {
        let weak = Arc::downgrade(target);
        let started = thread::Builder::new().name(name.to_owned()).spawn(move || {
            while let Some(target) = weak.upgrade() {
                let step = AssertUnwindSafe(|| {
                    self.look(|cause| followed.load(&target, cause));
                    followed.tick(&target);
                    if let Some(paths) = followed.paths() {
                        paths.clone_into(&mut self.paths);
                    }
                });
                if catch_unwind(step).is_err() {
                    count_restart(name);
                }
                note_refusal(self.is_refused.then_some(name));
                drop(target);
                let waits = followed.is_absent() && self.seen == self.loaded;
                thread::sleep(pause_until_beat(if waits {
                    LOOK_FOR_NEW_EVERY
                } else {
                    LOOK_EVERY
                }));
            }
            note_refusal(None);
        });
        started.map(drop).map_err(|error| format!("cannot start a thread: {error}"))
    }

    /// Polls the files once, and calls `load` if that is due.
    fn look(&mut self, load: impl FnOnce(Cause) -> bool) {
        self.looks += 1;
        let metadata = self.metadata();
        let is_idle = self.seen == self.loaded && !self.looks.is_multiple_of(LOOKS_PER_READ);
        let contents = match self.seen {
            Some(seen) if is_idle && seen.metadata == metadata => seen.contents,
            _ => self.contents(),
        };
        let version = Version { metadata, contents };
        if self.seen.replace(version) != Some(version) {
            return;
        }
        let cause = if self.loaded.replace(version) != Some(version) {
            Cause::Change
        } else if self.is_refused && self.looks.is_multiple_of(LOOKS_PER_RETRY) {
            Cause::Retry
        } else {
            return;
        };
        // A load that panics is tried again too.
        self.is_refused = true;
        self.is_refused = !load(cause);
    }

    fn metadata(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for path in &self.paths {
            let file = fs::metadata(path).ok();
            let stamp = file.map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec()));
            stamp.hash(&mut hasher);
        }
        hasher.finish()
    }

    fn contents(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        // Reading a pipe would take its contents from the loader.
        for path in self.paths.iter().filter(|path| path.is_file()) {
            fs::read(path).ok().hash(&mut hasher);
        }
        hasher.finish()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use tempfile::TempDir;

    use super::*;

    /// Follows `data/file`, where `data` is a symbolic link as in a mounted secret.
    fn following() -> (TempDir, PathBuf, Follower) {
        let folder = tempfile::tempdir().unwrap();
        swap(&folder, "one");
        let path = folder.path().join("data/file");
        let mut follower = Follower::new(vec![path.clone()]);
        follower.skip_current();
        (folder, path, follower)
    }

    fn swap(folder: &TempDir, text: &str) {
        let (version, link) = (folder.path().join(text), folder.path().join("next"));
        fs::create_dir(&version).unwrap();
        fs::write(version.join("file"), text).unwrap();
        symlink(&version, &link).unwrap();
        fs::rename(&link, folder.path().join("data")).unwrap();
    }

    fn loads(follower: &mut Follower, looks: u64, is_valid: bool) -> Vec<Cause> {
        let mut causes = Vec::new();
        for _ in 0..looks {
            follower.look(|cause| {
                causes.push(cause);
                is_valid
            });
        }
        causes
    }

    #[test]
    fn a_swapped_link_is_loaded_once() {
        let (folder, _, mut follower) = following();
        assert!(loads(&mut follower, LOOKS_PER_READ, true).is_empty());
        swap(&folder, "two");
        assert_eq!(loads(&mut follower, 2, true), [Cause::Change]);
        assert!(loads(&mut follower, LOOKS_PER_READ, true).is_empty());
    }

    #[test]
    fn a_file_is_not_loaded_while_it_is_written() {
        let (_folder, path, mut follower) = following();
        for text in ["", "t", "tw", "two"] {
            fs::write(&path, text).unwrap();
            assert!(loads(&mut follower, 1, true).is_empty());
        }
        assert_eq!(loads(&mut follower, 1, true), [Cause::Change]);
    }

    #[test]
    fn an_edit_that_keeps_the_metadata_is_loaded() {
        let (_folder, path, mut follower) = following();
        fs::write(&path, "two").unwrap();
        let metadata = follower.metadata();
        follower.seen = follower.seen.map(|seen| Version { metadata, ..seen });
        follower.loaded = follower.seen;
        assert!(loads(&mut follower, LOOKS_PER_READ - 1, true).is_empty(), "idle looks only stat");
        assert_eq!(loads(&mut follower, 2, true), [Cause::Change]);
    }

    #[test]
    fn refused_files_are_tried_again_until_they_load() {
        let (_folder, path, mut follower) = following();
        fs::remove_file(&path).unwrap();
        assert_eq!(loads(&mut follower, LOOKS_PER_RETRY, false), [Cause::Change, Cause::Retry]);
        assert_eq!(loads(&mut follower, LOOKS_PER_READ, true), [Cause::Retry]);
    }
}
