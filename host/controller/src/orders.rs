//! The orders that the controller gives to nodes, and their answers.

use std::time::Duration;

use bytes::Bytes;
use raft_kv_formats::peer::{
    FlushOrder, FoundOrder, LookOrder, Order, ReplicaReport, ReportOrder, SwitchTrial,
    TrySwitchOrder, order::Kind,
};
use raft_kv_topology::{
    Allowance, PluginId, Refusal, ShardChange, ShardDescriptor, meta::FolderId,
};
use raft_lite::{GroupId, Index, RequestError};

use crate::port::ClusterPort;

/// How long a leader is looked for within one attempt.
pub(crate) const FIND_WITHIN: Duration = Duration::from_secs(2);
/// How long a leader is looked for that can begin a trial.
const TRY_WITHIN: Duration = Duration::from_secs(30);

/// How a shard is, as its leader says.
#[derive(Clone, Debug)]
pub struct Look {
    /// The shard.
    pub record: ShardDescriptor,
    /// The highest index that its plugin was shown.
    pub last_index: u64,
    /// Whether every member is heard of and has all but a few entries.
    pub all_caught_up: bool,
    /// Commands that failed there by the plugin's fault since the last activation.
    pub plugin_faults: u64,
    /// All commands that ran there since the last activation.
    pub plugin_commands: u64,
    /// The kind and message of the first fault.
    pub plugin_first_fault: String,
    /// Describes a failure code that is much more frequent than before; empty if none is.
    pub plugin_regression: String,
    /// Describes failures that too few commands ran to judge; empty if there are none.
    pub plugin_warning: String,
    /// Its time after the last entry applied, milliseconds since 1970.
    pub time_ms: u64,
}

impl Look {
    /// Reads a leader's report; `None` if it holds no valid record.
    pub fn of(report: ReplicaReport) -> Option<Self> {
        let record = ShardDescriptor::decode(&report.record).ok()?;
        let all_caught_up = report.members.iter().all(|member| member.is_caught_up);
        let last_index = record.shown_index(Index(report.applied_index));
        Some(Look {
            record,
            last_index,
            all_caught_up,
            plugin_faults: report.plugin_faults,
            plugin_commands: report.plugin_commands,
            plugin_first_fault: report.plugin_first_fault,
            plugin_regression: report.plugin_regression,
            plugin_warning: report.plugin_warning,
            time_ms: report.time_ms,
        })
    }
}

/// What became of a change of a shard.
#[derive(Clone, Debug)]
pub enum ChangeOutcome {
    /// It took effect: the record after it.
    Applied(Box<ShardDescriptor>),
    /// It has no effect, for good: which reason, and in words.
    Refused(Refusal, String),
    /// The shard changed meanwhile.
    StaleEpoch,
}

/// Changes a shard at its current epoch; `None` if its leader does not answer.
pub async fn change_now(
    cluster: &dyn ClusterPort,
    group: GroupId,
    change: &ShardChange,
) -> Option<ChangeOutcome> {
    let look = cluster.look(group, FIND_WITHIN).await.ok()?;
    cluster.change_shard(group, look.record.epoch, change, FIND_WITHIN).await.ok()
}

/// Has a shard's leader try a switch to another plugin. Nothing changes.
///
/// # Errors
/// If no leader answers.
pub async fn try_switch(
    cluster: &dyn ClusterPort,
    group: GroupId,
    plugin: &PluginId,
    allowance: Allowance,
    force: bool,
) -> Result<SwitchTrial, RequestError> {
    let Allowance { fuel, memory_bytes, .. } = allowance;
    let plugin = Bytes::copy_from_slice(plugin);
    let order = TrySwitchOrder { group: group.0, plugin, fuel, memory_bytes, force };
    let response = cluster.order_leader(group, Kind::TrySwitch(order), TRY_WITHIN).await?;
    Ok(response.trial.unwrap_or_default())
}

/// The order to tell how a replica is.
pub(crate) fn look_at(group: GroupId) -> Order {
    Order { kind: Some(Kind::Look(LookOrder { group: group.0, anywhere: true })) }
}

/// The order to flush.
pub(crate) fn flush() -> Order {
    Order { kind: Some(Kind::Flush(FlushOrder {})) }
}

/// The order to report.
pub(crate) fn report() -> Order {
    Order { kind: Some(Kind::Report(ReportOrder {})) }
}

/// The order to make the first replica of a shard.
pub(crate) fn found(record: &ShardDescriptor, folder: Option<FolderId>) -> Order {
    let record = Bytes::from(record.encode());
    Order { kind: Some(Kind::Found(FoundOrder { record, folder: FolderId::to_wire(folder) })) }
}
