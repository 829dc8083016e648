//! The commands on workflow runs.

use std::time::Duration;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum WorkflowCommand {
    /// List the runs, by type, key and name.
    List {
        /// Only objects whose keys begin with this.
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        /// Only objects of this type.
        #[arg(long = "type", value_name = "TYPE")]
        object_type: Option<String>,
        /// Only runs with this status. A held run is also running.
        #[arg(long, value_parser = ["running", "held", "done", "failed", "cancelled"])]
        status: Option<String>,
        /// Print at most N runs.
        #[arg(long, value_name = "N")]
        limit: Option<u64>,
    },
    /// Print a run and its steps as JSON.
    Show {
        #[command(flatten)]
        run: Run,
        /// Leave out the first N steps, and print up to 200; by default, the last 200.
        #[arg(long, value_name = "N")]
        from: Option<u32>,
    },
    /// Wait for a run's end, and print it. Exit with 4 if it failed or was cancelled.
    Wait {
        #[command(flatten)]
        run: Run,
        /// Give up after this time, such as 30s, and exit with 3; by default, never.
        #[arg(long, value_name = "DURATION", value_parser = super::wait)]
        within: Option<Duration>,
    },
    /// Cancel a run. It may go on to compensate.
    Cancel {
        #[command(flatten)]
        run: Run,
        /// End it at once, without running its code.
        #[arg(long)]
        force: bool,
    },
    /// Let a held run, or all of them, try again now, or resume a failed run.
    Retry {
        /// The object's key.
        #[arg(
            id = "object",
            value_name = "KEY",
            required_unless_present = "all",
            requires = "name"
        )]
        key: Option<String>,
        /// The name under which the object started the run.
        name: Option<String>,
        /// All held runs of the keyspace.
        #[arg(long, conflicts_with = "object")]
        all: bool,
        /// With --all: only objects whose keys begin with this.
        #[arg(long, conflicts_with = "object")]
        prefix: Option<String>,
        /// The object type; with --all, only objects of this type.
        #[arg(long = "type", value_name = "TYPE")]
        object_type: Option<String>,
    },
}

#[derive(Debug, Args)]
pub struct Run {
    /// The object's key.
    #[arg(id = "object", value_name = "KEY")]
    pub key: String,
    /// The name under which the object started the run.
    pub name: String,
    /// The object type; by default the only one that has workflows, or else the main one.
    #[arg(long = "type", value_name = "TYPE")]
    pub object_type: Option<String>,
}
