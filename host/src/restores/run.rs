//! One attempt at a restore: the library's call, on a thread of its own.

use std::{io, panic::AssertUnwindSafe, sync::Arc, thread};

use futures::FutureExt;
use raft_kv_backup::{Error, FromHistory, Options, Progress, Stage, replace};
use raft_kv_common::failpoint;
use raft_kv_service::KeyspaceId;
use raft_kv_text::rfc3339_millis;
use tokio::runtime::Handle;

use super::{
    Restores,
    record::{Record, work_in},
};
use crate::ingress::Deputy;

/// As much as the main thread of the command line has.
const STACK_BYTES: usize = 8 << 20;

pub(super) struct Run {
    pub(super) restores: Arc<Restores>,
    pub(super) id: KeyspaceId,
    pub(super) record: Record,
    pub(super) deputy: Deputy,
    /// The room for a moment in the work folder.
    pub(super) max_bytes: u64,
}

impl Run {
    /// The library checksums rows between its calls, so it stays off the threads that serve.
    pub(super) fn start(self) -> io::Result<()> {
        let runtime = Handle::current();
        let builder = thread::Builder::new().name("restore".to_owned()).stack_size(STACK_BYTES);
        builder.spawn(move || runtime.block_on(Box::pin(self.run()))).map(drop)
    }

    async fn run(self) {
        let (restores, id) = (&self.restores, self.id);
        let attempt = AssertUnwindSafe(Box::pin(self.attempt())).catch_unwind();
        let outcome = tokio::select! {
            outcome = attempt => outcome.unwrap_or_else(|_| Err("the restore panicked".to_owned())),
            // The next start finds the record, as after a crash.
            () = restores.admin.readiness.stopped() => {
                restores.running.send_replace(None);
                return;
            }
        };
        let (name, time) = (&self.record.keyspace, rfc3339_millis(self.record.target.unix_ms));
        match &outcome {
            Ok(()) => tracing::info!("keyspace {name} is restored to {time}"),
            Err(error) => tracing::warn!("cannot restore keyspace {name} to {time}: {error}"),
        }
        let _turn = restores.turn.lock().await;
        let has_succeeded = outcome.is_ok();
        let record = Record { error: outcome.err(), ..self.record.clone() };
        restores.records.lock().insert(id.0, record.clone());
        if let Err(error) = restores.settle(id, record, has_succeeded).await {
            tracing::warn!("cannot record the end of the restore of keyspace {name}: {error}");
        }
        restores.running.send_replace(None);
    }

    async fn attempt(&self) -> Result<(), String> {
        match Box::pin(self.call_library()).await {
            Ok(()) => Ok(()),
            Err(error @ Error::TooLarge { .. }) => {
                Err(self.restores.lacks_room(self.id, &self.record, &error.to_string()))
            }
            Err(Error::File { path, source }) => {
                Err(format!("cannot use {}: {source}", path.display()))
            }
            Err(error) => Err(error.to_string()),
        }
    }

    async fn call_library(&self) -> Result<(), Error> {
        let (record, folder) = (&self.record, self.restores.folder_of(self.id));
        let unusable = |source: io::Error| Error::File { path: folder.clone(), source };
        let save_to = record.prepare(&folder).map_err(unusable)?;
        let client = Box::pin(self.deputy.clone().connect()).await?.keyspace(&record.keyspace);
        // This binds the client to the id.
        if client.current_keyspace().await?.id != self.id.0 {
            return Err(Error::Refused(format!("keyspace {} was deleted", record.keyspace)));
        }
        failpoint::hit_here("restore-starting");
        let options = self.options();
        match record.source_in(&folder) {
            Some(saved) => Box::pin(replace(&client, &saved, &save_to, &options)).await?,
            None => {
                let past = FromHistory::exactly(record.target.unix_ms, work_in(&folder));
                let past = past.max_bytes(self.max_bytes);
                Box::pin(past.replace(&client, &save_to, &options)).await?
            }
        };
        Ok(())
    }

    fn options(&self) -> Options {
        let restores = Arc::clone(&self.restores);
        let note = move |progress: Progress| {
            if progress.stage == Stage::Writing {
                failpoint::hit_here("restore-writing");
            }
            restores.running.send_modify(|running| {
                if let Some(running) = running {
                    running.progress = Some(progress);
                }
            });
        };
        // The warnings advise a user of the command line.
        Options::new().on_progress(note).on_warning(|text| tracing::debug!("restore: {text}"))
    }
}
