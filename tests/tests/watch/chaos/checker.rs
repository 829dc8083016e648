//! Compares the record of a watch with the writers' journals.
//!
//! - Of each journal, a watch sees an unbroken run of the writes that it covers. The run begins between the
//!   watch's request and its first response, and reaches the journal's end unless the watch was compacted.
//! - A key with a TTL expires at most once, after its put. A watch that saw the put and was not compacted
//!   sees the expiry.
//! - Versions never fall within a slot, and the events of a command are in one response.
//! - `compacted` requires that all replicas of a slot may have lost what followed the last event seen.

use std::{collections::BTreeMap, time::Instant};

use raft_kv_client::EventKind;

use super::{
    Event,
    losses::Losses,
    slot_of,
    watchers::Record,
    writers::{Journal, Write},
};

#[derive(Debug)]
pub enum Finding {
    /// Events that may still arrive are missing.
    Behind(String),
    Wrong(String),
}

pub struct Checker {
    pub journals: Vec<Journal>,
    pub losses: Losses,
}

impl Checker {
    pub fn check(&self, record: &Record) -> Result<(), Finding> {
        check_order(record)?;
        let mut others: Vec<&Event> = record.events().collect();
        // For each slot, a time that the watch's position is known to have passed.
        let mut passed = BTreeMap::<u32, Instant>::new();
        for Journal { prefix, writes } in &self.journals {
            let writes: Vec<_> =
                writes.iter().filter(|write| record.subject.covers(&write.key)).collect();
            if writes.is_empty() {
                continue;
            }
            let (expiries, changes): (Vec<_>, Vec<_>) = others
                .extract_if(.., |event| event.key.starts_with(prefix))
                .partition(|event| event.kind == EventKind::Expire);
            let first = find_run(record, &writes, &changes)?;
            let end = first + changes.len();
            if record.compacted.is_none() && end < writes.len() {
                return Err(Finding::Behind(format!("no event for {:?}", writes[end])));
            }
            check_expiries(record, &writes[..end], first, &expiries)?;
            let time = passed.entry(slot_of(prefix)).or_insert(record.opening.start);
            *time = writes[first..end].last().map_or(*time, |last| last.time.start.max(*time));
        }
        if let Some(event) = others.first() {
            return Err(Finding::Wrong(format!("{event:?} was not written or not watched")));
        }
        match record.compacted {
            Some(at)
                if !passed.iter().any(|(slot, since)| self.losses.cover(*slot, *since..at)) =>
            {
                let ages: Vec<_> = passed.iter().map(|(slot, since)| (slot, at - *since)).collect();
                let ago = at.elapsed();
                Err(Finding::Wrong(format!(
                    "compacted without cause {ago:?} ago; the slots were behind by {ages:?}"
                )))
            }
            _ => Ok(()),
        }
    }
}

fn check_order(record: &Record) -> Result<(), Finding> {
    let mut last = BTreeMap::new();
    for (response, events) in record.responses.iter().enumerate() {
        for event in events {
            let place = (event.version, response);
            let before = last.insert(slot_of(&event.key), place).unwrap_or_default();
            if before.0 >= event.version && before != place {
                return Err(Finding::Wrong(format!(
                    "{event:?} in response {response} follows version {} in response {}",
                    before.0, before.1
                )));
            }
        }
    }
    Ok(())
}

/// The place in `writes` from which they equal `events`.
fn find_run(record: &Record, writes: &[&Write], events: &[&Event]) -> Result<usize, Finding> {
    let earliest = writes.partition_point(|write| write.time.end < record.opening.start);
    let latest = writes.partition_point(|write| write.time.start <= record.opening.end);
    let agree = |write: &Write, event: &Event| {
        let value = if record.subject.omits_values { "" } else { &write.value };
        (write.kind, &write.key, value) == (event.kind, &event.key, &event.value)
            && write.version.is_none_or(|version| version == event.version)
    };
    let length = |first: usize| {
        writes[first..].iter().zip(events).take_while(|(write, event)| agree(write, event)).count()
    };
    let (length, first) = (earliest..=latest).map(|first| (length(first), first)).max().unwrap();
    match events.get(length) {
        None => Ok(first),
        Some(event) => Err(Finding::Wrong(format!(
            "{event:?} came in place of {:?}",
            writes.get(first + length)
        ))),
    }
}

/// The watch has seen `writes` from `first` on.
fn check_expiries(
    record: &Record,
    writes: &[&Write],
    first: usize,
    expiries: &[&Event],
) -> Result<(), Finding> {
    let with_ttl = writes.iter().filter(|write| write.has_ttl);
    let mut living: BTreeMap<_, _> = with_ttl.map(|write| (&write.key, write.version)).collect();
    for event in expiries {
        let follows_put = living.remove(&event.key).is_some_and(|put| put < Some(event.version));
        if !follows_put || !event.value.is_empty() {
            return Err(Finding::Wrong(format!("{event:?} is not the end of a TTL")));
        }
    }
    match writes[first..].iter().find(|write| living.contains_key(&write.key)) {
        Some(write) if record.compacted.is_none() => {
            Err(Finding::Behind(format!("no expiry of {write:?}")))
        }
        _ => Ok(()),
    }
}
