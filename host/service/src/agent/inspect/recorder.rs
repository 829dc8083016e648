//! This node's recorded calls, and its leases for recordings and shadow trials. `admin/recordings.rs` asks for them.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use bytes::Bytes;
use prost::Message;
use raft_kv_engine::{
    Candidate, KeptCall, KeptFor, MethodCounts, SamplingLease, SamplingPurpose, SamplingReport,
};
use raft_kv_proto::{
    message,
    v1::{self, RecordsCursor, RecordsOrder, ShadowTerms},
};
use raft_kv_storage::{Allowance, PluginId};
use raft_lite::RequestError;
use tokio::{task::spawn_blocking, time::sleep};
use xxhash_rust::xxh3::xxh3_64;

use crate::{KeyspaceId, part::part};

/// An answer has no further call after this many bytes.
const PAGE_BYTES: usize = 1 << 20;
/// An order to stop waits this long for the samples in the queue. Its sender waits 2 s.
const CLOSE_WITHIN: Duration = Duration::from_millis(250);
const LOOK_EVERY: Duration = Duration::from_millis(25);

/// One node's answer to a [`RecordsOrder`]. It is a message between nodes, so its tags must not change.
#[derive(Clone, prost::Message)]
pub(crate) struct NodeRecords {
    /// As in [`RecordsCursor`]; 0 if the node has no lease.
    #[prost(fixed64, tag = "1")]
    pub series: u64,
    /// The first calls after the cursor, by sequence number.
    #[prost(message, repeated, tag = "2")]
    pub calls: Vec<NumberedCall>,
    /// The kept calls after these.
    #[prost(uint64, tag = "3")]
    pub further: u64,
    /// The samples that wait for their rerun.
    #[prost(uint64, tag = "4")]
    pub pending: u64,
    /// Since the series began.
    #[prost(message, repeated, tag = "5")]
    pub methods: Vec<v1::MethodCounts>,
    /// The shards whose commands the node samples.
    #[prost(uint64, repeated, tag = "6")]
    pub groups: Vec<u64>,
    /// Why the node has no lease yet.
    #[prost(string, tag = "7")]
    pub waiting: String,
    /// Whether the node has ended the lease, as the order asked.
    #[prost(bool, tag = "8")]
    pub has_ended: bool,
}

#[derive(Clone, prost::Message)]
pub(crate) struct NumberedCall {
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// The same for a command on all replicas. None for a query.
    #[prost(fixed64, optional, tag = "2")]
    pub identity: Option<u64>,
    #[prost(message, required, tag = "3")]
    pub call: v1::RecordedCall,
}

part! {
    /// Passes orders about recorded calls to the machine.
    pub(crate) struct Recorder {
        uses raft, machine, info, meta, routing;
        owns
            /// The series of this process's faults.
            series: OnceLock<u64>;
    }
}

impl Recorder {
    pub(in crate::agent) async fn records_here(
        &self,
        order: RecordsOrder,
    ) -> Result<Bytes, RequestError> {
        let cursor = order.cursors.get(&self.info.node_id).copied().unwrap_or_default();
        let records = if order.key.is_empty() && order.candidate.is_none() {
            let series = *self.series.get_or_init(rand::random);
            self.page(&order, cursor, series, &self.machine.faults(order.keyspace))
        } else if cursor.has_ended {
            NodeRecords::default()
        } else if let Some(waiting) = self.hindrance(&order)? {
            NodeRecords { waiting, ..NodeRecords::default() }
        } else {
            self.renew(&order, cursor).await?
        };
        Ok(records.encode_to_vec().into())
    }

    /// Why this node cannot run the order's candidate yet. It has the candidate compiled, and keeps it so.
    fn hindrance(&self, order: &RecordsOrder) -> Result<Option<String>, RequestError> {
        let Some(terms) = &order.candidate else { return Ok(None) };
        let (plugin, here) = (plugin_id(&terms.plugin)?, &self.info.node_id);
        let copy = self.meta.copy().clone();
        let refusal = copy.plugins.get(&plugin).and_then(|entry| entry.refusals.get(here));
        Ok(if let Some(refusal) = refusal {
            Some(format!("cannot run the candidate: {refusal}"))
        } else if !copy.has_plugin(here, &plugin) {
            Some("is fetching the candidate".to_owned())
        } else if self.machine.plugins().revive(&plugin).is_some() {
            Some("is compiling the candidate".to_owned())
        } else if self.machine.plugin(&plugin).is_none() {
            Some("cannot load the candidate; its log has the reason".to_owned())
        } else {
            None
        })
    }

    /// A lease that is to stop ends only when the caller has all of its calls, so a lost answer loses none.
    async fn renew(
        &self,
        order: &RecordsOrder,
        cursor: RecordsCursor,
    ) -> Result<NodeRecords, RequestError> {
        let (lease, began) = (self.lease_of(order)?, Instant::now());
        let mut report = self.sample(lease.clone()).await?;
        while order.stop && report.pending > 0 && began.elapsed() < CLOSE_WITHIN {
            sleep(LOOK_EVERY).await;
            report = self.sample(lease.clone()).await?;
        }
        let page = self.page(order, cursor, report.series, &report.calls);
        let has_ended = order.stop && report.pending == 0 && page.calls.is_empty();
        if has_ended {
            self.machine.end_sampling(order.keyspace, order.lease);
        }
        Ok(NodeRecords {
            pending: report.pending,
            methods: report.methods.into_iter().map(counts_of).collect(),
            groups: lease.groups.iter().map(|group| group.0).collect(),
            has_ended,
            ..page
        })
    }

    async fn sample(&self, lease: SamplingLease) -> Result<SamplingReport, RequestError> {
        let machine = Arc::clone(&self.machine);
        let report = spawn_blocking(move || machine.sample(lease)).await;
        report.map_err(|_| RequestError::Stopping)?.map_err(refused)
    }

    fn lease_of(&self, order: &RecordsOrder) -> Result<SamplingLease, RequestError> {
        let (keyspace, copy) = (KeyspaceId(order.keyspace), self.meta.copy().clone());
        let (purpose, names) = match &order.candidate {
            Some(terms) => (SamplingPurpose::Shadow(candidate_of(terms)?), terms.shards.as_slice()),
            None => {
                let table = self.routing.table();
                let slot = table.keyspace(keyspace).map_err(refused)?.keyspace.slot_of(&order.key);
                (SamplingPurpose::Recording { key: order.key.clone(), slot }, [].as_slice())
            }
        };
        let groups = copy.shards_among(keyspace, names).map(|shard| shard.group);
        let groups: BTreeSet<_> = groups.filter(|group| self.raft.leads(*group)).collect();
        let (id, is_closing) = (order.lease, order.stop);
        Ok(SamplingLease { keyspace: order.keyspace, id, purpose, groups, is_closing })
    }

    fn page(
        &self,
        order: &RecordsOrder,
        cursor: RecordsCursor,
        series: u64,
        kept: &[Arc<KeptCall>],
    ) -> NodeRecords {
        let series = series.max(1);
        let after = if cursor.series == series { cursor.after } else { 0 };
        let mut new = Vec::from_iter(kept.iter().filter(|call| call.sequence > after));
        new.sort_by_key(|call| call.sequence);
        let (mut calls, mut bytes) = (Vec::new(), 0);
        for kept in &new {
            if bytes >= PAGE_BYTES {
                break;
            }
            let call = self.call_of(kept, order);
            bytes += call.encoded_len();
            calls.push(NumberedCall { sequence: kept.sequence, identity: identity_of(kept), call });
        }
        let further = (new.len() - calls.len()) as u64;
        NodeRecords { series, calls, further, ..NodeRecords::default() }
    }

    fn call_of(&self, kept: &KeptCall, order: &RecordsOrder) -> v1::RecordedCall {
        let mut call = message!(v1::RecordedCall {
            node_id: self.info.node_id.clone(),
            unix_ms: kept.time_ms,
            key: kept.key.clone(),
            method: kept.method.clone(),
            plugin: kept.plugin.clone(),
            backtrace: kept.backtrace.clone(),
        });
        match order.candidate.is_some() && kept.kept_for != KeptFor::Fault {
            true => call.difference.clone_from(&kept.summary),
            false => call.fault.clone_from(&kept.summary),
        }
        match &kept.record {
            Ok(_) if order.without_records => {}
            Ok(record) => call.record.clone_from(record),
            Err(reason) => call.why_no_record.clone_from(reason),
        }
        call
    }
}

fn identity_of(call: &KeptCall) -> Option<u64> {
    let (index, position) = call.place?;
    let mut bytes = [call.group.0, index, position.into()].map(u64::to_le_bytes).concat();
    bytes.extend_from_slice(&call.key);
    bytes.extend_from_slice(call.method.as_bytes());
    Some(xxh3_64(&bytes))
}

fn counts_of((method, counts): (String, MethodCounts)) -> v1::MethodCounts {
    let reasons = counts.not_compared.iter().map(|(reason, count)| (reason.to_string(), *count));
    message!(v1::MethodCounts {
        method,
        seen: counts.seen,
        calls: counts.compared,
        different: counts.differing,
        answers: counts.answers,
        writes: counts.writes,
        events: counts.events,
        messages: counts.messages,
        faults: counts.faults,
        mended: counts.mended,
        not_deterministic: counts.not_deterministic,
        writes_not_compared: counts.writes_not_compared,
        not_compared: reasons.collect(),
    })
}

fn candidate_of(terms: &ShadowTerms) -> Result<Candidate, RequestError> {
    let allowance =
        Allowance { fuel: terms.fuel, memory_bytes: terms.memory_bytes, ..Allowance::default() };
    Ok(Candidate {
        plugin: plugin_id(&terms.plugin)?,
        allowance: Some(allowance),
        config: terms.config.clone(),
        running: plugin_id(&terms.running)?,
    })
}

fn plugin_id(hash: &[u8]) -> Result<PluginId, RequestError> {
    PluginId::try_from(hash).map_err(|_| refused("a plugin's hash has 32 bytes"))
}

fn refused(reason: impl ToString) -> RequestError {
    RequestError::Refused(reason.to_string())
}
