//! `restore --users`: the users and the settings for authentication first, and only then the data.
//!
//! The caller may have no token, or one that the set's users replace. So the command works as an admin of its own,
//! whose token never leaves this process.

use std::{path::Path, time::SystemTime};

use chrono::{DateTime, Utc};
use raft_kv_backup::{self as backup, Options, SetRestore};
use raft_kv_client::{Error, NewToken, RaftKVClient, UserList, UserRights};

use super::{of_set, print_backups, schedule::until_signal};
use crate::{Failure, Printer, Remote, Result, commands::user::restored_users};

pub async fn restore_with_users(
    remote: &Remote,
    printer: &mut Printer,
    dir: &Path,
    with_data: bool,
    options: &Options,
) -> Result {
    let (client, mut users) = (remote.connect().await?, users_in(remote, dir, options).await?);
    let (settings, mut data) = (users.settings.unwrap_or_default(), None);
    // All checks come first, because restored users undo revocations.
    if with_data {
        let checked = data.insert(SetRestore::check(&client, dir, options).await?);
        if !settings.required {
            checked.check_protection(&client).await?;
        }
    }
    backup::confine_roles(&client, dir, &mut users, with_data, options).await?;
    let own = OwnAdmin::add(remote, &client).await?;
    let mut summaries = Vec::new();
    let restored: Result = until_signal(async {
        summaries.push(restored_users(printer, &backup::restore_users(&own.client, &users).await?));
        backup::restore_auth(&own.client, &settings).await?;
        if let Some(data) = data {
            summaries.splice(..0, of_set(remote, data.run(&own.client).await?));
        }
        Ok(())
    })
    .await;
    own.remove(printer).await;
    // Also after a failure or a signal: a second run would not name the tokens that this one has made valid.
    let printed = print_backups(printer, summaries);
    restored.and(printed)
}

async fn users_in(remote: &Remote, dir: &Path, options: &Options) -> Result<UserList> {
    let problem = match (&remote.keyspace, backup::read_users(dir, options).await?) {
        (None, Some(users)) => return Ok(users),
        (Some(_), _) => "--users restores a whole cluster: leave out --keyspace",
        (None, None) => {
            "this backup has no users: only --all-keyspaces includes the replicated ones"
        }
    };
    Err(Failure::BadUsage(problem.to_owned()))
}

/// An admin that lasts as long as the command.
struct OwnAdmin {
    name: String,
    client: RaftKVClient,
}

impl OwnAdmin {
    async fn add(remote: &Remote, caller: &RaftKVClient) -> Result<Self> {
        let (token, mut rights) = (NewToken::generate(), UserRights::new());
        rights.roles.admin = true;
        let name = DateTime::<Utc>::from(SystemTime::now())
            .format("restore-%Y%m%dT%H%M%S%.3fZ")
            .to_string();
        caller.admin().users().add(&name, rights, Some(&token)).await?;
        Ok(OwnAdmin { name, client: remote.builder().token(token.secret()).connect().await? })
    }

    async fn remove(self, printer: &Printer) {
        let name = &self.name;
        match self.client.admin().users().remove(name).await {
            // A retry is refused if the first attempt has removed the user.
            Ok(_) | Err(Error::Unauthenticated { .. }) => {}
            Err(error) => printer.progress.warn(&format!(
                "the restore's own user stays ({error}): run `raft-kv-client user remove {name}`"
            )),
        }
    }
}
