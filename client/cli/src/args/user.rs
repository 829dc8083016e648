//! The commands that edit the file of users.

use std::path::PathBuf;

use clap::Subcommand;
use raft_kv_client::variables::unless_empty;

#[derive(Debug, clap::Args)]
pub struct Users {
    /// The file of users.
    #[arg(long, global = true, value_name = "FILE", env = unless_empty("RAFT_KV_AUTH_FILE"))]
    pub auth_file: Option<PathBuf>,
    #[command(subcommand)]
    pub command: UserCommand,
}

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user and print its token, which cannot be shown again.
    ///
    /// A user with --certificate gets no token. The file is created if it does not exist.
    Add(Rights),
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
    /// Take roles or certificate names from a user.
    Revoke(Rights),
    /// Replace a user's tokens with a new one, and print it.
    Rotate {
        /// The user's name.
        name: String,
        /// Keep the old tokens valid until `rotate --finish`.
        #[arg(long)]
        keep_old: bool,
        /// Make no new token, and revoke all but the newest.
        #[arg(long, conflicts_with = "keep_old")]
        finish: bool,
    },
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
