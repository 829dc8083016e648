//! The node's record of its last hour. It is kept in memory, so it begins again with each start.
//!
//! The views are also the messages between nodes, so their tags must not change.

use std::{
    collections::VecDeque,
    fs,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use raft_kv_common::clock::process_cpu_time;
use serde::Serialize;
use tokio::time::sleep;
use utoipa::ToSchema;

use crate::{
    metrics::{BUCKETS_MICROS, Cause, Metrics},
    part::part,
};

const INTERVAL: Duration = Duration::from_secs(10);
/// A node that has just started has figures after this time.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);
/// An hour's worth.
const KEPT_SAMPLES: usize = 360;
/// These errors are answers to what a client asked, and no fault of the cluster.
const CLIENT_CAUSES: [Cause; 3] =
    [Cause::InvalidArgument, Cause::PermissionDenied, Cause::PluginRefused];

/// A node's last hour, or the time since its start.
#[derive(Message, Serialize, ToSchema)]
#[non_exhaustive]
pub struct NodeHistory {
    /// The cores that it may use.
    #[prost(uint64, tag = "1")]
    pub cores: u64,
    /// The memory of its machine, or the limit of its cgroup.
    #[prost(uint64, tag = "2")]
    pub memory_limit_bytes: u64,
    /// One for each 10 seconds, the oldest first; at most 360.
    #[prost(message, repeated, tag = "3")]
    pub samples: Vec<NodeSample>,
    /// Why the node gave no figures, as when it is down.
    #[prost(string, tag = "4")]
    #[serde(skip_serializing_if = "String::is_empty")]
    pub missing: String,
}

/// A node's figures at one moment. Rates and the latency cover the time since the sample before.
#[derive(Clone, Copy, Message, Serialize, ToSchema)]
#[non_exhaustive]
pub struct NodeSample {
    /// Milliseconds since it was taken.
    #[prost(uint64, tag = "1")]
    pub age_ms: u64,
    /// Seconds of processor time a second.
    #[prost(float, tag = "2")]
    pub cpu_cores: f32,
    /// Resident memory, if the system reports it.
    #[prost(uint64, optional, tag = "3")]
    pub memory_bytes: Option<u64>,
    /// Operations a second that clients sent to it.
    #[prost(float, tag = "4")]
    pub operations: f32,
    /// Failures a second, without invalid requests, denied ones and plugins' refusals.
    #[prost(float, tag = "5")]
    pub failures: f32,
    /// The 99th percentile of the operations' durations, if there were any.
    #[prost(float, optional, tag = "6")]
    pub p99_ms: Option<f32>,
    /// Bytes free on its disk.
    #[prost(uint64, tag = "7")]
    pub disk_free_bytes: u64,
    /// The other nodes that it has a connection to.
    #[prost(uint64, tag = "8")]
    pub connected_peers: u64,
}

#[derive(Default)]
struct Recorded {
    cores: u64,
    memory_limit_bytes: u64,
    samples: VecDeque<(Instant, NodeSample)>,
}

impl Recorded {
    fn push(&mut self, at: Instant, sample: NodeSample) {
        if self.samples.len() == KEPT_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back((at, sample));
    }

    fn view(&self, now: Instant) -> NodeHistory {
        let aged = |&(at, sample): &(Instant, NodeSample)| NodeSample {
            age_ms: (now - at).as_millis() as u64,
            ..sample
        };
        NodeHistory {
            cores: self.cores,
            memory_limit_bytes: self.memory_limit_bytes,
            samples: self.samples.iter().map(aged).collect(),
            missing: String::new(),
        }
    }
}

type Buckets = [u64; BUCKETS_MICROS.len() + 1];

/// Totals since the node's start.
struct Counters {
    at: Instant,
    cpu: Duration,
    buckets: Buckets,
    failures: u64,
}

impl Counters {
    fn read(metrics: &Metrics) -> Self {
        let mut buckets = Buckets::default();
        for (_, counts) in metrics.durations() {
            buckets.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
        }
        let errors =
            metrics.errors().filter(|(cause, _)| !CLIENT_CAUSES.map(Cause::name).contains(cause));
        let failures = errors.map(|(_, count)| count).sum();
        Counters { at: Instant::now(), cpu: process_cpu_time(), buckets, failures }
    }

    fn rates_since(&self, before: &Counters) -> NodeSample {
        let seconds = (self.at - before.at).as_secs_f32();
        let buckets: Buckets =
            std::array::from_fn(|place| self.buckets[place] - before.buckets[place]);
        let total = buckets.iter().sum::<u64>() as f32;
        NodeSample {
            cpu_cores: self.cpu.saturating_sub(before.cpu).as_secs_f32() / seconds,
            operations: total / seconds,
            failures: (self.failures - before.failures) as f32 / seconds,
            p99_ms: (total > 0.0).then(|| millis_at(&buckets, 0.99 * total)),
            ..NodeSample::default()
        }
    }
}

/// The duration at a rank, interpolated within its bucket as Prometheus does.
fn millis_at(buckets: &Buckets, mut rank: f32) -> f32 {
    let mut lower = 0.0;
    for (count, micros) in buckets.iter().zip(BUCKETS_MICROS) {
        let (count, upper) = (*count as f32, micros as f32 / 1000.0);
        if count >= rank {
            return lower + (upper - lower) * rank / count;
        }
        (rank, lower) = (rank - count, upper);
    }
    lower
}

fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kibibytes =
        status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    Some(kibibytes.trim().parse::<u64>().ok()? << 10)
}

part! {
    /// Records this node's last hour.
    pub struct History {
        uses network, metrics;
        owns recorded: Mutex<Recorded>;
    }
}

impl History {
    /// Takes samples of a node with these resources, until the future is dropped.
    pub async fn keep_history(self: Arc<Self>, cores: usize, memory_limit_bytes: u64) {
        *self.recorded.lock() =
            Recorded { cores: cores as u64, memory_limit_bytes, samples: VecDeque::new() };
        let mut before = Counters::read(&self.metrics);
        sleep(FIRST_INTERVAL).await;
        loop {
            let now = Counters::read(&self.metrics);
            let sample = NodeSample {
                memory_bytes: resident_bytes(),
                disk_free_bytes: self.metrics.disks().free_bytes,
                connected_peers: self.network.peers().iter().filter(|peer| peer.connected).count()
                    as u64,
                ..now.rates_since(&before)
            };
            self.recorded.lock().push(now.at, sample);
            before = now;
            sleep(INTERVAL).await;
        }
    }

    pub(in crate::agent) fn history_here(&self) -> Bytes {
        self.recorded.lock().view(Instant::now()).encode_to_vec().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::OperationKind;

    #[test]
    fn a_sample_covers_only_its_interval() {
        let metrics = Metrics::default();
        let observe = |count, millis, cause| {
            metrics.shard("a", "kv").observe(
                OperationKind::Put,
                count,
                Duration::from_millis(millis),
                cause,
            );
        };
        observe(1000, 900, Some(Cause::Internal));
        let before = Counters::read(&metrics);
        observe(80, 2, Some(Cause::PluginRefused));
        observe(20, 70, Some(Cause::PluginFault));
        let (at, cpu) = (before.at + INTERVAL, before.cpu + INTERVAL / 2);
        let sample = Counters { at, cpu, ..Counters::read(&metrics) }.rates_since(&before);
        let NodeSample { cpu_cores, operations, failures, p99_ms, .. } = sample;
        assert_eq!((cpu_cores, operations, failures, p99_ms), (0.5, 10.0, 2.0, Some(97.5)));
    }

    #[test]
    fn only_the_last_hour_is_kept() {
        let (mut recorded, start) = (Recorded::default(), Instant::now());
        (0..1000).for_each(|turn| recorded.push(start + INTERVAL * turn, NodeSample::default()));
        let samples = recorded.view(start + INTERVAL * 1000).samples;
        assert_eq!((samples.len(), samples[0].age_ms), (360, 3_600_000));
    }
}
