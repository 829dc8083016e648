//! Reads a node's `/metrics`.

use crate::node::Node;

/// One scrape.
#[derive(Clone, Debug)]
pub struct Metrics(String);

impl Metrics {
    /// Scrapes a node.
    ///
    /// # Panics
    /// If it does not answer.
    pub fn of(node: &Node) -> Self {
        let answer = node.http().get("/metrics").expect("a node answers");
        assert_eq!(answer.status, 200, "{}", answer.text());
        Metrics(answer.text())
    }

    /// The whole text.
    pub fn text(&self) -> &str {
        &self.0
    }

    /// The sum of the samples of a metric that have all of these labels, each written `name="value"`.
    ///
    /// # Panics
    /// If a value is no number.
    pub fn sum(&self, name: &str, labels: &[&str]) -> f64 {
        let samples = self.0.lines().filter_map(|line| {
            let (found, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
            let is_metric = found.is_empty() || found.starts_with('{');
            let matches = is_metric && labels.iter().all(|label| found.contains(label));
            matches.then(|| value.parse::<f64>().expect("a sample has a number"))
        });
        samples.sum()
    }
}
