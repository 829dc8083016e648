//! The options of `lock`.

use std::{ffi::OsString, time::Duration};

use raft_kv_client::duration;

use super::ttl;

#[derive(Debug, clap::Args)]
pub struct Lock {
    /// The lock's name.
    pub name: String,
    /// How long the lock outlives this program if it crashes: 1s to 1d.
    #[arg(long, value_name = "DURATION", value_parser = ttl, default_value = "15s")]
    pub ttl: Duration,
    /// Exit with 4 if the lock is still held after this time; 0 tries once (default: no limit).
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_or_seconds)]
    pub wait: Option<Duration>,
    /// The holder's name that others see (default: the process id).
    #[arg(long, value_name = "TEXT")]
    pub owner: Option<String>,
    /// Release the lock when the command ends, and leave its daemons running without the lock.
    #[arg(long)]
    pub leave_daemons: bool,
    /// The program to run, and its arguments.
    #[arg(last = true, required = true)]
    pub command: Vec<OsString>,
}
