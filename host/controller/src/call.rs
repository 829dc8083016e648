//! The calls that the controller has its driver make, and their answers.

use std::time::Duration;

use bytes::Bytes;
use raft_kv_formats::peer::{
    FenceOrder, FlushOrder, FoundOrder, LookOrder, OrderResponse, ReplicaReport, ReportOrder,
    TrySwitchOrder, order::Kind,
};
use raft_kv_topology::{
    Allowance, PluginId, Refusal, ShardChange, ShardDescriptor,
    meta::{Change, FolderId, Note, Observe},
};
use raft_lite::{Epoch, GroupId, Index, NodeId};

use crate::error::ControlError;

/// A node that is asked for a report answers within this time, or counts as unreachable.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// The time limit of the search for a leader within one attempt.
pub(crate) const FIND_WITHIN: Duration = Duration::from_secs(2);
/// The same for a trial of a plugin.
const TRY_WITHIN: Duration = Duration::from_secs(30);

/// An effect on the cluster, or a question to it.
///
/// - A call that fails, is lost or is abandoned may have taken effect, or may do so later.
/// - `within` bounds the search for a leader, not the wait for its answer. The search repeats an order
///   only if it certainly had no effect.
#[allow(clippy::large_enum_variant, reason = "actions hold it in a box")]
#[derive(Clone, Debug)]
pub enum Call {
    /// Proposes a change to meta. On success it waits, for a bounded time, until the node's copy shows
    /// the change. [`Answer::Done`].
    TellMeta(Change),
    /// The same for findings.
    Note(Note),
    /// The same for the first record of a shard that has no replica yet. The driver gives it its
    /// generation, which needs a random number.
    Enroll(Box<ShardDescriptor>),
    /// Gives an order to a node, which may be the controller's own. [`Answer::Response`].
    Order { node: NodeId, kind: Kind },
    /// Gives an order to the leader of a group. [`Answer::Response`].
    OrderLeader { group: GroupId, kind: Kind, within: Duration },
    /// Asks a shard's leader for the shard's state. [`Answer::Look`].
    Look { group: GroupId, within: Duration },
    /// Proposes a change that is valid at `epoch` only. [`Answer::Changed`]; an unknown outcome is an
    /// error.
    Change { group: GroupId, epoch: Epoch, change: ShardChange, within: Duration },
    /// Proposes an empty entry, which advances the replicated time of an idle shard. [`Answer::Done`].
    MoveTimeOn(GroupId),
    /// Removes a plugin from the cluster, unless a replica needs it. [`Answer::Done`].
    DeletePlugin { name: String, version: String },
    /// Marks a point at which a test can delay or stop the operation. [`Answer::Done`].
    Failpoint(&'static str),
}

/// The answer to a [`Call`] that has succeeded.
#[derive(Clone, Debug)]
pub enum Answer {
    Done,
    Response(Box<OrderResponse>),
    Look(Box<Look>),
    Changed(ChangeOutcome),
}

/// The state of a shard, as its leader reports it.
#[derive(Clone, Debug)]
pub struct Look {
    /// The shard.
    pub record: ShardDescriptor,
    /// The highest index that its plugin was shown.
    pub last_index: u64,
    /// Whether every member responds and has all but a few entries.
    pub all_caught_up: bool,
    /// Commands and queries that failed there by the plugin's fault since the last activation.
    pub plugin_faults: u64,
    /// Those that succeeded.
    pub plugin_successes: u64,
    /// The kind and message of the first fault.
    pub plugin_first_fault: String,
    /// Describes a failure code that is much more frequent than before; empty if none is.
    pub plugin_regression: String,
    /// Describes failures that too few commands ran to judge, or is [`ONLY_PROBES`]; otherwise empty.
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
            plugin_successes: report
                .plugin_commands
                .saturating_sub(report.plugin_faults.saturating_add(report.plugin_refusals)),
            plugin_first_fault: report.plugin_first_fault,
            plugin_regression: report.plugin_regression,
            plugin_warning: report.plugin_warning,
            time_ms: report.time_ms,
        })
    }
}

/// The [warning](Look::plugin_warning) of a replica that has run only the probes of `raft-kv-plugin deploy`. An
/// activation's message has it if no replica of its canary reports another success.
pub const ONLY_PROBES: &str = "no live call succeeded, only deploy's own reads of stored objects";

/// The outcome of a change of a shard.
#[derive(Clone, Debug)]
pub enum ChangeOutcome {
    /// It took effect: the record after it.
    Applied(Box<ShardDescriptor>),
    /// It was refused and has no effect: the reason, and a message.
    Refused(Refusal, String),
    /// The shard changed meanwhile.
    StaleEpoch,
}

impl Call {
    /// Asks a shard's leader for the shard's state.
    pub fn look(group: GroupId) -> Self {
        Call::Look { group, within: FIND_WITHIN }
    }

    /// Changes a shard if it still is as described.
    pub fn change(shard: &ShardDescriptor, change: ShardChange) -> Self {
        Call::Change { group: shard.group, epoch: shard.epoch, change, within: FIND_WITHIN }
    }

    /// Has a shard's leader try a switch to another plugin. Nothing changes.
    pub fn try_switch(
        group: GroupId,
        plugin: &PluginId,
        allowance: Allowance,
        config: Bytes,
        force: bool,
    ) -> Self {
        let Allowance { fuel, memory_bytes, .. } = allowance;
        let plugin = Bytes::copy_from_slice(plugin);
        let order = TrySwitchOrder {
            group: group.0,
            plugin,
            fuel,
            memory_bytes,
            force,
            config,
            check: None,
            retreat: false,
        };
        Call::OrderLeader { group, kind: Kind::TrySwitch(order), within: TRY_WITHIN }
    }

    /// Has a shard's leader look for data that the running version cannot read.
    pub(crate) fn check_stored(group: GroupId, resume: Bytes) -> Self {
        let order = TrySwitchOrder { group: group.0, check: Some(resume), ..Default::default() };
        Call::OrderLeader { group, kind: Kind::TrySwitch(order), within: FIND_WITHIN }
    }

    /// Makes a trial look for breaks too. `resume` is empty at first, and then that of the last answer.
    #[must_use]
    pub fn checking(mut self, resume: Bytes) -> Self {
        if let Call::OrderLeader { kind: Kind::TrySwitch(order), .. } = &mut self {
            order.check = Some(resume);
        }
        self
    }

    /// Turns a trial into a part of the retreat that it has asked for.
    pub(crate) fn retreating(mut self) -> Self {
        if let Call::OrderLeader { kind: Kind::TrySwitch(order), .. } = &mut self {
            order.retreat = true;
        }
        self
    }

    /// Asks a node for its whole report.
    pub fn report(node: NodeId) -> Self {
        Call::report_since(node, None)
    }

    /// Asks a node for its report, without the replicas if they have this digest.
    pub(crate) fn report_since(node: NodeId, known_digest: Option<u64>) -> Self {
        let order = ReportOrder { known_digest, ..ReportOrder::default() };
        Call::Order { node, kind: Kind::Report(order) }
    }

    /// Asks a node for the state of its replica, whether or not that leads.
    pub(crate) fn look_at(node: NodeId, group: GroupId) -> Self {
        Call::Order { node, kind: Kind::Look(LookOrder { group: group.0, anywhere: true }) }
    }

    pub(crate) fn flush(node: NodeId) -> Self {
        Call::Order { node, kind: Kind::Flush(FlushOrder {}) }
    }

    /// Has a node make its replica of a new shard, in this data folder only.
    pub(crate) fn found(node: NodeId, shard: &ShardDescriptor, folder: Option<FolderId>) -> Self {
        let order = FoundOrder { record: shard.encode().into(), folder: FolderId::to_wire(folder) };
        Call::Order { node, kind: Kind::Found(order) }
    }

    /// Takes a replica out of service for good.
    pub(crate) fn fence(node: NodeId, order: FenceOrder) -> Self {
        Call::Order { node, kind: Kind::Fence(order) }
    }

    /// Gives meta a shard's descriptor.
    pub fn observe(shard: &ShardDescriptor) -> Self {
        Call::TellMeta(Change::Observe(Observe { records: vec![shard.encode().into()] }))
    }
}

/// Each method fails if the answer is of another kind.
impl Answer {
    pub fn into_response(self) -> Result<OrderResponse, ControlError> {
        match self {
            Answer::Response(response) => Ok(*response),
            _ => Err(mismatch()),
        }
    }

    pub fn into_look(self) -> Result<Look, ControlError> {
        match self {
            Answer::Look(look) => Ok(*look),
            _ => Err(mismatch()),
        }
    }

    pub fn into_outcome(self) -> Result<ChangeOutcome, ControlError> {
        match self {
            Answer::Changed(outcome) => Ok(outcome),
            _ => Err(mismatch()),
        }
    }
}

fn mismatch() -> ControlError {
    ControlError::Other("the answer does not fit the call".to_owned())
}
