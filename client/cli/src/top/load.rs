//! A node's operation metrics, and the rates and latencies that follow from two readings.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

const OPERATIONS: &str = "raftkv_operations_total";
const DURATIONS: &str = "raftkv_operation_duration_seconds_bucket";

/// The bound of the histogram's last bucket, `+Inf`.
const UNBOUNDED: u64 = u64::MAX;

/// The parsed name and labels of a series.
#[derive(Debug, PartialEq)]
pub struct Series {
    /// The label `op`.
    pub kind: String,
    pub shard: Option<String>,
    counts: Counts,
}

#[derive(Debug, PartialEq)]
enum Counts {
    Successes,
    Errors,
    /// Operations that took at most this time, in microseconds.
    Within(u64),
}

/// The counters of one node at one time.
#[derive(Debug)]
pub struct Reading {
    at: Instant,
    uptime_seconds: u64,
    /// By name and labels, as the node writes them.
    counters: BTreeMap<String, (Series, f64)>,
}

impl Reading {
    /// Reads Prometheus's text format, ignoring all other metrics.
    pub fn parse(text: &str, at: Instant, uptime_seconds: u64) -> Self {
        Self { at, uptime_seconds, counters: text.lines().filter_map(parse_line).collect() }
    }

    /// Growth per second of the active series; `None` if the node has restarted.
    pub fn since(&self, earlier: &Self) -> Option<Vec<(&Series, f64)>> {
        let seconds = self.at.duration_since(earlier.at).as_secs_f64();
        if self.uptime_seconds < earlier.uptime_seconds || seconds <= 0.0 {
            return None;
        }
        let rates = self.counters.iter().map(|(name, (series, count))| {
            // A series may be new, or may have been removed and started again from zero.
            let before = earlier.counters.get(name).map(|(_, before)| *before);
            let before = before.filter(|before| before <= count).unwrap_or(0.0);
            (series, (count - before) / seconds)
        });
        // A bucket that did not grow still marks where the next one begins.
        let rates: Vec<(&Series, f64)> = rates.collect();
        let active: BTreeSet<&str> = rates
            .iter()
            .filter(|(_, rate)| *rate > 0.0)
            .map(|&(series, _)| series.kind.as_str())
            .collect();
        let is_relevant = |series: &Series, rate: f64| match series.counts {
            Counts::Within(_) => active.contains(series.kind.as_str()),
            Counts::Successes | Counts::Errors => rate > 0.0,
        };
        Some(rates.into_iter().filter(|&(series, rate)| is_relevant(series, rate)).collect())
    }
}

fn parse_line(line: &str) -> Option<(String, (Series, f64))> {
    let (name, rest) = line.split_once('{')?;
    if name != OPERATIONS && name != DURATIONS {
        return None;
    }
    let (labels, value) = rest.rsplit_once('}')?;
    // The values of these metrics' labels contain neither commas nor quotes.
    let label = |wanted: &str| {
        let mut pairs = labels.split(',').filter_map(|pair| pair.split_once('='));
        pairs.find(|(name, _)| *name == wanted).map(|(_, value)| value.trim_matches('"'))
    };
    let (counts, shard) = match name {
        OPERATIONS if label("result")? == "ok" => (Counts::Successes, label("shard")),
        OPERATIONS => (Counts::Errors, label("shard")),
        // The cast turns infinity into `UNBOUNDED`.
        _ => (Counts::Within((label("le")?.parse::<f64>().ok()? * 1e6).round() as u64), None),
    };
    let series = Series { kind: label("op")?.to_owned(), shard: shard.map(str::to_owned), counts };
    let count: f64 = value.split_whitespace().next()?.parse().ok()?;
    Some((format!("{name}{{{labels}}}"), (series, count)))
}

/// Rates per second, and the distribution of latencies.
#[derive(Clone, Debug, Default)]
pub struct Load {
    /// Failed operations included.
    pub operations: f64,
    pub errors: f64,
    /// Cumulative, by upper bound in microseconds.
    buckets: BTreeMap<u64, f64>,
}

impl Load {
    pub fn add(&mut self, series: &Series, rate: f64) {
        match series.counts {
            Counts::Successes => self.operations += rate,
            Counts::Errors => {
                self.operations += rate;
                self.errors += rate;
            }
            Counts::Within(bound) => *self.buckets.entry(bound).or_default() += rate,
        }
    }

    /// A quantile of the latency in milliseconds, interpolated within its bucket as Prometheus
    /// does; `None` without operations. It is at most the highest finite bound.
    pub fn latency_ms(&self, quantile: f64) -> Option<f64> {
        let rank = quantile * self.buckets.get(&UNBOUNDED).filter(|all| **all > 0.0)?;
        let (mut lower_ms, mut below) = (0.0, 0.0);
        for (&bound, &within) in self.buckets.range(..UNBOUNDED) {
            let upper_ms = bound as f64 / 1e3;
            if within >= rank {
                return Some(lower_ms + (upper_ms - lower_ms) * (rank - below) / (within - below));
            }
            (lower_ms, below) = (upper_ms, within);
        }
        Some(lower_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Metrics with these counts of puts: successes, errors, and those within 1 ms, 2 ms and ever.
    fn metrics([ok, failed, fast, slow, all]: [u32; 5]) -> String {
        format!(
            "# TYPE {OPERATIONS} counter\n\
             {OPERATIONS}{{op=\"put\",plugin=\"kv\",result=\"ok\",shard=\"a\"}} {ok}\n\
             {OPERATIONS}{{op=\"put\",plugin=\"kv\",result=\"error\",shard=\"a\"}} {failed}\n\
             {DURATIONS}{{op=\"put\",le=\"0.001\"}} {fast}\n\
             {DURATIONS}{{op=\"put\",le=\"0.002\"}} {slow}\n\
             {DURATIONS}{{op=\"put\",le=\"+Inf\"}} {all}\n\
             raftkv_raft_term{{shard=\"a\"}} 3\n"
        )
    }

    /// The load between two readings that are two seconds apart.
    fn between(before: &str, after: &str, uptime_seconds: u64) -> Option<Load> {
        let start = Instant::now();
        let before = Reading::parse(before, start, 10);
        let after = Reading::parse(after, start + Duration::from_secs(2), uptime_seconds);
        let mut load = Load::default();
        for (series, rate) in after.since(&before)? {
            load.add(series, rate);
        }
        Some(load)
    }

    #[test]
    fn rates_and_latencies_cover_only_the_interval() {
        let before = metrics([50, 0, 50, 50, 50]);
        let load = between(&before, &metrics([230, 20, 50, 250, 250]), 12).unwrap();
        assert_eq!((load.operations, load.errors), (100.0, 10.0));
        assert_eq!(load.latency_ms(0.5), Some(1.5));

        let idle = between(&before, &before, 12).unwrap();
        assert_eq!((idle.operations, idle.latency_ms(0.5)), (0.0, None));
    }

    #[test]
    fn a_new_series_counts_from_zero_and_latencies_end_at_the_last_bound() {
        let load = between("", &metrics([8, 0, 0, 0, 8]), 12).unwrap();
        assert_eq!((load.operations, load.latency_ms(0.99)), (4.0, Some(2.0)));
    }

    #[test]
    fn a_restarted_node_has_no_rates() {
        assert!(between(&metrics([9; 5]), &metrics([20; 5]), 1).is_none());
    }
}
