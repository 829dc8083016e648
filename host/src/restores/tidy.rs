//! Ends the records of restores that no longer run, and removes saved states after their time or a purge.

use std::{fs, io, sync::Arc, time::Duration};

use raft_kv_common::beat::next_beat;
use raft_kv_service::{KeyspaceId, ServiceError};
use tokio::task::spawn_blocking;

use super::{
    Restores, generation_of,
    record::{Phase, Record, Saved},
};

const LOOK_EVERY: Duration = Duration::from_secs(1);

impl Restores {
    /// Runs until it is dropped.
    pub(crate) async fn keep_tidy(self: Arc<Self>) {
        let mut last_error = String::new();
        loop {
            next_beat(LOOK_EVERY).await;
            let ids = Vec::from_iter(self.records.lock().keys().copied().map(KeyspaceId));
            for id in ids {
                let _turn = self.turn.lock().await;
                if let Err(error) = self.tidy(id).await.map_err(|error| error.to_string())
                    && error != last_error
                {
                    tracing::warn!("cannot tidy the files of a restore: {error}");
                    last_error = error;
                }
            }
        }
    }

    /// What a purge waits for on this node, as a sentence about the node.
    pub(crate) fn hindrance_of(&self, purge: u64) -> Option<String> {
        self.records.lock().values().find_map(|record| {
            let name = &record.keyspace;
            if record.is_over() {
                let is_older = record.saved.as_ref().is_some_and(|saved| saved.purges < purge);
                is_older.then(|| format!("it removes the saved state of keyspace {name}"))
            } else {
                (record.purges < purge).then(|| {
                    format!("it keeps rows of keyspace {name} until its restore is finished")
                })
            }
        })
    }

    /// Brings a keyspace's record up to date, unless its restore runs. The caller has the turn.
    pub(super) async fn tidy(self: &Arc<Self>, id: KeyspaceId) -> Result<(), ServiceError> {
        let is_running = self.running_keyspace() == Some(id);
        match self.record(id) {
            Some(record) if !is_running && (!record.is_over() || self.has_expired(&record)) => {
                self.settle(id, record, false).await
            }
            _ => Ok(()),
        }
    }

    /// Stores what has become of a restore. The caller has the turn.
    pub(super) async fn settle(
        self: &Arc<Self>,
        id: KeyspaceId,
        record: Record,
        has_succeeded: bool,
    ) -> Result<(), ServiceError> {
        if !has_succeeded && !record.is_over() {
            // An old copy of meta may lack the restore, whose files would then be removed.
            self.admin.keyspaces.confirm_keyspaces().await?;
        }
        let restores = Arc::clone(self);
        let settled = spawn_blocking(move || restores.settle_here(id, record, has_succeeded)).await;
        settled.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(|error| {
            ServiceError::Internal(format!("cannot use {}: {error}", self.folder_of(id).display()))
        })
    }

    fn settle_here(&self, id: KeyspaceId, before: Record, has_succeeded: bool) -> io::Result<()> {
        let (folder, copy, now_ms) = (self.folder_of(id), self.copy(), self.routing.unix_ms());
        let mut record = before.clone();
        if record.is_over() {
            let is_old = self.until_ms(record.begun_unix_ms) <= now_ms;
            if record.saved.is_none() && is_old {
                if folder.try_exists()? {
                    fs::remove_dir_all(&folder)?;
                }
                self.records.lock().remove(&id.0);
                return Ok(());
            }
            record.saved.take_if(|saved| self.is_stale(saved));
        } else if has_succeeded {
            record.saved = record.find_saved(&folder, now_ms)?;
            (record.phase, record.error) = (Phase::Done, None);
        } else if let Some(replacement) = copy.replacement(id) {
            record.backup = record.backup.or_else(|| before.find_backup(&folder));
            let is_own = record.backup == Some(replacement.backup);
            record.phase = if is_own { Phase::Begun } else { Phase::Superseded };
        } else {
            let is_replaced = generation_of(&copy, id) > record.generation;
            if is_replaced && let Some(saved) = record.find_saved(&folder, now_ms)? {
                record.saved = Some(saved);
            }
            let cause = record.error.as_deref().unwrap_or("the restore was interrupted");
            let effect = match is_replaced {
                true => "has been restored since it began, so check its data",
                false => "is unchanged: preview the restore anew, and start it again",
            };
            record.error = Some(format!("{cause}; keyspace {} {effect}", record.keyspace));
            record.phase = Phase::Failed;
        }
        if record != before {
            record.store(&folder)?;
            self.records.lock().insert(id.0, record);
        }
        Ok(())
    }

    /// Whether its saved state has to go, or else the record itself.
    fn has_expired(&self, record: &Record) -> bool {
        match &record.saved {
            Some(saved) => self.is_stale(saved),
            None => self.until_ms(record.begun_unix_ms) <= self.routing.unix_ms(),
        }
    }

    fn is_stale(&self, saved: &Saved) -> bool {
        saved.purges < self.copy().history_purges
            || self.until_ms(saved.kept_from_ms) <= self.routing.unix_ms()
    }

    /// The end of `history-time` after a time.
    pub(super) fn until_ms(&self, from_ms: u64) -> u64 {
        from_ms.saturating_add(u64::try_from(self.history_time.as_millis()).unwrap_or(u64::MAX))
    }
}
