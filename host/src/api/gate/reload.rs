//! Follows the file of users. An invalid or missing file changes nothing: the last valid one stays in force.
//!
//! The file is polled, which also works for mounted secrets and network file systems. It is read once it
//! has looked the same twice, so that an editor that writes in place can finish.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::{Arc, Weak},
    thread,
    time::Duration,
};

use raft_kv_users::{UserFile, UserFileError};

use super::{counters, users::Users};

const LOOK_EVERY: Duration = Duration::from_millis(200);

/// A file's inode, length and time of change; none if the file is missing.
type Stamp = Option<(u64, u64, i64, i64)>;

fn stamp(path: &Path) -> Stamp {
    let file = fs::metadata(path).ok()?;
    Some((file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
}

/// Reads the file, and starts a thread that follows it until the users are dropped.
pub(super) fn follow(path: &Path) -> Result<Arc<Users>, String> {
    let (users, read) = (Arc::new(Users::default()), stamp(path));
    load(path, &users).map_err(|error| error.to_string())?;
    let (path, followed) = (path.to_owned(), Arc::downgrade(&users));
    let thread = thread::Builder::new().name("users".to_owned());
    let started = thread.spawn(move || watch(&path, &followed, read));
    started.map_err(|error| format!("cannot start a thread: {error}"))?;
    Ok(users)
}

fn watch(path: &Path, users: &Weak<Users>, mut read: Stamp) {
    let mut seen = read;
    // A failure to read can pass without a change of the file, as when file handles run out.
    let mut is_unreadable = false;
    loop {
        thread::sleep(LOOK_EVERY);
        let Some(users) = users.upgrade() else { return };
        let before = std::mem::replace(&mut seen, stamp(path));
        if seen != before || (seen == read && !is_unreadable) {
            continue;
        }
        let loaded = load(path, &users);
        is_unreadable = matches!(loaded, Err(UserFileError::Io { .. }));
        match loaded {
            Ok(()) => counters::count_reload("ok"),
            Err(_) if seen == read => {}
            Err(error) => {
                tracing::error!("{error}; the previous users stay in force until it is corrected");
                counters::count_reload("error");
            }
        }
        read = seen;
    }
}

fn load(path: &Path, users: &Users) -> Result<(), UserFileError> {
    let file = UserFile::read(path).inspect_err(|_| counters::set_stale(true))?;
    users.replace(&file);
    counters::set_stale(false);
    tracing::info!("loaded {} users from {}", file.users.len(), path.display());
    Ok(())
}
