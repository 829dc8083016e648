//! Two ways of doing the same, measured in turn.

use std::time::Instant;

/// Nanoseconds of one operation, and how many times the native one's.
pub struct Row {
    pub what: String,
    pub plugin: f64,
    pub native: f64,
    pub ratio: f64,
}

fn median(mut of: Vec<f64>) -> f64 {
    of.sort_by(f64::total_cmp);
    of[of.len() / 2]
}

/// Runs both in turn, in each round one, the other twice, and the one again: what grows or shrinks
/// meanwhile, and what a run leaves behind for the next, then meets both. Each run of `count`
/// operations tells how long it took in seconds.
pub fn compare(
    what: &str,
    (rounds, count): (usize, usize),
    mut plugin: impl FnMut() -> f64,
    mut native: impl FnMut() -> f64,
) -> Row {
    // Once for nothing: caches fill, code is paged in.
    plugin();
    native();
    let (mut plugins, mut natives, mut ratios) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..rounds {
        let first = plugin();
        let other = native() + native();
        let one = first + plugin();
        plugins.push(one * 1e9 / (2 * count) as f64);
        natives.push(other * 1e9 / (2 * count) as f64);
        ratios.push(one / other);
    }
    Row {
        what: what.to_owned(),
        plugin: median(plugins),
        native: median(natives),
        ratio: median(ratios),
    }
}

/// How long some work takes.
pub fn seconds(work: impl FnOnce()) -> f64 {
    let began = Instant::now();
    work();
    began.elapsed().as_secs_f64()
}
