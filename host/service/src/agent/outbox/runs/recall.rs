//! Cancels a workflow run. With force its waiting requests end too, so that none is attempted afterwards.

use raft_kv_proto::v1::{OutboxRequest, RunId};
use serde::Deserialize;

use super::RunFront;
use crate::{
    CallOptions, ServiceError, WriteOptions,
    agent::outbox::{OutboxAction, WAITING, filter::OfRun, request::search_of, search::Place},
};

#[derive(Deserialize)]
struct Times {
    started_ms: u64,
    ended_ms: Option<u64>,
}

impl RunFront {
    /// [`ObjectFront::cancel_run`](crate::ObjectFront::cancel_run), and with `force` the end of the run's waiting requests.
    ///
    /// # Errors
    /// After an error the run may already be cancelled. Calling again ends its remaining requests.
    pub async fn cancel_run(
        &self,
        id: &RunId,
        force: bool,
        options: WriteOptions,
    ) -> Result<(), ServiceError> {
        let object_type = self.objects.cancel_run_of(id, force, options).await?;
        if !force {
            return Ok(());
        }
        let options = CallOptions { caller: None, is_exempt: true, ..options.call };
        let run = self.objects.run(id, options).await.ok();
        let times = run.and_then(|run| serde_json::from_str::<Times>(&run.json).ok());
        let before_ms = times.map_or(u64::MAX, |it| it.ended_ms.map_or(it.started_ms, |ms| ms + 1));
        let keyspace = self.routing.table().keyspace(options.keyspace)?.keyspace;
        let slot = keyspace.relative(keyspace.slot_of(id.key.as_bytes()));
        let mut asked = OutboxRequest::default();
        (asked.state, asked.all) = (WAITING.to_owned(), true);
        loop {
            let mut search = search_of(OutboxAction::Drop, &asked, keyspace.slots)?;
            if asked.cursor.is_empty() {
                search.from = Place::at(slot);
            }
            search.end_slot = slot + 1;
            search.filter.sender = id.key.clone().into();
            let (object_type, name) = (object_type.clone(), id.name.clone());
            search.filter.run =
                Some(OfRun { object_type, name, requests_before_ms: Some(before_ms) });
            asked.cursor =
                self.outbox.act_on(OutboxAction::Drop, search, &asked, options).await?.cursor;
            if asked.cursor.is_empty() {
                return Ok(());
            }
        }
    }
}
