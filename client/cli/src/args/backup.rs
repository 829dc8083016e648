//! The commands that back up, restore, export and import.

use std::{ffi::OsString, num::NonZeroUsize, path::PathBuf, time::Duration};

use clap::{ArgGroup, Subcommand, ValueEnum};
use raft_kv_backup::{ImportFormat, MAX_PAUSE};
use raft_kv_client::{Before, variables::unless_empty};

use super::history::before;

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Back up a keyspace and its plugins into a new folder or to S3, while it serves.
    Create(CreateBackup),
    /// Keep a continuous backup of a keyspace, at most 10 s behind it, in a folder or in S3, until stopped.
    Follow(FollowBackup),
    /// List the backups in a folder or in S3; this needs no cluster.
    List {
        /// The folder above the backups, or `s3://BUCKET/PREFIX`.
        dir: PathBuf,
        /// Exit with 4 unless a complete backup of one moment, or a continuous backup, is at most this old, such as 2h.
        #[arg(long, value_name = "DURATION", value_parser = super::ttl)]
        max_age: Option<Duration>,
        /// Let --max-age also count backups that are not one moment, such as those of --no-pause.
        #[arg(long, requires = "max_age")]
        any_moment: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Check every file of a backup against its manifest; this needs no cluster.
    Verify {
        /// The backup's folder, or `s3://BUCKET/PREFIX`.
        dir: PathBuf,
        #[command(flatten)]
        access: Access,
    },
    /// Check that a keyspace (default: the backup's) holds exactly the data of a backup.
    Compare {
        /// The backup's folder, or `s3://BUCKET/PREFIX`.
        dir: PathBuf,
        #[command(flatten)]
        access: Access,
        #[command(flatten)]
        rate: Rate,
    },
}

#[derive(Debug, clap::Args)]
pub struct CreateBackup {
    /// The folder, or `s3://BUCKET/PREFIX`; without --keep, it must be new or empty.
    pub dir: PathBuf,
    /// Back up every keyspace, each into a sub-folder. With several keyspaces, this or --keyspace is required.
    #[arg(long)]
    pub all_keyspaces: bool,
    /// An earlier backup: unchanged shards are linked or copied from it. With --keep, the
    /// destination stands for its newest backup.
    #[arg(long, value_name = "DIR")]
    pub base: Option<PathBuf>,
    /// Back up an earlier state from history, the last one before this time: 2026-05-04T09:30:00Z, 2h (ago), or now.
    #[arg(long, value_name = "TIME", value_parser = before)]
    #[arg(conflicts_with_all = ["all_keyspaces", "keep", "max_pause", "no_pause"])]
    pub before: Option<Before>,
    /// Write into a sub-folder named by the time, verify it, and delete all but this many backups.
    #[arg(long, value_name = "COUNT", value_parser = count)]
    pub keep: Option<NonZeroUsize>,
    /// Take a backup now and then at this interval, such as 1h, until stopped.
    #[arg(long, value_name = "DURATION", value_parser = super::ttl, requires = "keep")]
    pub every: Option<Duration>,
    /// Let writes wait at most this long for one attempt to fix the moment (default and limit: 1s).
    #[arg(long, value_name = "DURATION", value_parser = pause)]
    pub max_pause: Option<Duration>,
    /// Let no write wait: the shards are read at different times, so the backup is not one moment.
    #[arg(long, conflicts_with = "max_pause")]
    pub no_pause: bool,
    /// Encrypt the backup to the public keys of age in this file.
    #[arg(long, value_name = "FILE")]
    pub recipients: Option<PathBuf>,
    #[command(flatten)]
    pub access: Access,
    #[command(flatten)]
    pub rate: Rate,
}

#[derive(Debug, clap::Args)]
pub struct FollowBackup {
    /// The folder, or `s3://BUCKET/PREFIX`: new, empty, or with an earlier continuous backup of this keyspace.
    pub dir: PathBuf,
    /// Keep each time restorable for this long (default: 72h).
    #[arg(long, value_name = "DURATION", value_parser = super::ttl)]
    pub keep_for: Option<Duration>,
    /// Encrypt the backup to the public keys of age in this file.
    #[arg(long, value_name = "FILE")]
    pub recipients: Option<PathBuf>,
    /// Without AWS_ACCESS_KEY_ID, fetch keys for S3 for the role of this machine or pod.
    #[arg(long)]
    pub machine_credentials: bool,
    #[command(flatten)]
    pub rate: Rate,
}

#[derive(Debug, clap::Args)]
pub struct Access {
    /// Decrypt backups with the secret keys of age in this file.
    #[arg(long, value_name = "FILE")]
    pub identity: Option<PathBuf>,
    /// Without AWS_ACCESS_KEY_ID, fetch keys for S3 for the role of this machine or pod.
    #[arg(long)]
    pub machine_credentials: bool,
}

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("writes_files").args(["replace", "from_keyspace"]).multiple(true)))]
pub struct Restore {
    /// The backup's folder, or `s3://BUCKET/PREFIX`. Without --keyspace, it goes to the keyspace that
    /// it was taken of. Leave it out to restore from history.
    #[arg(required_unless_present_any = ["abort", "before"])]
    pub dir: Option<PathBuf>,
    /// End an unfinished restore instead: remove its data and open the empty keyspace, or after --replace open it unchanged.
    #[arg(long, conflicts_with = "dir")]
    pub abort: bool,
    /// Restore over the keyspace's data, which is saved first. The keyspace is paused until `keyspace resume`.
    #[arg(long, conflicts_with_all = ["abort", "users", "only_users"])]
    pub replace: bool,
    /// Save the replaced data in this new folder, or `s3://BUCKET/PREFIX` (default: ./KEYSPACE.replaced-TIME).
    #[arg(long, value_name = "DIR", requires = "replace")]
    pub save_to: Option<PathBuf>,
    /// Encrypt the saved data, and a moment's files, to the public keys of age in this file (default: those of --identity, if the backup is encrypted).
    #[arg(long, value_name = "FILE", requires = "writes_files")]
    pub recipients: Option<PathBuf>,
    /// Restore the last moment of history or of a continuous backup, or the newest backup of one moment below the folder, from before this time: 2026-05-04T09:30:00Z, 2h (ago), or now.
    #[arg(long, value_name = "TIME", value_parser = before, conflicts_with = "abort")]
    pub before: Option<Before>,
    /// Take the moment from the history of this keyspace, which may be deleted. The copy in --keyspace is paused until `keyspace resume`.
    #[arg(long, value_name = "NAME", requires = "before")]
    #[arg(conflicts_with_all = ["dir", "abort", "users", "only_users"])]
    pub from_keyspace: Option<String>,
    /// Keep a moment's files below this folder, or `s3://BUCKET/PREFIX`, until it is restored (default: the working directory).
    #[arg(long, value_name = "DIR", requires = "before", conflicts_with = "abort")]
    pub work_dir: Option<PathBuf>,
    /// Let --before also choose a backup that is not one moment.
    #[arg(long, requires = "before")]
    pub any_moment: bool,
    /// First restore the users from a backup of all keyspaces, turn authentication on, and name the tokens that are valid again, revoked ones included.
    #[arg(long, conflicts_with = "abort")]
    pub users: bool,
    /// Restore the users as --users does, and no data.
    #[arg(long, conflicts_with = "abort")]
    pub only_users: bool,
    /// Restore the backup of a cluster with users or client certificates even if this cluster serves anyone.
    #[arg(long, conflicts_with = "abort")]
    pub allow_open: bool,
    /// Let the users of a deleted keyspace of this name use the backup of another keyspace, and restore roles under a name that may be another tenant's.
    #[arg(long, conflicts_with = "abort")]
    pub keep_access: bool,
    #[command(flatten)]
    pub access: Access,
    #[command(flatten)]
    pub rate: Rate,
}

#[derive(Debug, clap::Args)]
pub struct Export {
    /// Export only the keys with this prefix.
    pub prefix: Option<OsString>,
    /// Export an earlier state from history, the last one before this time: 2026-05-04T09:30:00Z, 2h (ago), or now.
    #[arg(long, value_name = "TIME", value_parser = before)]
    pub before: Option<Before>,
    #[command(flatten)]
    pub rate: Rate,
}

#[derive(Debug, clap::Args)]
pub struct Import {
    /// The file (default, or `-`: stdin), or the URL of a running etcd.
    pub file: Option<PathBuf>,
    /// The file's format (default: detected from its content).
    #[arg(long, value_enum, ignore_case = true)]
    pub format: Option<Format>,
    /// Check the file and count its keys; this needs no cluster and writes nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Keep the keys that exist, and put only the others.
    #[arg(long)]
    pub if_absent: bool,
    /// Give this TTL to keys that have a lease in etcd (default: refuse them).
    #[arg(long, value_name = "DURATION", value_parser = super::ttl)]
    pub lease_ttl: Option<Duration>,
    /// End an unfinished import of an etcd instead: remove its data and open the empty keyspace.
    #[arg(long, conflicts_with_all = ["file", "format", "dry_run", "if_absent", "lease_ttl"])]
    pub abort: bool,
    #[command(flatten)]
    pub rate: Rate,
    #[command(flatten)]
    pub etcd: EtcdAccess,
}

#[derive(Debug, clap::Args)]
pub struct EtcdAccess {
    /// For an etcd with https: trust the CAs in this PEM file (default: the system's).
    #[arg(long, value_name = "FILE", env = unless_empty("ETCDCTL_CACERT"))]
    pub etcd_cacert: Option<PathBuf>,
    /// For an etcd with https: present this client certificate (PEM).
    #[arg(long, value_name = "FILE", env = unless_empty("ETCDCTL_CERT"))]
    pub etcd_cert: Option<PathBuf>,
    /// The private key of --etcd-cert (PEM).
    #[arg(long, value_name = "FILE", env = unless_empty("ETCDCTL_KEY"))]
    pub etcd_key: Option<PathBuf>,
    /// A user of etcd with the role root.
    #[arg(long, value_name = "NAME[:PASSWORD]", env = unless_empty("ETCDCTL_USER"), hide_env_values = true)]
    pub etcd_user: Option<String>,
    /// The password of --etcd-user.
    #[arg(long, value_name = "PASSWORD", env = unless_empty("ETCDCTL_PASSWORD"), hide_env_values = true)]
    pub etcd_password: Option<String>,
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

fn count(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().map_err(|_| "expected a number of backups, at least 1")
}

fn pause(text: &str) -> Result<Duration, &'static str> {
    let pause = super::ttl(text).ok().filter(|pause| *pause <= MAX_PAUSE);
    pause.ok_or("expected a duration from 1ms to 1s; for none, use --no-pause")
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
