//! The restores in place that this node runs for callers over HTTP, one at a time. The steps are those of
//! `raft-kv-backup`, whose client is a [`Deputy`] of the caller.
//!
//! Invariants:
//! - A restore's record is on the disk before the keyspace is closed.
//! - No file of a restore is removed while meta has a restore of its keyspace as unfinished.
//! - A target is restored once. A repeated request gets the outcome, or finishes the restore if that is unfinished.
//! - A restore does not close a keyspace that another one has closed or replaced since its request.

mod record;
mod run;
mod tidy;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use parking_lot::Mutex;
use raft_kv_backup::Progress;
use raft_kv_service::{
    AdminFront, KeyspaceId, LocalNode, MetaWatch, Routing, ServiceError, metrics::Metrics,
};
use raft_kv_text::rfc3339_millis;
use raft_kv_topology::meta::MetaState;
use serde::Serialize;
use tokio::{sync::watch, time::timeout};

use crate::ingress::Deputy;
pub(crate) use record::Target;
use record::{Phase, Record};
use run::Run;

/// In the data folder.
const FOLDER: &str = "restores";
/// The room for the modules and manifests of both backups.
const OTHER_FILES_BYTES: u64 = 16 << 20;
const SUPERSEDED: &str = "another restore of the keyspace has taken this one over";

/// A node's restores, and the states that they have saved.
pub(crate) struct Restores {
    folder: PathBuf,
    history_time: Duration,
    admin: Arc<AdminFront>,
    meta: Arc<MetaWatch>,
    routing: Arc<Routing>,
    metrics: Arc<Metrics>,
    /// Held from reading a record to changing it.
    turn: tokio::sync::Mutex<()>,
    /// By their keyspaces' ids.
    records: Mutex<BTreeMap<u64, Record>>,
    running: watch::Sender<Option<Running>>,
}

#[derive(Clone, Copy)]
struct Running {
    keyspace: KeyspaceId,
    /// The number of the unfinished run that it takes over.
    earlier_run: Option<u64>,
    progress: Option<Progress>,
}

/// An `unfinished` restore keeps its keyspace closed, and the same request finishes it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RestoreState {
    Running,
    Unfinished,
    Done,
    Failed,
}

/// The last restore of a keyspace that this node has run.
#[derive(Serialize, utoipa::ToSchema)]
pub(crate) struct RestoreView {
    keyspace: String,
    pub(crate) state: RestoreState,
    /// The time of the state that it restores.
    unix_ms: u64,
    /// As in its request; none for an undo.
    previewed_unix_ms: Option<u64>,
    /// The present stage, in words.
    stage: Option<String>,
    /// The part of that stage that is done, if it is known.
    percent: Option<u64>,
    pub(crate) error: Option<String>,
    /// The time of the replaced state, while an undo can return to it.
    saved_unix_ms: Option<u64>,
    /// When the node removes that state.
    saved_until_unix_ms: Option<u64>,
}

fn conflict<T>(message: String) -> Result<T, ServiceError> {
    Err(ServiceError::Conflict { message })
}

fn generation_of(copy: &MetaState, id: KeyspaceId) -> u64 {
    copy.shards_of(id).map(|shard| shard.lineage.generation.0).max().unwrap_or(0)
}

impl Restores {
    /// Reads the records in the data folder.
    pub(crate) fn open(
        node: &LocalNode,
        (admin, meta, routing): (&Arc<AdminFront>, &Arc<MetaWatch>, &Arc<Routing>),
        history_time: Duration,
    ) -> Self {
        let folder = node.info.data_folder.join(FOLDER);
        Restores {
            records: Mutex::new(record::load_all(&folder)),
            folder,
            history_time,
            admin: Arc::clone(admin),
            meta: Arc::clone(meta),
            routing: Arc::clone(routing),
            metrics: Arc::clone(&node.metrics),
            turn: tokio::sync::Mutex::new(()),
            running: watch::Sender::new(None),
        }
    }

    /// The keyspace's last restore, if this node has a record of one.
    pub(crate) fn view(&self, id: KeyspaceId) -> Option<RestoreView> {
        let records = self.records.lock();
        let record = records.get(&id.0)?;
        let running = Option::filter(*self.running.borrow(), |running| running.keyspace == id);
        let progress = running.and_then(|running| running.progress);
        let (state, error) = match record.phase {
            _ if running.is_some() => (RestoreState::Running, None),
            Phase::Begun => (RestoreState::Unfinished, record.error.clone()),
            Phase::Superseded => (RestoreState::Failed, Some(SUPERSEDED.to_owned())),
            Phase::Done => (RestoreState::Done, None),
            Phase::Failed => (RestoreState::Failed, record.error.clone()),
        };
        let saved = record.saved.as_ref().filter(|_| record.is_over());
        Some(RestoreView {
            keyspace: record.keyspace.clone(),
            state,
            unix_ms: record.target.unix_ms,
            previewed_unix_ms: record.target.previewed_unix_ms,
            stage: progress.map(|progress| progress.stage.to_string()),
            percent: progress.and_then(|progress| progress.percent),
            error,
            saved_unix_ms: saved.map(|saved| saved.unix_ms),
            saved_until_unix_ms: saved.map(|saved| self.until_ms(saved.kept_from_ms)),
        })
    }

    /// Waits until no restore of the keyspace runs here, or for `within`.
    pub(crate) async fn wait(&self, id: KeyspaceId, within: Duration) {
        let mut running = self.running.subscribe();
        let has_ended = |running: &Option<Running>| running.is_none_or(|it| it.keyspace != id);
        drop(timeout(within, running.wait_for(has_ended)).await);
    }

    /// Begins a restore, or goes on with an unfinished one. It does nothing if this target runs or is over.
    ///
    /// # Errors
    /// [`ServiceError::Conflict`] if another restore is in the way, or the disk lacks room.
    pub(crate) async fn begin(
        self: &Arc<Self>,
        id: KeyspaceId,
        target: Target,
        deputy: Deputy,
    ) -> Result<(), ServiceError> {
        let _turn = self.turn.lock().await;
        self.admin.keyspaces.confirm_keyspaces().await?;
        self.tidy(id).await?;
        let (last, running) = (self.record(id), self.running_keyspace());
        let same = last.clone().filter(|last| last.target == target);
        if same.as_ref().is_some_and(|same| same.phase != Phase::Begun || running == Some(id)) {
            return Ok(());
        }
        if let Some(other) = running.and_then(|other| self.record(other)) {
            return conflict(format!(
                "this node runs one restore at a time, and is restoring keyspace {}: wait for its end",
                other.keyspace
            ));
        }
        let name = self.routing.table().keyspace(id)?.name.to_string();
        let view = self.admin.keyspaces.keyspace_view(&name).await?;
        let is_resumed = same.is_some();
        let record = match same {
            Some(unfinished) => Record { error: None, backup: None, ..unfinished },
            None if view.replacing || last.as_ref().is_some_and(|last| !last.is_over()) => {
                return conflict(format!(
                    "another restore of keyspace {name} is unfinished: finish it where it was begun, \
                     on its node or with its command"
                ));
            }
            None => self.new_record((id, name), target, last).await?,
        };
        let known = self.copy().replacement(id).filter(|_| is_resumed).cloned();
        let is_saved = known.as_ref().is_some_and(|known| !known.saved.is_empty());
        let present = view.data_bytes.unwrap_or(view.bytes);
        let undone = record.saved_target().map_or(0, |saved| saved.bytes);
        let needed = if is_saved { 0 } else { present.saturating_add(undone + OTHER_FILES_BYTES) };
        let room = self.metrics.disks().room_bytes;
        let Some(left) = room.checked_sub(needed) else {
            let cause = format!("it needs at least {needed} bytes, and {room} are left");
            return conflict(self.lacks_room(id, &record, &cause));
        };
        // The moment's rows go into the work folder, and then into the database.
        let run = Run { restores: Arc::clone(self), id, record, deputy, max_bytes: left / 2 };
        self.start(run, known.map(|known| known.run))
    }

    /// Checks that the running restore may close its keyspace under this run number. It has fetched its moment since
    /// its request, and another node may have had the same request.
    ///
    /// # Errors
    /// [`ServiceError::Conflict`] if another restore came first, or the name is now another keyspace's.
    pub(crate) async fn check_closing(&self, id: KeyspaceId, run: u64) -> Result<(), ServiceError> {
        let _turn = self.turn.lock().await;
        self.admin.keyspaces.confirm_keyspaces().await?;
        let running = Option::filter(*self.running.borrow(), |running| running.keyspace == id);
        let (Some(running), Some(record)) = (running, self.record(id)) else {
            return conflict("the keyspace was deleted".to_owned());
        };
        let copy = self.copy();
        let is_first = match copy.replacement(id) {
            Some(known) => known.run == run || Some(known.run) == running.earlier_run,
            None => generation_of(&copy, id) <= record.generation,
        };
        match is_first {
            true => Ok(()),
            false => conflict("another restore of the keyspace came first".to_owned()),
        }
    }

    /// The record of a target that is new here. `last` is over.
    async fn new_record(
        &self,
        (id, name): (KeyspaceId, String),
        target: Target,
        last: Option<Record>,
    ) -> Result<Record, ServiceError> {
        let last = last.unwrap_or_default();
        if let Some(previewed) = target.previewed_unix_ms {
            // The timeline also has the restores of other nodes, which may have had this very request.
            let spans = self.admin.history.list(&name).await?.spans;
            let mut restores = spans.iter().filter(|it| it.before_operation == "replace_keyspace");
            if last.begun_unix_ms > previewed || restores.any(|it| it.to_unix_ms > previewed) {
                return conflict(format!(
                    "a restore of keyspace {name} was begun after this preview: preview the moment \
                     again"
                ));
            }
        } else if last.saved.as_ref().is_none_or(|saved| saved.unix_ms != target.unix_ms) {
            return conflict(format!(
                "this node has no state of keyspace {name} that was saved at {}: only the node that \
                 ran the last restore has one, until a purge or the end of history-time",
                rfc3339_millis(target.unix_ms)
            ));
        }
        let copy = self.copy();
        Ok(Record {
            keyspace: name,
            target,
            // It names the folder of the saved state, which must not be that of the last one.
            begun_unix_ms: self.routing.unix_ms().max(last.begun_unix_ms + 1),
            generation: generation_of(&copy, id),
            purges: copy.history_purges,
            saved: last.saved,
            ..Record::default()
        })
    }

    /// The caller has the turn, so the run cannot end before this returns.
    fn start(&self, run: Run, earlier_run: Option<u64>) -> Result<(), ServiceError> {
        let (keyspace, record) = (run.id, run.record.clone());
        let mut records = self.records.lock();
        run.start()
            .map_err(|error| ServiceError::Internal(format!("cannot start a thread: {error}")))?;
        records.insert(keyspace.0, record);
        self.running.send_replace(Some(Running { keyspace, earlier_run, progress: None }));
        Ok(())
    }

    /// The refusal of a restore that does not fit on this node's disk.
    fn lacks_room(&self, id: KeyspaceId, record: &Record, cause: &str) -> String {
        let source = match record.source_in(&self.folder_of(id)) {
            Some(saved) => saved.display().to_string(),
            None => format!("--before {}", rfc3339_millis(record.target.unix_ms)),
        };
        format!(
            "this node's disk has no room for the restore ({cause}): run `raft-kv-client --keyspace \
             {} restore {source} --replace` in a directory that has room",
            record.keyspace
        )
    }

    fn record(&self, id: KeyspaceId) -> Option<Record> {
        self.records.lock().get(&id.0).cloned()
    }

    fn running_keyspace(&self) -> Option<KeyspaceId> {
        self.running.borrow().map(|running| running.keyspace)
    }

    fn folder_of(&self, id: KeyspaceId) -> PathBuf {
        self.folder.join(id.0.to_string())
    }

    fn copy(&self) -> Arc<MetaState> {
        Arc::clone(&self.meta.subscribe().borrow())
    }
}
