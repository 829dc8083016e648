//! The commands that manage keyspaces. Each names its keyspace itself, so that neither `--keyspace`
//! nor its variable can choose what is deleted.

use std::{ffi::OsString, path::PathBuf};

use clap::Subcommand;
use raft_kv_client::{EventMode, Grantee, size};
use raft_kv_proto::keyspace::MAX_KEYSPACE_SLOTS;

#[derive(Debug, Subcommand)]
pub enum KeyspaceCommand {
    /// List the keyspaces.
    List,
    /// Show the details of a keyspace.
    Show {
        /// The keyspace's name.
        name: String,
    },
    /// Create a keyspace, and wait until it serves.
    Create(CreateKeyspace),
    /// Delete a keyspace and its shards.
    Delete {
        /// The keyspace's name.
        name: String,
        /// Delete the keyspace even if it holds data. The data is lost.
        #[arg(long)]
        force: bool,
    },
    /// Change a keyspace's quotas, or the events that it keeps; a setting that is not given stays.
    #[command(mut_group("quotas", |group| group.required(true)))]
    Quota {
        /// The keyspace's name.
        name: String,
        #[command(flatten)]
        quotas: Quotas,
    },
    /// Let a restored keyspace run its timers, workflows, messages and outside calls again.
    Resume {
        /// The keyspace's name.
        name: String,
    },
    /// Show or set the zone that a keyspace prefers for its leaders.
    LeaderZone {
        /// The keyspace's name.
        name: String,
        /// The zone of at least one node.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        zone: Option<String>,
        /// Remove the preference.
        #[arg(long, conflicts_with = "zone")]
        clear: bool,
    },
    /// Let a keyspace send messages to another keyspace, or call an endpoint.
    Grant(KeyspaceGrant),
    /// Remove a grant; messages that need it wait in their outbox.
    Revoke(KeyspaceGrant),
    /// List the keyspaces and endpoints that a keyspace may send to.
    Grants {
        /// The keyspace's name.
        name: String,
    },
    /// Replace the configuration of a keyspace's plugin; the plugin, its version and its limits stay.
    #[command(mut_group("configuration", |group| group.required(true)))]
    Configure {
        /// The keyspace's name.
        name: String,
        #[command(flatten)]
        config: Config,
    },
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("destination").required(true))]
pub struct KeyspaceGrant {
    /// The sending keyspace.
    pub name: String,
    /// The receiving keyspace.
    #[arg(long, value_name = "KEYSPACE", group = "destination")]
    to: Option<String>,
    /// The name of an endpoint in the nodes' endpoints file.
    #[arg(long, value_name = "NAME", group = "destination")]
    endpoint: Option<String>,
}

impl KeyspaceGrant {
    pub fn grantee(&self) -> Grantee {
        let endpoint = self.endpoint.as_ref().map(Grantee::endpoint);
        let keyspace = self.to.as_ref().map(Grantee::keyspace);
        keyspace.or(endpoint).expect("the command requires one of the options")
    }
}

#[derive(Debug, clap::Args)]
pub struct CreateKeyspace {
    /// The keyspace's name: up to 48 lower-case letters, digits, `-` and `_`.
    pub name: String,
    /// An uploaded plugin, or one that ships with the node: kv, lock, queue, ledger or etcd.
    #[arg(long, default_value = "kv", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub plugin: String,
    /// The plugin's version (default: the highest).
    #[arg(long)]
    pub version: Option<String>,
    /// The number of slots, which never changes (default: the plugin's own number or 16, or
    /// --shards if that is more).
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_KEYSPACE_SLOTS))
    )]
    pub slots: Option<u32>,
    /// The initial number of shards.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub shards: u32,
    /// Let those who could use a deleted keyspace of this name use this one.
    #[arg(long)]
    pub keep_access: bool,
    #[command(flatten)]
    pub config: Config,
    /// The fuel limit of each command (default: 2000000000, or 100000000 for a shipped plugin).
    #[arg(long, value_name = "N")]
    pub fuel: Option<u64>,
    /// The memory limit of a plugin instance, such as 128MiB (default: the cluster's).
    #[arg(long, value_name = "BYTES", value_parser = size::parse)]
    pub memory_bytes: Option<u64>,
    #[command(flatten)]
    pub quotas: Quotas,
}

#[derive(Debug, clap::Args)]
#[group(id = "quotas")]
pub struct Quotas {
    /// Operations a second that each node accepts for the keyspace; 0 for no limit.
    #[arg(long, value_name = "N")]
    pub max_rate: Option<u64>,
    /// The size above which the keyspace refuses writes, such as 10GiB; 0 for no limit.
    #[arg(long, value_name = "BYTES", value_parser = size::parse)]
    pub max_bytes: Option<u64>,
    /// The part of its events that nodes keep for watches: values (a new keyspace's default), keys or off.
    #[arg(long, value_name = "MODE")]
    pub events: Option<EventMode>,
}

#[derive(Debug, clap::Args)]
#[group(id = "configuration", multiple = false)]
pub struct Config {
    /// The configuration that the plugin can read, at most 4 KiB; "" for none.
    #[arg(long, value_name = "TEXT", allow_negative_numbers = true)]
    pub config: Option<OsString>,
    /// Read the configuration from this file; `-` is stdin.
    #[arg(long, value_name = "FILE")]
    pub config_file: Option<PathBuf>,
}
