//! Finds what a switch would break: in the interface, in each stored row, and in each workflow run. Nothing is written.
//!
//! A shard may have any size, so one call works for a short time, and says where the next goes on.

use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use raft_kv_interface::{Holder, Interface, SECTION, holds_all_of, keeps_numbers, lost_fields};
use raft_kv_topology::LOSS;
use raft_lite::GroupId;

use super::{
    AnyError, ExecutorPool, MAX_FUEL, MAX_ROWS, Machine, NotCarriedOver, Switch,
    findings::{Findings, TIMER_NUMBERS},
    page::{self, Converter, Page},
    plan::{Migration, Plan, layout, manifest},
    retreat,
    runs::RunChecker,
    sample::{excerpt, sample},
    sdk_rows::{MARKER_KEY, Marker, ObjectRow, prefixes},
    slots_with_data,
};
use crate::{
    storage::{Allowance, Overlay, PluginId, ReadView, ShardDescriptor, Slot},
    wasm::{FailureKind, PluginFailure, PluginModule, custom_section, without_log},
};

const TIME_PER_CALL: Duration = Duration::from_secs(2);
/// Two versions of a step are compared on this many rows of tables, and as many of fields.
const COMPARED_ROWS: usize = 1000;

/// The result of a check so far.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Check {
    /// A line for each thing that would break. They quote keys and values.
    pub breaks: Vec<String>,
    /// The rows that were checked.
    pub rows: u64,
    /// For the next call; empty once the check is complete.
    pub resume: Vec<u8>,
    /// Why the switch must not take place, even if breaks are allowed.
    pub refusal: Option<String>,
}

/// The outer error is this node's, and the inner one refuses the switch.
type Checked<T> = Result<Result<T, NotCarriedOver>, AnyError>;

impl Machine {
    /// Begins or resumes the check of a switch that [`Machine::try_switch`] accepts.
    ///
    /// # Errors
    /// If this node cannot check it.
    pub fn check_switch(
        &self,
        group: GroupId,
        plugin: &PluginId,
        (allowance, config, force): (Allowance, Bytes, bool),
        resume: &[u8],
    ) -> Checked<Check> {
        let interface = |module: &PluginModule| {
            let bytes = self.plugins.bytes(&module.hash().0).ok()?;
            Some(custom_section(&bytes, SECTION).and_then(|json| Interface::parse(json).ok()))
        };
        self.on_snapshot(group, plugin, |switch, view| {
            let record = ShardDescriptor { allowance, config, ..switch.record.clone() };
            let Some((old, new)) = interface(switch.from).zip(interface(switch.to)) else {
                let line = format!(
                    "shard {} was not checked: its leader cannot read the file of a plugin",
                    record.name
                );
                return Ok(Ok(Check { breaks: vec![line], ..Check::default() }));
            };
            Switch { record: &record, force, ..switch }.check(
                &self.long_readers,
                view,
                [old.as_ref(), new.as_ref()],
                resume,
            )
        })
    }
}

impl Switch<'_> {
    pub(super) fn check(
        &self,
        executors: &ExecutorPool,
        view: &ReadView,
        [old, new]: [Option<&Interface>; 2],
        resume: &[u8],
    ) -> Checked<Check> {
        if let refusal @ Some(_) = self.strands_messages(view)? {
            return Ok(Ok(Check { refusal, ..Check::default() }));
        }
        let mut checker = Checker {
            switch: self,
            view,
            interfaces: old.zip(new),
            forth: Plan::of(self.from, self.to).migration,
            back: Plan::of(self.to, self.from).migration,
            converter: Converter::new(self, executors),
            found: Findings::decode(resume)?,
        };
        let is_version = manifest(self.from).name == manifest(self.to).name
            && self.from.hash() != self.to.hash();
        if let Some(old) = old.filter(|_| is_version && resume.is_empty()) {
            if let Some(moved) = new.and_then(|new| old.type_moved_in(new)).filter(|_| !self.force)
            {
                let refusal =
                    format!("{moved}: keep {} as the main type, or use a new keyspace", old.name);
                return Ok(Ok(Check { refusal: Some(refusal), ..Check::default() }));
            }
            let lines = new.map_or_else(
                || vec!["the module no longer has objects".to_owned()],
                |new| old.broken_by(new),
            );
            for line in lines {
                checker.found.note(&format!("from {}: {line}", manifest(self.from).version));
            }
        }
        let (former, next) = (&manifest(self.from).name, manifest(self.to));
        if *former != next.name
            && next.takes_over.contains(former)
            && slots_with_data(self.record, view).next().transpose()?.is_some()
        {
            checker.found.note(&format!(
                "one-way takeover: {} converts the rows of {former}, and only a backup brings them \
                 back",
                next.name
            ));
        }
        let has_steps = layout(self.from).max(layout(self.to)) > 1;
        let reads_rows = is_version && (has_steps || checker.interfaces.is_some());
        let is_complete = if reads_rows {
            checker.rows_and_runs(executors, resume.is_empty())?
        } else {
            Ok(true)
        };
        let found = checker.found;
        Ok(is_complete.map(|is_complete| Check {
            breaks: found.lines(&self.record.name),
            rows: found.rows,
            resume: if is_complete { Vec::new() } else { found.encode_to_vec() },
            refusal: None,
        }))
    }
}

struct Checker<'a> {
    switch: &'a Switch<'a>,
    view: &'a ReadView,
    interfaces: Option<(&'a Interface, &'a Interface)>,
    forth: Option<Migration<'a>>,
    back: Option<Migration<'a>>,
    converter: Converter<'a>,
    found: Findings,
}

impl Checker<'_> {
    /// Says whether it got to the end of both.
    fn rows_and_runs(&mut self, executors: &ExecutorPool, is_first: bool) -> Checked<bool> {
        let deadline = Instant::now() + TIME_PER_CALL;
        let rows = if self.found.is_at_runs { Ok(true) } else { self.run(executors, is_first)? };
        let (Ok(true), Some((old, new))) = (&rows, self.interfaces) else { return Ok(rows) };
        let runs = RunChecker { switch: self.switch, executors, view: self.view, old, new };
        runs.run(&mut self.found, deadline).map(Ok)
    }

    /// Says whether it got to the last row.
    fn run(&mut self, executors: &ExecutorPool, is_first: bool) -> Checked<bool> {
        let (&Switch { record, from, to, .. }, began) = (self.switch, Instant::now());
        if is_first && !self.converts_by_rows()? {
            return without_log(|| self.check_at_once(executors)).map(|()| Ok(true));
        }
        if is_first {
            let is_crossed = |step: &u32| *step > layout(from);
            self.found.is_irreversible =
                self.interfaces.is_some_and(|(_, new)| new.irreversible.iter().any(is_crossed));
            self.compare_steps()?;
        }
        let is_alike =
            self.forth.is_none() && self.interfaces.is_none_or(|(old, new)| old.stores_like(new));
        let mut slots = slots_with_data(record, self.view).collect::<Result<Vec<_>, _>>()?;
        slots.retain(|slot| slot.0 >= self.found.slot);
        for slot in slots {
            if slot.0 > self.found.slot {
                (self.found.slot, self.found.start) = (slot.0, Vec::new());
            }
            let marker = page::marker(self.view, slot)?;
            if is_alike && marker.is_none() {
                continue;
            }
            loop {
                let mut page = page::read(self.view, slot, &self.found.start)?;
                let Some((last, _)) = page.last_key_value() else { break };
                self.found.start = [last, &[0][..]].concat();
                self.found.rows += page.len() as u64;
                page.extend(marker.clone().map(|marker| (MARKER_KEY.to_vec(), marker)));
                if let Err(failure) = self.check_page(page)? {
                    // A gradual step can wait at such a row, but nothing can roll it back.
                    if self.switch.force && layout(from) <= layout(to) {
                        self.found.note(&format!(
                            "the check of {} ends at a failure: {}",
                            record.name, failure.message
                        ));
                        return Ok(Ok(true));
                    }
                    let by = self.forth.as_ref().map_or(to, |forth| forth.module).to_string();
                    return Ok(Err(NotCarriedOver::Failed {
                        by,
                        slot: record.keyspace.relative(slot),
                        failure,
                    }));
                }
                if began.elapsed() > TIME_PER_CALL {
                    return Ok(Ok(false));
                }
            }
        }
        let is_large = self.found.undo_fuel > MAX_FUEL || self.found.changed_rows > MAX_ROWS;
        if is_large
            && layout(from) < layout(to)
            && !retreat::is_possible(&mut self.converter, to, from)?
        {
            self.found.note(&format!(
                "{to} cannot roll back this many rows: build it with the SDK of this release"
            ));
        }
        Ok(Ok(true))
    }

    /// Whether all steps of the switch see one row at a time.
    fn converts_by_rows(&mut self) -> Result<bool, AnyError> {
        let Switch { from, to, .. } = *self.switch;
        let (lower, higher) = if layout(from) < layout(to) { (from, to) } else { (to, from) };
        if self.forth.is_none()
            || self.interfaces.is_some()
            || retreat::is_possible(&mut self.converter, higher, lower)?
        {
            return Ok(true);
        }
        // A module that knows no retreat shows its gradual step by writing a marker.
        let up = Migration::of_layouts(higher, layout(lower), layout(higher));
        let page = self.converter.call(
            higher,
            up.request,
            false,
            &Page::from([(vec![u8::MAX], Vec::new())]),
        )?;
        Ok(layout(higher) - layout(lower) == 1
            && page.is_ok_and(|page| page::marker_in(&page).is_some()))
    }

    /// Converts the whole shard and back, for steps that see whole slots.
    fn check_at_once(&mut self, executors: &ExecutorPool) -> Result<(), AnyError> {
        let (switch, view) = (self.switch, self.view);
        let slots = slots_with_data(switch.record, view).collect::<Result<Vec<_>, _>>()?;
        let is_gradual = |overlay: &Overlay| {
            slots.iter().any(|slot| matches!(overlay.writes(*slot).next(), Some((MARKER_KEY, value)) if value.is_none_or(|value| Marker::of(value).is_some())))
        };
        let mut overlay = Overlay::new(view.clone());
        self.found.rows =
            switch.carry_over(executors, view, &mut overlay)?.map_or(0, |done| done.rows);
        let back = Switch {
            record: switch.before,
            before: switch.record,
            from: switch.to,
            to: switch.from,
            ..*switch
        };
        if let Err(refusal) = back.carry_over(executors, view, &mut overlay)? {
            self.found.note(&format!("the switch could not be undone: {refusal}"));
            return Ok(());
        }
        if is_gradual(&overlay) {
            self.found.note("a gradual step cannot be checked together with other steps: change one layout at a time");
            return Ok(());
        }
        let mut stored = Overlay::new(view.clone());
        for slot in slots {
            stored.begin(slot);
            for (key, returned) in overlay.writes(slot) {
                if let Some(original) = stored.get(key, |value| value.map(<[u8]>::to_vec))? {
                    self.compare(key, &original, returned);
                }
            }
            stored.discard();
        }
        Ok(())
    }

    fn check_page(&mut self, page: Page) -> Result<Result<(), PluginFailure>, AnyError> {
        let Switch { from, to, .. } = *self.switch;
        let marker = page::marker_in(&page);
        let is_retreating = marker.is_some_and(|marker| marker != Marker::Advancing);
        let converted = match &self.forth {
            Some(forth) => self.converter.convert(forth, &page)?,
            None if is_retreating => {
                let message = "a rollback is unfinished: repeat it, or wait until its rows are converted up again".to_owned();
                Err(PluginFailure { kind: FailureKind::Failed, code: 0, message })
            }
            None => self.converter.finish(to, page.clone())?,
        };
        let after = match converted {
            Ok(after) => after,
            Err(failure) => return Ok(Err(failure)),
        };
        // The rows as the running version sees them. Beside a row that it cannot convert, nothing is compared.
        let before =
            self.converter.finish(from, page)?.ok().filter(|_| !is_retreating).unwrap_or_default();
        if let Some(name) = marker.and_then(|_| self.left_unconverted(&before, &after)) {
            let message = format!(
                "the type {name} is removed while its rows are being converted: keep its step, or wait until that has ended"
            );
            return Ok(Err(PluginFailure { kind: FailureKind::Failed, code: 0, message }));
        }
        self.check_types(&before, &after);
        let changed = before.iter().filter(|(key, value)| after.get(*key) != Some(value)).count();
        self.found.changed_rows += changed as u64;
        if let Some(back) =
            self.back.as_ref().filter(|_| !self.found.is_irreversible && !before.is_empty())
        {
            let fuel = self.converter.fuel;
            match self.converter.convert(back, &after)? {
                Ok(returned) => before.iter().for_each(|(key, original)| {
                    self.compare(key, original, returned.get(key).map(Vec::as_slice));
                }),
                Err(failure) => {
                    self.found.is_irreversible = true;
                    self.found
                        .note(&format!("the switch could not be undone: {}", failure.message));
                }
            }
            self.found.undo_fuel += self.converter.fuel - fuel;
        }
        Ok(Ok(()))
    }

    /// A type whose rows the next version would skip, when it finishes the running one's gradual step.
    /// `before` is empty if that step is stuck in the page.
    fn left_unconverted<'p>(&self, before: &Page, after: &'p Page) -> Option<&'p str> {
        let (old, new) = self.interfaces?;
        after.iter().find_map(|(key, value)| {
            let name = ObjectRow::of(key)?.added?;
            let is_skipped = old.step_dropped_in(new, old.layout, name);
            (is_skipped && before.get(key) != Some(value)).then_some(name)
        })
    }

    /// Counts what the next version cannot read. What the running one cannot read either is no news.
    fn check_types(&mut self, before: &Page, after: &Page) {
        let Some((old, new)) = self.interfaces else { return };
        for (key, value) in after {
            let Some(row) = ObjectRow::of(key) else { continue };
            let old = old.stored_as(row.added);
            let Some(new) = new.stored_as(row.added) else {
                if let Some(old) = old {
                    let what = if row.holder == Holder::Timer {
                        "timers would not fire"
                    } else {
                        "rows would be kept, but not read"
                    };
                    self.found.count(&(old.label() + what), || row.place());
                }
                continue;
            };
            let label = new.label();
            if !self.found.changes_numbers.contains(&label)
                && before.get(key).is_some_and(|before| !keeps_numbers(value, before))
            {
                self.found.changes_numbers.push(label.clone());
            }
            let mut misfits = new.misfits(row.holder, value);
            if let Some((old, value)) = old.zip(before.get(key)).filter(|_| !misfits.is_empty()) {
                misfits = &misfits - &old.misfits(row.holder, value);
            }
            if matches!(row.holder, Holder::Timer | Holder::Callback)
                && self.forth.is_some()
                && misfits.is_empty()
                && let Some(method) = Interface::timer_with_number(value)
            {
                let who = if row.holder == Holder::Timer { "timers" } else { "replies" };
                misfits.insert(format!(
                    "{TIMER_NUMBERS} {who} will pass to {method}: check that they keep their meaning"
                ));
            }
            for problem in misfits {
                self.found.count(&format!("{label}{problem}"), || row.place());
            }
        }
    }

    /// Counts a row that did not come back from the other layout as it was.
    fn compare(&mut self, key: &[u8], original: &[u8], returned: Option<&[u8]>) {
        if returned.is_some_and(|returned| holds_all_of(returned, original)) {
            return;
        }
        let back = if layout(self.switch.from) < layout(self.switch.to) { "down" } else { "up" };
        let row = ObjectRow::of(key).filter(|_| self.interfaces.is_some());
        let owner = row
            .as_ref()
            .and_then(|row| row.added)
            .map(|name| format!(" of {name}"))
            .unwrap_or_default();
        let mut count = |what: &str, original: &[u8], returned: Option<&[u8]>| {
            self.found.count(&format!("{LOSS}: `{back}` does not give back {what}{owner}"), || {
                let place = row
                    .as_ref()
                    .map_or_else(|| format!("\"{}\"", excerpt(key, 0)), ObjectRow::place);
                let shown = sample(0, key, Some(original), returned);
                let (original, returned) =
                    shown.map_or((None, None), |row| (row.before, row.after));
                format!(
                    "{place}, where {} returns as {}",
                    original.unwrap_or_default(),
                    returned.as_deref().unwrap_or("nothing")
                )
            });
        };
        match row.as_ref().map(|row| row.holder) {
            Some(Holder::Table(table)) => {
                count(&format!("rows of the table {table}"), original, returned)
            }
            Some(Holder::Fields) => {
                for [name, original, returned] in
                    lost_fields(returned.unwrap_or_default(), original)
                {
                    count(
                        &format!("the field {name}"),
                        original.as_bytes(),
                        Some(returned.as_bytes()),
                    );
                }
            }
            _ => count("some rows", original, returned),
        }
    }

    /// Looks for steps that both versions have, and that convert a sample of rows differently.
    fn compare_steps(&mut self) -> Result<(), AnyError> {
        let Switch { from, to, .. } = *self.switch;
        let Some((old, new)) = self.interfaces.filter(|_| layout(from).min(layout(to)) != 1) else {
            return Ok(());
        };
        let types = old.types().map(Interface::added_name);
        let mut page = self
            .sample_rows(&Vec::from_iter(types.filter(|added| new.stored_as(*added).is_some())))?;
        for step in (2..=layout(from)).rev().take(16) {
            let Ok(older) =
                self.converter.convert(&Migration::of_layouts(from, step, step - 1), &page)?
            else {
                break;
            };
            if step <= layout(to)
                && let Ok(old) =
                    self.converter.convert(&Migration::of_layouts(from, step - 1, step), &older)?
                && let Ok(new) =
                    self.converter.convert(&Migration::of_layouts(to, step - 1, step), &older)?
                && !old
                    .values()
                    .zip(new.values())
                    .all(|(old, new)| holds_all_of(old, new) && holds_all_of(new, old))
            {
                self.found.note(&format!("step {step} was changed after it ran, and gives other values: put the change in a new layout"));
            }
            page = older;
        }
        Ok(())
    }

    /// The first rows of these types' tables and fields, from slots that are not being converted.
    fn sample_rows(&self, types: &[Option<&str>]) -> Result<Page, AnyError> {
        let slots: Vec<Slot> =
            slots_with_data(self.switch.record, self.view).take(16).collect::<Result<_, _>>()?;
        let (mut sample, share) =
            (Page::new(), (COMPARED_ROWS / slots.len().max(1)).div_ceil(types.len()));
        for slot in slots {
            if page::marker(self.view, slot)?.is_some() {
                continue;
            }
            for prefix in types.iter().copied().flat_map(prefixes) {
                let mut page = page::read(self.view, slot, &prefix)?;
                page.retain(|key, _| key.starts_with(&prefix));
                let stride = page.len().div_ceil(share).max(1);
                sample.extend(page.into_iter().step_by(stride));
            }
        }
        Ok(sample)
    }
}
