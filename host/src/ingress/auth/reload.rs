//! Reloads the file of users. An invalid or missing file changes nothing: the last valid one stays in force.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use raft_kv_users::{UserFile, UserFileError};

use super::{counters, users::Users};
use crate::ingress::follow::{Cause, Followed, Follower};

/// Reads the file, and follows it until the users are dropped.
pub(super) fn follow(path: &Path, limited: Vec<String>) -> Result<Arc<Users>, String> {
    let (users, mut follower) = (Arc::new(Users::default()), Follower::new(vec![path.to_owned()]));
    follower.skip_current();
    load(path, &users, &limited).map_err(|error| error.to_string())?;
    follower.start("users", &users, Reload { path: path.to_owned(), limited })?;
    Ok(users)
}

struct Reload {
    path: PathBuf,
    /// The names under `[user-limits]`.
    limited: Vec<String>,
}

impl Followed for Reload {
    type Target = Users;

    fn load(&mut self, users: &Users, cause: Cause) -> bool {
        let loaded = load(&self.path, users, &self.limited);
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

fn load(path: &Path, users: &Users, limited: &[String]) -> Result<(), UserFileError> {
    let file = UserFile::read(path).inspect_err(|_| counters::set_stale(true))?;
    users.replace(&file);
    counters::set_stale(false);
    tracing::info!("loaded {} users from {}", file.users.len(), path.display());
    for name in limited.iter().filter(|name| !file.users.contains_key(*name)) {
        tracing::warn!("[user-limits.{name}] has no effect: {} has no such user", path.display());
    }
    Ok(())
}
