//! The state of a check between two of its calls. The caller keeps it, so that a new leader can go on.

use prost::Message;
use raft_kv_topology::LOSS;

const MAX_FINDINGS: usize = 64;
const MAX_CHARS: usize = 300;

/// The words after the label of a finding that counts only if the steps change that type's numbers.
pub(super) const TIMER_NUMBERS: &str = "the steps change numbers, but not those that";

#[derive(Message)]
pub(super) struct Findings {
    /// The slot and the key at which the check goes on.
    #[prost(uint32, tag = "1")]
    pub(super) slot: u32,
    #[prost(bytes, tag = "2")]
    pub(super) start: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub(super) rows: u64,
    /// The rows that the steps changed, and the fuel that it took to convert them back.
    #[prost(uint64, tag = "4")]
    pub(super) changed_rows: u64,
    #[prost(uint64, tag = "5")]
    pub(super) undo_fuel: u64,
    #[prost(bool, tag = "6")]
    pub(super) is_irreversible: bool,
    #[prost(message, repeated, tag = "7")]
    found: Vec<Finding>,
    /// The labels of the types in whose rows the steps change numbers.
    #[prost(string, repeated, tag = "9")]
    pub(super) changes_numbers: Vec<String>,
    /// Whether all rows are checked, and `slot` and `start` are a place among the workflow runs.
    #[prost(bool, tag = "10")]
    pub(super) is_at_runs: bool,
}

#[derive(Message)]
struct Finding {
    #[prost(string, tag = "1")]
    problem: String,
    #[prost(uint64, tag = "2")]
    rows: u64,
    /// The first row with the problem; empty if it concerns no row.
    #[prost(string, tag = "3")]
    example: String,
}

impl Findings {
    pub(super) fn note(&mut self, problem: &str) {
        self.count(problem, String::new);
    }

    /// Counts a row with a problem.
    pub(super) fn count(&mut self, problem: &str, example: impl FnOnce() -> String) {
        let problem = format!("{problem:.MAX_CHARS$}");
        if let Some(known) = self.found.iter_mut().find(|known| known.problem == problem) {
            known.rows += 1;
        } else if self.found.len() < MAX_FINDINGS || self.is_first_loss(&problem) {
            self.found.push(Finding { problem, rows: 1, example: example() });
        }
    }

    /// An undo is reported by it, so it is kept beyond the limit.
    fn is_first_loss(&self, problem: &str) -> bool {
        problem.starts_with(LOSS) && !self.found.iter().any(|known| known.problem.starts_with(LOSS))
    }

    /// A line for each finding. Those about rows come first, as a long list is cut.
    pub(super) fn lines(&self, shard: &str) -> Vec<String> {
        let mut found = Vec::from_iter(&self.found);
        found.retain(|finding| {
            let parts = finding.problem.split_once(TIMER_NUMBERS);
            parts.is_none_or(|(label, _)| self.changes_numbers.iter().any(|one| one == label))
        });
        found.sort_by_key(|finding| finding.example.is_empty());
        let line = |Finding { problem, rows, example }: &Finding| match rows {
            _ if example.is_empty() => problem.clone(),
            1 => format!("{problem} (1 row in {shard}: {example})"),
            _ => format!("{problem} ({rows} rows in {shard}, such as {example})"),
        };
        found.into_iter().map(line).collect()
    }
}
