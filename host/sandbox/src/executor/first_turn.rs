//! Takes a workflow run's first turn within the command that starts the run, which saves a commit.
//!
//! The method asks for that, and ends. Its writes stay unsealed while the turn runs as a callback, with limits of its
//! own and on a clean instance: a workflow must see no memory of the method. Both are then sealed as one command.
//!
//! *Invariant:* a turn that fails changes no result. The writes and log lines of both are dropped, and the command runs
//! again without the offer, as it does below feature level 6.

use std::mem;

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::{Budget, Executor, Start};
use crate::origin::WARM_UP;
use crate::state::{Call, Entry, Job};
use crate::storage::Detached;
use crate::subject::InlineRun;
use crate::trap_clock::TrapClock;
use crate::{HostError, Limits, PluginModule, Seed};

/// The record of `origin` up to the token's length: a callback with the outcome 1 and the code 0.
const CALLBACK: [u8; 6] = [3, 1, 0, 0, 0, 0];
/// A command's fuel is divided by this for the turn, since each start wastes all of that if the turn needs more. By
/// default the turn has as much as 300 calls of a counter in TypeScript. Replicas must agree on it.
const FUEL_DIVISOR: u64 = 10;

/// How far the first turn of a job's next call has got.
#[derive(Default)]
pub(crate) enum FirstTurn {
    #[default]
    Withheld,
    Offered,
    /// The running command has asked for it, with this token.
    Asked(Bytes),
    /// That command has succeeded. It has no result yet, and its layer is still open.
    Due(Box<Starter>),
    /// The next call is the turn, and goes on in that layer.
    Joining,
}

/// A command that waits for its run's first turn.
pub(crate) struct Starter {
    pub(crate) token: Bytes,
    pub(crate) response: Bytes,
    /// The bytes of its writes and events, and those of its events alone.
    pub(crate) held_bytes: usize,
    pub(crate) emitted_bytes: usize,
}

/// The turn's seed. With the command's own, its messages would get the entropy of the method's.
pub(crate) fn first_turn_seed(command: Seed) -> [u8; 32] {
    Sha256::new_with_prefix("first turn").chain_update(command.bytes()).finalize().into()
}

impl Budget {
    fn of_first_turn(&self) -> Budget {
        let fuel = self.limits.fuel_per_command;
        // With less, the command's image could not stand for a new instance.
        let least = fuel.min(WARM_UP.fuel_per_command);
        let limits = Limits { fuel_per_command: least.max(fuel / FUEL_DIVISOR), ..self.limits };
        Budget { clock: Some(TrapClock::start()), ..Budget::full(&limits) }
    }
}

impl Executor {
    /// Runs the next command with the offer of a first turn. False if it has to run again without.
    pub(super) fn run_with_turn(
        &mut self,
        module: &PluginModule,
        start: Start<'_>,
        budget: &mut Budget,
        job: &mut Job,
    ) -> Result<bool, HostError> {
        let attempt = || -> Result<bool, HostError> {
            job.first_turn = FirstTurn::Offered;
            self.run_next(module, start, budget, job)?;
            match mem::take(&mut job.first_turn) {
                FirstTurn::Due(starter) => {
                    self.take_first_turn(module, start, budget.of_first_turn(), job, *starter)
                }
                _ => Ok(true),
            }
        };
        module.log_if(attempt, |has_result| !matches!(has_result, Ok(false)))
    }

    /// Says whether the turn has succeeded, and its command has a result.
    fn take_first_turn(
        &mut self,
        module: &PluginModule,
        start: Start<'_>,
        mut budget: Budget,
        job: &mut Job,
        Starter { token, response, held_bytes, emitted_bytes }: Starter,
    ) -> Result<bool, HostError> {
        let command = job.calls[job.results.len()].clone();
        let call = Call {
            seed: Seed::Given(first_turn_seed(command.seed)),
            payload: Bytes::new(),
            caller: Some(Bytes::new()),
            may_take_turn: false,
            ..command
        };
        let storage = mem::replace(&mut job.storage, Box::new(Detached));
        let mut turn = Job::new(Entry::Apply, vec![call], storage);
        let origin = [&CALLBACK[..], &(token.len() as u32).to_le_bytes()[..], &token[..]].concat();
        // Without a hop its messages are new work, for which an outbox can be full.
        turn.origin = Some((origin.into(), 0));
        (turn.traces, turn.first_turn) = (vec![(0, job.trace())], FirstTurn::Joining);
        turn.fuel_limit = job.fuel_limit;
        self.run_next(module, start, &mut budget, &mut turn)?;
        job.storage = turn.storage;
        if matches!(turn.first_turn, FirstTurn::Joining) {
            // It has failed before it took its call.
            job.storage.discard();
        }
        job.fuel += turn.fuel;
        job.trap_fuel += turn.trap_fuel;
        job.charge_entry(turn.entry_cost);
        let has_succeeded = matches!(turn.results[..], [Ok(_)]);
        if has_succeeded {
            job.run_ends.extend(turn.run_end);
            job.push(Ok(response), held_bytes + turn.output_bytes);
        } else {
            job.events.remove_last(emitted_bytes);
            job.inline_run = InlineRun::default();
        }
        Ok(has_succeeded)
    }
}
