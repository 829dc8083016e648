//! The commands on users and authentication.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Subcommand;
use raft_kv_client::variables::unless_empty;

#[derive(Debug, clap::Args)]
pub struct Users {
    /// Edit this file instead of the cluster's replicated users.
    #[arg(long, global = true, value_name = "FILE", env = unless_empty("RAFT_KV_AUTH_FILE"))]
    pub auth_file: Option<PathBuf>,
    #[command(subcommand)]
    pub command: UserCommand,
}

impl Users {
    /// The file that the command acts on, if it does not act on the cluster.
    pub fn file(&self) -> Option<&Path> {
        self.auth_file.as_deref().filter(|_| !matches!(self.command, UserCommand::Import(_)))
    }
}

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user and print its token, which cannot be shown again.
    ///
    /// A user with --certificate gets no token. An --auth-file is created if it does not exist.
    Add(AddUser),
    /// Remove a user.
    Remove {
        /// The user's name.
        name: String,
    },
    /// List the users and their roles.
    List,
    /// Give a user more roles or certificate names.
    ///
    /// With --keyspace the roles hold in that keyspace alone. Without it, --read and --write hold in
    /// `default`, and the others in the whole cluster.
    Grant(Rights),
    /// Take roles, certificate names or one token from a user.
    Revoke(Revoke),
    /// Replace a user's tokens with a new one, and print it.
    Rotate(Rotate),
    /// Copy the users of a file into the cluster, with their tokens.
    Import(ImportUsers),
}

#[derive(Debug, clap::Args)]
pub struct AddUser {
    #[command(flatten)]
    pub rights: Rights,
    /// Let the token expire after this long, such as 90d (default: never).
    #[arg(long, value_name = "DURATION", value_parser = super::ttl, conflicts_with = "certificate")]
    pub expires: Option<Duration>,
}

#[derive(Debug, clap::Args)]
pub struct Revoke {
    #[command(flatten)]
    pub rights: Rights,
    /// Revoke the token that has this number in `user list`.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(conflicts_with_all = ["read", "write", "monitor", "backup", "admin", "home", "certificate"])]
    pub token_id: Option<u32>,
}

#[derive(Debug, clap::Args)]
pub struct Rotate {
    /// The user's name.
    pub name: String,
    /// Keep the old tokens valid until `rotate --finish`.
    #[arg(long)]
    pub keep_old: bool,
    /// Keep the old tokens valid for this long, such as 1h.
    #[arg(long, value_name = "DURATION", value_parser = super::ttl, conflicts_with = "keep_old")]
    pub overlap: Option<Duration>,
    /// Let the new token expire after this long, or `never` (default: the lifetime of the last one).
    #[arg(long, value_name = "DURATION", value_parser = lifetime)]
    pub expires: Option<TokenLifetime>,
    /// Make no new token, and revoke all but the newest.
    #[arg(long, conflicts_with_all = ["keep_old", "overlap", "expires"])]
    pub finish: bool,
}

/// None for a token that never expires.
#[derive(Clone, Copy, Debug)]
pub struct TokenLifetime(pub Option<Duration>);

fn lifetime(text: &str) -> Result<TokenLifetime, &'static str> {
    match super::ttl(text) {
        _ if text == "never" => Ok(TokenLifetime(None)),
        Ok(time) => Ok(TokenLifetime(Some(time))),
        Err(_) => Err("expected a duration, such as 90d, or never"),
    }
}

#[derive(Debug, clap::Args)]
pub struct ImportUsers {
    /// The file of users.
    pub file: PathBuf,
    /// Overwrite users that differ or were removed, which can bring revoked tokens back.
    #[arg(long)]
    pub replace: bool,
    /// Only show what would change.
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Show the settings, and exit with 3 unless every node enforces all changes of users and grants.
    Status,
    /// Require authentication on every node, with or without a file of users.
    On {
        /// Go on although a node cannot be reached; it stays open until it has caught up.
        #[arg(long)]
        force: bool,
    },
    /// Let nodes without a file of users serve anyone again.
    Off,
    /// Let a node refuse the cluster's users once its copy of them may be this old.
    MaxAge {
        /// At least 1s, or `off`. A cluster begins with 15m.
        #[arg(value_name = "DURATION", value_parser = max_age)]
        age: MaxAge,
    },
}

#[derive(Clone, Copy, Debug)]
pub struct MaxAge(pub Option<Duration>);

fn max_age(text: &str) -> Result<MaxAge, &'static str> {
    match super::ttl(text) {
        _ if text == "off" => Ok(MaxAge(None)),
        Ok(age) if age >= Duration::from_secs(1) => Ok(MaxAge(Some(age))),
        _ => Err("expected a duration of at least 1s, such as 5m, or off"),
    }
}

#[derive(Debug, clap::Args)]
pub struct Rights {
    /// The user's name.
    pub name: String,
    /// Read the keys with this prefix; '' for all keys. Can be repeated.
    #[arg(long, value_name = "PREFIX")]
    pub read: Vec<String>,
    /// Read and write the keys with this prefix; '' for all keys. Can be repeated.
    #[arg(long, value_name = "PREFIX")]
    pub write: Vec<String>,
    /// See the cluster's status and metrics.
    #[arg(long)]
    pub monitor: bool,
    /// Take backups, and so read all data; includes --monitor.
    #[arg(long)]
    pub backup: bool,
    /// Do everything; with --keyspace, use all its keys, back it up and activate plugins in it.
    #[arg(long)]
    pub admin: bool,
    #[arg(from_global)]
    pub keyspace: Option<String>,
    /// Send the user's requests that name no keyspace to this one.
    #[arg(long, value_name = "KEYSPACE")]
    pub home: Option<String>,
    /// Be recognised by a client certificate with this common name. Can be repeated.
    #[arg(long, value_name = "NAME")]
    pub certificate: Vec<String>,
}
