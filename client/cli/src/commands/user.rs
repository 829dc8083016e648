//! `user`, `auth` and `whoami`. With a file, `user` edits that; without one, the cluster's replicated users.

mod auth;
mod file;
mod replicated;
mod rights;
mod shown;

use std::io::Write;

use super::{Session, note};
use crate::{
    Failure,
    args::{AddUser, UserCommand, Users},
};

impl<W: Write> Session<'_, W> {
    pub(super) async fn user(self, users: Users) -> Result<(), Failure> {
        let hints = match &users.command {
            UserCommand::Add(AddUser { rights, .. }) | UserCommand::Grant(rights) => {
                rights::hints(rights)
            }
            _ => Vec::new(),
        };
        match users.file().map(ToOwned::to_owned) {
            Some(path) => file::run(&path, users.command, self.output, self.out)?,
            None => self.replicated_user(users.command).await?,
        }
        for hint in hints {
            note(&hint);
        }
        Ok(())
    }
}

fn usage(message: impl ToString) -> Failure {
    Failure::BadUsage(message.to_string())
}
