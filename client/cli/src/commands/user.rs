//! `user`, `auth` and `whoami`. With a file, `user` edits that; without one, the cluster's replicated users.

mod auth;
mod file;
mod replicated;
mod rights;
mod shown;

pub(super) use self::auth::{auth, unconfirmed, whoami};
use self::replicated::replicated_user;
pub(super) use self::replicated::restored_users;
use super::note;
use crate::{
    Failure, Printer, Remote, Result,
    args::{AddUser, UserCommand, Users},
};

pub async fn user(remote: &Remote, printer: &mut Printer, users: Users) -> Result {
    let hints = match &users.command {
        UserCommand::Add(AddUser { rights, .. }) | UserCommand::Grant(rights) => {
            rights::hints(rights)
        }
        _ => Vec::new(),
    };
    match users.file().map(ToOwned::to_owned) {
        Some(path) => file::run(&path, users.command, printer)?,
        None => replicated_user(remote, printer, users.command).await?,
    }
    for hint in hints {
        note(&hint);
    }
    Ok(())
}

fn usage(message: impl ToString) -> Failure {
    Failure::BadUsage(message.to_string())
}
