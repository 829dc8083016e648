//! The state that a backup reads: a consistent cut that the nodes have pinned, a moment of history, or the latest
//! if no pause is allowed.
//!
//! *Invariant:* a backup never mixes two sources. If one is lost, its files are discarded.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_client::{Admin, Error as ClientError, RaftKVClient, ShardStream};
use raft_kv_pacing::Backoff;
use raft_kv_proto::v1::{ReadShardRequest, ShardPosition};
use serde::{Deserialize, Serialize};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    create::now_unix_ms,
    error::{Error, Result},
    manifest::Manifest,
    moment::Lease,
    options::Options,
    patience::{is_retryable, persist},
    scope::confirmed_names,
};

/// The longest pause that nodes allow, and the default.
pub const MAX_PAUSE: Duration = Duration::from_secs(1);
const LEAST_ATTEMPTS: u32 = 3;
pub(crate) const MOST_LOSSES: u32 = 3;
/// A lease lasts 30 s.
const RENEWED_EVERY: Duration = Duration::from_secs(5);
/// Further modules are fetched when their shard is read.
const MOST_MODULE_BYTES: usize = 128 << 20;

pub(crate) const OUT_OF_REACH: &str = "a shard's snapshot is on a node that this client cannot reach (with --no-direct, give the endpoints of all nodes)";
const NOT_ONE_MOMENT: &str = "the backup is not one moment, so it may have a part of a transaction, or have a write and lack an earlier one in another shard";

/// Whether a backup is one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Consistency {
    /// Whether all shards, in a set also those of the other keyspaces, are of one moment.
    pub one_moment: bool,
    /// For how long writes were paused, in all attempts together.
    pub pause_micros: u64,
    /// Why the shards were read one after the other, if they were.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// Warns once if one of these backups is known not to be one moment.
pub(crate) fn warn_of_moments<'a>(all: impl IntoIterator<Item = &'a Manifest>, options: &Options) {
    let all = Vec::from_iter(all);
    let mut records = all.iter().filter_map(|manifest| manifest.consistency.as_ref());
    if let Some(record) = records.find(|record| !record.one_moment) {
        options.warn(&format!("{NOT_ONE_MOMENT}: {}", record.reason));
    }
    all.into_iter().for_each(|manifest| warn_of_messages(manifest, options));
}

/// Warns of a backup that has messages and is not one moment.
pub(crate) fn warn_of_messages(manifest: &Manifest, options: &Options) {
    let is_torn = manifest.consistency.as_ref().is_some_and(|record| !record.one_moment);
    if is_torn && manifest.has_messages() {
        options.warn(&format!(
            "keyspace {} uses messages and its backup is not one moment, so a restore may lose a \
             message or repeat its effect: take backups without --no-pause",
            manifest.keyspace.name
        ));
    }
}

enum State {
    /// A single shard's snapshot is one moment without a pause.
    OneShard,
    Cut(Cut),
    /// It is never lost as a whole: its lease opens it again.
    Moment(Arc<Lease>),
    /// No pause is allowed, so each shard is read as it is at its turn.
    Latest,
}

struct Cut {
    id: u64,
    unix_ms: u64,
    /// Fetched at once, because the cluster may forget a module that no shard runs any more.
    modules: BTreeMap<String, Bytes>,
    /// Ends when it is dropped.
    _renewing: JoinSet<()>,
}

/// The sources of one backup, one after the other.
pub(crate) struct Source<'a> {
    client: &'a RaftKVClient,
    options: &'a Options,
    /// None for all.
    keyspace: Option<&'a str>,
    state: State,
    /// Why the state cannot be read to its end.
    loss: OnceLock<String>,
    losses: u32,
    pause_micros: u64,
    /// The keyspaces of the state.
    pub names: Vec<String>,
}

impl<'a> Source<'a> {
    /// Fixes the state of one keyspace, or of all. They have about this number of shards.
    pub(crate) async fn open(
        client: &'a RaftKVClient,
        keyspace: Option<&'a str>,
        shards: usize,
        options: &'a Options,
    ) -> Result<Self> {
        let mut source = Source { keyspace, ..Self::new(client, State::OneShard, options) };
        source.names = source.list().await?;
        if shards > 1 || source.names.len() > 1 {
            source.state = source.take().await?;
        }
        Ok(source)
    }

    pub(crate) fn of_moment(
        client: &'a RaftKVClient,
        lease: Arc<Lease>,
        options: &'a Options,
    ) -> Self {
        Self::new(client, State::Moment(lease), options)
    }

    fn new(client: &'a RaftKVClient, state: State, options: &'a Options) -> Self {
        let (loss, names) = (OnceLock::new(), Vec::new());
        Source { client, options, keyspace: None, state, loss, losses: 0, pause_micros: 0, names }
    }

    /// Ends the use of the state. If that was lost, it fixes a new one and returns true: start again then.
    pub(crate) async fn finish_or_replace(&mut self) -> Result<bool> {
        if let State::Cut(cut) = &self.state {
            release(&self.client.admin(), cut.id).await;
        }
        let Some(loss) = self.loss.take() else { return Ok(false) };
        self.losses += 1;
        if self.losses >= MOST_LOSSES {
            return Err(Error::NotOneMoment(format!(
                "it was begun {MOST_LOSSES} times, and {loss}"
            )));
        }
        self.options.warn(&format!("the backup starts again: {loss}"));
        self.names = self.list().await?;
        self.state = self.take().await?;
        Ok(true)
    }

    /// The time of the state.
    pub(crate) fn unix_ms(&self) -> u64 {
        match &self.state {
            State::Cut(cut) => cut.unix_ms,
            State::Moment(lease) => lease.info.unix_ms,
            State::OneShard | State::Latest => now_unix_ms(),
        }
    }

    /// Whether starting again would give a cut, which unlike this state outlasts a stream.
    pub(crate) fn could_be_cut(&self) -> bool {
        matches!(self.state, State::OneShard) && !self.options.max_pause.is_zero()
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.loss.get().is_some()
    }

    pub(crate) async fn read_shard(
        &self,
        admin: &Admin,
        request: ReadShardRequest,
    ) -> Result<(ShardPosition, ShardStream)> {
        let cut = match &self.state {
            State::Cut(cut) => cut,
            State::Moment(lease) => return Box::pin(lease.read_shard(request)).await,
            State::OneShard | State::Latest => return Ok(admin.read_shard(request).await?),
        };
        admin.read_cut(cut.id, request).await.map_err(|error| match error {
            ClientError::NotLeader { .. } => self.lose(OUT_OF_REACH.to_owned()),
            ClientError::Conflict { .. } => self.lose(error.to_string()),
            error => error.into(),
        })
    }

    pub(crate) async fn module(&self, admin: &Admin, sha256: &str) -> Result<Bytes> {
        if let State::Moment(lease) = &self.state {
            return lease.module(sha256).await;
        }
        if let State::Cut(cut) = &self.state
            && let Some(module) = cut.modules.get(sha256)
        {
            return Ok(module.clone());
        }
        persist(self.options, || admin.download_plugin(sha256)).await
    }

    /// The record for a manifest with this number of parts.
    pub(crate) fn consistency(&self, parts: usize) -> Result<Consistency> {
        let (one_moment, reason) = match &self.state {
            State::OneShard if parts > 1 => return Err(self.lose("the shard was split".to_owned())),
            State::OneShard | State::Cut(_) | State::Moment(_) => (true, String::new()),
            State::Latest => (false, "no pause was allowed".to_owned()),
        };
        Ok(Consistency { one_moment, pause_micros: self.pause_micros, reason })
    }

    /// Gives the state up, so that the backup starts again.
    pub(crate) fn lose(&self, reason: String) -> Error {
        Error::Refused(self.loss.get_or_init(|| reason).clone())
    }

    async fn list(&self) -> Result<Vec<String>> {
        match self.keyspace {
            Some(name) => Ok(vec![name.to_owned()]),
            None => confirmed_names(self.client, self.options).await,
        }
    }

    async fn take(&mut self) -> Result<State> {
        if self.options.max_pause.is_zero() {
            return Ok(State::Latest);
        }
        let (began, mut attempts) = (Instant::now(), 0);
        let mut pauses = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
        loop {
            attempts += 1;
            match self.attempt().await? {
                Ok(cut) => return Ok(State::Cut(cut)),
                Err((_, true))
                    if attempts < LEAST_ATTEMPTS || began.elapsed() < self.options.patience =>
                {
                    pauses.wait().await
                }
                Err((reason, _)) => return Err(Error::NotOneMoment(reason)),
            }
        }
    }

    /// Requests one cut. The inner error holds the failure's reason, and whether it is retryable.
    async fn attempt(&mut self) -> Result<Result<Cut, (String, bool)>> {
        let admin = self.client.admin();
        let max_pause = self.options.max_pause.clamp(Duration::from_millis(1), MAX_PAUSE);
        let taken = match admin.take_cut(&self.names, max_pause).await {
            Ok(taken) => taken,
            Err(error @ ClientError::PermissionDenied { .. }) if self.keyspace.is_some() => {
                return Err(error.into());
            }
            Err(error) => return Ok(Err((error.to_string(), is_retryable(&error)))),
        };
        let unix_ms = now_unix_ms();
        self.pause_micros += taken.paused_micros;
        // A keyspace that was created just before the cut belongs in it.
        let names = self.list().await?;
        let is_whole = names == self.names;
        self.names = names;
        if taken.cut == 0 {
            return Ok(Err((taken.failure, taken.retryable)));
        }
        if !is_whole {
            release(&admin, taken.cut).await;
            return Ok(Err(("keyspaces are being created or deleted".to_owned(), true)));
        }
        let (mut renewing, mut modules, mut bytes) = (JoinSet::new(), BTreeMap::new(), 0);
        renewing.spawn(renew(admin, taken.cut));
        for module in taken.modules {
            let admin = self.client.keyspace(&module.keyspace).admin();
            // A failure is reported when the module is needed.
            if bytes < MOST_MODULE_BYTES
                && let Ok(content) = admin.download_plugin(&module.sha256).await
            {
                bytes += content.len();
                modules.insert(module.sha256, content);
            }
        }
        Ok(Ok(Cut { id: taken.cut, unix_ms, modules, _renewing: renewing }))
    }
}

pub(crate) async fn release(admin: &Admin, cut: u64) {
    // Otherwise its lease ends.
    drop(timeout(RENEWED_EVERY, admin.release_cut(cut)).await);
}

pub(crate) async fn renew(admin: Admin, cut: u64) {
    loop {
        sleep(RENEWED_EVERY).await;
        // The next read reports a cut that is gone.
        drop(admin.renew_cut(cut).await);
    }
}
