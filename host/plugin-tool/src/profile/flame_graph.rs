//! Draws stacks as an SVG file without scripts. A browser shows a bar's full name when the pointer is on it.

use std::collections::BTreeMap;

use quick_xml::escape::escape;

use super::percent;

/// Sizes in pixels.
const WIDTH: f64 = 1200.0;
const ROW_HEIGHT: usize = 18;
const LETTER_WIDTH: f64 = 7.3;
const PADDING: f64 = 3.0;

/// The frames of a stack from the outermost on, and its samples.
type Stack<'a> = (&'a [String], u64);

struct Drawing {
    samples: u64,
    rows: usize,
    svg: String,
}

pub(super) fn draw(stacks: &BTreeMap<Vec<String>, u64>) -> String {
    let rows = stacks.keys().map(Vec::len).max().unwrap_or(0);
    let height = rows * ROW_HEIGHT;
    let svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" \
         font-family=\"monospace\" font-size=\"12\">\n"
    );
    let mut drawing = Drawing { samples: stacks.values().sum(), rows, svg };
    let stacks = Vec::from_iter(stacks.iter().map(|(frames, samples)| (&frames[..], *samples)));
    drawing.row(&stacks, 0, 0);
    drawing.svg + "</svg>\n"
}

impl Drawing {
    /// Draws sorted stacks that are equal below `depth`, from the sample `start` on.
    fn row(&mut self, stacks: &[Stack<'_>], depth: usize, mut start: u64) {
        for group in stacks.chunk_by(|one, other| one.0.get(depth) == other.0.get(depth)) {
            let samples: u64 = group.iter().map(|(_, samples)| samples).sum();
            if let Some(name) = group[0].0.get(depth) {
                self.bar(name, depth, start, samples);
                self.row(group, depth + 1, start);
            }
            start += samples;
        }
    }

    fn bar(&mut self, name: &str, depth: usize, start: u64, samples: u64) {
        let [x, width] = [start, samples].map(|part| percent(part, self.samples) * WIDTH / 100.0);
        let (y, share) = ((self.rows - 1 - depth) * ROW_HEIGHT, percent(samples, self.samples));
        // Methods are blue. A function has the same warm colour wherever it appears.
        let hue = if depth == 0 { 205 } else { name.bytes().map(u32::from).sum::<u32>() % 50 };
        let room = ((width - 2.0 * PADDING) / LETTER_WIDTH) as usize;
        let (title, label) = (escape(name), escape(String::from_iter(name.chars().take(room))));
        let (left, baseline) = (x + PADDING, y + ROW_HEIGHT - 5);
        self.svg += &format!(
            "<g><title>{title}: {share:.1} % of the fuel</title>\
             <rect x=\"{x:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"{ROW_HEIGHT}\" \
             fill=\"hsl({hue},85%,70%)\" stroke=\"white\"/>\
             <text x=\"{left:.1}\" y=\"{baseline}\">{label}</text></g>\n"
        );
    }
}
