//! `backup follow`, and `restore --before` from its folder.

use std::path::Path;

use raft_kv_backup::{Followed, Follower, FromHistory, Options, Recipients};
use raft_kv_client::{Before, RaftKVClient};

use super::{Summary, from_history::restore_into};
use crate::{
    Failure, Printer, Remote, Result,
    args::{FollowBackup, Restore},
};

/// Ends only with a failure.
pub(super) async fn follow(remote: &Remote, printer: &mut Printer, asked: FollowBackup) -> Result {
    let options = remote.transfer(&asked.rate).machine_credentials(asked.machine_credentials);
    let options = match &asked.recipients {
        Some(file) => options.recipients(Recipients::read(file)?),
        None => options,
    };
    let follower = asked.keep_for.into_iter().fold(Follower::new(asked.dir), Follower::keep_for);
    let client = remote.connect().await?;
    printer.progress.clear();
    Err(follower.run(&client, &options).await.into())
}

pub(super) async fn restore(
    remote: &Remote,
    client: &RaftKVClient,
    (restore, before, copy): (&Restore, Before, Followed),
    options: &Options,
) -> Result<Summary> {
    if restore.users || restore.only_users {
        let message =
            "a continuous backup has no users: restore them from a backup of all keyspaces";
        return Err(Failure::BadUsage(message.to_owned()));
    }
    let name = remote.keyspace.clone().unwrap_or_else(|| copy.keyspace().to_owned());
    let named = std::env::var("RAFT_KV_KEYSPACE").unwrap_or_default();
    if remote.keyspace.is_none() && !named.is_empty() && named != name {
        return Err(Failure::BadUsage(format!(
            "the copy is of keyspace {name}, and RAFT_KV_KEYSPACE is {named}: name the one to \
             restore into with --keyspace"
        )));
    }
    let past = FromHistory::new(before, restore.work_dir.as_deref().unwrap_or(Path::new(".")));
    restore_into(remote, (client, &name), (restore, past.followed(copy)), options).await
}
