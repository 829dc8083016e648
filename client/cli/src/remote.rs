//! Connects to the cluster as the global options say.

use std::time::Duration;

use raft_kv_backup::Options;
use raft_kv_client::{Admin, ClientBuilder, ClusterState, Error, RaftKVClient};

use crate::{args::Rate, progress::Progress, text};

/// The cluster that a command addresses. Nothing connects until the command asks.
#[derive(Clone)]
pub struct Remote {
    /// A client's options without the endpoints, for commands that ask each node by itself.
    pub options: ClientBuilder,
    pub endpoints: String,
    /// The beginning of a printed command that reaches this cluster.
    pub program: String,
    /// Only the endpoints are contacted, and no address that the cluster gives.
    pub no_direct: bool,
    /// The value of `--keyspace`, which `options` has too.
    pub keyspace: Option<String>,
    /// The value of `--timeout`.
    pub timeout: Option<Duration>,
    /// Shows how far an operation or a transfer has come.
    pub progress: Progress,
}

impl Remote {
    pub fn builder(&self) -> ClientBuilder {
        self.options.clone().endpoints(&self.endpoints)
    }

    pub async fn connect(&self) -> Result<RaftKVClient, Error> {
        self.builder().connect().await
    }

    pub async fn admin(&self) -> Result<Admin, Error> {
        Ok(self.admin_of(&self.connect().await?))
    }

    pub fn admin_of(&self, client: &RaftKVClient) -> Admin {
        let progress = self.progress.clone();
        let admin = client
            .admin()
            .on_progress(move |operation| progress.say(text::cluster::progress(operation)));
        self.timeout.into_iter().fold(admin, Admin::timeout)
    }

    /// The options of a backup, restore, export or import.
    pub fn transfer(&self, rate: &Rate) -> Options {
        let (spinner, stderr) = (self.progress.clone(), self.progress.clone());
        let options = Options::new().rate(rate.bytes_per_second.unwrap_or(0));
        // With JSON too: a script must not miss lowered replication.
        let options = options.on_warning(move |warning| stderr.warn(warning));
        let notes = self.progress.clone();
        let options = options.on_notice(move |notice| notes.note(notice));
        let options = options.on_progress(move |progress| {
            let (stage, size) = (progress.stage, text::size(progress.bytes));
            spinner.say(match progress.percent {
                Some(percent) => format!("{stage}: {percent} %, {size}"),
                None if progress.bytes > 0 => format!("{stage}: {size}"),
                None => stage.to_string(),
            });
        });
        self.timeout.into_iter().fold(options, Options::patience)
    }

    pub async fn cluster(&self) -> Result<ClusterState, Error> {
        self.admin().await?.cluster().await
    }
}
