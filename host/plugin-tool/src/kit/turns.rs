//! The runner of a test's keyspace. It takes the turns that are asked for after each command, and replays a run
//! afresh at its turns 2, 4, 8 and so on and at its end, to find code that a failover would stop.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    rc::Rc,
};

use bytes::Bytes;
use raft_kv_sandbox::{
    Call, Executor, Limits, MemoryStorage, Outgoing, PluginModule, Residents, Taken, Turn,
    without_log,
};
use raft_kv_topology::mail::Outcome;

use super::Result;

/// The code of an object's error with the status 500.
const INTERNAL: u32 = raft_kv_sdk::codes::OBJECT + 500;

#[derive(Clone)]
pub(super) struct Turns {
    /// Those of all keyspaces. An instance goes on only with the history that it has seen.
    residents: Rc<Residents>,
    pub(super) asked: VecDeque<Outgoing>,
    counts: BTreeMap<Bytes, u64>,
}

impl Turns {
    pub(super) fn new(residents: Rc<Residents>) -> Self {
        Turns { residents, asked: VecDeque::new(), counts: BTreeMap::new() }
    }

    /// The outcome for the letter's callback, if it needs one.
    pub(super) fn take(
        &mut self,
        (executor, module, limits): (&mut Executor, &PluginModule, Limits),
        (letter, call): (&Outgoing, Call),
        storage: &mut MemoryStorage,
    ) -> Result<Option<Outcome>> {
        let (run, residents) = (&letter.payload, &self.residents);
        let count = *self.counts.entry(run.clone()).and_modify(|count| *count += 1).or_insert(1);
        let mut take =
            |is_check: bool| -> Result<Taken> {
                let lent = Box::new(mem::take(storage));
                let mut turn = Turn::new((module, limits), call.clone(), rand::random(), lent)
                    .named(&letter.from, &letter.key, letter.token.clone());
                let taken = if is_check {
                    without_log(|| turn.check(executor))?
                } else {
                    turn = turn.on(residents.take(run, module, limits));
                    turn.advance(executor, None)?.expect("it has no time limit")
                };
                let (lent, resident, _) = turn.finish();
                *storage = MemoryStorage::back(lent).unwrap_or_default();
                resident.into_iter().for_each(|resident| residents.keep(run.to_vec(), resident));
                Ok(taken)
            };
        let mut taken = take(false)?;
        if let Taken::Decided { ends, .. } = taken
            && count > 1
            && (ends || count.is_power_of_two())
            && let fault @ Taken::Fault(_) = take(true)?
        {
            taken = fault;
        }
        Ok(match taken {
            Taken::Decided { decision, .. } => Some(Outcome::done(decision)),
            Taken::Fault(cause) => {
                // Its next turn is checked too.
                self.counts.insert(run.clone(), 1);
                Some(Outcome::refused(INTERNAL, cause))
            }
            _ => None,
        })
    }
}
