//! The commands on objects.

use clap::{Args, Subcommand};
use raft_kv_client::Before;

use super::history::before;

#[derive(Debug, Subcommand)]
pub enum ObjectCommand {
    /// Call a method, and print its result as JSON.
    Call(Method),
    /// Print a query's result as a line of JSON, and again whenever it changes.
    Subscribe {
        #[command(flatten)]
        query: Method,
        /// Exit after N results.
        #[arg(long, value_name = "N")]
        count: Option<u64>,
    },
    /// Print the keys of the objects, in order.
    List {
        /// Only keys that begin with this.
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        /// The object type; by default the plugin's main type.
        #[arg(long = "type", value_name = "TYPE")]
        object_type: Option<String>,
        /// Print at most N keys.
        #[arg(long, value_name = "N")]
        limit: Option<u64>,
        /// Begin after this key.
        #[arg(long, value_name = "KEY", default_value = "", hide_default_value = true)]
        after: String,
    },
    /// Print an object's fields, tables and timers as JSON.
    Show {
        /// The object's key.
        #[arg(id = "object", value_name = "KEY")]
        key: String,
        /// The object type; by default the plugin's main type.
        #[arg(long = "type", value_name = "TYPE")]
        object_type: Option<String>,
        /// Only this table.
        #[arg(long)]
        table: Option<String>,
        /// Continue --table after the page that had this cursor.
        #[arg(long, requires = "table")]
        cursor: Option<String>,
        /// The most rows of each table.
        #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
        limit: u32,
    },
    /// Delete an object with its tables, timers and runs, without running its code.
    Delete {
        /// The object's key.
        #[arg(id = "object", value_name = "KEY")]
        key: String,
        /// The object type; by default the plugin's main type.
        #[arg(long = "type", value_name = "TYPE")]
        object_type: Option<String>,
    },
    /// Put objects back to an earlier state from history, while the others keep their later writes.
    Restore(RestoreObjects),
    /// List the methods of all types, with their arguments; with --output json, print the whole interface.
    Methods,
}

#[derive(Debug, Args)]
pub struct RestoreObjects {
    /// The objects' keys. An object that did not exist then is deleted.
    #[arg(id = "objects", value_name = "KEY", required = true)]
    pub keys: Vec<String>,
    /// Go back to the last moment before this time: 2026-05-04T09:30:00Z, or 2h (ago).
    #[arg(long, value_name = "TIME", value_parser = before)]
    pub before: Before,
    /// The object type; by default the plugin's main type.
    #[arg(long = "type", value_name = "TYPE")]
    pub object_type: Option<String>,
    /// Say what would happen to each object, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Debug, Args)]
pub struct Method {
    /// The object's key.
    #[arg(id = "object", value_name = "KEY")]
    pub key: String,
    /// The method; for an added type, TYPE.METHOD.
    pub method: String,
    /// The object type, unless METHOD names it; by default the plugin's main type.
    #[arg(long = "type", value_name = "TYPE")]
    pub object_type: Option<String>,
    /// Each NAME=VALUE, with strings as they are and other values as JSON; or one JSON object, or `-`
    /// to read that from stdin.
    #[arg(value_name = "NAME=VALUE")]
    pub arguments: Vec<String>,
}
