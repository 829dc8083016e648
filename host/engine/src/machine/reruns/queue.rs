//! The samples that wait for a rerun, in classes by keyspace, purpose and method.
//!
//! Each class has a rate and a length of its own, so a frequent method crowds out no other. The keyspace that has
//! used the least time goes first, and within it the class that has waited longest, which favours rare methods.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    time::{Duration, Instant},
};

use super::{KeptFor, sample::Sample};

/// The samples of one class.
const MAX_OF_CLASS: usize = 16;
/// Samples of one class within [`PERIOD`]. A snapshot makes the next write spill the write buffer.
const FAULTS_PER_PERIOD: u32 = 16;
const CALLS_PER_PERIOD: u32 = 100;
const PERIOD: Duration = Duration::from_secs(1);
/// All samples together. Each counts with its snapshot's weight, which allows 256 of them.
const MAX_BYTES: usize = 32 << 20;
const SNAPSHOT_BYTES: usize = 128 << 10;
/// A snapshot keeps old versions of rows from compaction, so a sample is dropped at this age.
const MAX_AGE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Queue {
    lanes: BTreeMap<u64, Lane>,
    /// The number of samples that were taken out.
    served: u64,
    period_began: Option<Instant>,
}

/// The classes of one keyspace.
#[derive(Default)]
struct Lane {
    classes: BTreeMap<KeptFor, BTreeMap<String, Class>>,
    /// The time of its reruns, halved in each period.
    spent: Duration,
    bytes: usize,
}

#[derive(Default)]
struct Class {
    samples: VecDeque<Sample>,
    /// In this period.
    admitted: u32,
    /// The value of [`Queue::served`] at its last turn.
    last_turn: u64,
}

fn weight(sample: &Sample) -> usize {
    SNAPSHOT_BYTES + sample.bytes()
}

impl Lane {
    fn class(&mut self, kept_for: KeptFor, method: &str) -> &mut Class {
        let methods = self.classes.entry(kept_for).or_default();
        if !methods.contains_key(method) {
            methods.insert(method.to_owned(), Class::default());
        }
        methods.get_mut(method).expect("it was there or has been added")
    }

    fn waiting(&mut self) -> impl Iterator<Item = &mut Class> {
        let all = self.classes.values_mut().flat_map(BTreeMap::values_mut);
        all.filter(|class| !class.samples.is_empty())
    }

    fn recount(&mut self) {
        self.bytes = self.waiting().map(|it| it.samples.iter().map(weight).sum::<usize>()).sum();
    }
}

impl Queue {
    /// Whether a class takes another sample now.
    pub(super) fn has_room(&mut self, keyspace: u64, kept_for: KeptFor, method: &str) -> bool {
        let class = self.lanes.entry(keyspace).or_default().class(kept_for, method);
        let rate = if kept_for == KeptFor::Fault { FAULTS_PER_PERIOD } else { CALLS_PER_PERIOD };
        class.admitted < rate && class.samples.len() < MAX_OF_CLASS
    }

    /// The same, and the sample counts towards the class's rate.
    pub(super) fn admits(&mut self, keyspace: u64, kept_for: KeptFor, method: &str) -> bool {
        let has_room = self.has_room(keyspace, kept_for, method);
        if has_room {
            self.lanes.entry(keyspace).or_default().class(kept_for, method).admitted += 1;
        }
        has_room
    }

    /// Adds a sample to the class that has admitted it. Gives the samples that were dropped for room: the newest of
    /// the longest class in the largest keyspace.
    pub(super) fn push(&mut self, method: &str, sample: Sample) -> Vec<Sample> {
        let lane = self.lanes.entry(sample.keyspace()).or_default();
        lane.bytes += weight(&sample);
        lane.class(sample.listed.kept_for, method).samples.push_back(sample);
        let mut dropped = Vec::new();
        while self.lanes.values().map(|lane| lane.bytes).sum::<usize>() > MAX_BYTES {
            let Some(lane) = self.lanes.values_mut().max_by_key(|lane| lane.bytes) else { break };
            let longest = lane.waiting().max_by_key(|class| class.samples.len());
            let Some(sample) = longest.and_then(|class| class.samples.pop_back()) else { break };
            lane.bytes -= weight(&sample);
            dropped.push(sample);
        }
        dropped
    }

    /// The sample whose turn it is.
    pub(super) fn pop(&mut self) -> Option<Sample> {
        let waiting = self.lanes.values_mut().filter(|lane| lane.bytes > 0);
        let lane = waiting.min_by_key(|lane| lane.spent)?;
        let next = lane.waiting().min_by_key(|class| class.last_turn)?;
        self.served += 1;
        next.last_turn = self.served;
        let sample = next.samples.pop_front()?;
        lane.bytes -= weight(&sample);
        Some(sample)
    }

    /// Charges a keyspace for a rerun.
    pub(super) fn charge(&mut self, keyspace: u64, time: Duration) {
        self.lanes.entry(keyspace).or_default().spent += time;
    }

    /// Begins a new period if one is due, and then takes out the samples that are too old.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<Sample> {
        let mut old = Vec::new();
        if self.period_began.is_some_and(|began| now - began < PERIOD) {
            return old;
        }
        self.period_began = Some(now);
        self.lanes.retain(|_, lane| {
            lane.classes.retain(|_, methods| {
                methods.retain(|_, class| {
                    while let Some(first) =
                        class.samples.pop_front_if(|it| now - it.taken >= MAX_AGE)
                    {
                        old.push(first);
                    }
                    mem::take(&mut class.admitted) > 0 || !class.samples.is_empty()
                });
                !methods.is_empty()
            });
            lane.spent /= 2;
            lane.recount();
            !lane.classes.is_empty()
        });
        old
    }

    /// Drops the samples of some of a keyspace's purposes.
    pub(super) fn remove(&mut self, keyspace: u64, is_meant: impl Fn(KeptFor) -> bool) {
        if let Some(lane) = self.lanes.get_mut(&keyspace) {
            lane.classes.retain(|kept_for, _| !is_meant(*kept_for));
            lane.recount();
        }
    }

    pub(super) fn count(&self, keyspace: u64, kept_for: KeptFor) -> usize {
        let methods = self.lanes.get(&keyspace).and_then(|lane| lane.classes.get(&kept_for));
        methods.map_or(0, |methods| methods.values().map(|class| class.samples.len()).sum())
    }

    /// Whether it has no sample, and no rate to renew.
    pub(super) fn is_idle(&self) -> bool {
        self.lanes.is_empty()
    }
}
