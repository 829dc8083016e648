//! Charts as inline SVG: axes, and series of steps. `page.css` gives the classes their colours.
//!
//! Text is not escaped here: all of it comes from this program.

use std::{fmt::Write, ops::Range};

/// The width of a chart and the margins of its plot, in pixels at full size.
const WIDTH: f64 = 960.0;
const LEFT: f64 = 68.0;
const RIGHT: f64 = 28.0;
const TOP: f64 = 10.0;
const BOTTOM: f64 = 26.0;

/// A range of values with labelled ticks.
#[derive(Clone, Debug)]
pub struct Axis {
    pub range: Range<f64>,
    pub is_logarithmic: bool,
    pub ticks: Vec<(f64, String)>,
}

impl Axis {
    /// A linear axis from 0 to at least `most`, with ticks at round whole numbers.
    pub fn counts(most: f64) -> Self {
        let least_step = (most / 4.0).max(1.0);
        let decade = 10f64.powf(least_step.log10().floor());
        let round = [1.0, 2.0, 5.0].map(|factor| factor * decade);
        let step = round.into_iter().find(|step| *step >= least_step).unwrap_or(10.0 * decade);
        let steps = (most / step).ceil().max(1.0);
        let tick = |place: u32| {
            let value = f64::from(place) * step;
            (value, in_units(value, &[(1e9, "G"), (1e6, "M"), (1e3, "k")], ""))
        };
        let ticks = (0..=steps as u32).map(tick).collect();
        Self { range: 0.0..steps * step, is_logarithmic: false, ticks }
    }

    /// A logarithmic axis of whole decades around these microseconds.
    pub fn latencies(micros: Range<u64>) -> Self {
        let (low, high) = (micros.start.max(1).ilog10(), micros.end.max(1).ilog10() + 1);
        let factors: &[u64] = if high - low <= 3 { &[1, 2, 5] } else { &[1] };
        let decades = (low..high).map(|power| 10u64.pow(power));
        let values = decades.flat_map(|decade| factors.iter().map(move |factor| factor * decade));
        let tick = |value: u64| {
            (value as f64, in_units(value as f64, &[(1e6, " s"), (1e3, " ms")], " µs"))
        };
        let ticks = values.chain([10u64.pow(high)]).map(tick).collect();
        Self { range: 10u64.pow(low) as f64..10u64.pow(high) as f64, is_logarithmic: true, ticks }
    }

    /// The position of a value, from 0 to 1.
    fn share(&self, value: f64) -> f64 {
        let scale = |value: f64| if self.is_logarithmic { value.ln() } else { value };
        let Range { start, end } = self.range;
        (scale(value.clamp(start, end)) - scale(start)) / (scale(end) - scale(start))
    }
}

/// A value in the first of the `larger` units that it reaches, or else in `unit`.
fn in_units(value: f64, larger: &[(f64, &str)], unit: &str) -> String {
    let (size, name) =
        larger.iter().find(|(size, _)| value >= *size).copied().unwrap_or((1.0, unit));
    format!("{}{name}", value / size)
}

/// A value that holds over a range of the horizontal axis.
#[derive(Clone, Debug)]
pub struct Step {
    pub span: Range<f64>,
    pub value: f64,
}

/// A chart that is being drawn. Later series cover earlier ones.
#[derive(Debug)]
pub struct Chart {
    x: Axis,
    y: Axis,
    height: f64,
    series: String,
}

impl Chart {
    /// `height` is in pixels at full size.
    pub fn new([x, y]: [Axis; 2], height: f64) -> Self {
        Self { x, y, height, series: String::new() }
    }

    /// Draws a line. Only steps that touch are joined, so a gap stays a gap.
    pub fn line(&mut self, class: &str, steps: &[Step]) {
        let mut path = String::new();
        for run in runs(steps) {
            let (x, y) = (self.x_of(run[0].span.start), self.y_of(run[0].value));
            // Writing to a string cannot fail.
            let _ = write!(path, "M{x:.1} {y:.1}{}", self.outline(run));
        }
        let _ = writeln!(self.series, r#"<path class="line {class}" d="{path}"/>"#);
    }

    /// Fills the area below the steps. A value beyond the axis fills the whole height.
    pub fn area(&mut self, class: &str, steps: &[Step]) {
        let (mut path, base) = (String::new(), self.height - BOTTOM);
        for run in runs(steps) {
            let x = self.x_of(run[0].span.start);
            let _ = write!(path, "M{x:.1} {base}{}V{base}Z", self.outline(run));
        }
        let _ = writeln!(self.series, r#"<path class="area {class}" d="{path}"/>"#);
    }

    /// The `svg` element. Screen readers read `label`.
    pub fn finish(self, label: &str) -> String {
        let (height, base, right) = (self.height, self.height - BOTTOM, WIDTH - RIGHT);
        let (mut grid, mut labels) = (String::new(), String::new());
        for (value, text) in &self.x.ticks {
            let (x, y) = (self.x_of(*value), base + 18.0);
            let _ = write!(grid, "M{x:.1} {TOP}V{base}");
            let _ = write!(labels, r#"<text class="x" x="{x:.1}" y="{y}">{text}</text>"#);
        }
        for (value, text) in &self.y.ticks {
            let (x, y) = (LEFT - 8.0, self.y_of(*value));
            let _ = write!(grid, "M{LEFT} {y:.1}H{right}");
            let _ = write!(labels, r#"<text class="y" x="{x}" y="{y:.1}">{text}</text>"#);
        }
        format!(
            "<svg viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-label=\"{label}\">\n\
             <path class=\"grid\" d=\"{grid}\"/>\n{labels}\n{}</svg>\n",
            self.series
        )
    }

    fn outline(&self, run: &[Step]) -> String {
        let mut path = String::new();
        for step in run {
            let _ = write!(path, "V{:.1}H{:.1}", self.y_of(step.value), self.x_of(step.span.end));
        }
        path
    }

    fn x_of(&self, value: f64) -> f64 {
        LEFT + self.x.share(value) * (WIDTH - LEFT - RIGHT)
    }

    fn y_of(&self, value: f64) -> f64 {
        self.height - BOTTOM - self.y.share(value) * (self.height - TOP - BOTTOM)
    }
}

/// The groups of steps that touch.
fn runs(steps: &[Step]) -> impl Iterator<Item = &[Step]> {
    steps.chunk_by(|one, next| one.span.end >= next.span.start)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(axis: &Axis) -> String {
        axis.ticks.iter().map(|(_, label)| label.as_str()).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn counts_have_round_ticks_that_cover_the_largest() {
        assert_eq!(labels(&Axis::counts(0.0)), "0, 1");
        assert_eq!(labels(&Axis::counts(3.0)), "0, 1, 2, 3");
        assert_eq!(labels(&Axis::counts(1234.0)), "0, 500, 1k, 1.5k");
    }

    #[test]
    fn each_decade_of_latency_has_the_same_height() {
        let axis = Axis::latencies(300..400_000);
        assert_eq!(labels(&axis), "100 µs, 1 ms, 10 ms, 100 ms, 1 s");
        assert!((axis.share(10_000.0) - 0.5).abs() < 1e-9);
        let axis = Axis::latencies(0..0);
        assert_eq!((labels(&axis).as_str(), axis.share(0.0)), ("1 µs, 2 µs, 5 µs, 10 µs", 0.0));
    }

    #[test]
    fn a_line_does_not_cross_a_gap() {
        let mut chart = Chart::new([Axis::counts(4.0), Axis::counts(2.0)], 136.0);
        let steps = [(0.0..1.0, 0.0), (1.0..2.0, 1.0), (3.0..4.0, 2.0)];
        chart.line("p50", &steps.map(|(span, value)| Step { span, value }));
        let path = r#"d="M68.0 110.0V110.0H284.0V60.0H500.0M716.0 10.0V10.0H932.0""#;
        assert!(chart.series.contains(path), "{}", chart.series);
    }
}
