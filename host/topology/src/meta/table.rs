//! An ordered map whose copies share their rows.
//!
//! A clone costs one pointer. The first change of a clone copies a pointer for each chunk of rows, the chunk
//! that it touches, and that row. A comparison of two copies skips the chunks that they share.

mod chunks;

use std::{collections::BTreeMap, iter::Map, ops::Index, sync::Arc};

use super::{AccessChange, Grants, Users, findings::Findings};
use chunks::{Chunks, Row, Rows};

/// One part of each row.
type Parts<'a, K, V, T> = Map<Rows<'a, K, V>, fn(&'a Row<K, V>) -> &'a T>;

/// Rows by their keys, with the methods of a [`BTreeMap`]. See the module.
#[derive(Clone, Debug)]
pub struct Table<K, V> {
    rows: Chunks<K, V>,
    /// Empty except in the table of keyspaces. They lie here because programs construct `MetaState` and
    /// its rows field by field, so those can gain none.
    pub(super) grants: Grants,
    /// Likewise only in the table of keyspaces.
    pub(super) cluster_users: Users,
    pub(super) access_change: AccessChange,
    /// Likewise only in the table of operations: the user who began each. A name goes with its row.
    users: Arc<BTreeMap<K, String>>,
    /// Likewise only in the table of operations.
    pub(super) findings: Arc<Findings>,
}

impl<K: Ord + Clone, V: Clone> Table<K, V> {
    /// The row with a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.rows.get(key)
    }

    /// Whether there is a row with a key.
    pub fn contains_key(&self, key: &K) -> bool {
        self.rows.get(key).is_some()
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The keys, in order.
    pub fn keys<'a>(&'a self) -> Parts<'a, K, V, K> {
        let key: fn(&'a Row<K, V>) -> &'a K = |row| &row.0;
        self.rows.iter().map(key)
    }

    /// The rows, in the order of their keys.
    pub fn values<'a>(&'a self) -> Parts<'a, K, V, V> {
        let value: fn(&'a Row<K, V>) -> &'a V = |row| row.1.as_ref();
        self.rows.iter().map(value)
    }

    /// The row with a key, which is no longer shared afterwards.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.rows.get_mut(key).map(Arc::make_mut)
    }

    /// The rows that pass a test. The others stay shared.
    pub(crate) fn values_mut_where(
        &mut self,
        is_meant: impl Fn(&V) -> bool + Copy,
    ) -> impl Iterator<Item = &mut V> {
        self.rows.rows_mut_where(is_meant).map(Arc::make_mut)
    }

    /// Adds or replaces a row.
    pub fn insert(&mut self, key: K, row: V) {
        self.rows.insert(key, Arc::new(row));
    }

    /// Adds a row with its user's name, unless that is empty.
    pub(super) fn insert_by(&mut self, key: K, row: V, user: String) {
        if !user.is_empty() {
            Arc::make_mut(&mut self.users).insert(key.clone(), user);
        }
        self.insert(key, row);
    }

    pub(super) fn user_of(&self, key: &K) -> Option<&str> {
        self.users.get(key).map(String::as_str)
    }

    /// Adds or replaces the rows that another table has.
    pub(super) fn insert_all(&mut self, other: &Self) {
        for (key, row) in other.rows.iter() {
            self.rows.insert(key.clone(), Arc::clone(row));
        }
        for (key, user) in other.users.iter() {
            Arc::make_mut(&mut self.users).insert(key.clone(), user.clone());
        }
    }

    /// Removes the row with a key, and returns it.
    pub fn remove(&mut self, key: &K) -> Option<Arc<V>> {
        Arc::make_mut(&mut self.users).remove(key);
        self.rows.remove(key)
    }

    /// Removes the rows that fail a test, which sees them in order.
    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &V) -> bool) {
        let failed = self.rows.iter().filter(|row| !keeps(&row.0, &row.1));
        for key in Vec::from_iter(failed.map(|row| row.0.clone())) {
            self.remove(&key);
        }
    }

    /// The keys of the rows that were added, changed or removed since `before`, in order.
    pub fn changed_since(&self, before: &Self) -> Vec<K>
    where
        V: PartialEq,
    {
        let mut keys = Vec::new();
        self.diff(before, |key, _| keys.push(key.clone()));
        keys
    }
}

impl<K: Ord, V: PartialEq> Table<K, V> {
    /// Calls `changed` with each row that differs from `before`, and with none for a removed one.
    pub(super) fn diff(&self, before: &Self, mut changed: impl FnMut(&K, Option<&V>)) {
        let (old, new) = (before.rows.beside(&self.rows), self.rows.beside(&before.rows));
        diff_sorted(old, new, is_same, |key, row| changed(key, row.map(Arc::as_ref)));
    }
}

pub(super) fn is_same<V: PartialEq>(a: &Arc<V>, b: &Arc<V>) -> bool {
    Arc::ptr_eq(a, b) || a == b
}

/// [`Table::diff`] for any two maps, in one pass over both.
pub(super) fn diff<K: Ord, V>(
    before: &BTreeMap<K, V>,
    after: &BTreeMap<K, V>,
    is_same: impl Fn(&V, &V) -> bool,
    changed: impl FnMut(&K, Option<&V>),
) {
    diff_sorted(before.iter(), after.iter(), is_same, changed);
}

fn diff_sorted<'a, K: Ord + 'a, V: 'a>(
    before: impl Iterator<Item = (&'a K, &'a V)>,
    after: impl Iterator<Item = (&'a K, &'a V)>,
    is_same: impl Fn(&V, &V) -> bool,
    mut changed: impl FnMut(&K, Option<&V>),
) {
    let mut before = before.peekable();
    for (key, row) in after {
        while let Some((removed, _)) = before.next_if(|(old, _)| *old < key) {
            changed(removed, None);
        }
        if !before.next_if(|(old, _)| *old == key).is_some_and(|(_, old)| is_same(old, row)) {
            changed(key, Some(row));
        }
    }
    before.for_each(|(removed, _)| changed(removed, None));
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Table {
            rows: Chunks::default(),
            grants: Grants::default(),
            cluster_users: Users::default(),
            access_change: AccessChange::default(),
            users: Arc::default(),
            findings: Arc::default(),
        }
    }
}

impl<K: Ord, V: PartialEq> PartialEq for Table<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let mut has_same_rows = true;
        self.diff(other, |_, _| has_same_rows = false);
        has_same_rows
            && self.grants == other.grants
            && self.cluster_users == other.cluster_users
            && self.access_change == other.access_change
            && self.users == other.users
            && self.findings == other.findings
    }
}

impl<K: Ord, V> Index<&K> for Table<K, V> {
    type Output = V;

    fn index(&self, key: &K) -> &V {
        self.rows.get(key).expect("the table has a row with this key")
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for Table<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(rows: I) -> Self {
        let mut table = Self::default();
        table.extend(rows);
        table
    }
}

impl<K: Ord + Clone, V: Clone, const N: usize> From<[(K, V); N]> for Table<K, V> {
    fn from(rows: [(K, V); N]) -> Self {
        rows.into_iter().collect()
    }
}

impl<K: Ord + Clone, V: Clone> Extend<(K, V)> for Table<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, rows: I) {
        rows.into_iter().for_each(|(key, row)| self.insert(key, row));
    }
}
