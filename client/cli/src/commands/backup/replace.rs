//! `restore --replace`.

use std::{path::PathBuf, time::UNIX_EPOCH};

use raft_kv_backup::{self as backup, Listed, Options, Replaced};
use raft_kv_client::RaftKVClient;
use raft_kv_text::escape;

use super::{Summary, ignored_variable, placed, utc};
use crate::{Failure, Remote, Result};

pub(super) async fn replace(
    remote: &Remote,
    client: &RaftKVClient,
    found: &Listed,
    save_to: Option<PathBuf>,
    options: &Options,
) -> Result<Summary> {
    if found.is_set {
        return Err(Failure::BadUsage(format!(
            "{} has a backup of each keyspace, and --replace restores one: name its sub-folder",
            found.path.display()
        )));
    }
    if let Some((named, keyspace)) = ignored_variable(remote, found) {
        return Err(Failure::BadUsage(format!(
            "the backup is of keyspace {keyspace}, and RAFT_KV_KEYSPACE is {named}: name the one to \
             replace with --keyspace"
        )));
    }
    let save_to = save_to.unwrap_or_else(|| {
        let keyspace = remote.keyspace.as_ref().or(found.keyspaces.first());
        default_folder(keyspace.map_or("", String::as_str))
    });
    let Replaced { manifest, saved, .. } =
        Box::pin(backup::replace(client, &found.path, &save_to, options)).await?;
    let name = manifest.destination(client);
    let summary = placed(remote, &manifest, "is restored");
    Ok(paused(remote, with_saved(remote, summary, name, saved), name))
}

/// Adds an empty line, and the way back if a state was saved.
pub(super) fn with_saved(
    remote: &Remote,
    summary: Summary,
    name: &str,
    saved: Option<PathBuf>,
) -> Summary {
    let (mut text, mut object) = summary;
    text.push('\n');
    if let Some(saved) = saved.map(|saved| saved.to_string_lossy().into_owned()) {
        text += &format!(
            "the state before is saved in {0}; to go back to it:\n  \
             {1} --keyspace {name} restore {0} --replace\n",
            escape(&saved),
            remote.program
        );
        object["saved"] = saved.into();
    }
    (text, object)
}

/// Adds how to end the pause of a restored keyspace.
pub(super) fn paused(remote: &Remote, (mut text, mut object): Summary, name: &str) -> Summary {
    text += &format!(
        "keyspace {name} serves, and is paused; to run its timers, workflows, messages and outside \
         calls:\n  {} keyspace resume {name}\n\
         TTLs and leases are not paused: those that have ended since the backup end again\n",
        remote.program
    );
    object["paused"] = true.into();
    (text, object)
}

/// A folder in the working directory. The name of a keyspace in a backup's outline may be anything.
pub(super) fn default_folder(keyspace: &str) -> PathBuf {
    let now = utc(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
    let keyspace = keyspace.replace(['/', '.', ':'], "");
    format!("{keyspace}.replaced-{}", now.replace(['-', ':'], "")).into()
}

/// Whether the client's keyspace is known to have an unfinished restore in place.
pub(super) async fn is_unfinished(client: &RaftKVClient) -> bool {
    let Ok(own) = client.current_keyspace().await else { return false };
    client.admin().keyspace(&own.name).await.is_ok_and(|keyspace| keyspace.replacing)
}
