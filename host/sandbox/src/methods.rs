//! Counts the calls of objects by keyspace and method, for metrics.
//!
//! *Invariant:* callers cannot add labels. A label is a name that a module declares, within the bounds below, and
//! all other calls share one. A plugin without objects is not counted, and pays nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock};

use raft_kv_interface::{Interface, SECTION};

use super::sections::custom_section;
use super::state::Job;
use super::subject::{split_call, without_visitor};

/// The label of calls that have none of their own.
const OTHER: &str = "(other)";
/// A method gets no label of its own once its keyspace has this many labels, or the node has that many.
const MAX_OF_KEYSPACE: usize = 32;
const MAX_OF_NODE: usize = 1024;
/// Deleted keyspaces are forgotten at a scrape. On a node that nobody scrapes, the oldest make room beyond this.
const MAX_KEYSPACES: usize = 16 << 10;

/// The use of a method, or one call's part of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MethodUse {
    /// Calls that ran to their end.
    pub calls: u64,
    /// Calls that trapped, panicked, exceeded a limit, or could not read their data, and failed timers.
    pub faults: u64,
    pub fuel: u64,
}

#[derive(Default)]
struct Counters([AtomicU64; 3]);

impl Counters {
    fn add(&self, MethodUse { calls, faults, fuel }: MethodUse) {
        for (counter, amount) in self.0.iter().zip([calls, faults, fuel]) {
            if amount > 0 {
                counter.fetch_add(amount, Relaxed);
            }
        }
    }

    fn read(&self) -> MethodUse {
        let [calls, faults, fuel] = self.0.each_ref().map(|counter| counter.load(Relaxed));
        MethodUse { calls, faults, fuel }
    }
}

#[derive(Default)]
struct Table {
    keyspaces: BTreeMap<u64, BTreeMap<String, Counters>>,
    /// Of all keyspaces.
    labels: usize,
}

impl Table {
    fn get(&self, keyspace: u64, label: &str) -> Option<&Counters> {
        self.keyspaces.get(&keyspace)?.get(label)
    }

    /// The label under which a method is counted.
    fn label<'m>(&self, keyspace: u64, method: &'m str) -> &'m str {
        let taken = self.keyspaces.get(&keyspace).map_or(0, BTreeMap::len);
        let has_room = taken < MAX_OF_KEYSPACE && self.labels < MAX_OF_NODE;
        if has_room || self.get(keyspace, method).is_some() { method } else { OTHER }
    }

    fn insert(&mut self, keyspace: u64, method: &str) -> &Counters {
        if self.keyspaces.len() >= MAX_KEYSPACES
            && let Some((_, oldest)) = self.keyspaces.pop_first()
        {
            self.labels -= oldest.len();
        }
        let label = self.label(keyspace, method);
        self.labels += usize::from(self.get(keyspace, label).is_none());
        self.keyspaces.entry(keyspace).or_default().entry(label.to_owned()).or_default()
    }
}

/// The use of all methods on a node since it started, across the versions of each keyspace's plugin.
#[derive(Default)]
pub struct MethodCounts(RwLock<Table>);

impl MethodCounts {
    /// The labels of a keyspace, in order, each with its use.
    pub fn of(&self, keyspace: u64) -> Vec<(String, MethodUse)> {
        let table = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let methods = table.keyspaces.get(&keyspace).into_iter().flatten();
        methods.map(|(label, counters)| (label.clone(), counters.read())).collect()
    }

    /// Frees the labels of all other keyspaces.
    pub fn retain(&self, exists: impl Fn(u64) -> bool) {
        let mut table = self.0.write().unwrap_or_else(PoisonError::into_inner);
        table.keyspaces.retain(|keyspace, _| exists(*keyspace));
        table.labels = table.keyspaces.values().map(BTreeMap::len).sum();
    }

    fn add(&self, keyspace: u64, method: &str, used: MethodUse) {
        let table = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(counters) = table.get(keyspace, table.label(keyspace, method)) {
            return counters.add(used);
        }
        drop(table);
        self.0.write().unwrap_or_else(PoisonError::into_inner).insert(keyspace, method).add(used);
    }
}

/// Adds one module's calls to the node's counts.
pub(super) struct MethodMeter {
    declared: BTreeSet<String>,
    counts: Arc<MethodCounts>,
}

impl MethodMeter {
    /// `None` for a module without objects.
    pub(super) fn of(module: &[u8], counts: &Arc<MethodCounts>) -> Option<MethodMeter> {
        let interface = Interface::parse(custom_section(module, SECTION)?).ok()?;
        let declared = interface.call_names().collect();
        Some(MethodMeter { declared, counts: Arc::clone(counts) })
    }

    pub(super) fn declares(&self, method: &str) -> bool {
        self.declared.contains(method)
    }

    pub(super) fn count(&self, keyspace: u64, method: &str, used: MethodUse) {
        let method = if self.declares(method) { method } else { OTHER };
        self.counts.add(keyspace, method, used);
    }
}

/// The method that an object's call has named, or read from the row of its timer, callback or run.
pub(super) fn method_at(job: &Job, position: usize) -> Option<&str> {
    if let Some((_, subject)) = job.stored_call.as_deref().filter(|(at, _)| *at == position) {
        return Some(&subject.method);
    }
    let call = job.calls.get(position).filter(|call| !call.is_wake)?;
    split_call(without_visitor(&call.payload)).map(|(method, _)| method)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_bounded_and_no_call_is_lost() {
        let (counts, call) = (MethodCounts::default(), MethodUse { calls: 1, faults: 0, fuel: 7 });
        for keyspace in 0..100 {
            (0..200).for_each(|method| counts.add(keyspace, &format!("m{}", method % 100), call));
            let labels = counts.of(keyspace);
            assert!(labels.len() <= MAX_OF_KEYSPACE + 1);
            assert_eq!(labels.iter().map(|(_, used)| used.calls).sum::<u64>(), 200);
        }
        assert!(
            (0..100).map(|keyspace| counts.of(keyspace).len()).sum::<usize>() <= MAX_OF_NODE + 100
        );
        assert_eq!(counts.of(99).len(), 1, "the node has no labels left");
        counts.retain(|keyspace| keyspace == 99);
        counts.add(99, "late", call);
        assert_eq!(counts.of(99)[1], ("late".to_owned(), call));
    }
}
