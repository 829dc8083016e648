//! The commands that manage and call plugins.

use std::{
    ffi::OsString,
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::PathBuf,
    time::Duration,
};

use clap::{CommandFactory, Subcommand};

use super::{Args, Config, Key, wait, with_json_flags};

#[derive(Debug, Subcommand)]
pub enum PluginCommand {
    /// List the uploaded plugins.
    List,
    /// Upload a plugin; the cluster checks it, compiles it and copies it to all nodes.
    Upload {
        /// The module, a `.wasm` file.
        file: PathBuf,
    },
    /// Try a plugin on all shards, and then switch them to it one at a time.
    Activate(Activate),
    /// Switch shards back to the plugin they ran before the last activation; never to a newer version.
    Rollback(RollBack),
    /// Show which shards run each plugin, and which nodes have it.
    Status {
        /// Show only the versions of this plugin.
        name: Option<String>,
    },
    /// Delete a plugin version that no shard runs or can roll back to.
    Delete {
        /// The plugin's name.
        name: String,
        /// The plugin's version.
        version: String,
    },
    /// Print the latest log lines and faults of the keyspace's plugin, from all nodes.
    Logs(Logs),
    /// List the calls that have failed recently, and save them for `raft-kv-plugin replay`.
    Faults(Faults),
    /// Save the calls of one key for a while, whether they fail or not, for `raft-kv-plugin replay`.
    Record(Record),
    /// Print the rows that the keyspace's plugin has stored: slot, key and value, escaped as by `scan`.
    Rows(Rows),
}

#[derive(Debug, clap::Args)]
pub struct Logs {
    /// Keep printing new lines until Ctrl-C.
    #[arg(short, long)]
    pub follow: bool,
    /// Begin with at most N earlier lines.
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100)]
    pub tail: usize,
    /// Only the lines of the object with this key, and of the handlers of its messages.
    #[arg(long, value_name = "KEY")]
    pub object: Option<String>,
    /// Only the failures of calls.
    #[arg(long)]
    pub failures: bool,
}

#[derive(Debug, clap::Args)]
pub struct Faults {
    /// Save each call as a file in this folder. The files hold the call's arguments and the rows that it read.
    #[arg(long, value_name = "FOLDER")]
    pub save: Option<PathBuf>,
    /// Print whole backtraces, not only the innermost function.
    #[arg(long)]
    pub backtrace: bool,
}

#[derive(Debug, clap::Args)]
pub struct Record {
    /// The object's key, or the routing key. Without this option, the first --key after `record` names it.
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    pub object: OsString,
    /// How long to record.
    #[arg(long = "for", value_name = "DURATION", value_parser = wait, default_value = "1m")]
    pub time: Duration,
    /// The folder for the files. The files hold the call's arguments and the rows that it read.
    #[arg(long, value_name = "FOLDER", default_value = "records")]
    pub save: PathBuf,
    /// Print whole backtraces, not only the innermost function.
    #[arg(long)]
    pub backtrace: bool,
}

/// Turns the `--key` of `plugin record` into `--object`. Clap cannot tell it from the global option for TLS.
pub(super) fn with_recorded_key(arguments: &[OsString]) -> Vec<OsString> {
    let value_of = |word: &OsString, option: &[u8]| {
        let rest = word.as_bytes().strip_prefix(option)?;
        (rest.is_empty() || rest.starts_with(b"=")).then(|| rest.to_vec())
    };
    let mut arguments = arguments.to_vec();
    if !arguments.iter().any(|word| word == "record") {
        return arguments;
    }
    // In `put plugin record --key FILE`, the two words are data.
    let command = with_json_flags(Args::command()).ignore_errors(true);
    let command = command.try_get_matches_from(&arguments).ok();
    let plugin = command.as_ref().and_then(|command| command.subcommand_matches("plugin"));
    if plugin.is_some_and(|plugin| plugin.subcommand_name() == Some("record"))
        && !arguments.iter().any(|word| value_of(word, b"--object").is_some())
    {
        let own = arguments.iter_mut().skip_while(|word| **word != "record");
        let mut keys = own.filter_map(|word| Some((value_of(word, b"--key")?, word)));
        if let Some((rest, word)) = keys.next() {
            *word = OsString::from_vec([b"--object".as_slice(), &rest].concat());
        }
    }
    arguments
}

#[derive(Debug, clap::Args)]
pub struct Rows {
    /// Only the slot of this routing key, which other keys share.
    #[arg(value_name = "KEY")]
    pub slot_of: Option<String>,
    /// Only this slot, counted from 0.
    #[arg(long, value_name = "N", conflicts_with = "slot_of")]
    pub slot: Option<u32>,
    /// Print at most N rows.
    #[arg(long, value_name = "N")]
    pub limit: Option<u64>,
}

#[derive(Debug, clap::Args)]
pub struct Activate {
    /// The plugin's name.
    pub name: String,
    /// The plugin's version.
    pub version: String,
    /// The shards, separated by commas (default: all of the keyspace).
    #[arg(long, value_name = "SHARD,SHARD", value_delimiter = ',')]
    pub shards: Vec<String>,
    #[command(flatten)]
    pub checks: Checks,
    /// Switch this shard first, and roll back if the plugin fails or serves nothing there within --canary-time.
    #[arg(long, value_name = "SHARD", conflicts_with = "dry_run")]
    pub canary: Option<String>,
    /// How long the --canary shard runs the plugin before the other shards switch.
    #[arg(
        long,
        visible_alias = "canary-seconds",
        value_name = "DURATION",
        value_parser = wait,
        default_value = "10s",
        requires = "canary"
    )]
    pub canary_time: Duration,
    /// The fuel limit of each command; 0 for 100000000 (default: unchanged).
    #[arg(long, value_name = "N")]
    pub fuel: Option<u64>,
    /// The memory limit of a plugin instance, such as 128MiB; 0 for the cluster's (default: unchanged).
    #[arg(long, value_name = "BYTES", value_parser = raft_kv_client::size::parse)]
    pub memory_bytes: Option<u64>,
    #[command(flatten)]
    pub config: Config,
    /// Switch even if shards hold data that the plugin does not take over, or may migrate twice.
    #[arg(long)]
    pub force: bool,
}

#[derive(Debug, clap::Args)]
pub struct RollBack {
    /// The name of the plugin that the shards run now.
    pub name: String,
    /// The shards, separated by commas (default: all of the keyspace that run the plugin).
    #[arg(long, value_name = "SHARD,SHARD", value_delimiter = ',')]
    pub shards: Vec<String>,
    #[command(flatten)]
    pub checks: Checks,
    /// Switch even if shards hold data that the plugin does not migrate.
    #[arg(long)]
    pub force: bool,
}

#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Checks {
    /// Test the switch on each shard's current state without changing it.
    #[arg(long)]
    pub dry_run: bool,
    /// Go on despite breaking changes. Otherwise a terminal asks, and a script's activation is refused.
    #[arg(long)]
    pub allow_breaking: bool,
}

#[derive(Debug, clap::Args)]
pub struct Call {
    #[command(flatten)]
    pub key: Key,
    /// The command; `-` reads it from stdin.
    #[arg(allow_hyphen_values = true)]
    pub command: OsString,
    /// Take the command `-` literally instead of reading stdin.
    #[arg(long)]
    pub literal: bool,
    /// Send a read-only query instead of a command.
    #[arg(long)]
    pub query: bool,
    /// Allow the query to read stale state, which works without a leader.
    #[arg(long, requires = "query")]
    pub stale: bool,
    /// Run the query once the key's slot has changed after this index, and report the next index;
    /// 0 answers at once.
    #[arg(long, value_name = "N", requires = "query", conflicts_with_all = ["stale", "makes_room"])]
    pub after_index: Option<u64>,
    /// Run it after this time even without a change; at most 5m.
    #[arg(long, value_name = "DURATION", value_parser = wait, default_value = "30s")]
    #[arg(requires = "after_index", conflicts_with_all = ["stale", "makes_room"])]
    pub wait: Duration,
    /// Let a command that removes data pass the byte quota and a nearly full disk; for admins.
    #[arg(long, conflicts_with = "query")]
    pub makes_room: bool,
}
