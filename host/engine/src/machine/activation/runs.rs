//! Finds the workflow runs that a switch would break, by replaying every running one with the next version.
//!
//! Unlike the check of rows, it is needed even if no type changes.

use std::time::Instant;

use bytes::Bytes;
use raft_kv_interface::{FindingKind, Interface, Numbers};
use raft_kv_sandbox::{Call, Executor, MemoryStorage, QueryResult, Taken, Turn, without_log};
use raft_kv_storage::{ReadView, Slot};
use raft_lite::Tenant;

use super::{
    AnyError, ExecutorPool, Switch,
    findings::Findings,
    limits_of,
    page::{self, Converter, Page},
    plan::Plan,
    sdk_rows::{MARKER_KEY, Marker, ObjectRow, RUNS, RunningRun},
    slots_with_data,
};

pub(super) struct RunChecker<'a> {
    pub(super) switch: &'a Switch<'a>,
    pub(super) executors: &'a ExecutorPool,
    pub(super) view: &'a ReadView,
    pub(super) old: &'a Interface,
    pub(super) new: &'a Interface,
    pub(super) numbers: Numbers<'a>,
}

impl RunChecker<'_> {
    /// Goes on from the place in `found`, and says whether it got to the last run.
    pub(super) fn run(&self, found: &mut Findings, deadline: Instant) -> Result<bool, AnyError> {
        if !(self.switch.stays() || self.old.has_workflows() || self.new.has_workflows()) {
            return Ok(true);
        }
        for slot in slots_with_data(self.switch.record, self.view).collect::<Result<Vec<_>, _>>()? {
            if !found.enter(slot) {
                continue;
            }
            let marker = page::marker(self.view, slot)?.unwrap_or_default();
            loop {
                let mut page = page::read(self.view, slot, found.start.as_slice().max(&[RUNS]))?;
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
        let mut rows = [Page::new(), Page::new()];
        let mut page = Page::from([(run.journal_key.clone(), journal.clone())]);
        let prefix = run.pages(Marker::untagged(marker, journal));
        let mut start = prefix.clone();
        while !page.is_empty() {
            // The check of rows has reported a row that cannot be converted.
            let Some(converted) = self.converted(marker, page)? else { return Ok(()) };
            rows.iter_mut().zip(converted).for_each(|(all, page)| all.extend(page));
            let Some((prefix, from)) = prefix.as_ref().zip(start.take()) else { break };
            page = page::read(self.view, slot, &from)?;
            page.retain(|key, _| key.starts_with(prefix));
            start = page.keys().next_back().map(|last| [last, &[0][..]].concat());
        }
        let [before, after] = rows;
        let (stays, place) = (self.switch.stays(), || format!("run {}", row.place()));
        for finding in self.numbers.in_journal(row.added, &before[&run.journal_key]) {
            found.count(finding.kind, &finding.text, place);
        }
        let [was_declared, is_declared] = [self.old, self.new].map(|interface| {
            let of = interface.stored_as(row.added);
            of.is_some_and(|of| of.workflows().iter().any(|one| one.name == run.workflow))
        });
        found.rows += 1;
        found.note_waiting(row.added, run.workflow);
        let taken = match is_declared {
            true => self.replay(self.switch, run, after)?,
            false if was_declared || stays => {
                Taken::Fault("the workflow no longer exists".to_owned())
            }
            false => return Ok(()),
        };
        let staying = Switch { record: self.switch.before, to: self.switch.from, ..*self.switch };
        let (kind, effect, problem) = match taken {
            Taken::Fault(problem)
                if stays
                    || !was_declared
                    || !matches!(self.replay(&staying, run, before)?, Taken::Fault(_)) =>
            {
                (FindingKind::Run, "would stop", problem)
            }
            Taken::Nothing(edit) if !edit.is_empty() && !stays => {
                (FindingKind::Warning, "keep what they have sent", edit)
            }
            _ => return Ok(()),
        };
        let of = row.added.map(|name| format!("{name}.")).unwrap_or_default();
        // A second line differs from run to run.
        let (problem, detail) = problem.split_at(problem.find('\n').unwrap_or(problem.len()));
        let line = format!("runs of the workflow {of}{} {effect}: {problem}", run.workflow);
        let example = || format!("{}{:.300}", place(), detail.replacen('\n', ": ", 1));
        found.count(kind, &line.replace(char::is_control, " "), || {
            example().replace(char::is_control, " ")
        });
        Ok(())
    }

    /// Stored rows as the running version and the next one see them.
    fn converted(&self, marker: &[u8], mut page: Page) -> Result<Option<[Page; 2]>, AnyError> {
        let Switch { from, to, .. } = *self.switch;
        let mut converter = Converter::new(self.switch, self.executors);
        let keys = Vec::from_iter(page.keys().cloned());
        page.extend((!marker.is_empty()).then(|| (MARKER_KEY.to_vec(), marker.to_vec())));
        let after = match Plan::of(from, to).migration {
            Some(forth) => converter.convert(&forth, &page)?,
            None => converter.finish(to, page.clone())?,
        };
        let [before, after] = [converter.finish(from, page)?, after].map(|page| {
            let page = page.ok()?;
            let row = |key: &Vec<u8>| {
                Some((key.clone(), Marker::untagged(marker, page.get(key)?).to_vec()))
            };
            keys.iter().map(row).collect::<Option<Page>>()
        });
        Ok(after.map(|after| [before.unwrap_or_else(|| after.clone()), after]))
    }

    /// Has the switch's next version replay a run, within its limits.
    fn replay(
        &self,
        switch: &Switch<'_>,
        run: &RunningRun<'_>,
        rows: Page,
    ) -> Result<Taken, AnyError> {
        let (keyspace, limits) = (&switch.record.keyspace, limits_of(switch.record.allowance));
        let mut storage = Box::new(MemoryStorage::default());
        rows.into_iter().for_each(|(key, value)| storage.insert(keyspace.first.0, &key, &value));
        let call = |payload: Vec<u8>| Call {
            key: Some(Bytes::new()),
            caller: Some(Bytes::new()),
            ..switch.call(keyspace.first, 0, payload.into())
        };
        let mut turn = Turn::new((switch.to, limits), call(run.key.into()), 1, storage);
        let replay = |executor: &mut Executor| match turn.check(executor)? {
            // A module of an older SDK replays within one query.
            Taken::Unknown => {
                let call = call([b"$replay ", run.key].concat());
                Ok(
                    match executor
                        .query_one(switch.to, &limits, None, call, turn.finish().0)?
                        .result
                    {
                        QueryResult::Done(Err(failure)) => Taken::Fault(failure.message),
                        _ => Taken::Nothing(String::new()),
                    },
                )
            }
            taken => Ok(taken),
        };
        Ok(without_log(|| self.executors.run_for(Tenant(keyspace.id.0), replay))?)
    }
}
