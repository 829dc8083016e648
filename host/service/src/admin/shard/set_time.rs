//! Sets a shard's time, to recover a shard that wrong clocks have moved far ahead.

use std::{cmp::Ordering, time::Duration};

use raft_kv_controller::ChangeOutcome;
use raft_kv_engine::ShardChange;
use raft_lite::{Epoch, GroupId};
use serde::Serialize;

use super::ShardFront;
use crate::{CallOptions, ServiceError, meta_client::AdminCall};

/// Timeout for finding the shard's leader.
const FIND_WITHIN: Duration = Duration::from_secs(8);
/// The end of the year 2999. A shard's time advances from there, and must stay printable.
pub(crate) const LAST_UNIX_MS: u64 = 32_503_679_999_999;
/// How far behind the cluster's time a shard may be set. Session time does not go back with the
/// shard's, so session records would be kept that much longer.
const MOST_BEHIND_MS: u64 = 3_600_000;

/// A change of a shard's time.
#[derive(Clone, Copy, prost::Message, Serialize, utoipa::ToSchema)]
pub struct TimeChange {
    /// The time of the last entry before the change, in milliseconds since 1970.
    #[prost(uint64, tag = "1")]
    pub from_unix_ms: u64,
    /// The time that the shard continues from.
    #[prost(uint64, tag = "2")]
    pub to_unix_ms: u64,
}

/// A change of time that is valid at one epoch. It raises the epoch, so it applies at most once.
#[derive(prost::Message)]
struct Plan {
    #[prost(message, required, tag = "1")]
    change: TimeChange,
    #[prost(uint64, tag = "2")]
    group: u64,
    #[prost(uint64, tag = "3")]
    epoch: u64,
}

fn conflict(message: &str) -> ServiceError {
    ServiceError::Conflict { message: message.to_owned() }
}

impl ShardFront {
    /// Sets a shard's time to `to_unix_ms`, or by default to the cluster's time. A dry run only
    /// writes an entry that carries the current time.
    ///
    /// # Errors
    /// If no time is given and the nodes' clocks disagree, if they agree and the given time is long
    /// past, or if the shard is changing.
    pub async fn set_time(
        &self,
        shard: &str,
        to_unix_ms: Option<u64>,
        dry_run: bool,
    ) -> Result<TimeChange, ServiceError> {
        let plan = self.plan_time(shard, to_unix_ms).await;
        if dry_run {
            return Ok(plan?.change);
        }
        let to = to_unix_ms.unwrap_or(0).to_le_bytes();
        let call = AdminCall::new(&self.meta_client, "set time", &[shard.as_bytes(), &to]);
        call.perform(plan, |plan| self.change_time(shard, plan, call.has_receipt())).await
    }

    async fn plan_time(&self, shard: &str, to_unix_ms: Option<u64>) -> Result<Plan, ServiceError> {
        let to_unix_ms = match to_unix_ms {
            Some(1..=LAST_UNIX_MS) | None => to_unix_ms,
            Some(_) => {
                let limit = "a time from 1970 to 2999";
                let message = format!("to_unix_ms has to be {limit}, in milliseconds since 1970");
                return Err(ServiceError::invalid("to_unix_ms", limit, &message));
            }
        };
        let table = self.routing.table();
        let route = table.named(shard)?;
        let failed = |error| self.routing.request_error(error, route);
        // The leader's time may be ahead of the last entry, and only a logged time can be set back.
        self.proposals.move_time_on(route, CallOptions::default()).await?;
        let look = self.orders.look(route.group, FIND_WITHIN).await.map_err(failed)?;
        let to_unix_ms = match (to_unix_ms, self.routing.agreed_unix_ms()) {
            (Some(named), Some(agreed)) if named.saturating_add(MOST_BEHIND_MS) < agreed => {
                return Err(conflict(
                    "that time is over by the nodes' clocks: name none to go by them",
                ));
            }
            (Some(named), _) => named,
            (None, Some(agreed)) => agreed,
            (None, None) => {
                let message = "the clocks of most nodes do not agree: set them, or name a time";
                return Err(conflict(message));
            }
        };
        let change = TimeChange { from_unix_ms: look.time_ms, to_unix_ms };
        Ok(Plan { change, group: route.group.0, epoch: look.record.epoch.0 })
    }

    /// Carries out a plan. If it `is_shared`, another attempt may have done so.
    async fn change_time(
        &self,
        shard: &str,
        plan: Plan,
        is_shared: bool,
    ) -> Result<TimeChange, ServiceError> {
        let (group, epoch) = (GroupId(plan.group), Epoch(plan.epoch));
        let failed = |error| match self.routing.table().group(group) {
            Some(route) => self.routing.request_error(error, route),
            None => ServiceError::of_request(error, shard, None),
        };
        let set = ShardChange::SetTime { time_ms: plan.change.to_unix_ms };
        let changing = || conflict("the shard is changing: try again");
        match self.orders.change_shard(group, epoch, &set, FIND_WITHIN).await.map_err(failed)? {
            ChangeOutcome::Applied(_) => Ok(plan.change),
            ChangeOutcome::Refused(_, reason) => Err(conflict(&reason)),
            ChangeOutcome::StaleEpoch if !is_shared => Err(changing()),
            ChangeOutcome::StaleEpoch => {
                let look = self.orders.look(group, FIND_WITHIN).await.map_err(failed)?;
                match look.record.timed_since.cmp(&epoch.after(1)) {
                    Ordering::Less => Err(changing()),
                    Ordering::Equal => Ok(plan.change),
                    Ordering::Greater => Err(ServiceError::OutcomeUnknown {
                        reason: format!("a later request has set the time of shard {shard}"),
                    }),
                }
            }
        }
    }
}
