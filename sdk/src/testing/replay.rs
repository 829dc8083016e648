//! Runs a node's [`Record`] on a test host.
//!
//! *Invariant:* the replayed call never takes a row that the record lacks for an absent one.

use std::fmt;
use std::path::Path;

use super::TestHost;
use super::command::{Command, Effects};
use super::outbox::Load;
use crate::mail::{self, Origin};
use crate::native::Backend;
use crate::record::{
    Call, Differences, Entry, Mail, Outcome, Ranges, Record, TURN_BEGINS, Unrecorded,
};
use crate::{Context, Failure, Layout, Response, StateMachine, Wake};

/// The answer that asks for another query, and the beginning of that query.
const TURN_GOES_ON: &[u8] = b"$turn m";

/// A recorded call, and its outcome with this build. It prints as a report.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replayed {
    /// The call.
    pub call: Call,
    /// Its outcome with this build.
    pub outcome: Outcome,
    /// Its outcome on the node.
    pub recorded: Outcome,
    /// The parts in which the two differ.
    pub differences: Differences,
}

impl Replayed {
    /// Whether this build does not fault, and either mends a recorded fault or agrees with the recorded outcome.
    #[must_use]
    pub fn passes(&self) -> bool {
        self.outcome.passes(&self.recorded)
    }
}

impl fmt::Display for Replayed {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { call, outcome, recorded, .. } = self;
        write!(out, "{}\nrecorded    {recorded}\nthis build  {outcome}", call.describe())?;
        let account = recorded.account(outcome, ["recorded", "this build"]);
        account.iter().try_for_each(|line| write!(out, "\n{line}"))
    }
}

/// The part of a node that a replayed call meets.
pub(super) struct Scene {
    /// The recorded keys, and those that the replay has written.
    pub(super) known: Ranges,
    pub(super) send_results: std::vec::IntoIter<u32>,
    /// The token with which the running command has asked for a first turn.
    pub(super) turn_token: Option<Vec<u8>>,
}

pub(super) fn expect_recorded(checked: Result<(), Unrecorded>) {
    if let Err(unrecorded) = checked {
        panic!("{unrecorded}");
    }
}

/// Runs a wake.
type WakeFn = fn(&Layout, &mut Context<'_>, &[u8]) -> Result<Response, Failure>;
type Ran = (Result<Vec<u8>, Failure>, Effects);

impl<M: StateMachine> TestHost<M> {
    /// Runs a record from `raft-kv-client plugin faults --save`, with its rows, time, seed and configuration. A
    /// relative path begins at the project's folder.
    ///
    /// The record's slot is then in use, with the record's rows and the call's writes, and with its key, caller,
    /// configuration and time. For later calls, rows that the record lacks are absent.
    ///
    /// The rows of an older layout are migrated first, as if the slot had no others. The host's layout is that of its
    /// last migration, so begin with `migrate_layout(&LAYOUT, n, n)` if the plugin has the layout `n`.
    ///
    /// # Panics
    /// If the plugin panics or reads a row that the record lacks, if the file is no record, if its rows cannot be
    /// migrated, or if it holds a wake: see [`replay_with_wakes`](Self::replay_with_wakes).
    #[track_caller]
    pub fn replay(&mut self, path: impl AsRef<Path>) -> Replayed {
        self.replay_file(path.as_ref(), |_, _, _| {
            panic!("the record holds a wake: use `replay_with_wakes`")
        })
    }

    #[track_caller]
    fn replay_file(&mut self, path: &Path, wake: WakeFn) -> Replayed {
        self.check_no_transaction();
        let record = match Record::read(path) {
            Ok(record) => record,
            Err(error) => panic!("{error}"),
        };
        self.adopt(&record);
        let mut scene = Scene {
            known: record.known.clone(),
            send_results: record.send_results.clone().into_iter(),
            turn_token: None,
        };
        let is_migrated = self.migrate_record(&record, &mut scene);
        let Record { call, outcome: recorded, .. } = record;
        let (result, effects) = if call.entry == Entry::Query {
            self.run_query(&call, &mut scene, wake)
        } else {
            self.run_with_turn(&call, &mut scene, wake)
        };
        let mut outcome = effects.outcome(&result).judged(&call);
        outcome.has_incomparable_writes = is_migrated;
        self.keep(effects);
        Replayed { differences: outcome.differences(&recorded), call, outcome, recorded }
    }

    fn adopt(&mut self, Record { call, rows, fuel_limit, .. }: &Record) {
        (self.slot, self.log_index) = (call.slot, call.index);
        (self.time_ms, self.generation) = (call.time_ms, call.generation);
        if !call.key.is_empty() {
            self.key.clone_from(&call.key);
        }
        self.caller.clone_from(&call.caller);
        self.config.clone_from(&call.config);
        self.set_fuel_limit(*fuel_limit);
        self.slots.insert(call.slot, rows.clone());
        self.wake_times.remove(&call.slot);
        self.retry_times.remove(&call.slot);
    }

    /// Brings the record's rows to the host's layout, and says whether they had another.
    #[track_caller]
    fn migrate_record(&mut self, record: &Record, scene: &mut Scene) -> bool {
        let layout = self.layout;
        let (from, to) = (record.plugin.layout.max(1), layout.number);
        if from == to {
            return false;
        }
        assert!(from < to, "the record has layout {from}, but this test host has layout {to}");
        let call = record.migration(&record.plugin.version, to);
        scene.known = Ranges::whole();
        let (result, effects) = self.run_in(scene, &call, |context| {
            layout.migrate(context, &call.input).map(|()| Response::empty())
        });
        scene.known = record.known_after(&effects.outcome(&result));
        if let Err(Failure { message, .. }) = result {
            panic!("the record's rows cannot be migrated from layout {from} to {to}: {message}");
        }
        self.keep(effects);
        true
    }

    /// A workflow's turn on the runner takes several queries, of which the last has the outcome.
    fn run_query(&mut self, call: &Call, scene: &mut Scene, wake: WakeFn) -> Ran {
        let mut call = call.clone();
        loop {
            let ran = self.run_recorded(&call, scene, wake);
            let is_turn =
                call.input.starts_with(TURN_BEGINS) || call.input.starts_with(TURN_GOES_ON);
            if !is_turn || ran.0.as_deref() != Ok(TURN_GOES_ON) {
                return ran;
            }
            call.input[..TURN_GOES_ON.len()].copy_from_slice(TURN_GOES_ON);
        }
    }

    /// As on a node, a first turn is a part of its command. If the turn fails, the command runs again without it.
    fn run_with_turn(&mut self, call: &Call, scene: &mut Scene, wake: WakeFn) -> Ran {
        let before = (self.stored().clone(), scene.known.clone());
        let (result, mut effects) = self.run_recorded(call, scene, wake);
        let (true, Some(token), Some(seed)) =
            (result.is_ok(), scene.turn_token.take(), call.turn_seed)
        else {
            return (result, effects);
        };
        let origin = Origin::Callback { token, outcome: mail::Outcome::Done(None) }.encode(None);
        let plain = Call { turn_seed: None, ..call.clone() };
        let mail = Some(Mail { origin, ..Mail::default() });
        let turn = Call { seed, input: Vec::new(), caller: None, mail, ..plain.clone() };
        if let (Ok(_), later) = self.run_recorded(&turn, scene, wake) {
            effects.append(later);
            return (result, effects);
        }
        (*self.stored(), scene.known) = before;
        self.run_recorded(&plain, scene, wake)
    }

    fn run_recorded(&mut self, call: &Call, scene: &mut Scene, wake: WakeFn) -> Ran {
        let (layout, input) = (self.layout, call.input.as_slice());
        self.run_in(scene, call, |context| match call.entry {
            Entry::Apply => layout.prepare(context).and_then(|()| M::apply(context, input)),
            Entry::Query => layout.prepare(context).and_then(|()| M::query(context, input)),
            Entry::Wake => wake(&layout, context, input),
            Entry::Migrate => layout.migrate(context, input).map(|()| Response::empty()),
        })
    }

    fn run_in(
        &mut self,
        scene: &mut Scene,
        call: &Call,
        work: impl FnOnce(&mut Context<'_>) -> Result<Response, Failure>,
    ) -> Ran {
        let stored = self.slots.entry(call.slot).or_default();
        let mut command =
            Command::new(call, self.fuel_limit, stored, &mut self.logs, Load::default());
        command.scene = Some(scene);
        let result =
            work(&mut Context::new(Backend::new(&mut command), None)).map(Response::into_vec);
        let effects = command.end(result.is_ok());
        (result, effects)
    }
}

impl<M: StateMachine + Wake> TestHost<M> {
    /// [`replay`](Self::replay) for a plugin with timers or wakes. The record may hold any kind of call.
    #[track_caller]
    pub fn replay_with_wakes(&mut self, path: impl AsRef<Path>) -> Replayed {
        self.replay_file(path.as_ref(), |layout, context, input| layout.wake::<M>(context, input))
    }
}
