//! Native code in place of a module, so that a benchmark can tell WebAssembly's cost from the node's.
//!
//! It has no sandbox, no fuel, no limits and no wakes. Nodes never set one, and no upload can.

use super::error::PluginResult;
use super::events::Events;
use super::state::{Call, Entry, Job};
use super::storage::PluginStorage;

/// Runs one call, which has begun on the storage. It closes the scans that it opens.
pub type StandInFn = fn(&Call, &mut dyn PluginStorage, &mut Events) -> PluginResult;

/// The functions that run instead of a module's exports. Migrations still run in the module.
#[derive(Clone, Copy, Debug)]
pub struct StandIn {
    /// Carries out a command.
    pub apply: StandInFn,
    /// Answers a query.
    pub query: StandInFn,
}

impl StandIn {
    #[inline(never)]
    pub(super) fn run(&self, job: &mut Job) {
        let is_query = job.entry == Entry::Query;
        let run = if is_query { self.query } else { self.apply };
        while !job.is_done() {
            let call = &job.calls[job.results.len()];
            job.storage.begin(call.slot);
            let before = job.events.as_bytes().len();
            let result = run(call, &mut *job.storage, &mut job.events);
            if result.is_ok() && !is_query {
                job.storage.seal();
            } else {
                job.storage.discard();
                job.events.remove_last(job.events.as_bytes().len() - before);
            }
            job.push(result, 0);
        }
    }
}
