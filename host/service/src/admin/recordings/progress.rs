//! The content of a poll's `resume`: the calls and counts that the caller has from each node.
//!
//! A node reports totals for its current series. They replace its earlier totals, and are set aside when it
//! begins another series. So the sums neither fall nor count a call twice.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use raft_kv_proto::v1::{MethodCounts, PollCallsResponse, RecordsCursor, RecordsOrder};

use crate::{KeyspaceId, ServiceError, agent::NodeRecords};

/// The calls of one answer, unless it has only one. gRPC clients take 4 MiB by default.
const ANSWER_BYTES: usize = 3 << 20;
/// The last commands that are remembered, so that other replicas' copies are dropped.
const REMEMBERED_COMMANDS: usize = 512;
/// Bounds the work for a `resume` that a caller has made up.
const MAX_RESUME_BYTES: usize = 1 << 20;
const LEASE_LOST: &str = "it restarted, or its lease ran out, since the previous poll";

#[derive(Clone, prost::Message)]
pub(super) struct Progress {
    #[prost(uint64, tag = "1")]
    keyspace: u64,
    #[prost(uint64, tag = "2")]
    lease: u64,
    /// The hash of the version that a trial compares with.
    #[prost(bytes = "bytes", tag = "3")]
    pub running: Bytes,
    #[prost(btree_map = "string, message", tag = "4")]
    nodes: BTreeMap<String, NodeProgress>,
    /// The totals of the series that have ended.
    #[prost(message, repeated, tag = "5")]
    earlier: Vec<MethodCounts>,
    /// The calls that the nodes have delivered with a record.
    #[prost(uint64, tag = "6")]
    delivered: u64,
    /// The oldest first.
    #[prost(message, repeated, tag = "7")]
    commands: Vec<Given>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct NodeProgress {
    #[prost(message, required, tag = "1")]
    cursor: RecordsCursor,
    #[prost(message, repeated, tag = "2")]
    methods: Vec<MethodCounts>,
}

/// A command that the caller has got.
#[derive(Clone, prost::Message)]
struct Given {
    #[prost(fixed64, tag = "1")]
    identity: u64,
    /// The series that had it. Calls of one series are distinct even if their identities are equal.
    #[prost(fixed64, tag = "2")]
    series: u64,
}

impl Progress {
    /// The progress in a poll's `resume`, which is empty at first.
    pub(super) fn resume(
        resume: Bytes,
        (KeyspaceId(keyspace), lease): (KeyspaceId, u64),
    ) -> Result<Self, ServiceError> {
        if resume.is_empty() {
            return Ok(Progress { keyspace, lease, ..Progress::default() });
        }
        let progress = (resume.len() <= MAX_RESUME_BYTES).then(|| Progress::decode(resume).ok());
        progress.flatten().filter(|it| (it.keyspace, it.lease) == (keyspace, lease)).ok_or_else(
            || {
                let message =
                    "resume is not from an answer for this keyspace and lease: leave it out";
                ServiceError::invalid("resume", "that of the previous answer", message)
            },
        )
    }

    pub(super) fn cursors(&self) -> impl Iterator<Item = (String, RecordsCursor)> {
        self.nodes.iter().map(|(id, node)| (id.clone(), node.cursor))
    }

    /// Takes the nodes' counts, and as many of their calls as fit an answer.
    pub(super) fn advance(
        &mut self,
        nodes: BTreeMap<String, NodeRecords>,
        order: &RecordsOrder,
    ) -> PollCallsResponse {
        let mut answer = PollCallsResponse::default();
        let (mut bytes, mut to_come) = (0, 0);
        for (id, records) in nodes.into_iter().filter(|(_, records)| records.series != 0) {
            let NodeRecords { series, calls, further, pending, methods, has_ended, .. } = records;
            let mut node = self.nodes.remove(&id).unwrap_or_default();
            if node.cursor.series != series {
                if node.cursor.series != 0 && order.lease != 0 {
                    answer.missing.insert(id.clone(), LEASE_LOST.to_owned());
                }
                self.earlier = sum(self.earlier.iter().chain(&node.methods));
                node.cursor = RecordsCursor { series, ..RecordsCursor::default() };
            }
            (node.methods, node.cursor.has_ended) = (methods, has_ended);
            let mut left = further + calls.len() as u64;
            for one in calls {
                let size = one.call.encoded_len();
                if bytes > 0 && bytes + size > ANSWER_BYTES {
                    break;
                }
                left -= 1;
                node.cursor.after = one.sequence;
                self.delivered =
                    self.delivered.saturating_add(one.call.why_no_record.is_empty().into());
                if one.identity.is_none_or(|identity| self.is_new(Given { identity, series })) {
                    bytes += size;
                    answer.calls.push(one.call);
                }
            }
            answer.more |= left > 0 || (order.stop && order.lease != 0 && !has_ended);
            // The caller of a last poll may not wait for the rest.
            to_come += if order.stop { 0 } else { left + pending };
            self.nodes.insert(id, node);
        }
        answer.calls.sort_by_key(|call| call.unix_ms);
        answer.methods =
            sum(self.earlier.iter().chain(self.nodes.values().flat_map(|node| &node.methods)));
        if !order.key.is_empty() {
            let seen = answer.methods.iter().map(|counts| counts.seen).fold(0, u64::saturating_add);
            answer.missed = seen.saturating_sub(self.delivered).saturating_sub(to_come);
        }
        answer
    }

    fn is_new(&mut self, command: Given) -> bool {
        let is_copy = |it: &Given| it.identity == command.identity && it.series != command.series;
        if self.commands.iter().any(is_copy) {
            return false;
        }
        self.commands.push(command);
        self.commands.drain(..self.commands.len().saturating_sub(REMEMBERED_COMMANDS));
        true
    }
}

/// The sums by method, sorted by its name.
fn sum<'a>(parts: impl Iterator<Item = &'a MethodCounts>) -> Vec<MethodCounts> {
    let add = |total: &mut u64, part: u64| *total = total.saturating_add(part);
    let mut totals: BTreeMap<&str, MethodCounts> = BTreeMap::new();
    for part in parts {
        let total = totals.entry(&part.method).or_default();
        total.method.clone_from(&part.method);
        add(&mut total.seen, part.seen);
        add(&mut total.calls, part.calls);
        add(&mut total.different, part.different);
        add(&mut total.answers, part.answers);
        add(&mut total.writes, part.writes);
        add(&mut total.events, part.events);
        add(&mut total.messages, part.messages);
        add(&mut total.faults, part.faults);
        add(&mut total.mended, part.mended);
        add(&mut total.not_deterministic, part.not_deterministic);
        add(&mut total.writes_not_compared, part.writes_not_compared);
        for (reason, count) in &part.not_compared {
            add(total.not_compared.entry(reason.clone()).or_default(), *count);
        }
        total.skipped =
            total.seen.saturating_sub(total.calls).saturating_sub(total.not_deterministic);
    }
    totals.into_values().collect()
}

#[cfg(test)]
mod tests;
