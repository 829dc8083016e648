//! Reloads the file of users. An invalid or missing file changes nothing: the last valid one stays in force.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use raft_kv_users::{UserFile, UserFileError};

use super::{counters, users::Users};
use crate::ingress::follow::{Cause, Followed, Follower};

/// Reads the file, and follows it until the users are dropped.
pub(super) fn follow(path: &Path, users: &Arc<Users>) -> Result<(), String> {
    let mut follower = Follower::new(vec![path.to_owned()]);
    follower.skip_current();
    load(path, users).map_err(|error| error.to_string())?;
    follower.start("users", users, Reload { path: path.to_owned() })
}

struct Reload {
    path: PathBuf,
}

impl Followed for Reload {
    type Target = Users;

    fn load(&mut self, users: &Users, cause: Cause) -> bool {
        let loaded = load(&self.path, users);
        match &loaded {
            Ok(()) => counters::count_reload("ok"),
            Err(_) if cause == Cause::Retry => {}
            Err(error) => {
                tracing::error!("{error}; the previous users stay in force until it is corrected");
                counters::count_reload("error");
            }
        }
        loaded.is_ok()
    }
}

fn load(path: &Path, users: &Users) -> Result<(), UserFileError> {
    let file = UserFile::read(path).inspect_err(|_| counters::set_stale(true))?;
    let count = file.users.len();
    users.set_file(file);
    counters::set_stale(false);
    tracing::info!("loaded {count} users from {}", path.display());
    Ok(())
}
