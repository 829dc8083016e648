//! Restoring a moment of history: it is written as a backup, which is then restored as any other.
//!
//! The backup's folder is named after the request, so a repeated call finds it.
//!
//! *Invariant:* a folder is used again only while the cluster shows its restore as unfinished. Otherwise an age
//! would stand for the time of an earlier call.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use raft_kv_client::{Before, RaftKVClient};
use raft_kv_proto::keyspace::{DEFAULT_KEYSPACE, check_keyspace_name};
use raft_kv_text::rfc3339_millis;
use xxhash_rust::xxh3::xxh3_64;

use super::{Replaced, replace, restore};
use crate::{
    error::{Error, Result},
    files::blocking,
    folder::Folder,
    follow::Followed,
    manifest::{Checksum, Manifest},
    moment::Moment,
    options::Options,
    patience::persist,
    scope::Scope,
    walk::survey,
};

/// A restore of a [`Moment`] into a client's keyspace, which is [paused](Options::paused) afterwards.
///
/// The moment's time goes to [`Options::on_notice`] before anything is changed. Its rows pass through a backup in a
/// sub-folder of the work folder. That is removed at the end, unless the restore is unfinished: the same call then
/// finishes it, also if the time is an age, or history no longer has the moment.
///
/// [`Options::recipients`] encrypts that backup, and then needs one of its keys in [`Options::identities`].
///
/// ```no_run
/// # async fn example(client: raft_kv_client::RaftKVClient) -> Result<(), raft_kv_backup::Error> {
/// use raft_kv_backup::{FromHistory, Options};
/// use raft_kv_client::Before;
///
/// let (options, before) = (Options::new(), Before::Age(std::time::Duration::from_secs(600)));
/// let of_shop = FromHistory::new(before, "/var/tmp").keyspace("shop");
/// let copied = of_shop.restore(&client.keyspace("copy"), &options).await?;
/// // The same moment in place.
/// let same = FromHistory::new(Before::UnixMs(copied.created_unix_ms), "/var/tmp");
/// same.replace(&client.keyspace("shop"), "saved".as_ref(), &options).await?;
/// client.admin().resume_keyspace("shop").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "it does nothing until it is restored"]
pub struct FromHistory {
    before: Before,
    work_dir: PathBuf,
    keyspace: Option<String>,
    followed: Option<Followed>,
    demands: Demands,
}

/// The conditions on a moment of the cluster's history.
#[derive(Clone, Copy, Debug, Default)]
struct Demands {
    exact_unix_ms: Option<u64>,
    max_bytes: Option<u64>,
}

impl FromHistory {
    /// The last moment at or before a time. The work folder may be a URL of S3.
    pub fn new(before: Before, work_dir: impl Into<PathBuf>) -> Self {
        let (work_dir, demands) = (work_dir.into(), Demands::default());
        FromHistory { before, work_dir, keyspace: None, followed: None, demands }
    }

    /// The moment of the cluster's history that has exactly this time. An earlier one is refused.
    pub fn exactly(unix_ms: u64, work_dir: impl Into<PathBuf>) -> Self {
        let demands = Demands { exact_unix_ms: Some(unix_ms), max_bytes: None };
        FromHistory { demands, ..Self::new(Before::UnixMs(unix_ms), work_dir) }
    }

    /// Refuses a moment of the cluster's history whose rows have more bytes, before any is written to the work
    /// folder. The nodes read the moment once more for that.
    pub fn max_bytes(mut self, max_bytes: u64) -> Self {
        self.demands.max_bytes = Some(max_bytes);
        self
    }

    /// Takes the moment from the keyspace that had this name at that time, instead of the client's.
    pub fn keyspace(mut self, name: impl Into<String>) -> Self {
        self.keyspace = Some(name.into());
        self
    }

    /// Takes the moment from a followed copy, as [`Followed::back_up`] does. Unless the client names a keyspace, it
    /// goes to the one that was copied.
    pub fn followed(mut self, copy: Followed) -> Self {
        self.followed = Some(copy);
        self
    }

    /// Restores it into a new or empty keyspace, as [`restore`] does. A deleted keyspace can come
    /// back under its name.
    ///
    /// # Errors
    /// Those of [`Moment::open`] and [`restore`]. [`Error::Refused`] if the moment is of an
    /// earlier keyspace with the destination's name, or if an age would begin a second restore beside an unfinished
    /// one.
    pub async fn restore(&self, client: &RaftKVClient, options: &Options) -> Result<Manifest> {
        let options = &options.clone().paused(true);
        let job = Box::pin(Job::new(self, client, options)).await?;
        if job.destination == Destination::Full {
            return Err(Error::Refused(format!(
                "keyspace {} has data: name a new one with `--keyspace NAME`, or add --replace to \
                 save its data and restore over it",
                job.name
            )));
        }
        Box::pin(job.fetch()).await?;
        let outcome = Box::pin(restore(&job.client, job.folder.path(), options)).await;
        Box::pin(job.clean_up(outcome.is_ok())).await;
        outcome
    }

    /// Restores it over the keyspace's data, as [`replace`] does. The present state is saved in
    /// `save_to` first.
    ///
    /// # Errors
    /// Those of [`FromHistory::restore`] and [`replace`], but the keyspace may have data.
    pub async fn replace(
        &self,
        client: &RaftKVClient,
        save_to: &Path,
        options: &Options,
    ) -> Result<Replaced> {
        let job = Box::pin(Job::new(self, client, options)).await?;
        Box::pin(job.fetch()).await?;
        let outcome = Box::pin(replace(&job.client, job.folder.path(), save_to, options)).await;
        Box::pin(job.clean_up(outcome.is_ok())).await;
        outcome
    }
}

/// The state of the keyspace that gets the rows.
#[derive(PartialEq, Eq)]
enum Destination {
    Missing,
    Empty,
    Full,
    /// A restore into it is unfinished. The cluster knows that restore's backup once a shard is closed.
    Closed {
        backup: Option<String>,
        is_in_place: bool,
    },
}

impl Destination {
    async fn of(client: &RaftKVClient, name: &str, options: &Options) -> Result<Self> {
        let Some(scope) = Scope::find(client, name, options).await? else {
            return Ok(Self::Missing);
        };
        let shards = survey(&scope.admin, scope.slots, options).await?;
        let view = scope.view(options).await?;
        let begun = shards.iter().find_map(|shard| shard.restoring);
        Ok(if view.replacing || view.closed_for_restore == Some(true) || begun.is_some() {
            let backup = view.replacing_with.or(begun.map(|id| Checksum(id).to_string()));
            Self::Closed { backup, is_in_place: view.replacing }
        } else if shards.iter().all(|shard| shard.is_empty) {
            Self::Empty
        } else {
            Self::Full
        })
    }

    /// Whether it is a keyspace in its own right, and not only the beginning of a restore.
    fn has_served(&self) -> bool {
        !matches!(self, Self::Missing | Self::Closed { is_in_place: false, .. })
    }
}

/// One call, with the names resolved.
struct Job<'a> {
    /// It names the destination.
    client: RaftKVClient,
    name: String,
    destination: Destination,
    source: String,
    followed: Option<Followed>,
    before: Before,
    demands: Demands,
    folder: Folder,
    options: &'a Options,
}

impl<'a> Job<'a> {
    async fn new(asked: &FromHistory, client: &RaftKVClient, options: &'a Options) -> Result<Self> {
        check_keys(options)?;
        let followed = asked.followed.clone();
        let copied = followed.as_ref().map(|copy| copy.keyspace().to_owned());
        let (client, name) = match (client.keyspace_name(), &copied) {
            (Some(name), _) => (client.clone(), name.to_owned()),
            (None, Some(name)) => (client.keyspace(name), name.clone()),
            (None, None) => {
                let name = persist(options, || client.current_keyspace()).await?.name;
                (client.keyspace(&name), name)
            }
        };
        let source = copied.unwrap_or_else(|| asked.keyspace.as_ref().unwrap_or(&name).clone());
        let (before, demands) = (asked.before, asked.demands);
        check_keyspace_name(&source).map_err(Error::Invalid)?;
        let destination = Destination::of(&client, &name, options).await?;
        let admin = client.admin();
        let cluster = persist(options, || admin.cluster_for(DEFAULT_KEYSPACE)).await?.cluster_id;
        let request =
            Checksum(xxh3_64(format!("{cluster} {source} {before:?} {followed:?}").as_bytes()));
        let folder = Folder::at(&asked.work_dir.join(format!("{name}.moment-{request}")), options)?;
        Ok(Job { client, name, destination, source, followed, before, demands, folder, options })
    }

    /// Has the folder hold the moment. The keyspace is not changed.
    async fn fetch(&self) -> Result<()> {
        if let Destination::Closed { backup, .. } = &self.destination {
            let is_meant =
                |kept: &Manifest| backup.as_ref().is_none_or(|id| *id == kept.id.to_string());
            if let Some(kept) = self.kept().await?.filter(is_meant) {
                let (source, time) = (&self.source, rfc3339_millis(kept.created_unix_ms));
                self.options.notify(&format!(
                    "finishing the restore of the state of keyspace {source} at {time}"
                ));
                return Ok(());
            }
            if !matches!(self.before, Before::UnixMs(_)) {
                return Err(Error::Refused(format!(
                    "a restore into keyspace {} is unfinished, and {} does not have its moment: \
                     repeat that command in its working directory, or give an exact time",
                    self.name,
                    self.folder.path().display()
                )));
            }
        }
        if let Some(copy) = &self.followed {
            let (choice, source) = (copy.choose(self.before)?, &self.source);
            let time = rfc3339_millis(choice.unix_ms);
            self.options.notify(&format!("restoring the state of keyspace {source} at {time}"));
            return self.refill(copy.write(choice, self.folder.path(), self.options)).await;
        }
        let reader = self.client.keyspace(&self.source);
        let moment = Moment::open(&reader, self.before, self.options).await?;
        let outcome = Box::pin(self.download(&moment)).await;
        moment.close().await;
        outcome
    }

    /// The backup that an earlier call has completed in the folder.
    async fn kept(&self) -> Result<Option<Manifest>> {
        let folder = self.folder.clone();
        match blocking(move || Manifest::load(&folder)).await {
            Err(Error::Damaged { .. }) => Ok(None),
            Err(error) if error.is_not_found() => Ok(None),
            loaded => loaded.map(|(_, manifest)| Some(manifest)),
        }
    }

    async fn download(&self, moment: &Moment<'_>) -> Result<()> {
        let (info, source) = (moment.info(), &self.source);
        let time = rfc3339_millis(info.unix_ms);
        if info.is_deleted && *source == self.name && self.destination.has_served() {
            return Err(Error::Refused(format!(
                "the state at {time} is that of an earlier keyspace {source}, which was deleted: \
                 choose a later time from `raft-kv-client --keyspace {source} history list`, or copy \
                 it with `raft-kv-client --keyspace NEW restore --from-keyspace {source} --before \
                 {time}`"
            )));
        }
        if let Some(wanted) = self.demands.exact_unix_ms.filter(|wanted| *wanted != info.unix_ms) {
            return Err(Error::Refused(format!(
                "the nodes that answer have no moment {} of keyspace {source}: the last one before \
                 it is {time}",
                rfc3339_millis(wanted)
            )));
        }
        if let Some(max_bytes) = self.demands.max_bytes {
            let digests = Box::pin(moment.digests()).await?;
            let bytes: u64 = digests.values().map(|digest| digest.bytes).sum();
            if bytes > max_bytes {
                return Err(Error::TooLarge { bytes, max_bytes });
            }
        }
        let kind = if info.is_deleted { "the deleted keyspace" } else { "keyspace" };
        self.options.notify(&format!("restoring the state of {kind} {source} at {time}"));
        self.refill(moment.back_up(self.folder.path(), None)).await
    }

    /// Empties the folder, and then has a backup written into it.
    async fn refill(&self, writing: impl Future<Output = Result<Manifest>>) -> Result<()> {
        let folder = self.folder.clone();
        blocking(move || folder.clear()).await?;
        let written = Box::pin(writing).await;
        if written.is_err() {
            self.remove_folder().await;
        }
        written.map(drop)
    }

    /// Removes the folder, unless an unfinished restore may need it.
    async fn clean_up(&self, is_done: bool) {
        let hasty = self.options.clone().patience(Duration::ZERO);
        let is_needed = !is_done
            && matches!(
                Destination::of(&self.client, &self.name, &hasty).await,
                Ok(Destination::Closed { .. }) | Err(_)
            );
        if !is_needed {
            return self.remove_folder().await;
        }
        self.options.warn(&format!(
            "the moment stays in {}, so that the same command can finish the restore; delete that \
             folder if you end the restore in another way",
            self.folder.path().display()
        ));
    }

    async fn remove_folder(&self) {
        let folder = self.folder.clone();
        if let Err(error) = blocking(move || folder.remove()).await {
            let path = self.folder.path().display();
            self.options.warn(&format!("delete {path}, which has the moment's rows: {error}"));
        }
    }
}

/// Refuses to encrypt the moment so that the restore could not read it.
fn check_keys(options: &Options) -> Result<()> {
    let Some(keys) = &options.recipients else { return Ok(()) };
    let own = options.identities.as_ref().and_then(|secret| secret.own_among(keys));
    let message = "the moment is stored encrypted, and read again: add --identity with the secret \
                   key of one of the recipients";
    own.map(drop).ok_or_else(|| Error::Invalid(message.to_owned()))
}
