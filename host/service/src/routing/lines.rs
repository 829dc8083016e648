//! The lines in which this node's callers wait for one shard's log.
//!
//! An applier serves many shards and cannot skip a committed command. Commands wait by their kind of cost, so that
//! cheap ones pass expensive ones.

use std::sync::Arc;

use raft_kv_sandbox::MAX_ENTRY_COST;
use raft_lite::Command;

use crate::admission::{Line, Window};

/// Commands below this fuel, about 0.1 ms, are cheap.
pub(crate) const EXPENSIVE_FUEL: u64 = 100_000;
/// What a cheap proposal and each of its commands count beyond their size.
const PROPOSAL_BYTES: usize = 8 << 10;
const COMMAND_BYTES: usize = 128;

const LEAST_FUEL: u64 = MAX_ENTRY_COST / 16;
const FUEL: Window =
    Window { floor: LEAST_FUEL, least: LEAST_FUEL, size: MAX_ENTRY_COST, most: MAX_ENTRY_COST };
const BYTES: Window = Window { floor: 256 << 10, least: 8 << 20, size: 8 << 20, most: 32 << 20 };
const COMMANDS: Window = Window { floor: 2, least: 16, size: 64, most: 1 << 16 };

#[derive(Debug)]
pub(crate) struct Lines {
    expensive: Arc<Line>,
    cheap: Arc<Line>,
    unknown: Arc<Line>,
}

impl Default for Lines {
    fn default() -> Self {
        Lines { expensive: Line::new(FUEL), cheap: Line::new(BYTES), unknown: Line::new(COMMANDS) }
    }
}

impl Lines {
    /// The line of a proposal with this expected fuel, and its cost there.
    pub(crate) fn choose(&self, commands: &[Command], fuel: Option<u64>) -> (&Arc<Line>, u64) {
        match fuel {
            Some(0) => {
                let bytes: usize = commands.iter().map(|one| one.size() + COMMAND_BYTES).sum();
                (&self.cheap, (PROPOSAL_BYTES + bytes) as u64)
            }
            Some(fuel) => (&self.expensive, fuel),
            None => (&self.unknown, commands.len() as u64),
        }
    }
}
