//! Names the role that a whole command needs. A node names only that of the first request that it refuses.

use raft_kv_backup::Cause;
use raft_kv_client::Error;
use raft_kv_users::Role;

use crate::{
    Failure,
    args::{Command, HistoryCommand},
};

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
            Command::History(HistoryCommand::List) => Need::Whole("history list", Role::Backup),
            Command::History(HistoryCommand::Mark) => Need::Whole("history mark", Role::Backup),
            Command::History(HistoryCommand::Changes(_)) => {
                Need::Whole("history changes", Role::Backup)
            }
            Command::Restore(_) => Need::Whole("restore", Role::Admin),
            Command::Plugin(crate::args::PluginCommand::Rows(_)) => {
                Need::Whole("plugin rows", Role::Backup)
            }
            Command::Delete { by_prefix, .. } if by_prefix.prefix && !by_prefix.dry_run => {
                Need::OnKeys("delete --prefix", Role::Write)
            }
            Command::Export(export) if export.before.is_some() => {
                Need::Whole("export --before", Role::Backup)
            }
            Command::Export(_) => Need::OnKeys("export", Role::Read),
            Command::Import(_) => Need::OnKeys("import", Role::Write),
            _ => Need::OfRequests,
        }
    }

    pub(super) fn explain(self, mut failure: Failure) -> Failure {
        match (self, refusal_in(&mut failure)) {
            (Need::Whole(command, role), Some(message)) => {
                *message = format!(
                    "{command} needs the role {role}, which this user lacks: an operator can add \
                     it with `raft-kv-client user grant NAME --{role}`"
                );
                if role == Role::Backup {
                    message.push_str(", or with --keyspace for one keyspace");
                }
            }
            (Need::OnKeys(command, role), Some(message)) => {
                *message = format!("{command} needs the role {role} on its keys, and {message}");
            }
            _ => {}
        }
        failure
    }
}

/// The message of a failure that a missing role caused.
fn refusal_in(failure: &mut Failure) -> Option<&mut String> {
    let error = match failure {
        Failure::Client(error) => error,
        Failure::Import { stopped, .. } => match &mut stopped.cause {
            Cause::Cluster(error) => error,
            _ => return None,
        },
        _ => return None,
    };
    match error {
        Error::PermissionDenied { message } => Some(message),
        _ => None,
    }
}
