//! A map of all groups, for lookups that are made for each message and entry.
//!
//! A lookup hashes, so it touches as little memory among many groups as among few. Iteration is in
//! the order of the ids, because that order reaches messages and the simulator must repeat it.

use std::{
    collections::{BTreeSet, HashMap},
    hash::{BuildHasherDefault, Hasher},
    ops::Index,
};

use crate::types::GroupId;

#[derive(Debug)]
pub(crate) struct GroupMap<V> {
    values: HashMap<GroupId, V, BuildHasherDefault<IdHasher>>,
    /// The keys of `values`.
    ids: BTreeSet<GroupId>,
}

impl<V> Default for GroupMap<V> {
    fn default() -> Self {
        GroupMap { values: HashMap::default(), ids: BTreeSet::new() }
    }
}

impl<V> GroupMap<V> {
    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    pub(crate) fn contains_key(&self, id: &GroupId) -> bool {
        self.values.contains_key(id)
    }

    pub(crate) fn get(&self, id: &GroupId) -> Option<&V> {
        self.values.get(id)
    }

    pub(crate) fn get_mut(&mut self, id: &GroupId) -> Option<&mut V> {
        self.values.get_mut(id)
    }

    /// Returns the value that was replaced.
    pub(crate) fn insert(&mut self, id: GroupId, value: V) -> Option<V> {
        let replaced = self.values.insert(id, value);
        if replaced.is_none() {
            self.ids.insert(id);
        }
        replaced
    }

    pub(crate) fn remove(&mut self, id: &GroupId) -> Option<V> {
        self.ids.remove(id);
        self.values.remove(id)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &GroupId> {
        self.ids.iter()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.keys().map(|id| &self[id])
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&GroupId, &V)> {
        self.keys().zip(self.values())
    }

    /// Sorts all groups, so it is not for every round.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&GroupId, &mut V)> {
        let mut all: Vec<_> = self.values.iter_mut().collect();
        all.sort_unstable_by_key(|(id, _)| **id);
        all.into_iter()
    }

    /// Sorts all groups, so it is not for every round.
    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }
}

impl<V> Index<&GroupId> for GroupMap<V> {
    type Output = V;

    fn index(&self, id: &GroupId) -> &V {
        &self.values[id]
    }
}

/// Fibonacci hashing (Knuth, TAOCP, section 6.4). The cluster assigns the ids, so no caller can
/// choose ones that collide.
#[derive(Default)]
struct IdHasher(u64);

/// 2^64 divided by the golden ratio.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(MULTIPLIER);
    }

    fn finish(&self) -> u64 {
        // The low bits choose the bucket, and the high ones are the well mixed.
        self.0 ^ (self.0 >> 32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_visited_in_the_order_of_their_ids() {
        let mut map = GroupMap::default();
        for id in (0..100).rev() {
            assert_eq!(map.insert(GroupId(id), 0), None);
            assert_eq!(map.insert(GroupId(id), id), Some(0));
        }
        assert_eq!(map.remove(&GroupId(0)), Some(0));
        assert!(map.iter().map(|(id, value)| (id.0, *value)).eq((1..100).zip(1..100)));
        assert!(map.values_mut().map(|value| *value).eq(1..100));
    }
}
