//! Why a command failed: its exit code, and its message as text or JSON.

use std::{error::Error as _, io, path::PathBuf};

use raft_kv_backup::{Cause, Span, Stopped, stored::Unreadable};
use raft_kv_client::{ClusterOperation, Error, PluginErrorKind, scripting::code_of};
use raft_kv_text::escape;
use serde_json::{Value, json};

use crate::text;

pub type Result<T = (), E = Failure> = std::result::Result<T, E>;

/// Why a command did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("the key {0} does not exist")]
    NoSuchKey(String),
    /// A key command named a missing keyspace. Scripts must not mistake this for a missing key.
    #[error("{0}")]
    NoKeyspace(String),
    /// The same for a command on objects that names no key.
    #[error("{0}")]
    NoKeyspaceToList(String),
    #[error("{0}")]
    NoSuchBackup(String),
    #[error("{0}")]
    NoSuchRun(String),
    #[error("the run has not ended yet")]
    RunGoesOn,
    #[error("the run has not ended, and is held: {0}")]
    RunHeld(String),
    #[error("the run has ended as {0}")]
    RunNotDone(String),
    #[error("{0}")]
    BackupTooOld(String),
    #[error("{0}")]
    BadSnapshot(String),
    /// The snapshot of an import could not be fetched.
    #[error("{0}")]
    Source(String),
    /// The same, for a reason that does not pass by itself.
    #[error("{0}")]
    SourceSetup(String),
    #[error(
        "the import stopped: {0}. The keyspace serves nothing while an import is unfinished: run the \
         command again to continue, or `import --abort`"
    )]
    Unfinished(Error),
    #[error("there is no shard {0}")]
    NoSuchShard(String),
    #[error("there is no plugin {0}")]
    NoSuchPlugin(String),
    #[error("there is no user {0} in {path}", path = .1.display())]
    NoSuchUser(String, PathBuf),
    /// A revocation is stored, but a node may not enforce it yet.
    #[error("{0}")]
    Unconfirmed(String),
    #[error("shard {0} would refuse the activation: {1}")]
    WouldBeRefused(String, String),
    #[error(
        "nothing was changed, because the switch may break something; --allow-breaking goes on"
    )]
    WouldBreak,
    #[error("{0}")]
    BadUsage(String),
    #[error("the condition `{condition}` does not hold ({found}); nothing was changed")]
    ConditionFailed { condition: String, found: String },
    #[error("the call at position {position} (`{line}`) failed: {}", .cause.message())]
    InCall { position: usize, line: String, cause: Box<Failure> },
    /// A call's answer does not match its `--expect` or `--expect-exact`.
    #[error("{0}")]
    Unexpected(String),
    #[error(
        "operation {} ({}) is still running ({}); check it with \
         `raft-kv-client operation show {}`",
        .0.id, .0.description, text::cluster::current_step(.0), .0.id
    )]
    StillRunning(Box<ClusterOperation>),
    /// The keyspace runs another plugin. The message has advice for the specific command.
    #[error("{0}")]
    OtherPlugin(String),
    #[error(
        "the lock {0:?} was lost, so the command was stopped: check the cluster with \
         `raft-kv-client status`, or give a longer --ttl"
    )]
    LockLost(String),
    #[error(
        "the lock {}, and processes of the command may still run ({survivors}): stop them yourself",
        if *.was_lost { "was lost" } else { "ends with its TTL" }
    )]
    NotStopped { was_lost: bool, survivors: String },
    #[error("cannot run {}", .0.display())]
    CannotRun(PathBuf, #[source] io::Error),
    /// The program passes the code on, without a message.
    #[error("the command exited with {0}")]
    CommandExited(u8),
    #[error(transparent)]
    Client(#[from] Error),
    #[error(transparent)]
    Backup(raft_kv_backup::Error),
    /// `file` is named if its content is at fault.
    #[error("{}{stopped}", .file.as_ref().map(|file| format!("{file}: ")).unwrap_or_default())]
    Import { stopped: Box<Stopped>, file: Option<String> },
    #[error("cannot use a temporary file: set TMPDIR to a folder with more room")]
    TemporaryFile(#[source] io::Error),
    /// The error names the file or the folder.
    #[error("{0}")]
    Records(io::Error),
    #[error("cannot write to stdout")]
    Output(#[from] io::Error),
    #[error("cannot write to stdout, so the output is incomplete")]
    Cut(#[source] io::Error),
}

/// The exit codes of failures. Scripts rely on the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    NotFound = 1,
    BadUsage = 2,
    NotServed = 3,
    Refused = 4,
    Denied = 5,
    /// 126 and 127 follow the shell's convention, for the command that `lock` runs.
    CannotRun = 126,
    NoSuchProgram = 127,
}

impl Failure {
    pub fn exit(&self) -> Exit {
        self.class().0
    }

    /// The exit code, and the code in JSON: HTTP's, where HTTP has the same error.
    fn class(&self) -> (Exit, &'static str) {
        match self {
            Self::NoSuchKey(_)
            | Self::NoSuchBackup(_)
            | Self::NoSuchRun(_)
            | Self::NoSuchShard(_)
            | Self::NoSuchPlugin(_)
            | Self::NoSuchUser(..) => (Exit::NotFound, "not_found"),
            Self::NoKeyspace(_) => (Exit::NotServed, "unknown_keyspace"),
            Self::NoKeyspaceToList(_) => (Exit::NotFound, "unknown_keyspace"),
            Self::BadUsage(_) => (Exit::BadUsage, "invalid_argument"),
            Self::WouldBeRefused(..) | Self::WouldBreak => (Exit::Refused, "activation_refused"),
            Self::InCall { cause, .. } => cause.class(),
            Self::ConditionFailed { .. } | Self::Unexpected(_) => {
                (Exit::Refused, "condition_failed")
            }
            Self::BackupTooOld(_) => (Exit::Refused, "backup_too_old"),
            Self::BadSnapshot(_) => (Exit::Refused, "snapshot_refused"),
            Self::Source(_) | Self::SourceSetup(_) => (Exit::NotServed, "source_failed"),
            Self::RunNotDone(_) => (Exit::Refused, "run_not_done"),
            Self::StillRunning(_) | Self::RunGoesOn | Self::RunHeld(_) => {
                (Exit::NotServed, "still_running")
            }
            Self::Output(_) | Self::Cut(_) => (Exit::NotServed, "output_failed"),
            Self::TemporaryFile(_) | Self::Records(_) => (Exit::NotServed, "file_failed"),
            Self::Unconfirmed(_) => (Exit::NotServed, "unconfirmed"),
            Self::OtherPlugin(_) => (Exit::NotServed, "other_plugin"),
            Self::NotStopped { was_lost: false, .. } => (Exit::NotServed, "still_running"),
            Self::LockLost(_) | Self::NotStopped { .. } => (Exit::NotServed, "lock_lost"),
            Self::CannotRun(_, error) if error.kind() == io::ErrorKind::NotFound => {
                (Exit::NoSuchProgram, "command_failed")
            }
            Self::CannotRun(..) | Self::CommandExited(_) => (Exit::CannotRun, "command_failed"),
            Self::Client(error) | Self::Unfinished(error) => class_of(error),
            Self::Backup(error) => class_of_backup(error),
            Self::Import { stopped, .. } => match &stopped.cause {
                Cause::Cluster(Error::Plugin { .. }) => (Exit::BadUsage, "invalid_argument"),
                Cause::Cluster(error) => class_of(error),
                _ => (Exit::BadUsage, "invalid_argument"),
            },
        }
    }

    /// Whether the reader closed stdout.
    pub fn is_broken_pipe(&self) -> bool {
        matches!(self, Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe)
    }

    /// The message, with its root cause if there is one.
    pub fn message(&self) -> String {
        if let Self::Client(Error::OtherPlugin { .. }) = self {
            return format!(
                "{self} (on the command line: `raft-kv-client call KEY COMMAND`, `object call` or `transact`)"
            );
        }
        if let Self::Client(error) = self
            && let Some(refusal) = error.object_error()
        {
            return format!("{} ({})", refusal.message, refusal.name);
        }
        let mut cause = self.source();
        while let Some(deeper) = cause.and_then(|cause| cause.source()) {
            cause = Some(deeper);
        }
        match cause {
            Some(cause) => format!("{self} ({cause})"),
            None => self.to_string(),
        }
    }

    /// The failure for people. It is one line, unless it is about an input, which it may quote.
    pub fn text(&self) -> String {
        match self {
            Self::BadUsage(_) => format!("error: {}", self.message().replace('\n', "\n  ")),
            _ => format!("error: {}", escape(&self.message())),
        }
    }

    /// The failure in the shape of HTTP's errors.
    pub fn json(&self) -> Value {
        if let Self::InCall { position, cause, .. } = self {
            let mut json = cause.json();
            json["error"]["call"] = (*position).into();
            return json;
        }
        let mut error = json!({ "code": self.class().1, "message": self.message() });
        if let Self::Client(cause) = self
            && let Some(code) = cause.plugin_code()
        {
            error["plugin_code"] = code.into();
            if let Some(refusal) = cause.object_error() {
                error["code"] = "object_error".into();
                error["name"] = refusal.name.into();
                error["message"] = refusal.message.into();
            }
        }
        if let Self::Import { stopped, .. } = self {
            let spans = |spans: &[Span]| spans.iter().map(Span::to_string).collect::<Value>();
            error["keys"] = stopped.keys.to_string().into();
            error["imported"] = spans(&stopped.written);
            error["perhaps_imported"] = spans(&stopped.unknown);
        }
        json!({ "error": error })
    }
}

impl From<Unreadable> for Failure {
    fn from(cause: Unreadable) -> Self {
        Self::OtherPlugin(format!(
            "{cause}: choose another time from `history list`, or copy a moment with `restore \
             --from-keyspace`, and see `plugin rows`"
        ))
    }
}

impl From<raft_kv_backup::Error> for Failure {
    fn from(error: raft_kv_backup::Error) -> Self {
        match error {
            raft_kv_backup::Error::Cluster(error) => Self::Client(error),
            error => Self::Backup(error),
        }
    }
}

fn class_of_backup(error: &raft_kv_backup::Error) -> (Exit, &'static str) {
    use raft_kv_backup::Error::{
        Cluster, Damaged, Differs, File, FolderNotEmpty, InKeyspace, Invalid, NotPruned,
    };
    match error {
        InKeyspace { cause, .. } | NotPruned { cause, .. } => class_of_backup(cause),
        Cluster(error) => class_of(error),
        FolderNotEmpty(_) | Invalid(_) => (Exit::BadUsage, "invalid_argument"),
        File { source, .. } if source.kind() == io::ErrorKind::NotFound => {
            (Exit::NotFound, "not_found")
        }
        File { .. } => (Exit::NotServed, "file_failed"),
        Damaged { .. } => (Exit::Refused, "backup_damaged"),
        Differs { .. } => (Exit::Refused, "backup_differs"),
        _ => (Exit::NotServed, "conflict"),
    }
}

fn class_of(error: &Error) -> (Exit, &'static str) {
    let exit = match error {
        Error::NotFound { .. } => Exit::NotFound,
        Error::InvalidEndpoint { .. } | Error::InvalidArgument { .. } => Exit::BadUsage,
        Error::Unauthenticated { .. } | Error::PermissionDenied { .. } => Exit::Denied,
        // A trap or an exceeded limit is a fault of the plugin, not its decision.
        Error::Plugin { kind: PluginErrorKind::Failed, .. }
        | Error::VersionMismatch { .. }
        | Error::LockHeld { .. } => Exit::Refused,
        _ => Exit::NotServed,
    };
    (exit, code_of(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugin_that_refuses_is_told_from_one_that_crashes() {
        let failure = |kind| Failure::from(Error::Plugin { kind, code: 7, message: "no".into() });
        let refused = failure(PluginErrorKind::Failed);
        assert_eq!(refused.exit(), Exit::Refused);
        assert_eq!(refused.json()["error"]["plugin_code"], 7);
        let crashed = failure(PluginErrorKind::Panic);
        assert_eq!(crashed.exit(), Exit::NotServed);
        assert_eq!(crashed.json()["error"].get("plugin_code"), None);
    }

    #[test]
    fn a_version_mismatch_has_the_plugins_code_as_over_http() {
        let failure = Failure::from(Error::VersionMismatch { message: "no".into() });
        assert_eq!(failure.json()["error"]["plugin_code"], 1);
    }

    #[test]
    fn codes_and_exit_codes_are_those_of_the_page_on_errors() {
        let page = include_str!("../../../docs/errors.md");
        let message = String::new;
        for (error, code) in [
            (Error::OtherPlugin { message: message() }, "other_plugin"),
            (Error::AnswerNotKept { message: message() }, "answer_not_kept"),
            (Error::Unsupported { message: message() }, "unknown_path"),
            (Error::Internal { message: message() }, "internal"),
            (Error::VersionMismatch { message: message() }, "version_mismatch"),
            (Error::Unauthenticated { message: message() }, "unauthenticated"),
            (Error::PermissionDenied { message: message() }, "permission_denied"),
            (Error::Conflict { message: message() }, "conflict"),
            (Error::NotFound { message: message() }, "not_found"),
        ] {
            let (exit, given) = class_of(&error);
            assert_eq!(given, code);
            let row = page.lines().find(|line| line.starts_with(&format!("| `{code}` |"))).unwrap();
            assert!(row.contains(&format!("| {} |", exit as u8)), "{row}");
        }
    }
}
