//! Finds the workflow runs that a switch would break, by replaying every running one with the next version.
//!
//! Steps do not convert journals, so this is apart from the check of rows, and needed even if no type changes.

use std::time::Instant;

use bytes::Bytes;
use raft_kv_interface::Interface;
use raft_lite::Tenant;

use super::{
    AnyError, ExecutorPool, Switch,
    findings::Findings,
    limits_of, page,
    sdk_rows::{Marker, ObjectRow, RUNS, RunningRun},
    slots_with_data,
};
use crate::{
    storage::{ReadView, Slot},
    wasm::{Call, MemoryStorage, QueryResult, without_log},
};

pub(super) struct RunChecker<'a> {
    pub(super) switch: &'a Switch<'a>,
    pub(super) executors: &'a ExecutorPool,
    pub(super) view: &'a ReadView,
    pub(super) old: &'a Interface,
    pub(super) new: &'a Interface,
}

impl RunChecker<'_> {
    /// Goes on from the place in `found`, and says whether it got to the last run.
    pub(super) fn run(&self, found: &mut Findings, deadline: Instant) -> Result<bool, AnyError> {
        if self.old.types().chain(self.new.types()).all(|one| one.workflows().is_empty()) {
            return Ok(true);
        }
        if !found.is_at_runs {
            (found.is_at_runs, found.slot, found.start) = (true, 0, vec![RUNS]);
        }
        let mut slots =
            slots_with_data(self.switch.record, self.view).collect::<Result<Vec<_>, _>>()?;
        slots.retain(|slot| slot.0 >= found.slot);
        for slot in slots {
            if slot.0 > found.slot {
                (found.slot, found.start) = (slot.0, vec![RUNS]);
            }
            let marker = page::marker(self.view, slot)?.unwrap_or_default();
            loop {
                let mut page = page::read(self.view, slot, &found.start)?;
                page.retain(|key, _| key.starts_with(&[RUNS]));
                if page.is_empty() {
                    break;
                }
                for (key, summary) in &page {
                    if let Some(run) = RunningRun::of(key, Marker::untagged(&marker, summary)) {
                        self.check(slot, &marker, &run, found)?;
                    }
                    found.start = [key, &[0][..]].concat();
                    if Instant::now() > deadline {
                        return Ok(false);
                    }
                }
            }
        }
        Ok(true)
    }

    /// Counts a run that the next version cannot resume. One that the running version cannot resume either
    /// is no news.
    fn check(
        &self,
        slot: Slot,
        marker: &[u8],
        run: &RunningRun<'_>,
        found: &mut Findings,
    ) -> Result<(), AnyError> {
        let journal = page::row(self.view, slot, &run.journal_key)?;
        let Some((journal, row)) = journal.as_ref().zip(ObjectRow::of(&run.journal_key)) else {
            return Ok(());
        };
        let journal = Marker::untagged(marker, journal);
        let [was_declared, is_declared] = [self.old, self.new].map(|interface| {
            let of = interface.stored_as(row.added);
            of.is_some_and(|of| of.workflows().iter().any(|one| one.name == run.workflow))
        });
        found.rows += 1;
        let problem = match is_declared {
            true => self.replay(self.switch, run, journal)?,
            false => was_declared.then(|| "the workflow no longer exists".to_owned()),
        };
        let staying = Switch { record: self.switch.before, to: self.switch.from, ..*self.switch };
        if let Some(problem) = problem
            && !(was_declared && self.replay(&staying, run, journal)?.is_some())
        {
            let of = row.added.map(|name| format!("{name}.")).unwrap_or_default();
            let line = format!("runs of the workflow {of}{} would stop: {problem}", run.workflow);
            found.count(&line.replace(char::is_control, " "), || format!("run {}", row.place()));
        }
        Ok(())
    }

    /// The reason why the switch's next version cannot resume a run, within its limits.
    fn replay(
        &self,
        switch: &Switch<'_>,
        run: &RunningRun<'_>,
        journal: &[u8],
    ) -> Result<Option<String>, AnyError> {
        let (keyspace, limits) = (&switch.record.keyspace, limits_of(switch.record.allowance));
        let mut storage = Box::new(MemoryStorage::default());
        storage.insert(keyspace.first.0, &run.journal_key, journal);
        let call = Call {
            key: Some(Bytes::new()),
            caller: Some(Bytes::new()),
            ..switch.call(keyspace.first, 0, [b"$replay ", run.key].concat().into())
        };
        let outcome = self.executors.run_for(Tenant(keyspace.id.0), |executor| {
            without_log(|| executor.query_one(switch.to, &limits, None, call, storage))
        })?;
        match outcome.result {
            QueryResult::Done(result) => Ok(result.err().map(|failure| failure.message)),
            QueryResult::OverBudget => {
                Err("a replay exceeded a budget that it did not have".into())
            }
        }
    }
}
