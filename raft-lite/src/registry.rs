//! The shared state of all groups of a node, for threads other than their workers.

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use crate::{
    group_map::GroupMap,
    shared::{Elections, GroupShared, Observer},
    types::GroupId,
};

/// Written only when a replica comes or goes.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    groups: RwLock<GroupMap<Arc<GroupShared>>>,
    /// The counts of removed replicas. Locked under `groups`, so that the sum never falls.
    past_elections: Mutex<Elections>,
    /// Locked while `groups` is, so that no replica comes without its group's observer.
    observers: Mutex<GroupMap<Observer>>,
}

impl Registry {
    pub(crate) fn get(&self, group: GroupId) -> Option<Arc<GroupShared>> {
        self.groups.read().get(&group).cloned()
    }

    /// Calls `look` on a group's shared state, if it has a replica here.
    pub(crate) fn with<T>(
        &self,
        group: GroupId,
        look: impl FnOnce(&GroupShared) -> T,
    ) -> Option<T> {
        self.groups.read().get(&group).map(|shared| look(shared))
    }

    /// Sets the observer of a group's current and future replicas.
    pub(crate) fn observe(&self, group: GroupId, observer: Observer) {
        let groups = self.groups.read();
        if let Some(shared) = groups.get(&group) {
            shared.standing.set_observer(observer.clone());
        }
        self.observers.lock().insert(group, observer);
    }

    /// Adds a replica, in the place of an earlier one of its group.
    pub(crate) fn insert(&self, shared: Arc<GroupShared>) {
        let mut groups = self.groups.write();
        if let Some(observer) = self.observers.lock().get(&shared.group) {
            shared.standing.set_observer(observer.clone());
            // The observer's owner can read the state once `groups` is unlocked.
            shared.standing.notify();
        }
        if let Some(earlier) = groups.insert(shared.group, shared) {
            self.past_elections.lock().include(earlier.elections());
        }
    }

    pub(crate) fn remove(&self, group: GroupId) {
        let mut groups = self.groups.write();
        if let Some(removed) = groups.remove(&group) {
            self.past_elections.lock().include(removed.elections());
            removed.standing.notify();
        }
    }

    /// The elections of all replicas that this node has had since it started.
    pub(crate) fn elections(&self) -> Elections {
        let groups = self.groups.read();
        let mut sum = *self.past_elections.lock();
        groups.values().for_each(|shared| sum.include(shared.elections()));
        sum
    }

    /// The answers of `look` for all replicas.
    pub(crate) fn find_all<T>(&self, look: impl Fn(&GroupShared) -> Option<T>) -> Vec<T> {
        self.groups.read().values().filter_map(|shared| look(shared)).collect()
    }

    pub(crate) fn all(&self) -> Vec<Arc<GroupShared>> {
        self.groups.read().values().cloned().collect()
    }

    pub(crate) fn groups(&self) -> Vec<GroupId> {
        self.groups.read().keys().copied().collect()
    }
}
