//! Converts a copy of each stored row to the next layout and back, and checks it against the next version's types.

use std::time::Instant;

use raft_kv_interface::{
    FindingKind::{Loss, Message, Other, RemovedType, Row, Timer},
    Holder, Interface, holds_all_of, keeps_numbers, lost_fields,
};
use raft_kv_sandbox::{FailureKind, PluginFailure, without_log};
use raft_kv_storage::{Overlay, ReadView, Slot};
use raft_kv_topology::LOSS;

use super::{
    AnyError, ExecutorPool, MAX_FUEL, MAX_ROWS, NotCarriedOver, Switch,
    check::Checked,
    conversions,
    findings::Findings,
    page::{self, Converter, Page},
    plan::{Migration, layout},
    retreat,
    sample::{excerpt, sample},
    sdk_rows::{JOURNALS, MARKER_KEY, Marker, ObjectRow, is_same_call, prefixes},
    slots_with_data,
};

/// Two versions of a step are compared on this many rows of tables, and as many of fields.
const COMPARED_ROWS: usize = 1000;

pub(super) struct RowChecker<'a> {
    pub(super) switch: &'a Switch<'a>,
    pub(super) view: &'a ReadView,
    pub(super) interfaces: Option<(&'a Interface, &'a Interface)>,
    pub(super) forth: Option<Migration<'a>>,
    pub(super) back: Option<Migration<'a>>,
    pub(super) converter: Converter<'a>,
    pub(super) found: &'a mut Findings,
}

impl RowChecker<'_> {
    /// Says whether it got to the last row.
    pub(super) fn run(
        &mut self,
        executors: &ExecutorPool,
        is_first: bool,
        deadline: Instant,
    ) -> Checked<bool> {
        let Switch { record, from, to, .. } = *self.switch;
        if is_first && !self.converts_by_rows()? {
            return without_log(|| self.check_at_once(executors)).map(|()| Ok(true));
        }
        if is_first {
            let is_crossed = |step: &u32| *step > layout(from);
            self.found.is_irreversible =
                self.interfaces.is_some_and(|(_, new)| new.irreversible.iter().any(is_crossed));
            self.compare_steps()?;
            if let Some(interfaces) = self.interfaces {
                for line in conversions::mistakes(self.switch, &mut self.converter, interfaces)? {
                    self.found.note(Other, &line);
                }
            }
        }
        let is_alike = self.forth.is_none()
            && !self.switch.stays()
            && self.interfaces.is_none_or(|(old, new)| old.stores_like(new));
        for slot in slots_with_data(record, self.view).collect::<Result<Vec<_>, _>>()? {
            if !self.found.enter(slot) {
                continue;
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
                        self.found.note(
                            Other,
                            &format!(
                                "the check of {} ends at a failure: {}",
                                record.name, failure.message
                            ),
                        );
                        return Ok(Ok(true));
                    }
                    let by = self.forth.as_ref().map_or(to, |forth| forth.module).to_string();
                    return Ok(Err(NotCarriedOver::Failed {
                        by,
                        slot: record.keyspace.relative(slot),
                        failure,
                    }));
                }
                if Instant::now() > deadline {
                    return Ok(Ok(false));
                }
            }
        }
        let is_large = self.found.undo_fuel > MAX_FUEL || self.found.changed_rows > MAX_ROWS;
        if is_large
            && layout(from) < layout(to)
            && !retreat::is_possible(&mut self.converter, to, from)?
        {
            self.found.note(
                Other,
                &format!(
                    "{to} cannot roll back this many rows: build it with the SDK of this release"
                ),
            );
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
            self.found.note(Other, &format!("the switch could not be undone: {refusal}"));
            return Ok(());
        }
        if is_gradual(&overlay) {
            self.found.note(Other, "a gradual step cannot be checked together with other steps: change one layout at a time");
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
                    self.found.note(
                        Other,
                        &format!("the switch could not be undone: {}", failure.message),
                    );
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

    /// Counts what the next version cannot read. Before a switch, what the running one cannot read either is no news.
    fn check_types(&mut self, before: &Page, after: &Page) {
        let Some((running, next)) = self.interfaces else { return };
        let stays = self.switch.stays();
        let moves_names = |old: &&Interface| {
            next.stored_as(old.added_name()).is_some_and(|new| old.moves_stored_names(new))
        };
        let renumbered =
            Vec::from_iter(running.types().filter(moves_names).map(Interface::added_name));
        for (key, value) in after {
            let Some(row) = ObjectRow::of(key) else { continue };
            let (old, label) =
                (running.stored_as(row.added), row.added.map(|name| format!("{name}: ")));
            let label = label.unwrap_or_default();
            let mut count = |kind, problem: &str| {
                self.found.count(kind, &format!("{label}{problem}"), || row.place())
            };
            let Some(new) = next.stored_as(row.added) else {
                match row.holder {
                    _ if old.is_none() && !stays => {}
                    Holder::Timer => count(RemovedType, "timers would not fire"),
                    _ => count(RemovedType, "rows would be kept, but not read"),
                }
                continue;
            };
            let known = before.get(key).filter(|_| !stays);
            let mut misfits = if stays {
                new.unreadable(row.holder, value)
            } else {
                new.misfits(row.holder, value)
            };
            if let Some((old, value)) = old.zip(known).filter(|_| !misfits.is_empty()) {
                misfits = &misfits - &old.misfits(row.holder, value);
            }
            if let Some((old, known)) = old.zip(known).filter(|_| renumbered.contains(&row.added)) {
                misfits.extend(old.misread_in(new, row.holder, [known, value]));
            }
            let kind = match row.holder {
                Holder::Timer => Timer,
                Holder::Callback => Message,
                _ => Row,
            };
            misfits.iter().for_each(|problem| count(kind, problem));
            if kind == Timer
                && let Some(method) = next.refused_delayed_message(value)
                && known.is_none_or(|known| running.refused_delayed_message(known).is_none())
            {
                count(Message, &format!("delayed messages would fail to call {method}"));
            }
            if kind != Row
                && let Some(method) = Interface::timer_with_number(value)
            {
                self.found.note_waiting(row.added, method);
            }
            if !self.found.changes_numbers.contains(&label)
                && known.is_some_and(|before| !keeps_numbers(value, before))
            {
                self.found.changes_numbers.push(label);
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
            self.found.count(
                Loss,
                &format!("{LOSS}: `{back}` does not give back {what}{owner}"),
                || {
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
                },
            );
        };
        match row.as_ref().map(|row| row.holder) {
            Some(Holder::Table(JOURNALS)) => {
                let line = format!("{LOSS}: `{back}` does not give back the values of runs{owner}");
                self.found
                    .count(Loss, &line, || row.as_ref().map(ObjectRow::place).unwrap_or_default());
            }
            Some(Holder::Timer | Holder::Callback) => {
                let is_kept = returned.is_some_and(|returned| is_same_call(returned, original));
                if !is_kept {
                    count("the arguments of timers or callbacks", original, returned);
                }
            }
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
                self.found.note(Other, &format!("step {step} was changed after it ran, and gives other values: put the change in a new layout"));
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
