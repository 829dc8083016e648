//! A journal's steps, order and kept signals, whether its row has them or they have *spilled* into pages.
//!
//! Pages lie outside the object's tables, so that deleting the object need not read them. Their keys are `0x0C`,
//! the type, the run's *home*, the journal's id or 0 for a signal, a letter for their kind, and a number.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::entry::{Data, Ending, Entry, Kind};
use super::journal::{Journal, MAX_VALUE_BYTES, is_default};
use super::store::parse;
use crate::object::{json, rows};
use crate::storage::KeyBytes;
use crate::{Buffer, Context, Failure, QueryContext, codes};

pub(super) const PAGES: u8 = 12;
pub(super) const STEP: u8 = b's';
/// The data of a step's outcome, if it is long.
const DATA: u8 = b'd';
/// A part of the order.
const ORDER: u8 = b'o';
/// A kept signal, after its name. The row has the number of its arrival in eight bytes, and its value.
pub(super) const SIGNAL: u8 = b'k';

const ORDER_PAGE: usize = 32;
const LONG_BYTES: usize = 1024;
/// The steps and bytes beyond which a run spills. Each command reads its whole row.
const SHORT: (usize, usize) = (32, 32 << 10);
/// The same for a run that an older SDK began without `workflows: 2`: all that it can take over again.
const SHORT_FOR_OLDER: (usize, usize) = (200, 512 << 10);
const SIGNALS_IN_ROW: usize = 100;

/// What a journal's pages have.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Pages {
    /// It stays across restarts, as kept signals do.
    pub(super) home: u64,
    steps: usize,
    /// The length of the order's beginning. The function has seen all of it.
    ordered: usize,
    bytes: usize,
    /// The end of the first sleep.
    pub(super) due_ms: Option<u64>,
    /// The steps that are patches.
    #[serde(skip_serializing_if = "is_default")]
    patches: Vec<(usize, String)>,
    /// For each name, the numbers of its first kept signal and of the next one.
    #[serde(skip_serializing_if = "is_default")]
    queues: BTreeMap<String, (u64, u64)>,
    arrivals: u64,
    signal_bytes: usize,
}

impl Pages {
    /// Those of a run that restarts, if it has kept signals.
    pub(super) fn for_restart(self) -> Option<Self> {
        let Self { home, queues, arrivals, signal_bytes, .. } = self;
        (!queues.is_empty()).then(|| Self {
            home,
            queues,
            arrivals,
            signal_bytes,
            ..Self::default()
        })
    }
}

/// The context and the type of a run.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a, 'h>(pub(super) &'a QueryContext<'h>, pub(super) &'a str);

/// The same for writing.
#[derive(Clone, Copy)]
pub(super) struct Writer<'a, 'h>(pub(super) &'a Context<'h>, pub(super) &'a str);

impl<'a, 'h> Writer<'a, 'h> {
    pub(super) fn reader(self) -> Reader<'a, 'h> {
        Reader(self.0, self.1)
    }
}

pub(super) fn key(of: &str, home: u64, rest: impl KeyBytes) -> Buffer {
    let mut key = Buffer::new();
    (PAGES, of, home, rest).encode_key(&mut key);
    key
}

fn require(context: &QueryContext<'_>, key: &[u8]) -> Result<Buffer, Failure> {
    context.get(key).ok_or_else(|| Failure::new(codes::UNREADABLE, "a row of the run is missing"))
}

fn put_json(context: &Context<'_>, key: &[u8], value: &impl Serialize) -> Result<(), Failure> {
    let mut row = Vec::new();
    json::write(&mut row, "a step", value)?;
    rows::put(context, key, &row)
}

impl Journal {
    fn paged(&self, part: fn(&Pages) -> usize) -> usize {
        self.pages.as_ref().map_or(0, part)
    }

    fn page(&self, of: &str, kind: u8, number: usize) -> Buffer {
        let home = self.pages.as_ref().map_or(0, |pages| pages.home);
        key(of, home, (self.id, kind, number as u32))
    }

    pub(super) fn step_count(&self) -> usize {
        self.paged(|pages| pages.steps) + self.steps.len()
    }

    pub(super) fn outcome_count(&self) -> usize {
        self.paged(|pages| pages.ordered) + self.order.len()
    }

    /// The outcomes that the function has seen.
    pub(super) fn seen(&self) -> usize {
        self.outcome_count() - self.turns.unseen
    }

    pub(super) fn size(&self) -> usize {
        self.paged(|pages| pages.bytes) + self.steps.iter().map(Entry::size).sum::<usize>()
    }

    pub(super) fn patches(&self) -> Vec<(usize, String)> {
        let steps = (self.paged(|pages| pages.steps)..).zip(&self.steps);
        let own = steps.filter(|(_, entry)| entry.kind == Kind::Patch);
        let paged = self.pages.iter().flat_map(|pages| pages.patches.iter().cloned());
        paged.chain(own.map(|(step, entry)| (step, entry.target.clone()))).collect()
    }

    /// A step that exists. A long outcome lacks its data.
    pub(super) fn entry(&self, at: Reader<'_, '_>, step: usize) -> Result<Cow<'_, Entry>, Failure> {
        match step.checked_sub(self.paged(|pages| pages.steps)) {
            Some(place) => Ok(Cow::Borrowed(&self.steps[place])),
            None => parse(&require(at.0, &self.page(at.1, STEP, step))?).map(Cow::Owned),
        }
    }

    /// The same with its data.
    pub(super) fn whole_entry(&self, at: Reader<'_, '_>, step: usize) -> Result<Entry, Failure> {
        let mut entry = self.entry(at, step)?.into_owned();
        if entry.is_long
            && let Some(data) = entry.data()
        {
            *data = require(at.0, &self.page(at.1, DATA, step))?.into_vec();
        }
        super::convert::catch_up(&mut entry)?;
        Ok(entry)
    }

    /// A part of the order that has this position, with the position of its beginning.
    pub(super) fn order_at(
        &self,
        at: Reader<'_, '_>,
        position: usize,
    ) -> Result<(usize, Vec<usize>), Failure> {
        let (ordered, number) = (self.paged(|pages| pages.ordered), position / ORDER_PAGE);
        if position >= ordered {
            return Ok((ordered, self.order.clone()));
        }
        Ok((number * ORDER_PAGE, parse(&require(at.0, &self.page(at.1, ORDER, number))?)?))
    }

    /// Moves the order from this position on into the row, and gives the position's place there.
    pub(super) fn unpage_order(
        &mut self,
        at: Reader<'_, '_>,
        position: usize,
    ) -> Result<usize, Failure> {
        let (ordered, mut order) = (self.paged(|pages| pages.ordered), Vec::new());
        let first = ordered.min(position - position % ORDER_PAGE);
        for start in (first..ordered).step_by(ORDER_PAGE) {
            order.extend(self.order_at(at, start)?.1);
        }
        self.order.splice(..0, order);
        self.pages.iter_mut().for_each(|pages| pages.ordered = first);
        Ok(position - first)
    }

    /// Removes the steps from this one on, which have no outcomes. The next steps replace their pages.
    pub(super) fn truncate_steps(&mut self, count: usize) {
        self.steps.truncate(count.saturating_sub(self.paged(|pages| pages.steps)));
        if let Some(pages) = &mut self.pages {
            pages.steps = pages.steps.min(count);
            pages.patches.retain(|(step, _)| *step < count);
        }
    }

    /// Changes a step that exists, unless `change` returns `false`. Returns that answer.
    pub(super) fn change(
        &mut self,
        at: Writer<'_, '_>,
        step: usize,
        change: impl FnOnce(&mut Entry) -> bool,
    ) -> Result<bool, Failure> {
        if let Some(place) = step.checked_sub(self.paged(|pages| pages.steps)) {
            return Ok(change(&mut self.steps[place]));
        }
        let mut entry = self.entry(at.reader(), step)?.into_owned();
        let before = entry.size();
        if !change(&mut entry) {
            return Ok(false);
        }
        self.put_entry(at, step, entry, before).map(|()| true)
    }

    /// Gives a step its outcome, which the function has yet to see. `false` if it is not pending.
    pub(super) fn answer(
        &mut self,
        at: Writer<'_, '_>,
        step: usize,
        ending: Ending,
        last_response: Option<Vec<u8>>,
    ) -> Result<bool, Failure> {
        let is_pending = step < self.step_count()
            && self.change(at, step, |entry| {
                let is_pending = entry.is_pending();
                if is_pending {
                    entry.last_response = last_response.map(Data);
                    entry.end = Some((at.0.time_ms(), ending));
                }
                is_pending
            })?;
        if is_pending {
            self.order.push(step);
            self.turns.unseen += 1;
            self.turns.trapped.remove(&step);
        }
        Ok(is_pending)
    }

    /// `counted` is its size so far.
    fn put_entry(
        &mut self,
        at: Writer<'_, '_>,
        step: usize,
        mut entry: Entry,
        counted: usize,
    ) -> Result<(), Failure> {
        if let Some(pages) = &mut self.pages {
            pages.bytes = (pages.bytes + entry.size()).saturating_sub(counted);
        }
        // A layout's step converts a signal's value or a child's result, and needs its name for that.
        let stays = entry.kind == Kind::Signal || entry.is_child;
        if let Some(data) = entry.data().filter(|data| !stays && data.len() > LONG_BYTES) {
            rows::put(at.0, &self.page(at.1, DATA, step), &std::mem::take(data))?;
            entry.is_long = true;
        }
        put_json(at.0, &self.page(at.1, STEP, step), &entry)
    }

    /// The number and the bytes of the kept signals.
    pub(super) fn kept(&self) -> (usize, usize) {
        let own: usize = self.signals.iter().map(|(_, value)| value.len()).sum();
        let queued = |pages: &Pages| pages.queues.values().map(|it| (it.1 - it.0) as usize).sum();
        (self.signals.len() + self.paged(queued), own + self.paged(|pages| pages.signal_bytes))
    }

    /// The number of those that have this name.
    pub(super) fn kept_count(&self, name: &str) -> usize {
        let queue = self.pages.as_ref().and_then(|pages| pages.queues.get(name));
        let own = self.signals.iter().filter(|kept| kept.0 == name).count();
        own + queue.map_or(0, |(first, next)| (next - first) as usize)
    }

    /// The names of the kept signals. They can repeat.
    pub(super) fn kept_names(&self) -> impl Iterator<Item = &String> {
        let paged = self.pages.iter().flat_map(|pages| pages.queues.keys());
        paged.chain(self.signals.iter().map(|(name, _)| name))
    }

    fn signal_row(&self, of: &str, name: &str, skipped: usize) -> Option<Buffer> {
        let pages = self.pages.as_ref()?;
        let (first, next) = pages.queues.get(name)?;
        let number = Some(first + skipped as u64).filter(|number| number < next)?;
        Some(key(of, pages.home, (0_u64, SIGNAL, name, number)))
    }

    /// A kept signal of a stored journal, with a number that tells which one came first.
    pub(super) fn kept_signal(
        &self,
        at: Reader<'_, '_>,
        name: &str,
        skipped: usize,
    ) -> Result<Option<(u64, Vec<u8>)>, Failure> {
        if let Some(row) = self.signal_row(at.1, name, skipped) {
            let row = require(at.0, &row)?;
            let parts = row.split_first_chunk();
            return Ok(parts.map(|(number, value)| (u64::from_be_bytes(*number), value.into())));
        }
        let mut own = (0..).zip(&self.signals).filter(|(_, kept)| kept.0 == name);
        Ok(own.nth(skipped).map(|(number, (_, value))| (number, value.clone().into())))
    }

    /// Removes the oldest signal of a name.
    pub(super) fn take_signal(
        &mut self,
        at: Writer<'_, '_>,
        name: &str,
    ) -> Result<Vec<u8>, Failure> {
        let gone = || Failure::new(codes::UNREADABLE, "a signal of the run is missing");
        let (number, value) = self.kept_signal(at.reader(), name, 0)?.ok_or_else(gone)?;
        match self.signal_row(at.1, name, 0).zip(self.pages.as_mut()) {
            None => _ = self.signals.remove(number as usize),
            Some((row, pages)) => {
                at.0.delete(&row);
                pages.signal_bytes = pages.signal_bytes.saturating_sub(value.len());
                let rest = pages.queues.remove(name).filter(|(first, next)| first + 1 < *next);
                pages.queues.extend(rest.map(|(first, next)| (name.to_owned(), (first + 1, next))));
            }
        }
        Ok(value)
    }

    /// Whether it has, or needs, pages.
    pub(super) fn is_long(&self) -> bool {
        let (steps, bytes) = if self.turns.is_second { SHORT } else { SHORT_FOR_OLDER };
        let (signals, signal_bytes) = self.kept();
        self.pages.is_some()
            || self.steps.len() > steps
            || self.size() > bytes
            || signals > SIGNALS_IN_ROW
            || signal_bytes > bytes.min(MAX_VALUE_BYTES)
    }

    /// Moves what has been added to a long run into its pages.
    pub(super) fn spill(&mut self, at: Writer<'_, '_>) -> Result<(), Failure> {
        if !self.is_long() {
            return Ok(());
        }
        let (due_ms, patches, home) = (self.next_sleep_ms(), self.patches(), self.id);
        let pages = self.pages.get_or_insert_with(|| Pages { home, ..Pages::default() });
        let (first, ordered) = (pages.steps, pages.ordered);
        let full_pages = (self.order.len() - self.turns.unseen) / ORDER_PAGE;
        (pages.due_ms, pages.patches) = (due_ms, patches);
        pages.steps += self.steps.len();
        pages.ordered += full_pages * ORDER_PAGE;
        for (name, value) in std::mem::take(&mut self.signals) {
            let next = &mut pages.queues.entry(name.clone()).or_default().1;
            let row = [&pages.arrivals.to_be_bytes(), value.as_bytes()].concat();
            at.0.put(&key(at.1, pages.home, (0_u64, SIGNAL, name, *next)), &row);
            *next += 1;
            pages.arrivals += 1;
            pages.signal_bytes += value.len();
        }
        for (step, entry) in (first..).zip(std::mem::take(&mut self.steps)) {
            self.put_entry(at, step, entry, 0)?;
        }
        let order = Vec::from_iter(self.order.drain(..full_pages * ORDER_PAGE));
        let mut parts = (ordered / ORDER_PAGE..).zip(order.chunks(ORDER_PAGE));
        parts.try_for_each(|(number, part)| put_json(at.0, &self.page(at.1, ORDER, number), &part))
    }
}
