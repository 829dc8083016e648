//! The charts of a phase: latency, throughput and errors over time, and the latency distribution.

use std::{fmt::Write, ops::Range, time::Duration};

use hdrhistogram::Histogram;
use raft_kv_client::duration;

use super::{
    Figures,
    svg::{Axis, Chart, Step},
};
use crate::timeline::{Interval, Percentiles, Timeline, round_up};

/// The heights of the charts of latencies and of counts, in pixels.
const TALL: f64 = 280.0;
const LOW: f64 = 140.0;
/// The place of [`Timeline::after`] on the time axis, in multiples of the duration.
const AFTER: Range<f64> = 1.04..1.07;
/// The distribution ends at 99.99 %, and has this many steps for each nine.
const NINES: u32 = 4;
const STEPS_PER_NINE: u32 = 100;

/// The class and the name of a series.
type Key<'a> = (&'a str, &'a str);

/// The `figure` elements of a phase.
pub fn of_phase(figures: &Figures) -> String {
    let mut html = String::new();
    if let Some(timeline) = &figures.tally.timeline {
        html.extend(latency(timeline));
        html.push_str(&throughput(timeline));
        html.push_str(&errors(timeline));
    }
    html.extend(distribution(figures));
    html
}

/// `None` if no interval has a latency.
fn latency(timeline: &Timeline) -> Option<String> {
    let all = || columns(timeline).filter_map(|(_, interval)| interval.latency);
    let range = all().map(|latency| latency.p50).min()?..all().map(|latency| latency.max).max()?;
    let mut chart = Chart::new([time_axis(timeline.duration), Axis::latencies(range)], TALL);
    let mut keys = vec![("p50", "p50"), ("p99", "p99"), ("max", "max")];
    keys.extend(shade_stalls(&mut chart, timeline));
    let mut draw = |class, of: fn(Percentiles) -> u64| {
        chart.line(class, &steps(columns(timeline), |interval| interval.latency.map(of)));
    };
    draw("max", |latency| latency.max);
    draw("p99", |latency| latency.p99);
    draw("p50", |latency| latency.p50);
    Some(figure(&format!("Latency per {}", width(timeline)), &keys, chart))
}

fn throughput(timeline: &Timeline) -> String {
    let rate = |(span, interval): (Range<f64>, Interval)| {
        let value = interval.operations as f64 / (span.end - span.start);
        Step { span, value }
    };
    let rates: Vec<Step> = intervals(timeline).map(rate).collect();
    let mut chart = counts_chart(timeline, &rates);
    let stalls = shade_stalls(&mut chart, timeline);
    chart.area("rate", &rates);
    figure("Throughput in operations a second", stalls.as_slice(), chart)
}

fn errors(timeline: &Timeline) -> String {
    let failed = steps(columns(timeline), |interval| Some(interval.failed).filter(|n| *n > 0));
    if failed.is_empty() {
        return "<p>No operation failed.</p>\n".to_owned();
    }
    let mut chart = counts_chart(timeline, &failed);
    chart.area("failed", &failed);
    figure(&format!("Failed operations per {}", width(timeline)), &[], chart)
}

/// Latency by percentile, with the same width for each further nine. `None` if no call succeeded.
fn distribution(figures: &Figures) -> Option<String> {
    figures.latency.as_ref()?;
    let all = &figures.tally.latencies;
    let mut series = vec![(("all", "all calls"), all)];
    for (class, (kind, of_kind)) in ["first", "second"].into_iter().zip(&figures.tally.kinds) {
        if !of_kind.latencies.is_empty() {
            series.push(((class, kind.name()), &of_kind.latencies));
        }
    }
    let tick = |percent: f64| (-(1.0 - percent / 100.0).log10(), format!("{percent} %"));
    let ticks = [0.0, 50.0, 90.0, 99.0, 99.9, 99.99].map(tick).into();
    let x = Axis { range: 0.0..f64::from(NINES), is_logarithmic: false, ticks };
    let mut chart = Chart::new([x, Axis::latencies(all.min()..all.max())], TALL);
    for ((class, _), latencies) in series.iter().rev() {
        chart.line(class, &percentiles(latencies));
    }
    let keys: Vec<Key<'_>> = series.iter().map(|(key, _)| *key).collect();
    Some(figure(&format!("Latency by percentile of {} calls", all.len()), &keys, chart))
}

/// The latencies over the number of nines: 1 is 90 %, 2 is 99 %.
fn percentiles(latencies: &Histogram<u64>) -> Vec<Step> {
    let nines = |place| f64::from(place) / f64::from(STEPS_PER_NINE);
    let step = |place| Step {
        span: nines(place - 1)..nines(place),
        value: latencies.value_at_quantile(1.0 - 10f64.powf(-nines(place))) as f64,
    };
    (1..=NINES * STEPS_PER_NINE).map(step).collect()
}

/// Marks the intervals in which no call succeeded. Returns their key, if there are any.
fn shade_stalls(chart: &mut Chart, timeline: &Timeline) -> Option<Key<'static>> {
    let stalls =
        steps(intervals(timeline), |interval| (interval.operations == 0).then_some(u64::MAX));
    (!stalls.is_empty()).then(|| {
        chart.area("stall", &stalls);
        ("stall", "no call succeeded")
    })
}

/// The intervals within the duration, over seconds.
fn intervals(timeline: &Timeline) -> impl Iterator<Item = (Range<f64>, Interval)> {
    timeline
        .spans()
        .map(|(span, interval)| (span.start.as_secs_f64()..span.end.as_secs_f64(), interval))
}

/// The intervals, and the column of the calls that outlasted the phase.
fn columns(timeline: &Timeline) -> impl Iterator<Item = (Range<f64>, Interval)> {
    let seconds = timeline.duration.as_secs_f64();
    intervals(timeline).chain([(AFTER.start * seconds..AFTER.end * seconds, timeline.after)])
}

/// A step for each interval that has a value.
fn steps(
    intervals: impl Iterator<Item = (Range<f64>, Interval)>,
    value: impl Fn(Interval) -> Option<u64>,
) -> Vec<Step> {
    let step = |(span, interval)| Some(Step { span, value: value(interval)? as f64 });
    intervals.filter_map(step).collect()
}

fn counts_chart(timeline: &Timeline, steps: &[Step]) -> Chart {
    let most = steps.iter().map(|step| step.value).fold(0.0, f64::max);
    Chart::new([time_axis(timeline.duration), Axis::counts(most)], LOW)
}

/// Seconds since the end of the warm-up, labelled in one unit.
fn time_axis(duration: Duration) -> Axis {
    let step = round_up(duration / 12);
    let units = [(86_400, "d"), (3600, "h"), (60, "min")];
    let (unit_seconds, unit) =
        units.into_iter().find(|(seconds, _)| step.as_secs() >= *seconds).unwrap_or((1, "s"));
    let times = (0..).map(|place: u32| step * place).take_while(|time| *time <= duration);
    let tick = |time: Duration| {
        let units = time.as_millis() as f64 / (unit_seconds * 1000) as f64;
        (time.as_secs_f64(), format!("{units} {unit}"))
    };
    let seconds = duration.as_secs_f64();
    let after = (AFTER.start.midpoint(AFTER.end) * seconds, "after".to_owned());
    let ticks = times.map(tick).chain([after]).collect();
    Axis { range: 0.0..AFTER.end * seconds, is_logarithmic: false, ticks }
}

fn width(timeline: &Timeline) -> String {
    duration::format(timeline.width.min(timeline.duration))
}

fn figure(title: &str, keys: &[Key<'_>], chart: Chart) -> String {
    let mut legend = String::new();
    for (class, name) in keys {
        // Writing to a string cannot fail.
        let _ = write!(legend, r#" <span class="key {class}">{name}</span>"#);
    }
    let svg = chart.finish(title);
    format!("<figure><figcaption><b>{title}</b>{legend}</figcaption>\n{svg}</figure>\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tally::histogram;

    #[test]
    fn the_distribution_has_a_nine_for_each_unit_and_ends_at_four() {
        let mut latencies = histogram();
        for (micros, calls) in [(100, 95_000), (200, 4500), (300, 450), (400, 45), (500, 5)] {
            latencies.record_n(micros, calls).unwrap();
        }
        let steps = percentiles(&latencies);
        let at = |place: usize| (steps[place].span.end, steps[place].value);
        let expected = [(1.0, 100.0), (2.0, 200.0), (3.0, 300.0), (4.0, 400.0)];
        assert_eq!([99, 199, 299, steps.len() - 1].map(at), expected);
    }

    #[test]
    fn the_time_axis_has_few_ticks_in_one_unit() {
        for (ms, count, last) in
            [(1, 2, "0.001 s"), (90_000, 10, "90 s"), (2_592_000_000, 7, "30 d")]
        {
            let ticks = time_axis(Duration::from_millis(ms)).ticks;
            assert_eq!((ticks.len() - 1, ticks[count - 1].1.as_str()), (count, last));
        }
    }
}
