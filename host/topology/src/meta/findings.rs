//! The findings of activations and rollbacks: a report for each listed one, and each keyspace's
//! leftovers. A switch that began below level 5 never gets a report.
//!
//! A creation gets an empty one, which shows that it began at level 5. Any other operation gets one only
//! if it is given up with an unknown outcome.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use prost::Message;
use raft_lite::GroupId;

use super::{
    Leftover, Leftovers, MetaError, MetaState, Operation, OperationId, OperationKind, Step,
    begin::conflict, command::Change, stored::ranges,
};
use crate::{KeyspaceId, ShardDescriptor, SlotRange, flattened, normalized, without};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Findings {
    /// By operation.
    pub(super) reports: BTreeMap<u64, Arc<Report>>,
    /// By keyspace.
    pub(super) leftovers: BTreeMap<u64, Arc<Leftovers>>,
}

/// The findings of one operation.
#[derive(Clone, PartialEq, Message)]
pub struct Report {
    #[prost(string, repeated, tag = "1")]
    pub breaks: Vec<String>,
    /// The shards that its undo did not restore, or could not reach.
    #[prost(string, repeated, tag = "2")]
    pub partly_undone: Vec<String>,
    /// The slots whose values do not survive a switch and its undoing.
    #[prost(message, required, tag = "3")]
    pub losses: Leftovers,
    /// The group that converts its rows back before its switch.
    #[prost(uint64, optional, tag = "4")]
    pub retreating: Option<u64>,
    /// Starts and ends, in turn.
    #[prost(uint32, repeated, tag = "5")]
    unchecked: Vec<u32>,
    /// Present while a long check before the first switch is under way.
    #[prost(message, optional, tag = "6")]
    pub rehearsed: Option<Rehearsed>,
}

/// The progress of the check before the first switch, from which any controller can go on.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Rehearsed {
    /// The groups whose check is complete.
    #[prost(uint64, repeated, tag = "1")]
    pub groups: Vec<u64>,
    /// Their findings, as JSON.
    #[prost(bytes = "bytes", tag = "2")]
    pub findings: Bytes,
    /// A group whose check has begun, and the state that its leader gave last.
    #[prost(uint64, tag = "3")]
    pub unfinished: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub resume: Bytes,
}

impl Report {
    /// The slots that switch back, and whose data is still to be checked.
    pub fn unchecked(&self) -> Vec<SlotRange> {
        ranges(&self.unchecked)
    }

    pub fn add_unchecked(&mut self, slots: &[SlotRange]) {
        self.unchecked = flattened(&normalized([&self.unchecked(), slots].concat()));
    }

    pub fn remove_unchecked(&mut self, slots: &[SlotRange]) {
        self.unchecked = flattened(&without(&self.unchecked(), slots));
    }

    pub fn add_partly_undone(&mut self, shard: &str) {
        if !self.partly_undone.iter().any(|known| known == shard) {
            self.partly_undone.push(shard.to_owned());
        }
    }
}

/// The command that records findings. It has no effect if its operation or shard has changed meanwhile.
#[derive(Clone, PartialEq, Message)]
pub struct Note {
    /// The operation and its number of steps; 0 in the note of a shard.
    #[prost(uint64, tag = "1")]
    operation: u64,
    #[prost(uint64, tag = "2")]
    steps: u64,
    /// Replaces the operation's report.
    #[prost(message, required, tag = "3")]
    pub report: Report,
    /// A step that the operation takes in the same entry.
    #[prost(message, optional, tag = "4")]
    pub step: Option<Step>,
    #[prost(uint64, tag = "5")]
    group: u64,
    #[prost(uint64, tag = "6")]
    epoch: u64,
    /// They are put into the keyspace's list, in this order.
    #[prost(message, repeated, tag = "7")]
    pub leftovers: Vec<Leftover>,
}

impl Note {
    pub fn of_operation(operation: &Operation, report: Report) -> Self {
        Note { operation: operation.id.0, steps: operation.steps, report, ..Note::default() }
    }

    pub fn of_shard(shard: &ShardDescriptor, found: Leftover) -> Self {
        let (group, epoch) = (shard.group.0, shard.epoch.0);
        Note { group, epoch, leftovers: vec![found], ..Note::default() }
    }

    /// Encodes the command for the log.
    pub fn into_bytes(self) -> Bytes {
        Change::Note(self).to_bytes()
    }

    /// The keyspace of its operation or shard, unless the note is stale.
    fn keyspace(&self, state: &MetaState) -> Option<KeyspaceId> {
        if self.operation == 0 {
            let shard = state.shards.get(&GroupId(self.group))?;
            return (shard.epoch.0 == self.epoch).then_some(shard.keyspace.id);
        }
        let operation = state.operations.get(&OperationId(self.operation))?;
        let is_current = operation.is_running() && operation.steps == self.steps;
        // Only a switch has leftovers, and that names its keyspace.
        is_current.then(|| operation.kind.inner().keyspace().unwrap_or_default())
    }

    pub(super) fn apply(self, state: &mut MetaState, now_ms: u64) -> Result<bool, MetaError> {
        let Some(keyspace) = self.keyspace(state) else {
            return conflict("the operation or the shard has changed meanwhile".to_owned());
        };
        if let Some(step) = self.step {
            state.step(step, now_ms)?;
        }
        let listed = state.operations.get(&OperationId(self.operation));
        let is_no_switch =
            listed.is_some_and(|one| !matches!(one.kind, OperationKind::Activate(_)));
        let findings = state.findings_mut();
        if is_no_switch || findings.reports.contains_key(&self.operation) {
            findings.reports.insert(self.operation, Arc::new(self.report));
        }
        for leftover in self.leftovers {
            Arc::make_mut(findings.leftovers.entry(keyspace.0).or_default()).put(leftover);
        }
        findings.leftovers.retain(|_, list| !list.all().is_empty());
        Ok(true)
    }
}

impl MetaState {
    /// The report of a listed operation, if it has one.
    #[doc(hidden)]
    pub fn report_of(&self, id: OperationId) -> Option<&Report> {
        self.findings().reports.get(&id.0).map(Arc::as_ref)
    }

    #[doc(hidden)]
    pub fn leftovers_of(&self, keyspace: KeyspaceId) -> Option<&Leftovers> {
        self.findings().leftovers.get(&keyspace.0).map(Arc::as_ref)
    }

    pub(super) fn findings(&self) -> &Findings {
        &self.operations.findings
    }

    pub(super) fn findings_mut(&mut self) -> &mut Findings {
        Arc::make_mut(&mut self.operations.findings)
    }
}
