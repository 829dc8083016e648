//! The commands of history, and the times that select a moment of it.

use std::{ffi::OsString, time::SystemTime};

use clap::Subcommand;
use raft_kv_client::Before;

use super::Rate;

#[derive(Debug, Subcommand)]
pub enum HistoryCommand {
    /// List the times that a keyspace can go back to, with its plugins and the gaps.
    List,
    /// Print the keys or objects that differ between two moments, in order.
    ///
    /// Each line is one key, with a backslash before spaces, quotes and backslashes, as `xargs`
    /// reads it. With --output json, `change` says whether it was created, changed or deleted.
    Changes(Changes),
    /// Keep a keyspace's present state as a moment, and print its time for --before.
    Mark,
    /// Erase the history of all keyspaces, and the deleted data in the nodes' databases.
    ///
    /// A node that is down erases its history when it returns. The exit code is 3 until every node
    /// has finished. Deleted data can remain in the Raft logs, in responses that are kept for
    /// retries, and in backups.
    Purge {
        /// Confirm that no keyspace can go back to an earlier time afterwards.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, clap::Args)]
pub struct Changes {
    /// Compare only the keys with this prefix.
    pub prefix: Option<OsString>,
    /// The earlier state, the last moment at or before this time: 2026-05-04T09:30:00Z, or 2h (ago).
    #[arg(long, value_name = "TIME", value_parser = before)]
    pub after: Before,
    /// The later state (default: now).
    #[arg(long, value_name = "TIME", value_parser = before)]
    pub before: Option<Before>,
    /// The object type; by default the plugin's main type.
    #[arg(long = "type", value_name = "TYPE")]
    pub object_type: Option<String>,
    #[command(flatten)]
    pub rate: Rate,
}

/// Reads a time in RFC 3339, an age, or `now`.
pub(super) fn before(text: &str) -> Result<Before, &'static str> {
    if text == "now" {
        return Ok(Before::Now);
    }
    let time = text.parse::<chrono::DateTime<chrono::FixedOffset>>().map(SystemTime::from);
    time.map(Before::from).or_else(|_| super::ttl(text).map(Before::Age)).map_err(|_| TIME_EXPECTED)
}

const TIME_EXPECTED: &str = "expected a time with seconds and a zone, such as \
    2026-05-04T09:30:00Z or 2026-05-04T11:30:00+02:00; an age, such as 2h; or now";

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_printed_time_selects_its_millisecond() {
        let printed = raft_kv_text::rfc3339_millis(1_777_887_000_125);
        assert_eq!(before(&printed), Ok(Before::UnixMs(1_777_887_000_125)));
        assert_eq!(before("1970-01-01T02:00:01+02:00"), Ok(Before::UnixMs(1000)));
        assert_eq!(before("10m"), Ok(Before::Age(Duration::from_secs(600))));
        for wrong in ["", "10", "0s", "2026-05-04", "2026-05-04T09:30:00"] {
            assert_eq!(before(wrong), Err(TIME_EXPECTED), "{wrong}");
        }
    }
}
