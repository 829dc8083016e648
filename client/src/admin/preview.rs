//! Dry runs of activations and rollbacks.

use std::time::Duration;

use raft_kv_proto::{message, v1};

use super::{Activation, Admin, Rollback};
use crate::{call::Probe, error::Result, rpc::admin};

/// The result of the dry run of an activation or a rollback.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ActivationPreview {
    /// The outcome on each shard.
    pub trials: Vec<v1::ShardTrial>,
    /// The first rows that would change, at most 3 of each shard.
    pub samples: Vec<v1::RowSample>,
    /// The distinct breaking changes of all shards.
    pub breaks: Vec<String>,
    /// One for each of `trials`, in their order.
    pub checks: Vec<ShardCheck>,
    /// The breaking changes with their kinds, and the warnings.
    pub findings: Vec<v1::SwitchFinding>,
}

/// The search for breaking changes on one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardCheck {
    /// The shard's name.
    pub shard: String,
    /// The breaking changes for callers, stored rows and pending timers.
    pub breaks: Vec<String>,
    /// Rows that were checked for them.
    pub checked_rows: u64,
    /// False if rows may be unchecked: the time was up, or the shard refused.
    pub complete: bool,
}

impl ActivationPreview {
    /// Whether all rows of all shards were checked.
    pub fn is_complete(&self) -> bool {
        self.checks.iter().all(|check| check.complete)
    }

    /// The risks that stop no switch.
    pub fn warnings(&self) -> impl Iterator<Item = &str> {
        self.findings.iter().filter(|one| one.kind == "warning").map(|one| one.text.as_str())
    }

    fn of(answer: v1::SwitchPreview) -> Self {
        let v1::PluginResponse { trials, samples, breaks, checks, .. } =
            answer.dry_run.unwrap_or_default();
        // A trial without a check must not count as checked.
        let mut sent = checks.into_iter();
        let check = |trial: &v1::ShardTrial| {
            let v1::ShardCheck { breaks, checked_rows, complete, .. } =
                sent.next().unwrap_or_default();
            ShardCheck { shard: trial.shard.clone(), breaks, checked_rows, complete }
        };
        let checks = trials.iter().map(check).collect();
        ActivationPreview { trials, samples, breaks, checks, findings: answer.findings }
    }
}

impl Admin {
    /// A dry run of an activation on each shard's current state; nothing changes. Rows are checked for up to
    /// half of [`Admin::timeout`].
    pub async fn preview_activation(&self, activation: Activation) -> Result<ActivationPreview> {
        let ask =
            |channel, request| async move { admin(channel).preview_activation(request).await };
        let time = self.cluster.bind(self.timeout).await?;
        let request = message!(v1::ActivatePluginRequest {
            timeout_ms: check_ms(time),
            ..activation.request(true)
        });
        let call = self.cluster.call_probing(Probe::Patient, time, request, ask);
        Ok(ActivationPreview::of(call.await?.answer))
    }

    /// The same for a rollback.
    pub async fn preview_rollback(&self, rollback: Rollback) -> Result<ActivationPreview> {
        let ask = |channel, request| async move { admin(channel).preview_rollback(request).await };
        let time = self.cluster.bind(self.timeout).await?;
        let call = self.cluster.call_probing(
            Probe::Patient,
            time,
            rollback.request(check_ms(time), 0),
            ask,
        );
        Ok(ActivationPreview::of(call.await?.answer))
    }
}

/// The part of a call's time in which a node may go on checking rows.
fn check_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis() / 2).unwrap_or(u64::MAX).max(1)
}
