//! The options of `log-level`.

use std::time::Duration;

#[derive(Debug, clap::Args)]
pub struct LogLevel {
    /// Levels to lay over the configured ones, such as `debug` or `warn,raft_lite=debug`.
    pub filter: Option<String>,
    /// Restore the configured levels after this time, such as 10m.
    #[arg(long = "for", value_name = "DURATION", value_parser = super::ttl, requires = "filter")]
    pub duration: Option<Duration>,
    /// Restore the configured levels now.
    #[arg(long, conflicts_with_all = ["filter", "duration"])]
    pub reset: bool,
}
