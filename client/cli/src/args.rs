//! The commands and their options. Doc comments here are the text of `--help` and the man pages.

mod backup;
mod begin;
mod certs;
mod cluster;
mod history;
mod keyspace;
mod lock;
mod log_level;
mod object;
mod outbox;
mod plugin;
mod timer;
mod user;
mod watch;
mod workflow;

use std::{
    ffi::OsString,
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::PathBuf,
    time::Duration,
};

use clap::{
    CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum, error::ErrorKind,
    parser::ValueSource,
};
use raft_kv_client::{
    CredentialFlags, duration,
    scripting::{client_program, with_json_flags},
    variables,
};
use raft_kv_proto::keyspace::check_keyspace_name;

use crate::Failure;

pub use backup::{
    Access, BackupCommand, CreateBackup, EtcdAccess, Export, FollowBackup, Import, Rate, Restore,
};
pub use certs::{Certs, CertsCommand, Lifetime};
pub use cluster::{
    BalancerCommand, ClusterCommand, NodeCommand, OperationCommand, Replica, ShardChange,
    ShardCommand,
};
pub use history::{Changes, HistoryCommand};
pub use keyspace::{Config, CreateKeyspace, KeyspaceCommand, Quotas};
pub use lock::Lock;
pub use log_level::LogLevel;
pub use object::{Method, ObjectCommand, RestoreObjects};
pub use outbox::OutboxCommand;
pub use plugin::{Activate, Call, Checks, Logs, PluginCommand, RollBack, Rows};
pub use timer::TimerCommand;
pub use user::{
    AddUser, AuthCommand, ImportUsers, Revoke, Rights, Rotate, TokenLifetime, UserCommand, Users,
};
pub use watch::Watch;
pub use workflow::{Run, WorkflowCommand};

/// The name of the program, which differs from that of its package.
pub const PROGRAM: &str = "raft-kv-client";

/// Longer waits are cut to this, so that adding one to the present time cannot overflow.
const LONGEST_WAIT: Duration = Duration::from_secs(100 * 365 * 86_400);

const AFTER_HELP: &str = "\
Keys and values are arbitrary bytes. `get` prints the raw value and a newline; `scan`
escapes unprintable bytes. With --output json, each result, list item and error is one
JSON object on one line. Errors go to stderr, and say whether they are `retryable`.

A DURATION is a whole number with ms, s, m, h or d, such as 30s. BYTES is a whole
number, alone or with a unit, such as 64MiB.

Commands that change keyspaces, shards, nodes or plugins start an operation and wait for
it. After --timeout the operation keeps running; check it with `operation show ID`.

Exit codes:
  0  success
  1  the key, keyspace, shard, node, operation, plugin or user does not exist
  2  bad usage
  3  the cluster could not serve the request, or not in time; or a key's keyspace is missing
  4  a condition did not hold, or the plugin refused the command
  5  the credentials are not valid, or the user lacks a role";

const AFTER_ATOMIC_HELP: &str = "\
Each line is a condition or an operation; spaces separate its words:
  if KEY version N              the key has this version
  if KEY exists                 the key exists
  if KEY absent                 the key does not exist
  put KEY VALUE [ttl DURATION]  set a key, optionally with a TTL such as 30s
  put KEY VALUE keep-ttl        set a key, and keep its TTL
  get KEY                       read a key
  delete KEY                    delete a key
  increment KEY [N]             add N (default: 1) to a counter
  increment KEY N ttl DURATION  the same; a new counter gets this TTL

Keys and values use the escapes of `scan`: \\t, \\n, \\r, \\\\ and \\xNN. Write \\x20 for a space
and \"\" for an empty value. Empty lines and lines that start with # are ignored.

All conditions are checked first. If one does not hold, nothing changes and the exit code
is 4. Operations take effect in order, and each prints one line.";

const AFTER_TRANSACT_HELP: &str = "\
Each line is a call:
  KEY METHOD [NAME=VALUE]...  a method of an object; for an added type, TYPE.METHOD
  KEY METHOD {JSON}           the same with one JSON object of arguments
  KEY --command TEXT          a command of any plugin: the rest of the line, as it is
  KEY --query TEXT            a query of any plugin

Write text with spaces as NAME=\"two words\". --command-hex and --query-hex take hexadecimal.
With --expect-exact ANSWER after KEY, a call fails unless its answer is ANSWER; write \"\" for
an empty one. With --expect PREFIX, it must begin with PREFIX. These and KEY use the escapes
of `atomic`. Empty lines and lines that start with `# ` are ignored.

Each call prints one line. If one fails, nothing changes, and the error names it.

Example:
  raft-kv-client --keyspace bank transact 'ada withdraw sum=5' 'bob deposit sum=5'";

/// Read, write and administer a RaftKV cluster.
#[derive(Debug, Parser)]
#[command(name = PROGRAM, version = raft_kv_version::version!(), after_help = AFTER_HELP)]
pub struct Args {
    /// Nodes to connect to, separated by commas.
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "URL,URL",
        env = variables::unless_empty("RAFT_KV_ENDPOINTS"),
        default_value = "http://127.0.0.1:5001"
    )]
    pub endpoints: String,

    /// The keyspace to work on (default: the user's home keyspace, else `default`).
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "NAME",
        env = variables::unless_empty(variables::KEYSPACE)
    )]
    pub keyspace: Option<String>,

    /// Format of results and errors.
    #[arg(long, global = true, help_heading = "Global options", value_enum, default_value_t)]
    pub output: Output,

    /// How long to wait (default: 10s for a request, 10m for an operation).
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "DURATION",
        value_parser = wait
    )]
    pub timeout: Option<Duration>,

    /// Connect only to the addresses in --endpoints, never to other nodes: for tunnels, proxies and NAT.
    #[arg(long, global = true, help_heading = "Global options")]
    pub no_direct: bool,

    #[command(flatten, next_help_heading = "Global options")]
    pub credentials: CredentialFlags,

    /// The beginning of the commands that are printed for pasting.
    #[arg(skip)]
    pub program: String,

    #[command(subcommand)]
    pub command: Command,
}

impl Args {
    /// Reads the arguments and the environment.
    pub fn read(arguments: &[OsString]) -> Result<Self, clap::Error> {
        // In `put KEY --json` and `call KEY -o`, the last word is data.
        let mut command = Self::command();
        let matches = command.clone().try_get_matches_from(arguments).or_else(|_| {
            command = with_json_flags(Self::command());
            command.clone().try_get_matches_from(arguments)
        })?;
        let mut args = Self::from_arg_matches(&matches)?;
        if args.keyspace.as_deref().is_some_and(|name| args.command.ignores_keyspace_variable(name))
        {
            let command = command.mut_arg("keyspace", |option| option.env(None));
            args = Self::from_arg_matches(&command.try_get_matches_from(arguments)?)?;
        }
        // A conditional default does not pass between a command and its subcommands.
        if matches!(matches.try_get_one("json"), Ok(Some(&true))) {
            args.output = Output::Json;
        }
        let invalid = |error| clap::Error::raw(ErrorKind::InvalidValue, format!("{error}\n"));
        if let Some(Err(error)) = args.keyspace.as_deref().map(check_keyspace_name) {
            let is_variable = matches.value_source("keyspace") == Some(ValueSource::EnvVariable);
            let source = if is_variable { variables::KEYSPACE } else { "--keyspace" };
            return Err(invalid(format!("{source} {error}")));
        }
        args.credentials.prefer_flags(&matches);
        args.program = client_program(&matches);
        if !args.command.is_offline() {
            variables::check_client(&matches).map_err(invalid)?;
        }
        Ok(args)
    }
}

impl Command {
    /// The variable must not change which roles are granted or where a backup goes, nor conflict with a flag.
    fn ignores_keyspace_variable(&self, name: &str) -> bool {
        let is_of_another = |restore: &Restore| {
            restore.from_keyspace.as_deref().is_some_and(|source| source != name)
        };
        self.is_offline()
            || matches!(self, Self::User(_) | Self::History(HistoryCommand::Purge { .. }))
            || matches!(
                self,
                Self::Backup(
                    BackupCommand::Create(CreateBackup { all_keyspaces: true, .. })
                        | BackupCommand::Compare { .. }
                )
            )
            || matches!(self, Self::Restore(restore) if restore.dir.is_some() || is_of_another(restore))
    }

    /// Whether it is about the objects of a whole keyspace. This overrides [`Self::is_on_keys`].
    pub fn lists_objects(&self) -> bool {
        matches!(
            self,
            Self::Object(ObjectCommand::List { .. } | ObjectCommand::Methods)
                | Self::Workflow(WorkflowCommand::List { .. })
        )
    }

    /// Whether it works on keys, so that scripts take the exit code 1 for a missing key.
    pub fn is_on_keys(&self) -> bool {
        matches!(
            self,
            Self::Put { .. }
                | Self::Get { .. }
                | Self::Delete { .. }
                | Self::Increment { .. }
                | Self::GetMany(_)
                | Self::Atomic { .. }
                | Self::Transact { .. }
                | Self::Scan { .. }
                | Self::Watch(_)
                | Self::Call(_)
                | Self::Object(_)
                | Self::Workflow(_)
        )
    }

    /// Whether it uses neither endpoints nor credentials.
    pub fn is_offline(&self) -> bool {
        matches!(self, Self::Certs(_) | Self::Completions { .. } | Self::Man(_))
            || matches!(self, Self::User(users) if users.file().is_some())
    }
}

/// Text for people, or JSON for programs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    #[default]
    Text,
    Json,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set a key.
    #[command(alias = "set")]
    Put {
        #[command(flatten)]
        key: Key,
        /// The value; `-` reads it from stdin.
        #[arg(allow_hyphen_values = true)]
        value: OsString,
        /// Take the value `-` literally instead of reading stdin.
        #[arg(long)]
        literal: bool,
        /// Expire the key after this time, such as 30s.
        #[arg(long, value_name = "DURATION", value_parser = ttl)]
        ttl: Option<Duration>,
        /// Keep the key's TTL instead of removing it.
        #[arg(long, conflicts_with = "ttl")]
        keep_ttl: bool,
        /// Write only if the key has this version; 0 means that it must not exist.
        #[arg(long, alias = "expected-version", value_name = "N")]
        if_version: Option<u64>,
        /// Write only if the key does not exist.
        #[arg(long, conflicts_with = "if_version")]
        if_absent: bool,
    },
    /// Print the value of a key.
    Get {
        #[command(flatten)]
        key: Key,
        /// Allow a stale read, which works without a leader.
        #[arg(long)]
        stale: bool,
    },
    /// Print keys and their values as they all were at one moment.
    ///
    /// Each line has a key, a tab and a value, escaped as by `scan`. A key that does not exist is
    /// alone on its line.
    GetMany(Keys),
    /// Delete a key, or all keys with a prefix.
    #[command(alias = "del")]
    Delete {
        #[command(flatten)]
        key: Key,
        /// Delete only if the key has this version.
        #[arg(long, value_name = "N")]
        if_version: Option<u64>,
        #[command(flatten)]
        by_prefix: ByPrefix,
    },
    /// Add to a counter and print the result; a missing key counts as 0.
    #[command(alias = "incr")]
    Increment {
        #[command(flatten)]
        key: Key,
        /// The amount to add; it may be negative.
        #[arg(long, value_name = "N", default_value_t = 1, allow_negative_numbers = true)]
        by: i64,
        /// If this creates the counter, expire it after this time, such as 1m.
        #[arg(long, value_name = "DURATION", value_parser = ttl)]
        ttl: Option<Duration>,
    },
    /// Run an atomic batch of conditions and operations on any keys.
    #[command(after_help = AFTER_ATOMIC_HELP)]
    Atomic {
        /// One condition or operation per argument (default: read lines from stdin).
        lines: Vec<String>,
    },
    /// Run methods of objects, or commands of any plugin, together or not at all.
    #[command(after_help = AFTER_TRANSACT_HELP)]
    Transact {
        /// One call per argument (default: read lines from stdin).
        calls: Vec<String>,
    },
    /// Print the keys with a prefix and their values, ordered by key.
    Scan {
        #[command(flatten)]
        prefix: Prefix,
        /// Print at most N pairs.
        #[arg(long, value_name = "N")]
        limit: Option<u64>,
        /// Allow stale reads, which work without a leader.
        #[arg(long)]
        stale: bool,
    },
    /// Print the changes of a key or a prefix, or a plugin's events, as they happen.
    ///
    /// Each line has a kind, a key and a value, separated by tabs and escaped as by `scan`. If a
    /// node fails, the watch continues on another, and neither loses nor repeats an event.
    Watch(Watch),
    /// Run a command while holding a lock, and exit with its exit code.
    ///
    /// The lock is in the keyspace `locks` unless another is selected. The command gets the fencing
    /// token in RAFT_KV_FENCING_TOKEN. If the lock is lost, the command is stopped and the exit
    /// code is 3.
    Lock(Lock),
    /// Send a command or query to the plugin of a key's shard, and print the response.
    Call(Call),
    /// Call, list and show the objects of a keyspace.
    #[command(subcommand)]
    Object(ObjectCommand),
    /// List, retry and drop a keyspace's failing timers.
    #[command(subcommand)]
    Timer(TimerCommand),
    /// List, retry and drop a keyspace's waiting messages and dead letters.
    #[command(subcommand)]
    Outbox(OutboxCommand),
    /// List, show, await and cancel a keyspace's workflow runs.
    #[command(subcommand)]
    Workflow(WorkflowCommand),
    /// Show the cluster's nodes, shards and recent operations.
    Status {
        /// Show one node's own view instead; this works without a quorum.
        #[arg(long)]
        node: bool,
    },
    /// Show live rates and latencies of nodes and shards.
    ///
    /// On a terminal, the screen is redrawn until Ctrl-C. In a pipe or with --output json, one
    /// frame is printed after one interval.
    Top(Top),
    /// Show or change the log levels of each node in --endpoints.
    LogLevel(LogLevel),
    /// List, create, configure, limit and delete keyspaces.
    #[command(subcommand)]
    Keyspace(KeyspaceCommand),
    /// List, create, split, merge, move and repair shards.
    #[command(subcommand)]
    Shard(ShardCommand),
    /// List, add and remove nodes.
    #[command(subcommand)]
    Node(NodeCommand),
    /// List, upload, activate and roll back plugins; show their logs and rows.
    #[command(subcommand)]
    Plugin(PluginCommand),
    /// List, inspect, begin and cancel cluster operations.
    #[command(subcommand)]
    Operation(OperationCommand),
    /// Turn automatic rebalancing of replicas and leaders on or off.
    #[command(subcommand)]
    Balancer(BalancerCommand),
    /// Show, hold or raise the feature level, during an upgrade.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Manage users: their tokens, certificate names and roles.
    User(Users),
    /// Require authentication, and check that revocations have reached every node.
    #[command(subcommand)]
    Auth(AuthCommand),
    /// Show the user that a node takes you for, and its roles.
    Whoami,
    /// List, compare, mark or erase the earlier states of keyspaces that the nodes keep.
    #[command(subcommand)]
    History(HistoryCommand),
    /// Create, list, verify and compare backups.
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Restore a backup or a moment of history into a new or empty keyspace, or with --replace over its data, or go on with an unfinished restore.
    Restore(Restore),
    /// Print keys, values and TTLs as JSON lines.
    Export(Export),
    /// Put the keys of a file (JSON, CSV, an export of etcd or Consul), or copy a whole etcd.
    ///
    /// A running etcd or its snapshot file goes into a new or empty keyspace with the plugin etcd,
    /// and keeps its revisions, history, leases and users.
    Import(Import),
    /// Create a certificate authority (CA), and certificates for nodes and clients.
    Certs(Certs),
    /// Print a completion script for a shell.
    Completions {
        /// The shell.
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Print a man page, or write all man pages to a directory.
    Man(Man),
}

impl Command {
    /// Whether its output is an export or a new token, which is lost unless all of it arrives.
    pub fn needs_whole_output(&self) -> bool {
        match self {
            Command::Export(_) | Command::Node(NodeCommand::Token { .. }) => true,
            Command::User(users) => {
                matches!(users.command, UserCommand::Add(_) | UserCommand::Rotate(_))
            }
            _ => false,
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct Top {
    /// The time between two frames.
    #[arg(long, value_name = "DURATION", value_parser = wait, default_value = "2s")]
    pub interval: Duration,
    /// Exit after N frames.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub frames: Option<u64>,
    /// Show only the N busiest shards.
    #[arg(long, value_name = "N")]
    pub limit: Option<usize>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Shell {
    Bash,
    Zsh,
    Fish,
}

#[derive(Debug, clap::Args)]
pub struct Man {
    /// The command whose page to print, such as `shard split` (default: the main page).
    pub command: Vec<String>,
    /// Write the pages of all commands to this directory.
    #[arg(long, value_name = "DIR", conflicts_with = "command")]
    pub dir: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub struct Key {
    /// The key.
    #[arg(allow_negative_numbers = true)]
    key: OsString,
    /// Read the key in hexadecimal.
    #[arg(long)]
    hex: bool,
}

impl Key {
    /// The bytes of the key.
    pub fn bytes(self) -> Result<Vec<u8>, Failure> {
        decode(self.key, self.hex)
    }
}

// Each option names the conflicts: clap waives `requires` if the required option is in conflict.
#[derive(Debug, clap::Args)]
pub struct ByPrefix {
    /// Delete all keys that begin with KEY, and print the command that brings them back from history.
    #[arg(long, conflicts_with_all = ["hex", "if_version"])]
    pub prefix: bool,
    /// With --prefix: print the keys, and delete nothing.
    #[arg(long, requires = "prefix", conflicts_with_all = ["hex", "if_version"])]
    pub dry_run: bool,
    /// Confirm that the empty prefix deletes all keys, and delete even if history cannot keep a moment first.
    #[arg(long, requires = "prefix", conflicts_with_all = ["hex", "if_version"])]
    pub force: bool,
}

#[derive(Debug, clap::Args)]
pub struct Keys {
    /// The keys.
    #[arg(required = true, allow_negative_numbers = true)]
    keys: Vec<OsString>,
    /// Read and print the keys in hexadecimal.
    #[arg(long)]
    pub hex: bool,
}

impl Keys {
    /// The bytes of each key.
    pub fn bytes(self) -> Result<Vec<Vec<u8>>, Failure> {
        self.keys.into_iter().map(|key| decode(key, self.hex)).collect()
    }
}

#[derive(Debug, clap::Args)]
pub struct Prefix {
    /// The prefix; "" matches all keys.
    #[arg(allow_negative_numbers = true)]
    prefix: OsString,
    /// Begin after this key, such as the last one of an earlier scan.
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    after: Option<OsString>,
    /// Read the prefix and --after, and print the keys in hexadecimal.
    #[arg(long)]
    pub hex: bool,
}

impl Prefix {
    /// The bytes of the prefix, and of the key to begin after, which are empty without one.
    pub fn bytes(self) -> Result<(Vec<u8>, Vec<u8>), Failure> {
        Ok((decode(self.prefix, self.hex)?, decode(self.after.unwrap_or_default(), self.hex)?))
    }
}

/// The bytes that an argument stands for.
fn decode(argument: OsString, hex: bool) -> Result<Vec<u8>, Failure> {
    if !hex {
        return Ok(argument.into_vec());
    }
    hex::decode(argument.as_bytes()).map_err(|_| {
        let shown = argument.to_string_lossy();
        Failure::BadUsage(format!(
            "{shown:?} is not hexadecimal: give two digits for each byte, without spaces"
        ))
    })
}

/// Reads a time to wait: a duration, or a bare number of seconds such as `10` or `0.5`.
fn wait(text: &str) -> Result<Duration, String> {
    let is_bare = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let wait = match text.parse::<f64>() {
        Ok(seconds) if is_bare => Duration::try_from_secs_f64(seconds).unwrap_or(LONGEST_WAIT),
        _ => duration::parse(text).map_err(|error| error.to_string())?,
    };
    above_zero(wait.min(LONGEST_WAIT))
}

/// Reads a TTL, which requires a unit.
pub fn ttl(text: &str) -> Result<Duration, String> {
    above_zero(duration::parse(text).map_err(|error| error.to_string())?)
}

fn above_zero(duration: Duration) -> Result<Duration, String> {
    match duration < Duration::from_millis(1) {
        true => Err("the duration must be at least 1ms, such as 30s".to_owned()),
        false => Ok(duration),
    }
}

#[cfg(test)]
mod tests;
