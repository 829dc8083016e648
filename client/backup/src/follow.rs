//! `backup follow`: a copy of a keyspace that stays a few seconds behind it.
//!
//! The folder holds *chains* (`chain`). A chain is an ordinary backup of a mark, and a file with the changes up to each
//! later mark (`records`). A restore folds those files over the backup (`fold`).
//!
//! *Invariant:* a file counts only once its chain's head leads to it, and a head is replaced atomically. So a follower
//! may die at any time, and two followers overwrite nothing of each other but a head, which is right either way.

mod chain;
mod fold;
mod followed;
mod records;
mod retention;
mod sorting;

use std::{
    collections::BTreeSet,
    convert::Infallible,
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

use raft_kv_client::{Admin, Before, ChangeStream, Error as ClientError, RaftKVClient};
use raft_kv_proto::{
    message,
    v1::{FollowRequest, FollowedMark, RowChange},
};
use raft_kv_text::rfc3339_millis;
use tokio::{sync::watch, time::sleep};

pub(crate) use self::chain::{Chain, is_chain};
pub use self::followed::Followed;
use self::{
    chain::{Head, Link, Origin},
    records::{Record, RecordWriter, State},
    retention::Retention,
};
use crate::{
    create::check_alone,
    error::{Error, Result, detail_of},
    files::blocking,
    folder::Folder,
    manifest::Checksum,
    moment::Moment,
    options::{Options, wait_until},
    patience::{Patience, persist},
    scope::Scope,
};

const EVERY: Duration = Duration::from_secs(3);
const RETRIED_AFTER: Duration = Duration::from_millis(500);
/// Lasting failures are reported this often, and a failed backup beside a working chain is repeated this often.
const REPEATED_AFTER: Duration = Duration::from_secs(60);
/// A chain is given up once this many marks in a row have come without all of their changes.
const MOST_STRIKES: u32 = 3;
/// A new chain begins when the changes outgrow the backup and this size, or this number of files.
const LEAST_CHANGE_BYTES: u64 = 64 << 20;
const MOST_FILES: u64 = 30_000;
const DEFAULT_KEEP_FOR: Duration = Duration::from_secs(3 * 24 * 3600);

/// Keeps a copy of a keyspace a few seconds behind it, in a folder or in S3. [`Followed`] reads the copy.
///
/// ```no_run
/// # async fn example(client: raft_kv_client::RaftKVClient) -> Result<(), raft_kv_backup::Error> {
/// use raft_kv_backup::{Follower, Options};
///
/// let follower = Follower::new("s3://vault/shop");
/// Err(follower.run(&client.keyspace("shop"), &Options::new()).await)
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a follower does nothing until it is run"]
pub struct Follower {
    path: PathBuf,
    keep_for: Duration,
}

impl Follower {
    /// A follower for a folder that is new, empty, or has a copy of the same keyspace.
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        Follower { path: folder.into(), keep_for: DEFAULT_KEEP_FOR }
    }

    /// Sets how long a time stays restorable; by default three days. Its data is deleted within twice that.
    pub fn keep_for(mut self, time: Duration) -> Self {
        self.keep_for = time;
        self
    }

    /// Copies the client's keyspace until the future is dropped. That needs the role `backup` there.
    ///
    /// It returns only the error that has ended it: any before its first copy, and later the loss of the keyspace or of
    /// the role. It outlasts other failures, and reports them as [warnings](Options::on_warning). [`Error::Invalid`]
    /// means that the folder has other files, another follower, or a copy of another cluster or keyspace.
    pub async fn run(&self, client: &RaftKVClient, options: &Options) -> Error {
        let Err(error) = Box::pin(self.follow(client, options)).await;
        error
    }

    async fn follow(&self, client: &RaftKVClient, options: &Options) -> Result<Infallible> {
        let (folder, scope) = (Folder::at(&self.path, options)?, Scope::of(client, options).await?);
        let keyspace_id = persist(options, || client.current_keyspace()).await?.id;
        let (cluster_id, keyspace) = (scope.cluster.cluster_id, scope.keyspace.name);
        let origin = Origin { cluster_id, keyspace, keyspace_id };
        let (own, keep_for, settings) = (origin.clone(), self.keep_for, options.clone());
        let (retention, newest) =
            blocking(move || Retention::open(folder, own, keep_for, settings)).await?;
        // A keyspace that was created since must not stop a follower that starts again.
        if newest.is_none() {
            let caller = persist(options, || client.whoami()).await?;
            check_alone(client, &caller, "", options).await?;
        }
        let run = newest.map(|Chain { folder, head, .. }| Run::new(folder, head, None));
        let in_use = watch::Sender::new(run.as_ref().map(|run| run.folder.path().to_owned()));
        let client = client.keyspace(&origin.keyspace);
        let job = Job { client, admin: scope.admin, origin, retention, in_use, options };
        tokio::select! {
            ended = job.keep_copying(run) => ended,
            never = job.retention.keep_pruning(&job.in_use) => match never {},
        }
    }
}

/// A follower that has its folder.
struct Job<'a> {
    /// It names the keyspace.
    client: RaftKVClient,
    admin: Admin,
    origin: Origin,
    retention: Retention,
    /// The folder of the chain that grows. The retention clears it if that chain is damaged.
    in_use: watch::Sender<Option<PathBuf>>,
    options: &'a Options,
}

/// The chain that grows.
struct Run {
    folder: Folder,
    head: Head,
    /// The [setup](State::setup) of its last moment, if this process has written that.
    setup: Option<State>,
    strikes: u32,
    /// When a chain to replace it was last begun.
    renewed: Option<Instant>,
}

impl Run {
    fn new(folder: Folder, head: Head, setup: Option<State>) -> Self {
        Run { folder, head, setup, strikes: 0, renewed: None }
    }

    fn needs_successor(&self, keep_for: Duration) -> bool {
        let Head { files, bytes, backup_bytes, backup_unix_ms, until_unix_ms, .. } = self.head;
        let age = Duration::from_millis(until_unix_ms.saturating_sub(backup_unix_ms));
        let is_outgrown = bytes > backup_bytes.max(LEAST_CHANGE_BYTES) || files >= MOST_FILES;
        (is_outgrown || (files > 0 && age > keep_for))
            && self.renewed.is_none_or(|at| at.elapsed() >= REPEATED_AFTER)
    }
}

impl Job<'_> {
    async fn keep_copying(&self, mut run: Option<Run>) -> Result<Infallible> {
        let (mut patience, mut warned) = (Some(Patience::new(self.options)), None::<Instant>);
        loop {
            let began = Instant::now();
            let Err(error) = Box::pin(self.advance(&mut run)).await else {
                if warned.take().is_some() {
                    self.options.notify("the copy is up to date again");
                }
                patience = None;
                wait_until(began + EVERY).await;
                continue;
            };
            if is_final(&error) {
                return Err(error);
            }
            let is_strike = run.as_ref().is_some_and(|run| run.strikes > 0);
            if let Some(patience) = patience.as_mut().filter(|_| !is_strike) {
                patience.after(error).await?;
                continue;
            }
            if warned.is_none_or(|at| at.elapsed() >= REPEATED_AFTER) {
                warned = Some(Instant::now());
                self.options
                    .warn(&format!("retrying after a failure: {error}{}", detail_of(&error)));
            }
            sleep(if run.is_some() { RETRIED_AFTER } else { EVERY }).await;
        }
    }

    /// Brings the copy up to the present.
    async fn advance(&self, current: &mut Option<Run>) -> Result<()> {
        let is_damaged = self.in_use.borrow().is_none();
        if let Some(lost) = current.take_if(|run| is_damaged || run.strikes >= MOST_STRIKES) {
            let time = rfc3339_millis(lost.head.until_unix_ms);
            self.options.warn(&format!("the copy has a gap after {time}, and begins a new backup"));
        }
        let begun = match current {
            None => Box::pin(self.begin()).await?,
            Some(run) => {
                self.step(run).await?;
                if !run.needs_successor(self.retention.keep_for) {
                    return Ok(());
                }
                Box::pin(self.begin_beside(run)).await?
            }
        };
        self.in_use.send_replace(Some(begun.folder.path().to_owned()));
        *current = Some(begun);
        Ok(())
    }

    /// Begins a chain while the old one goes on, so that the copy does not fall behind.
    async fn begin_beside(&self, old: &mut Run) -> Result<Run> {
        let is_over = AtomicBool::new(false);
        let beginning = async {
            let begun = self.begin().await;
            is_over.store(true, Relaxed);
            begun
        };
        let going_on = async {
            sleep(EVERY).await;
            while !is_over.load(Relaxed) {
                // A failure that lasts is reported by the steps afterwards.
                drop(self.step(old).await);
                sleep(EVERY).await;
            }
        };
        let (begun, ()) = tokio::join!(beginning, going_on);
        old.renewed = Some(Instant::now());
        begun
    }

    async fn begin(&self) -> Result<Run> {
        let folder = self.retention.folder.child(&chain::new_name());
        let begun = Box::pin(self.copy_backup(&folder)).await;
        if begun.is_err() {
            // Otherwise the retention deletes it.
            drop(blocking(move || chain::delete(&folder)).await);
        }
        begun
    }

    async fn copy_backup(&self, folder: &Folder) -> Result<Run> {
        let follower = Checksum(rand::random::<u64>().max(1));
        let (mark, mut stream) = self.mark(follower, (Checksum(0), 0)).await?;
        // The audit log would show a dropped stream as cancelled.
        stream.next().await?;
        let moment = Moment::open(&self.client, Before::UnixMs(mark.unix_ms), self.options).await?;
        let written = Box::pin(moment.back_up(folder.path(), None)).await;
        moment.close().await;
        let manifest = written?;
        let marked = mark.shards.iter().map(|it| (it.group, it.applied_index, it.state_hash));
        let copied = manifest.parts.iter().map(|it| (it.group, it.applied_index, it.state_hash.0));
        if BTreeSet::from_iter(marked) != BTreeSet::from_iter(copied) {
            let message = "the nodes have rebuilt another moment than the requested one".to_owned();
            return Err(ClientError::Unavailable { message }.into());
        }
        let head = Head::new(self.origin.clone(), follower, &mark, &manifest, self.options);
        let (retention, own, first) = (self.retention.clone(), folder.clone(), head.clone());
        blocking(move || {
            // Another follower may have taken the folder meanwhile.
            retention.heads()?;
            chain::changes_in(&own).ensure()?;
            first.publish(&own)
        })
        .await?;
        let (path, time) = (folder.path().display(), rfc3339_millis(mark.unix_ms));
        self.options.notify(&format!("{path} has the state at {time}, and gets the changes since"));
        let (needs_users, needs_credentials) = (manifest.needs_users, manifest.needs_credentials);
        let state = State { mark, needs_users, needs_credentials };
        Ok(Run::new(folder.clone(), head, Some(state.setup())))
    }

    async fn mark(
        &self,
        follower: Checksum,
        (follows, copied_unix_ms): (Checksum, u64),
    ) -> Result<(FollowedMark, ChangeStream)> {
        let request = message!(FollowRequest {
            keyspace: self.origin.keyspace.clone(),
            keyspace_id: self.origin.keyspace_id,
            follower: follower.0,
            follows: follows.0,
            copied_unix_ms,
        });
        Ok(self.admin.follow_history(request).await?)
    }

    /// Takes a mark, and adds its changes to a chain.
    async fn step(&self, run: &mut Run) -> Result<()> {
        let caller = self.client.whoami().await?;
        let needs_users = !caller.user.is_empty();
        let needs_credentials = !needs_users && caller.requires_certificates;
        let Head { follower, mark, until_unix_ms, .. } = run.head;
        let (mark, stream) = self.mark(follower, (mark, until_unix_ms)).await?;
        let state = State { mark, needs_users, needs_credentials };
        let outcome = Box::pin(self.copy_changes(run, state, stream)).await;
        match &outcome {
            Ok(()) => run.strikes = 0,
            // A new backup would not mend the store.
            Err(Error::File { .. }) => {}
            Err(_) => run.strikes += 1,
        }
        outcome
    }

    async fn copy_changes(
        &self,
        run: &mut Run,
        state: State,
        mut stream: ChangeStream,
    ) -> Result<()> {
        let first = stream.next().await?;
        if !state.mark.is_continued {
            let time = rfc3339_millis(run.head.until_unix_ms);
            return Err(Error::Refused(format!("the nodes that answer lack changes since {time}")));
        }
        let (mut head, setup) = (run.head.clone(), Some(state.setup()));
        let (mark, unix_ms) = (Checksum(state.mark.id), state.mark.unix_ms);
        if first.is_some() || setup != run.setup {
            let (quiet_unix_ms, parent) = (head.until_unix_ms, head.last);
            let link = Link { unix_ms, quiet_unix_ms, id: mark, parent, bytes: 0 };
            let plugins = state.mark.shards.iter().filter_map(|shard| shard.plugin.as_ref());
            let mut modules = BTreeSet::from_iter(plugins.map(|plugin| plugin.sha256.clone()));
            modules.retain(|sha256| !head.modules.contains(sha256));
            let file = chain::changes_in(&run.folder).encrypting();
            let own = file.clone();
            let writer = blocking(move || RecordWriter::create(&own, link, state)).await;
            let written = self.fill(writer, &modules, (first, stream)).await;
            if written.is_err() {
                // No head leads to it, so it does no harm if it stays.
                drop(blocking(move || file.discard(&link.name())).await);
            }
            (head.last, head.files, head.bytes) = (mark, head.files + 1, head.bytes + written?);
            head.modules.extend(modules);
        }
        (head.mark, head.until_unix_ms) = (mark, unix_ms);
        let folder = run.folder.clone();
        run.head = blocking(move || head.publish(&folder).map(|()| head)).await?;
        run.setup = setup;
        Ok(())
    }

    /// Writes modules and changes into a new file, and returns its length.
    async fn fill(
        &self,
        writer: Result<RecordWriter>,
        modules: &BTreeSet<String>,
        (mut changes, mut stream): (Option<Vec<RowChange>>, ChangeStream),
    ) -> Result<u64> {
        let push = |mut writer: RecordWriter, record: Record| {
            blocking(move || writer.push(&record).map(|()| writer))
        };
        let mut writer = writer?;
        for sha256 in modules {
            let (module, sha256) = (self.admin.download_plugin(sha256).await?, sha256.clone());
            writer = push(writer, Record { sha256, module, ..Record::default() }).await?;
        }
        while let Some(block) = changes {
            writer = push(writer, Record { changes: block, ..Record::default() }).await?;
            changes = stream.next().await?;
        }
        blocking(move || writer.finish()).await
    }
}

/// Whether only an operator can mend a failure.
fn is_final(error: &Error) -> bool {
    matches!(
        error,
        Error::Invalid(_)
            | Error::Cluster(
                ClientError::NotFound { .. }
                    | ClientError::Unauthenticated { .. }
                    | ClientError::PermissionDenied { .. }
            )
    )
}
