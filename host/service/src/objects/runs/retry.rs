//! Asks a run's module for a new turn.

use raft_kv_proto::v1::{FailingTimersRequest, RunId};
use raft_kv_users::Role;
use serde_json::json;

use super::{ObjectFront, is_not_understood, owner_of, types};
use crate::{CallOptions, Caller, ServiceError, TimerAction, WriteOptions, routing::ShardRoute};

impl ObjectFront {
    /// Says whether the run is still running, and gives the stored name of its type. A module of an older SDK
    /// lacks the command, and has the run's failing timer retried.
    pub(crate) async fn retry_run(
        &self,
        id: &RunId,
        options: CallOptions,
    ) -> Result<(bool, String), ServiceError> {
        let (_, described) = self.describe(Some(id.key.as_bytes()), options).await?;
        let owner = owner_of(id, &described.interface)?;
        let added = owner.added_name().unwrap_or_default().to_owned();
        if let Some(runs) = self.ask_for_turn((&added, &id.key, &id.name), false, options).await? {
            return Ok((runs, added));
        }
        let options = CallOptions { caller: None, is_exempt: true, ..options };
        let runs = self.run(id, options).await?.status == "running";
        if runs {
            let mut timer = FailingTimersRequest::default();
            (timer.key, timer.name) = (id.key.clone().into(), format!("raftkv:run:{}", id.name));
            timer.object_type.clone_from(&owner.name);
            self.router.failing_timers(TimerAction::Retry, &timer, options).await?;
        }
        Ok((runs, added))
    }

    /// Whether the run is still running; `None` if its module lacks the command. With `quiet` an unknown run is no error.
    pub(crate) async fn ask_for_turn(
        &self,
        (added, key, name): (&str, &str, &str),
        quiet: bool,
        call: CallOptions,
    ) -> Result<Option<bool>, ServiceError> {
        let added = Some(added).filter(|added| !added.is_empty());
        let command = types::query("$retry", added, &json!({ "name": name, "quiet": quiet }));
        let is_unknown_run = |error: &ServiceError| {
            error.object_error().is_some_and(|refusal| refusal.name == "unknown_run")
        };
        match self.router.apply(key.as_bytes(), command, WriteOptions { call, once: None }).await {
            Ok(answer) => Ok(Some(answer == "true")),
            Err(error) if is_not_understood(&error) && !is_unknown_run(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Checks the role that a retry needs, which must not depend on whether any run is held.
    pub(crate) fn admit_retries(&self, options: CallOptions) -> Result<(), ServiceError> {
        let space = self.locate(None, options)?.0;
        let check = |caller: Caller| caller.check_opaque(&space.name, Role::Write);
        self.router.admission.admitted(options.caller.map_or(Ok(()), check))
    }

    /// Whether a shard's module has workflows; `None` if this node cannot read it yet.
    pub(crate) async fn has_workflows(&self, route: &ShardRoute) -> Option<bool> {
        match self.interfaces.of(route).await {
            Ok(described) => Some(described.interface.has_workflows()),
            Err(ServiceError::NoObjects { .. }) => Some(false),
            Err(_) => None,
        }
    }
}
