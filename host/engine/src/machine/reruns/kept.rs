//! The calls that a node keeps in memory, by keyspace.
//!
//! Room is made where there is most: in the largest keyspace, and there among the calls of the most frequent method.
//! So a storm of faults replaces only its own.

use std::{collections::BTreeMap, sync::Arc};

use super::{KeptCall, KeptFor};

/// The calls of one keyspace.
const MAX_OF_KEYSPACE: usize = 16;
/// The calls of all keyspaces.
const MAX_BYTES: usize = 32 << 20;

#[derive(Default)]
pub(super) struct Kept {
    /// No list is empty, and the oldest call is first.
    keyspaces: BTreeMap<u64, Vec<Arc<KeptCall>>>,
    bytes: usize,
    last_sequence: u64,
}

fn bytes(call: &KeptCall) -> usize {
    let (Ok(record) | Err(record)) = &call.record;
    let texts =
        [record, &call.method, &call.plugin, &call.summary].into_iter().chain(&call.backtrace);
    size_of::<KeptCall>() + call.key.len() + texts.map(String::len).sum::<usize>()
}

fn total_bytes(calls: &[Arc<KeptCall>]) -> usize {
    calls.iter().map(|call| bytes(call)).sum()
}

impl Kept {
    /// Keeps a call under the next sequence number.
    pub(super) fn add(&mut self, keyspace: u64, call: KeptCall) {
        self.last_sequence += 1;
        self.bytes += bytes(&call);
        let calls = self.keyspaces.entry(keyspace).or_default();
        calls.push(Arc::new(KeptCall { sequence: self.last_sequence, ..call }));
        if calls.len() > MAX_OF_KEYSPACE {
            self.drop_one(keyspace);
        }
        while self.bytes > MAX_BYTES
            && let Some((&largest, _)) = self.keyspaces.iter().max_by_key(|it| total_bytes(it.1))
        {
            self.drop_one(largest);
        }
    }

    /// Drops the oldest call of a keyspace's most frequent kind, or before that an older one without a record.
    fn drop_one(&mut self, keyspace: u64) {
        let Some(calls) = self.keyspaces.get_mut(&keyspace) else { return };
        let rank = |call: &KeptCall| {
            let is_alike = |other: &&Arc<KeptCall>| {
                other.kept_for == call.kept_for && other.method == call.method
            };
            let is_newest = call.sequence == self.last_sequence;
            (calls.iter().filter(is_alike).count(), call.record.is_err() && !is_newest)
        };
        // The last of equal elements is the maximum.
        if let Some(place) = (0..calls.len()).rev().max_by_key(|place| rank(&calls[*place])) {
            self.bytes -= bytes(&calls.remove(place));
        }
        if calls.is_empty() {
            self.keyspaces.remove(&keyspace);
        }
    }

    pub(super) fn of(&self, keyspace: u64, kept_for: KeptFor) -> Vec<Arc<KeptCall>> {
        let calls = self.keyspaces.get(&keyspace).into_iter().flatten();
        calls.filter(|call| call.kept_for == kept_for).cloned().collect()
    }

    /// Drops the calls of some of a keyspace's purposes.
    pub(super) fn remove(&mut self, keyspace: u64, is_meant: impl Fn(KeptFor) -> bool) {
        let Some(mut calls) = self.keyspaces.remove(&keyspace) else { return };
        self.bytes -= total_bytes(&calls);
        calls.retain(|call| !is_meant(call.kept_for));
        self.bytes += total_bytes(&calls);
        self.keyspaces.extend((!calls.is_empty()).then_some((keyspace, calls)));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raft_lite::GroupId;

    use super::*;

    fn fault(method: &str, record_bytes: usize) -> KeptCall {
        KeptCall {
            sequence: 0,
            kept_for: KeptFor::Fault,
            group: GroupId(1),
            place: None,
            time_ms: 0,
            key: Bytes::new(),
            method: method.to_owned(),
            plugin: String::new(),
            summary: String::new(),
            backtrace: Vec::new(),
            record: Ok("x".repeat(record_bytes)),
        }
    }

    #[test]
    fn a_storm_replaces_its_own_oldest_faults_and_not_a_rare_one() {
        let mut kept = Kept::default();
        kept.add(1, fault("rare", 10));
        (0..100).for_each(|_| kept.add(1, fault("storm", 10)));
        let sequences = Vec::from_iter(kept.of(1, KeptFor::Fault).iter().map(|it| it.sequence));
        assert_eq!(sequences, Vec::from_iter([1].into_iter().chain(87..=101)));
    }

    #[test]
    fn large_keyspaces_make_room_on_the_node_and_a_small_one_keeps_its_fault() {
        let mut kept = Kept::default();
        kept.add(0, fault("rare", 10));
        (0..64).for_each(|number| kept.add(1 + number % 4, fault("large", 1 << 20)));
        assert!(kept.bytes <= MAX_BYTES);
        let counts = Vec::from_iter((0..5).map(|of| kept.of(of, KeptFor::Fault).len()));
        assert!(counts[0] == 1 && counts[1..].iter().all(|count| *count >= 7), "{counts:?}");
        (0..5).for_each(|keyspace| kept.remove(keyspace, |_| true));
        assert_eq!((kept.bytes, kept.keyspaces.len()), (0, 0));
    }
}
