//! Names the role that a whole command needs. A node names only that of the first request that it refuses.

use raft_kv_client::Error;
use raft_kv_users::Role;

use crate::{Failure, args::Command};

#[derive(Clone, Copy)]
pub(super) enum Need {
    /// The command needs no more than each of its requests.
    OfRequests,
    /// A role on the whole cluster.
    Whole(&'static str, Role),
    /// A role on the command's keys. The node's message says which key lacks it.
    OnKeys(&'static str, Role),
}

impl Need {
    pub(super) fn of(command: &Command) -> Self {
        match command {
            Command::Backup(_) => Need::Whole("backup", Role::Backup),
            Command::Restore(_) => Need::Whole("restore", Role::Admin),
            Command::Export(_) => Need::OnKeys("export", Role::Read),
            Command::Import(_) => Need::OnKeys("import", Role::Write),
            _ => Need::OfRequests,
        }
    }

    pub(super) fn explain(self, failure: Failure) -> Failure {
        let Failure::Client(Error::PermissionDenied { message }) = &failure else { return failure };
        let message = match self {
            Need::OfRequests => return failure,
            Need::Whole(command, role) => format!(
                "{command} needs the role {role}, which this user lacks: an operator can add it \
                 with `raft-kv-client user grant NAME --{role}`"
            ),
            Need::OnKeys(command, role) => {
                format!("{command} needs the role {role} on its keys, and {message}")
            }
        };
        Error::PermissionDenied { message }.into()
    }
}
