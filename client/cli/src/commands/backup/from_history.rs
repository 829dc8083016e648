//! `restore --before` without a backup's folder.

use std::path::Path;

use raft_kv_backup::{FromHistory, Options};
use raft_kv_client::{Before, RaftKVClient};

use super::{
    Summary, placed,
    replace::{default_folder, paused, with_saved},
    with_moment,
};
use crate::{Failure, Remote, Result, args::Restore};

pub(super) async fn restore(
    remote: &Remote,
    client: &RaftKVClient,
    (restore, before): (&Restore, Before),
    options: &Options,
) -> Result<Summary> {
    let past = FromHistory::new(before, restore.work_dir.as_deref().unwrap_or(Path::new(".")));
    let past = match &restore.from_keyspace {
        Some(name) if remote.keyspace.is_some() => past.keyspace(name),
        None if restore.replace => past,
        Some(name) => {
            return Err(Failure::BadUsage(format!(
                "name the keyspace that gets the state of {name} with --keyspace COPY: \
                 RAFT_KV_KEYSPACE counts here only if it is {name} too"
            )));
        }
        None => {
            let message = "a restore from history needs --replace to put this keyspace back, or \
                           --keyspace COPY with --from-keyspace NAME for a copy; to restore a \
                           backup, name its folder";
            return Err(Failure::BadUsage(message.to_owned()));
        }
    };
    let name = match &remote.keyspace {
        Some(name) => name.clone(),
        None => client.current_keyspace().await?.name,
    };
    restore_into(remote, (client, &name), (restore, past), options).await
}

/// Restores a moment into the keyspace of this name, which is the client's or the moment's own.
pub(super) async fn restore_into(
    remote: &Remote,
    (client, name): (&RaftKVClient, &str),
    (restore, past): (&Restore, FromHistory),
    options: &Options,
) -> Result<Summary> {
    let (manifest, saved) = if restore.replace {
        let save_to = restore.save_to.clone().unwrap_or_else(|| default_folder(name));
        let replaced = past.replace(client, &save_to, options).await?;
        (replaced.manifest, replaced.saved)
    } else {
        (past.restore(client, options).await?, None)
    };
    let summary = with_moment(placed(remote, &manifest, "is restored"), &manifest);
    Ok(paused(remote, with_saved(remote, summary, name, saved), name))
}
