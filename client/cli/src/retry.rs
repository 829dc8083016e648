//! Tells a script whether to run a failed command again.
//!
//! A new run is a new write, which no node recognises. So a write with an unknown outcome is not retryable.

use std::{cell::Cell, io::ErrorKind};

use raft_kv_backup::Cause;
use raft_kv_client::{
    ClientBuilder, ClusterOperation, Error, OperationState,
    scripting::{is_outcome_unknown, is_switch, is_transient},
};
use serde_json::Value;

use crate::{
    Failure,
    args::{
        AuthCommand, BalancerCommand, ClusterCommand, Command, HistoryCommand, KeyspaceCommand,
        NodeCommand, ObjectCommand, OperationCommand, OutboxCommand, PluginCommand, Rotate,
        ShardChange, ShardCommand, TimerCommand, UserCommand, WorkflowCommand,
    },
};

/// A command's effect on the cluster.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Effect {
    #[default]
    Reads,
    /// A second run continues the first, or changes nothing more.
    Repeatable,
    Writes,
}

/// The facts about a run that its failure does not carry.
#[derive(Default)]
pub struct Retry {
    /// A command may correct it, once it knows its calls.
    pub effect: Cell<Effect>,
    /// Selects the operations that the command may conflict with.
    rivals: Option<fn(&ClusterOperation) -> bool>,
    has_rival: Cell<bool>,
}

impl Retry {
    pub fn of(command: &Command) -> Self {
        Retry { effect: effect_of(command).into(), rivals: rivals_of(command), ..Retry::default() }
    }

    /// A conflict does not say whether it lasts. It may pass if such an operation is running.
    pub async fn look_for_rival(&self, builder: ClientBuilder) {
        if let Some(is_rival) = self.rivals
            && let Ok(client) = builder.connect().await
            && let Ok(cluster) = client.admin().cluster().await
        {
            let mut running =
                cluster.operations.iter().filter(|one| one.state == OperationState::Running);
            self.has_rival.set(running.any(is_rival));
        }
    }

    /// The failure's JSON with the advice.
    pub fn json(&self, failure: &Failure) -> Value {
        let (nature, effect) = (Nature::of(failure), self.effect.get());
        let is_unknown = nature.is_unknown && effect != Effect::Reads;
        let is_safe = !is_unknown || effect == Effect::Repeatable;
        let mut json = failure.json();
        json["error"]["retryable"] = (is_safe && (nature.may_pass || self.has_rival.get())).into();
        json["error"]["outcome_unknown"] = is_unknown.into();
        json
    }
}

#[derive(Default)]
struct Nature {
    may_pass: bool,
    is_unknown: bool,
}

impl Nature {
    fn of(failure: &Failure) -> Self {
        match failure {
            Failure::Client(error) | Failure::Unfinished(error) => Self::of_request(error),
            Failure::InCall { cause, .. } => Self::of(cause),
            Failure::Backup(error) => Self::of_backup(error),
            Failure::Import { stopped, .. } => Nature {
                may_pass: matches!(&stopped.cause, Cause::Cluster(error) if is_transient(error)),
                is_unknown: !stopped.unknown.is_empty(),
            },
            Failure::RunGoesOn | Failure::RunHeld(_) | Failure::Source(_) => {
                Nature { may_pass: true, is_unknown: false }
            }
            // A second `user rotate` would replace the token that the first has printed.
            Failure::Unconfirmed(_) => Nature { may_pass: true, is_unknown: true },
            Failure::StillRunning(_) | Failure::LockLost(_) | Failure::NotStopped { .. } => {
                Nature { may_pass: false, is_unknown: true }
            }
            _ => Nature::default(),
        }
    }

    fn of_request(error: &Error) -> Self {
        Nature { may_pass: is_transient(error), is_unknown: is_outcome_unknown(error) }
    }

    fn of_backup(error: &raft_kv_backup::Error) -> Self {
        use raft_kv_backup::Error::{Cluster, File, InKeyspace, NotOneMoment, NotPruned};
        match error {
            InKeyspace { cause, .. } | NotPruned { cause, .. } => Self::of_backup(cause),
            Cluster(error) => Self::of_request(error),
            NotOneMoment(_) => Nature { may_pass: true, is_unknown: false },
            // An outage of S3 has no kind of its own.
            File { source, .. } => Nature {
                may_pass: matches!(source.kind(), ErrorKind::Other | ErrorKind::TimedOut),
                is_unknown: false,
            },
            _ => Nature::default(),
        }
    }
}

fn rivals_of(command: &Command) -> Option<fn(&ClusterOperation) -> bool> {
    use PluginCommand::{Activate, Delete, Rollback};
    match command {
        Command::Plugin(Activate(_) | Rollback(_) | Delete { .. })
        | Command::Keyspace(KeyspaceCommand::Configure { .. }) => Some(is_switch),
        Command::Shard(_)
        | Command::Operation(OperationCommand::Begin(_))
        | Command::Node(NodeCommand::Remove { .. })
        | Command::Keyspace(KeyspaceCommand::Delete { .. }) => Some(|_| true),
        _ => None,
    }
}

/// A command that is not listed counts as a write.
fn effect_of(command: &Command) -> Effect {
    use {KeyspaceCommand as Keyspace, PluginCommand as Plugin, ShardCommand as Shard};
    match command {
        Command::Call(call) if call.query => Effect::Reads,
        Command::Delete { by_prefix, .. } if by_prefix.dry_run => Effect::Reads,
        Command::Delete { by_prefix, .. } if by_prefix.prefix => Effect::Repeatable,
        Command::Plugin(Plugin::Activate(switch)) if switch.checks.dry_run => Effect::Reads,
        Command::Plugin(Plugin::Rollback(switch)) if switch.checks.dry_run => Effect::Reads,
        Command::Object(ObjectCommand::Restore(asked)) if !asked.dry_run => Effect::Writes,
        Command::Object(ObjectCommand::Call(_) | ObjectCommand::Delete { .. })
        | Command::Workflow(WorkflowCommand::Cancel { .. }) => Effect::Writes,
        Command::Workflow(WorkflowCommand::Retry { .. }) => Effect::Repeatable,
        Command::User(users) => match users.command {
            UserCommand::List => Effect::Reads,
            UserCommand::Add(_) | UserCommand::Rotate(Rotate { finish: false, .. }) => {
                Effect::Writes
            }
            _ => Effect::Repeatable,
        },
        Command::Get { .. }
        | Command::Whoami
        | Command::Auth(AuthCommand::Status)
        | Command::GetMany(_)
        | Command::Scan { .. }
        | Command::Watch(_)
        | Command::Object(_)
        | Command::Workflow(_)
        | Command::Status { .. }
        | Command::Top(_)
        | Command::History(HistoryCommand::List | HistoryCommand::Changes(_))
        | Command::Backup(_)
        | Command::Export(_)
        | Command::Timer(TimerCommand::List(_))
        | Command::Outbox(OutboxCommand::List(_))
        | Command::Keyspace(Keyspace::List | Keyspace::Show { .. } | Keyspace::Grants { .. })
        | Command::Keyspace(Keyspace::LeaderZone { zone: None, clear: false, .. })
        | Command::Shard(Shard::List | Shard::Show { .. } | Shard::Locks)
        | Command::Shard(Shard::SetTime { dry_run: true, .. })
        | Command::Shard(Shard::Change(ShardChange::Rebuild { dry_run: true, .. }))
        | Command::Node(NodeCommand::List)
        | Command::Plugin(
            Plugin::List
            | Plugin::Status { .. }
            | Plugin::Logs(_)
            | Plugin::Faults(_)
            | Plugin::Record(_)
            | Plugin::Rows(_),
        )
        | Command::Operation(OperationCommand::List | OperationCommand::Show { .. })
        | Command::Balancer(BalancerCommand::Status)
        | Command::Cluster(ClusterCommand::Level) => Effect::Reads,
        Command::Lock(_)
        | Command::Auth(_)
        | Command::History(HistoryCommand::Mark | HistoryCommand::Purge { .. })
        | Command::Restore(_)
        | Command::Import(_)
        | Command::LogLevel(_)
        | Command::Balancer(_)
        | Command::Cluster(_)
        | Command::Keyspace(Keyspace::Quota { .. } | Keyspace::LeaderZone { .. })
        | Command::Keyspace(Keyspace::Grant(_) | Keyspace::Revoke(_) | Keyspace::Resume { .. })
        | Command::Shard(Shard::TransferLeader(_))
        | Command::Plugin(Plugin::Upload { .. }) => Effect::Repeatable,
        _ => Effect::Writes,
    }
}
