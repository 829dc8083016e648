//! The rows and the computation of the scenarios `objects` and `cores`, which scores.ts has in TypeScript, and the
//! allocation of `plugin-cost`.

use raft_kv_sdk::prelude::*;

#[stored]
pub struct Row {
    name: String,
    score: u64,
    at: DateTime<Utc>,
}

#[object]
pub struct Scores {
    rows: Table<u64, Row>,
    last: u32,
}

#[methods]
impl Scores {
    pub fn fill(&mut self, cx: &Cx, first: u64, end: u64) -> u64 {
        for score in first..end {
            self.rows.insert(&score, Row { name: format!("player-{score}"), score, at: cx.now() });
        }
        end
    }

    pub fn sum(&self) -> u64 {
        self.rows.values().map(|row| row.score).sum()
    }

    /// Marsaglia's xorshift32.
    pub fn compute(&self, steps: u32) -> u32 {
        (0..steps).fold(1, |mut state: u32, _| {
            state ^= state << 13;
            state ^= state >> 17;
            state ^ (state << 5)
        })
    }

    pub fn store(&mut self, steps: u32) -> u32 {
        self.last = self.compute(steps);
        self.last
    }

    pub fn allocate(&self, kib: u32) -> u32 {
        std::hint::black_box(Vec::from_iter(0..kib * 256)).len() as u32
    }
}
