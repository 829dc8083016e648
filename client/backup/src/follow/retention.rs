//! A follower's hold on its folder, and the deletion of old chains.
//!
//! *Invariant:* a finished chain is deleted only while the follower's own is intact.

use std::{
    convert::Infallible,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::watch, time::timeout};

use super::{
    EVERY,
    chain::{self, Chain, Head, Origin},
};
use crate::{
    create::now_unix_ms,
    error::{Error, Result, detail_of},
    files::blocking,
    folder::Folder,
    list::{Listed, State},
    options::Options,
    store::Claim,
};

const PRUNED_EVERY: Duration = Duration::from_secs(600);
/// Without a lock, an unfinished chain may be another follower's for this long.
const ABANDONED_MS: u64 = 7 * 24 * 3_600_000;

/// A chain's folder, the time in its name, and its head unless it is unfinished.
type Found = (Folder, u64, Option<Head>);

#[derive(Clone)]
pub(super) struct Retention {
    pub folder: Folder,
    pub keep_for: Duration,
    origin: Origin,
    options: Options,
    /// The folder's lock if its store has locks, and the second in which that was taken.
    lock: Option<(Arc<Claim>, u64)>,
}

impl Retention {
    /// Takes a folder, and finds the chain that can go on, if any. This blocks.
    pub(super) fn open(
        folder: Folder,
        origin: Origin,
        keep_for: Duration,
        options: Options,
    ) -> Result<(Self, Option<Chain>)> {
        folder.ensure()?;
        let now_ms = now_unix_ms();
        let lock = folder.lock()?.map(|lock| (Arc::new(lock), now_ms - now_ms % 1000));
        let retention = Retention { folder, keep_for, origin, options, lock };
        let entries = retention.folder.entries()?;
        let is_new = !entries.folders.iter().any(|name| chain::is_chain(name));
        let has_others =
            !entries.files.is_empty() || entries.folders.iter().any(|name| name != "lost+found");
        if is_new && has_others {
            return Err(retention.refusal("it has other files"));
        }
        let finished = retention.heads()?.into_iter();
        let finished = finished.filter_map(|(folder, _, head)| Some((folder, head?)));
        let Some((folder, head)) = finished.max_by_key(|(_, head)| head.backup_unix_ms) else {
            return Ok((retention, None));
        };
        let goes_on = head.recipients == chain::recipients_of(&retention.options)
            && retention.is_intact(&folder)?;
        let chain = if goes_on { Chain::read(&folder)? } else { None };
        Ok((retention, chain))
    }

    /// The chains, but for those with a damaged head. This blocks.
    ///
    /// # Errors
    /// [`Error::Invalid`] if this follower must not write beside them.
    pub(super) fn heads(&self) -> Result<Vec<Found>> {
        let mut all = Vec::new();
        for name in self.folder.entries_if_any()?.folders {
            let Some(time) = chain::time_of(&name) else { continue };
            let folder = self.folder.child(&name);
            let head = match Head::read(&folder) {
                Err(Error::Damaged { .. }) => continue,
                head => head?,
            };
            head.iter().try_for_each(|head| self.check(head))?;
            all.push((folder, time, head));
        }
        Ok(all)
    }

    fn check(&self, head: &Head) -> Result<()> {
        let Origin { cluster_id, keyspace, .. } = &head.origin;
        if *cluster_id != self.origin.cluster_id {
            Err(self.refusal(&format!("it has a copy from another cluster, {cluster_id}")))
        } else if *keyspace != self.origin.keyspace {
            Err(self.refusal(&format!("it has a copy of another keyspace, {keyspace}")))
        } else if head.origin != self.origin {
            Err(self.refusal(&format!("it has a copy of an earlier keyspace {keyspace}")))
        } else if !head.recipients.is_empty() && self.options.recipients.is_none() {
            Err(Error::invalid(self.folder.path(), "its copy is encrypted: add --recipients"))
        } else {
            Ok(())
        }
    }

    fn refusal(&self, problem: &str) -> Error {
        Error::invalid(self.folder.path(), format!("{problem}: name a new folder"))
    }

    /// Whether a chain has its head, and all of its files with their lengths.
    fn is_intact(&self, chain: &Folder) -> Result<bool> {
        let listed = match Listed::read(chain) {
            Err(error) if error.is_not_found() => return Ok(false),
            listed => listed?,
        };
        if let State::Unusable(problem) = &listed.state {
            self.options.warn(problem);
        }
        Ok(listed.state == State::Complete && listed.followed_unix_ms.is_some())
    }

    /// Deletes old chains now and then, and when `in_use` changes. It clears `in_use` if that chain is damaged.
    pub(super) async fn keep_pruning(&self, in_use: &watch::Sender<Option<PathBuf>>) -> Infallible {
        let mut changes = in_use.subscribe();
        loop {
            let own = changes.borrow_and_update().clone();
            let (retention, checked) = (self.clone(), own.clone());
            match blocking(move || retention.prune(checked.as_deref())).await {
                Ok(true) => {}
                Ok(false) => {
                    in_use.send_if_modified(|now| *now == own && now.take().is_some());
                }
                Err(error) => {
                    let detail = detail_of(&error);
                    self.options.warn(&format!("old backups were not deleted: {error}{detail}"));
                }
            }
            drop(timeout(self.keep_for.clamp(EVERY, PRUNED_EVERY), changes.changed()).await);
        }
    }

    /// Returns false if the follower's own chain is damaged.
    fn prune(&self, own: Option<&Path>) -> Result<bool> {
        let all = self.heads()?;
        let abandoned_ms = match &self.lock {
            Some((_, since_ms)) => *since_ms,
            None => now_unix_ms().saturating_sub(ABANDONED_MS),
        };
        // One that has lost its head may still have the newest backup.
        let mut headless = Vec::<(&Folder, u64)>::new();
        for (folder, time, head) in &all {
            if head.is_none() && *time < abandoned_ms {
                match chain::has_links(folder)? {
                    true => headless.push((folder, *time)),
                    false => chain::delete(folder)?,
                }
            }
        }
        let Some(own) = own else { return Ok(true) };
        let Some((folder, own_time, Some(newest))) =
            all.iter().find(|(folder, ..)| folder.path() == own)
        else {
            return Ok(false);
        };
        if !self.is_intact(folder)? {
            return Ok(false);
        }
        headless.retain(|(_, time)| time < own_time);
        headless.into_iter().try_for_each(|(folder, _)| chain::delete(folder))?;
        // By the cluster's clock, so that a follower that is cut off deletes nothing.
        let is_old = |head: &Head| {
            let age_ms = newest.until_unix_ms.saturating_sub(head.until_unix_ms);
            Duration::from_millis(age_ms) > self.keep_for
        };
        for (folder, ..) in all.iter().filter(|(.., head)| head.as_ref().is_some_and(is_old)) {
            chain::delete(folder)?;
            self.options.notify(&format!("deleted {}", folder.path().display()));
        }
        Ok(true)
    }
}
