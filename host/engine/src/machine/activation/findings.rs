//! The state of a check between two of its calls. The caller keeps it, so that a new leader can go on.

use prost::Message;
use raft_kv_interface::{Finding, FindingKind};
use raft_kv_storage::Slot;

const MAX_FINDINGS: usize = 64;
const MAX_WAITING: usize = 256;
const MAX_CHARS: usize = 300;
/// A kind is stored as its place here.
const KINDS: [FindingKind; 11] = {
    use FindingKind::{
        Layout, Loss, Message, Numbers, Other, RemovedType, Row, Run, Takeover, Timer, Warning,
    };
    [Other, Timer, Message, Run, Row, Layout, RemovedType, Numbers, Loss, Takeover, Warning]
};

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
    found: Vec<Counted>,
    /// The labels of the types in whose rows the steps change numbers.
    #[prost(string, repeated, tag = "9")]
    pub(super) changes_numbers: Vec<String>,
    /// The place in `Carrier::ALL` of the one that is being checked.
    #[prost(uint32, tag = "10")]
    pub(super) carrier: u32,
    /// The methods that timers and callbacks will pass numbers to, and the running workflows, after their labels.
    #[prost(string, repeated, tag = "11")]
    pub(super) waiting: Vec<String>,
}

#[derive(Message)]
struct Counted {
    #[prost(string, tag = "1")]
    problem: String,
    #[prost(uint64, tag = "2")]
    rows: u64,
    /// The first row with the problem; empty if it concerns no row.
    #[prost(string, tag = "3")]
    example: String,
    /// That of its kind.
    #[prost(uint32, optional, tag = "4")]
    place: Option<u32>,
}

impl Counted {
    fn kind(&self) -> FindingKind {
        self.place
            .and_then(|place| KINDS.get(place as usize))
            .copied()
            .unwrap_or(FindingKind::Other)
    }
}

impl Findings {
    /// Moves on to a slot, unless the check has passed it.
    pub(super) fn enter(&mut self, slot: Slot) -> bool {
        if slot.0 > self.slot {
            (self.slot, self.start) = (slot.0, Vec::new());
        }
        slot.0 == self.slot
    }

    pub(super) fn note_waiting(&mut self, added: Option<&str>, name: &str) {
        let label = added.map(|added| format!("{added}: ")).unwrap_or_default();
        let name = format!("{:.MAX_CHARS$}", label + name);
        if self.waiting.len() < MAX_WAITING && !self.waiting.contains(&name) {
            self.waiting.push(name);
        }
    }

    pub(super) fn note(&mut self, kind: FindingKind, problem: &str) {
        self.count(kind, problem, String::new);
    }

    /// Counts a row with a problem. The first of each kind is kept beyond the limit.
    pub(super) fn count(
        &mut self,
        kind: FindingKind,
        problem: &str,
        example: impl FnOnce() -> String,
    ) {
        let problem = format!("{problem:.MAX_CHARS$}");
        if let Some(known) = self.found.iter_mut().find(|known| known.problem == problem) {
            known.rows += 1;
        } else if self.found.len() < MAX_FINDINGS
            || self.found.iter().all(|known| known.kind() != kind)
        {
            let place = KINDS.iter().position(|known| *known == kind).map(|place| place as u32);
            self.found.push(Counted { problem, rows: 1, example: example(), place });
        }
    }

    /// Those about rows come first, as a long list is cut.
    pub(super) fn listed(&self, shard: &str) -> Vec<Finding> {
        let mut found = Vec::from_iter(&self.found);
        found.sort_by_key(|finding| finding.example.is_empty());
        let line = |Counted { problem, rows, example, .. }: &Counted| match rows {
            _ if example.is_empty() => problem.clone(),
            1 => format!("{problem} (1 row in {shard}: {example})"),
            _ => format!("{problem} ({rows} rows in {shard}, such as {example})"),
        };
        found.into_iter().map(|one| Finding::new(one.kind(), line(one))).collect()
    }
}
