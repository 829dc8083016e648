//! An ordered map whose copies share their rows.
//!
//! A clone costs one pointer. The first change of a clone copies the pointers to all rows, and only
//! the rows that it touches.

use std::{
    collections::{BTreeMap, btree_map},
    iter::Map,
    ops::Index,
    sync::Arc,
};

use super::{AccessChange, Grants, Users, findings::Findings};

// Named, because an opaque iterator would keep its table borrowed to the end of its scope.
type Values<'a, K, V> = Map<btree_map::Values<'a, K, Arc<V>>, fn(&'a Arc<V>) -> &'a V>;

/// Rows by their keys, with the methods of a [`BTreeMap`]. See the module.
#[derive(Clone, Debug)]
pub struct Table<K, V> {
    rows: Arc<BTreeMap<K, Arc<V>>>,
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
        self.rows.get(key).map(Arc::as_ref)
    }

    /// Whether there is a row with a key.
    pub fn contains_key(&self, key: &K) -> bool {
        self.rows.contains_key(key)
    }

    /// Whether another table has the very same row under a key: a quick proof that it is unchanged.
    pub fn shares_row(&self, other: &Self, key: &K) -> bool {
        self.rows.get(key).zip(other.rows.get(key)).is_some_and(|(a, b)| Arc::ptr_eq(a, b))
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
    pub fn keys(&self) -> btree_map::Keys<'_, K, Arc<V>> {
        self.rows.keys()
    }

    /// The rows, in the order of their keys.
    pub fn values(&self) -> Values<'_, K, V> {
        self.rows.values().map(Arc::as_ref)
    }

    /// The row with a key, which is no longer shared afterwards.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        Arc::make_mut(&mut self.rows).get_mut(key).map(Arc::make_mut)
    }

    /// The rows that pass a test. The others stay shared.
    pub(crate) fn values_mut_where(
        &mut self,
        is_meant: impl Fn(&V) -> bool,
    ) -> impl Iterator<Item = &mut V> {
        Arc::make_mut(&mut self.rows)
            .values_mut()
            .filter(move |row| is_meant(row))
            .map(Arc::make_mut)
    }

    /// Adds or replaces a row.
    pub fn insert(&mut self, key: K, row: V) {
        Arc::make_mut(&mut self.rows).insert(key, Arc::new(row));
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
            Arc::make_mut(&mut self.rows).insert(key.clone(), Arc::clone(row));
        }
        for (key, user) in other.users.iter() {
            Arc::make_mut(&mut self.users).insert(key.clone(), user.clone());
        }
    }

    /// Removes the row with a key, and returns it.
    pub fn remove(&mut self, key: &K) -> Option<Arc<V>> {
        Arc::make_mut(&mut self.users).remove(key);
        if self.contains_key(key) { Arc::make_mut(&mut self.rows).remove(key) } else { None }
    }

    /// Removes the rows that fail a test, which sees them in order.
    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &V) -> bool) {
        Arc::make_mut(&mut self.rows).retain(|key, row| keeps(key, row));
        Arc::make_mut(&mut self.users).retain(|key, _| self.rows.contains_key(key));
    }

    /// Calls `changed` with each row that differs from `before`, and with none for a removed one.
    pub(super) fn diff(&self, before: &Self, mut changed: impl FnMut(&K, Option<&V>))
    where
        V: PartialEq,
    {
        if !Arc::ptr_eq(&self.rows, &before.rows) {
            diff(&before.rows, &self.rows, is_same, |key, row| changed(key, row.map(Arc::as_ref)));
        }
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
    mut changed: impl FnMut(&K, Option<&V>),
) {
    let mut before = before.iter().peekable();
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
            rows: Arc::default(),
            grants: Grants::default(),
            cluster_users: Users::default(),
            access_change: AccessChange::default(),
            users: Arc::default(),
            findings: Arc::default(),
        }
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for Table<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let mut pairs = self.rows.iter().zip(other.rows.iter());
        let has_same_rows = Arc::ptr_eq(&self.rows, &other.rows)
            || (self.rows.len() == other.rows.len()
                && pairs.all(|(a, b)| a.0 == b.0 && is_same(a.1, b.1)));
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
        &self.rows[key]
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for Table<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(rows: I) -> Self {
        let rows = rows.into_iter().map(|(key, row)| (key, Arc::new(row))).collect();
        Table { rows: Arc::new(rows), ..Table::default() }
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for Table<K, V> {
    fn from(rows: [(K, V); N]) -> Self {
        rows.into_iter().collect()
    }
}

impl<K: Ord + Clone, V: Clone> Extend<(K, V)> for Table<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, rows: I) {
        rows.into_iter().for_each(|(key, row)| self.insert(key, row));
    }
}
