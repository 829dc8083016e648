//! A series: backups in sub-folders that are named by their time, of which the newest are kept.
//!
//! - The file `NAME.unfinished` lies beside a backup until it is verified, and again while it is deleted.
//!   Such a backup does not count as kept.
//! - A job deletes only backups older than its own, so jobs that overlap never delete the newest.

use std::{
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::SystemTime,
};

use chrono::{DateTime, NaiveDateTime, Utc};
use raft_kv_client::RaftKVClient;
use raft_kv_proto::keyspace::DEFAULT_KEYSPACE;
use rand::{Rng, rand_core::UnwrapErr, rngs::SysRng};

use crate::{
    create::create,
    error::{Error, Result},
    files::blocking,
    folder::Folder,
    list::{Listed, State, is_backup, list_in, verify_stored},
    manifest::Manifest,
    options::Options,
    patience::persist,
    scope::Scope,
    set::create_all,
};

pub(crate) const UNFINISHED: &str = ".unfinished";
const TIME: &str = "%Y%m%dT%H%M%SZ";
/// After a week, the job of an unfinished backup is taken for dead.
const ABANDONED_MS: u64 = 7 * 24 * 3_600_000;

/// Backups in one folder or under one URL, with retention.
#[derive(Clone, Debug)]
#[must_use = "a series does nothing until a backup is added"]
pub struct Series {
    path: PathBuf,
    keep: NonZeroUsize,
    is_of_all: bool,
    base: Option<PathBuf>,
}

/// The outcome of [`Series::add`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Added {
    /// The new backup's folder or URL.
    pub path: PathBuf,
    /// One for each keyspace.
    pub manifests: Vec<Manifest>,
    /// The backups that were deleted.
    pub deleted: Vec<PathBuf>,
}

impl Series {
    /// A series that keeps this many backups of the client's keyspace.
    pub fn new(folder: &Path, keep: NonZeroUsize) -> Self {
        Series { path: folder.to_owned(), keep, is_of_all: false, base: None }
    }

    /// Sets whether each backup is a set of all keyspaces.
    pub fn all_keyspaces(mut self, is_of_all: bool) -> Self {
        self.is_of_all = is_of_all;
        self
    }

    /// Sets the base of new backups. The series' own folder stands for its newest backup, if any.
    pub fn base(mut self, base: Option<&Path>) -> Self {
        self.base = base.map(Path::to_owned);
        self
    }

    /// Takes a backup and reads it back. Only then it deletes the oldest backups
    /// [of the same source](Listed::has_source_of). Files with other names than a backup's stay.
    ///
    /// # Errors
    /// Those of [`create`] and [`verify_stored`], after which the new backup is deleted and no other. A set
    /// in which only some keyspaces have failed stays as unfinished.
    /// [`Error::NotPruned`] if the new backup is intact.
    pub async fn add(&self, client: &RaftKVClient, options: &Options) -> Result<Added> {
        let folder = Folder::at(&self.path, options)?;
        let new = Member { series: folder, name: new_name() };
        let is_encrypted = options.recipients.is_some();
        let new = blocking(move || new.begin(is_encrypted).map(|()| new)).await?;
        let (written, keep) = (self.write(client, &new, options).await, self.keep);
        let options = options.clone();
        blocking(move || {
            // If this fails too, the mark stays for a later job.
            let manifests = written.inspect_err(|error| {
                // Without a common moment, each keyspace may have got a backup of its own.
                let has_some = matches!(error, Error::NotOneMoment(_))
                    && new.folder().entries_if_any().is_ok_and(|found| !found.folders.is_empty());
                if (has_some || is_of_one_keyspace(error)) && new.keep_partial(keep).is_ok() {
                    let path = new.folder().path().display().to_string();
                    options.warn(&format!("the backups of single keyspaces stay in {path}"));
                } else {
                    drop(new.delete(None));
                }
            })?;
            new.series.discard(&new.mark())?;
            let path = new.folder().path().to_owned();
            match new.prune_older(keep) {
                Ok(deleted) => Ok(Added { path, manifests, deleted }),
                Err(cause) => Err(Error::NotPruned { path, cause: Box::new(cause) }),
            }
        })
        .await
    }

    async fn write(
        &self,
        client: &RaftKVClient,
        new: &Member,
        options: &Options,
    ) -> Result<Vec<Manifest>> {
        let base = match &self.base {
            Some(base) if *base == self.path => {
                self.newest(client, new.series.clone(), options).await?
            }
            base => base.clone(),
        };
        let folder = new.folder();
        let manifests = match self.is_of_all {
            true => create_all(client, folder.path(), base.as_deref(), options).await?,
            false => vec![create(client, folder.path(), base.as_deref(), options).await?],
        };
        verify_stored(folder.path(), options).await?;
        Ok(manifests)
    }

    async fn newest(
        &self,
        client: &RaftKVClient,
        folder: Folder,
        options: &Options,
    ) -> Result<Option<PathBuf>> {
        if options.recipients.is_some() && options.identities.is_none() {
            let problem =
                "an encrypted base requires its secret key: add --identity, or leave out --base";
            return Err(Error::invalid(&self.path, problem));
        }
        let admin = client.admin();
        let cluster_id = persist(options, || admin.cluster_for(DEFAULT_KEYSPACE)).await?.cluster_id;
        let mut source = Listed { cluster_id, is_set: self.is_of_all, ..Listed::default() };
        if !self.is_of_all {
            source.keyspaces.push(Scope::of(client, options).await?.keyspace.name);
        }
        let mut all = blocking(move || list_in(&folder, |_| false)).await?.into_iter();
        Ok(all
            .rfind(|old| old.state == State::Complete && old.has_source_of(&source))
            .map(|old| old.path))
    }
}

/// Whether a set has failed for the state of a keyspace, and not for its files.
fn is_of_one_keyspace(error: &Error) -> bool {
    let Error::InKeyspace { cause, .. } = error else { return false };
    matches!(**cause, Error::Cluster(_) | Error::Refused(_) | Error::NotOneMoment(_))
}

/// A name with the present time.
pub(crate) fn new_name() -> String {
    let time = DateTime::<Utc>::from(SystemTime::now()).format(TIME);
    format!("{time}-{:08x}", UnwrapErr(SysRng).next_u32())
}

/// The time in the name of a series' backup, in milliseconds since 1970; none for other names.
pub(crate) fn time_of(name: &str) -> Option<u64> {
    let is_id = |id: &str| id.len() == 8 && u32::from_str_radix(id, 16).is_ok();
    let (time, _) = name.split_once('-').filter(|(_, id)| is_id(id))?;
    NaiveDateTime::parse_from_str(time, TIME).ok()?.and_utc().timestamp_millis().try_into().ok()
}

/// A backup of a series. Its methods block.
struct Member {
    series: Folder,
    name: String,
}

impl Member {
    fn folder(&self) -> Folder {
        self.series.child(&self.name)
    }

    fn mark(&self) -> String {
        format!("{}{UNFINISHED}", self.name)
    }

    fn begin(&self, is_encrypted: bool) -> Result<()> {
        self.series.ensure()?;
        if is_backup(&self.series)? {
            let problem = "it is a backup itself: with --keep, name a folder for many backups";
            return Err(Error::invalid(self.series.path(), problem));
        }
        if !is_encrypted && list_in(&self.series, |_| false)?.iter().any(|old| old.is_encrypted) {
            let problem = "its backups are encrypted: add --recipients, or name another folder";
            return Err(Error::invalid(self.series.path(), problem));
        }
        // Before the backup, which may need their room.
        let limit = time_of(&self.name).unwrap_or(0).saturating_sub(ABANDONED_MS);
        for (old, _) in self.marked()?.iter().filter(|(old, _)| time_of(&old.name) < Some(limit)) {
            drop(old.delete(None));
        }
        self.series.publish(&self.mark(), b"")
    }

    fn sibling(&self, name: &str) -> Member {
        Member { series: self.series.clone(), name: name.to_owned() }
    }

    /// The other marked backups, newest first, and whether each is a partial set.
    fn marked(&self) -> Result<Vec<(Member, bool)>> {
        let member = |(file, bytes): (String, u64)| {
            let name = file.strip_suffix(UNFINISHED).filter(|name| *name != self.name)?;
            time_of(name).map(|_| (self.sibling(name), bytes > 0))
        };
        Ok(self.series.entries()?.files.into_iter().rev().filter_map(member).collect())
    }

    /// Keeps a set that lacks a keyspace. Such sets displace only each other.
    fn keep_partial(&self, keep: NonZeroUsize) -> Result<()> {
        self.series.publish(&self.mark(), b"partial\n")?;
        for (old, _) in
            self.marked()?.iter().filter(|(_, is_partial)| *is_partial).skip(keep.get() - 1)
        {
            drop(old.delete(None));
        }
        Ok(())
    }

    fn prune_older(&self, keep: NonZeroUsize) -> Result<Vec<PathBuf>> {
        let all = list_in(&self.series, |_| false)?;
        let mut newest_first = all.into_iter().rev();
        let own = newest_first.find(|own| own.name() == self.name && own.state == State::Complete);
        // A later job has replaced it already.
        let Some(own) = own else { return Ok(Vec::new()) };
        let (mut kept, mut has_moment, mut deleted) = (1, own.is_one_moment, Vec::new());
        for old in
            newest_first.filter(|old| old.state == State::Complete && old.has_source_of(&own))
        {
            if kept < keep.get() || (old.is_one_moment && !has_moment) {
                kept += 1;
                has_moment |= old.is_one_moment;
                continue;
            }
            let member = self.sibling(old.name());
            self.series.publish(&member.mark(), b"")?;
            member.delete(Some(if old.is_set { &old.keyspaces[..] } else { &[] }))?;
            deleted.push(old.path);
        }
        Ok(deleted)
    }

    /// Deletes a marked backup, with these sub-folders if they are known.
    fn delete(&self, keyspaces: Option<&[String]>) -> Result<()> {
        let folder = self.folder();
        folder.clear()?;
        for name in folder.entries_if_any()?.folders {
            if keyspaces.is_none_or(|own| own.contains(&name)) {
                folder.child(&name).remove()?;
            }
        }
        folder.remove_if_empty();
        self.series.discard(&self.mark())
    }
}
