//! Makes a routing table from the last one and the routes that have changed. The other routes are not read: only
//! their pointers and their places are copied.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::AtomicU64},
};

use raft_kv_topology::meta::{META_GROUP, Table};
use raft_lite::GroupId;

use super::{Keyspaces, RoutingTable, ShardRoute};

impl RoutingTable {
    /// The table with these routes, and without the groups that have none. A slot must have one owner at most
    /// afterwards.
    pub(super) fn after(
        &self,
        version: u64,
        keyspaces: Arc<Keyspaces>,
        mut changes: BTreeMap<GroupId, Option<Arc<ShardRoute>>>,
    ) -> Self {
        let meta = changes.remove(&META_GROUP).unwrap_or_else(|| self.meta.clone());
        let mut shards: Vec<Arc<ShardRoute>> =
            Vec::with_capacity(self.shards.len() + changes.len());
        // The new place of each old route that stays, and the places of the new routes.
        let (mut places, mut added) = (Vec::<Option<u32>>::new(), Vec::<usize>::new());
        let (mut other_plugins, mut names) = (self.other_plugins, self.names.clone());
        let keep =
            |end: usize, shards: &mut Vec<Arc<ShardRoute>>, places: &mut Vec<Option<u32>>| {
                for route in &self.shards[places.len()..end] {
                    places.push(Some(shards.len() as u32));
                    shards.push(Arc::clone(route));
                }
            };
        for (group, route) in changes {
            let place = self.shards.partition_point(|old| old.group < group);
            keep(place, &mut shards, &mut places);
            let old = self.shards.get(place).filter(|old| old.group == group);
            rename(&mut names, old.map(|old| &old.name), route.as_ref().map(|new| &new.name));
            if let Some(old) = old {
                other_plugins -= usize::from(old.check_is_kv().is_err());
                places.push(None);
            }
            if let Some(route) = route {
                other_plugins += usize::from(route.check_is_kv().is_err());
                added.push(shards.len());
                shards.push(route);
            }
        }
        keep(self.shards.len(), &mut shards, &mut places);

        let mut by_slot = Vec::from_iter(self.by_slot.iter().map(|old| places[(*old)? as usize]));
        let kept =
            self.by_keyspace.iter().filter_map(|(id, old)| Some((*id, places[*old]? as usize)));
        let mut by_keyspace = Vec::from_iter(kept);
        for place in added {
            by_keyspace.push((shards[place].keyspace, place));
            for range in shards[place].slots.iter() {
                by_slot.resize(by_slot.len().max(range.end.0 as usize), None);
                range.slots().for_each(|slot| by_slot[slot.0 as usize] = Some(place as u32));
            }
        }
        // This sort takes one pass over the part that is sorted already.
        by_keyspace.sort();
        let version = AtomicU64::new(version);
        RoutingTable {
            version,
            by_slot,
            shards,
            by_keyspace,
            names,
            meta,
            keyspaces,
            other_plugins,
        }
    }

    /// The names that these groups have here, and that no shard has in a later table.
    pub(super) fn names_gone_in(&self, later: &Self, groups: &BTreeSet<GroupId>) -> Vec<&str> {
        let shards = groups.iter().filter(|group| **group != META_GROUP);
        let routes = shards.filter_map(|group| self.group(*group));
        let gone = routes.filter(|old| !later.names.contains_key(&old.name));
        Vec::from_iter(BTreeSet::from_iter(gone.map(|route| &*route.name)))
    }
}

/// Counts a shard under its new name in place of its old one. A shard that comes or goes lacks one of them.
fn rename(names: &mut Table<Arc<str>, usize>, old: Option<&Arc<str>>, new: Option<&Arc<str>>) {
    if old == new {
        return;
    }
    if let Some(old) = old
        && let Some(count) = names.remove(old).filter(|count| **count > 1)
    {
        names.insert(Arc::clone(old), *count - 1);
    }
    if let Some(new) = new {
        let count = names.get(new).copied().unwrap_or(0);
        names.insert(Arc::clone(new), count + 1);
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_storage::{Slot, SlotRange};
    use raft_kv_topology::{KV_PLUGIN, KeyspaceId};
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;
    use crate::routing::tests::table;

    const SLOTS: u32 = 40;

    type Routes = BTreeMap<GroupId, Arc<ShardRoute>>;

    /// A route whose slots have no other owner.
    fn random_route(group: GroupId, others: &Routes, rng: &mut StdRng) -> Arc<ShardRoute> {
        let ranges = || others.values().flat_map(|route| route.slots.iter());
        let free = (0..SLOTS).filter(|slot| !ranges().any(|range| range.contains(Slot(*slot))));
        let taken = free.filter(|_| group != META_GROUP && rng.random_bool(0.2));
        let slots =
            taken.map(|slot| SlotRange { start: Slot(slot), end: Slot(slot + 1) }).collect();
        let model = table(if rng.random_bool(0.9) { KV_PLUGIN } else { "other" });
        Arc::new(ShardRoute {
            group,
            slots,
            keyspace: KeyspaceId(rng.random_range(0..4)),
            name: format!("shard_{}", rng.random_range(0..12u32)).into(),
            ..ShardRoute::clone(&model.shards[0])
        })
    }

    fn pointers<'a>(
        routes: impl IntoIterator<Item = &'a Arc<ShardRoute>>,
    ) -> Vec<*const ShardRoute> {
        routes.into_iter().map(Arc::as_ptr).collect()
    }

    fn names(table: &RoutingTable) -> BTreeSet<&str> {
        table.shards.iter().map(|route| &*route.name).collect()
    }

    #[test]
    fn a_table_that_follows_any_changes_answers_as_a_search_of_all_routes_does() {
        for seed in 0..4 {
            let mut rng = StdRng::seed_from_u64(seed);
            let (mut before, mut routes) = (RoutingTable::empty(1), Routes::new());
            for round in 0..150 {
                let mut changes = BTreeMap::new();
                for _ in 0..rng.random_range(0..5u32) {
                    let group = GroupId(rng.random_range(0..16));
                    routes.remove(&group);
                    if rng.random_bool(0.7) {
                        let route = random_route(group, &routes, &mut rng);
                        routes.insert(group, route);
                    }
                    changes.insert(group, routes.get(&group).cloned());
                }
                let groups = BTreeSet::from_iter(changes.keys().copied());
                let after = before.after(round, Arc::clone(&before.keyspaces), changes);

                let all = || routes.values().filter(|route| route.group != META_GROUP);
                assert_eq!(pointers(after.shards()), pointers(all()), "seed {seed}, round {round}");
                assert_eq!(pointers(&after.meta), pointers(routes.get(&META_GROUP)));
                for id in (0..4).map(KeyspaceId) {
                    let own = || all().filter(move |route| route.keyspace == id);
                    assert_eq!(pointers(after.shards_of(id)), pointers(own()));
                    for slot in (0..SLOTS).map(Slot) {
                        let owner =
                            own().find(|it| it.slots.iter().any(|range| range.contains(slot)));
                        assert_eq!(pointers(after.holder(id, slot).ok()), pointers(owner));
                    }
                }
                let others = all().filter(|route| route.check_is_kv().is_err());
                assert_eq!(after.other_plugins, others.count());
                let gone = Vec::from_iter(names(&before).difference(&names(&after)).copied());
                assert_eq!(
                    before.names_gone_in(&after, &groups),
                    gone,
                    "seed {seed}, round {round}"
                );
                before = after;
            }
        }
    }
}
