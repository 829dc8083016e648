//! The commands that back up, restore, export and import.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{Subcommand, ValueEnum};
use raft_kv_backup::ImportFormat;

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Back up a keyspace and its plugins into a new folder, while it serves.
    Create {
        /// The folder; it must be new or empty.
        dir: PathBuf,
        /// Back up every keyspace, each into a sub-folder.
        #[arg(long)]
        all_keyspaces: bool,
        /// An earlier backup: unchanged shards are linked or copied from it.
        #[arg(long, value_name = "DIR")]
        base: Option<PathBuf>,
        #[command(flatten)]
        rate: Rate,
    },
    /// Check every file of a backup against its manifest; this needs no cluster.
    Verify {
        /// The backup's folder.
        dir: PathBuf,
    },
    /// Check that a keyspace (default: the backup's) holds exactly the data of a backup.
    Compare {
        /// The backup's folder.
        dir: PathBuf,
        #[command(flatten)]
        rate: Rate,
    },
}

#[derive(Debug, clap::Args)]
pub struct Restore {
    /// The backup's folder. Without --keyspace, it goes to the keyspace that it was taken of.
    #[arg(required_unless_present = "abort")]
    pub dir: Option<PathBuf>,
    /// End an unfinished restore instead: remove its data and open the empty keyspace.
    #[arg(long, conflicts_with = "dir")]
    pub abort: bool,
    #[command(flatten)]
    pub rate: Rate,
}

#[derive(Debug, clap::Args)]
pub struct Export {
    /// Export only the keys with this prefix.
    pub prefix: Option<OsString>,
    #[command(flatten)]
    pub rate: Rate,
}

#[derive(Debug, clap::Args)]
pub struct Import {
    /// The file (default, or `-`: stdin).
    pub file: Option<PathBuf>,
    /// The file's format (default: detected from its content).
    #[arg(long, value_enum, ignore_case = true)]
    pub format: Option<Format>,
    /// Check the file and count its keys; this needs no cluster and writes nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Give this TTL to keys that have a lease in etcd (default: they do not expire).
    #[arg(long, value_name = "DURATION", value_parser = super::ttl)]
    pub lease_ttl: Option<Duration>,
    #[command(flatten)]
    pub rate: Rate,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Format {
    /// The objects that `export` prints, as JSON lines or in an array.
    #[value(alias = "jsonl")]
    Json,
    /// A table with the columns key and value, and optionally ttl_ms.
    #[value(alias = "tsv")]
    Csv,
    /// The output of `etcdctl get --prefix "" -w json`.
    Etcd,
    /// The output of `consul kv export`.
    Consul,
}

impl From<Format> for ImportFormat {
    fn from(format: Format) -> Self {
        match format {
            Format::Json => Self::Json,
            Format::Csv => Self::Csv,
            Format::Etcd => Self::Etcd,
            Format::Consul => Self::Consul,
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct Rate {
    /// Move at most this many bytes a second, such as 500KiB or 50MiB (default: no limit).
    #[arg(long = "rate", value_name = "BYTES", value_parser = bytes)]
    pub bytes_per_second: Option<u64>,
}

fn bytes(text: &str) -> Result<u64, String> {
    match raft_kv_client::size::parse(text).map_err(|error| error.to_string())? {
        0 => Err("the rate must be above 0; for no limit, leave the option out".to_owned()),
        bytes => Ok(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_a_number_of_bytes_with_a_unit_or_none() {
        assert_eq!(["7", "2kB", "50MiB"].map(bytes), [Ok(7), Ok(2000), Ok(50 << 20)]);
        for wrong in ["", "0", "MiB", "1.5MiB", "5M", "-1", "99999999999999GiB"] {
            assert!(bytes(wrong).is_err(), "{wrong}");
        }
    }
}
