//! The keyspaces of a recovered cluster, other than `default`.
//!
//! Slots and names are reused, and survivors may be of different ages. So the keyspaces are chosen before
//! the replicas, and a slot only ever goes to a replica of its keyspace.
//!
//! - A replica proves that its keyspace was created, whether or not a surviving meta knows it.
//! - A keyspace stays deleted only if its deletion is known to be committed: a survivor's meta says so,
//!   or a later keyspace has some of its slots.
//! - Of two keyspaces with one name, the later one keeps it.
//! - A lost name is not guessed from those of shards: roles go by name, so a wrong one would expose data.

use std::collections::{BTreeMap, BTreeSet};

use raft_kv_storage::{Allowance, ShardDescriptor, overlap};
use raft_kv_topology::{
    Keyspace, KeyspaceId,
    meta::{FeatureLevel, KeyspaceEntry, KeyspaceState, MetaState},
};

use super::{IDS_SKIPPED, Plan};
use crate::node::offline::survivor::Survivor;

pub(super) type Keyspaces = BTreeMap<KeyspaceId, Keyspace>;

/// The keyspaces that were created, and are not known to be deleted. No two share a slot.
pub(super) fn surviving(survivors: &[Survivor]) -> Keyspaces {
    let created = created(survivors);
    let survives = |keyspace: &&Keyspace| {
        let mut later = created.range(keyspace.id..).skip(1);
        let mut committed = survivors.iter().filter_map(Survivor::committed_state);
        !committed.any(|meta| has_deleted(meta, keyspace.id))
            && !later.any(|(_, later)| overlap(&[later.range()], &[keyspace.range()]))
    };
    created.values().filter(survives).map(|keyspace| (keyspace.id, *keyspace)).collect()
}

fn created(survivors: &[Survivor]) -> Keyspaces {
    // The entry that began a creation may have been overwritten, and its id given to another.
    let rows = survivors.iter().flat_map(states_of).flat_map(|meta| meta.keyspaces.values());
    let rows = rows.filter(|row| row.state != KeyspaceState::Creating).map(|row| row.keyspace);
    let replicas = survivors.iter().flat_map(|survivor| &survivor.replicas);
    let all = rows.chain(replicas.map(|replica| replica.record.0.keyspace));
    all.filter(|one| one.id != KeyspaceId::DEFAULT).map(|one| (one.id, one)).collect()
}

fn states_of(survivor: &Survivor) -> impl Iterator<Item = &MetaState> {
    survivor.committed_meta.iter().chain(&survivor.meta).map(|meta| &meta.0)
}

/// Whether a keyspace's deletion is past its point of no return in this state.
pub(super) fn has_deleted(meta: &MetaState, id: KeyspaceId) -> bool {
    match meta.keyspaces.get(&id) {
        Some(row) => row.state == KeyspaceState::Deleting,
        None => meta.has_keyspace_ended(id),
    }
}

/// A keyspace's newest row. That of an uncommitted creation may be another keyspace's.
fn newest_row(survivors: &[Survivor], id: KeyspaceId) -> Option<&KeyspaceEntry> {
    let committed = survivors.iter().filter_map(Survivor::committed_state);
    let is_created = |meta: &&MetaState| {
        meta.keyspaces.get(&id).is_some_and(|row| row.state != KeyspaceState::Creating)
    };
    let states = committed.chain(survivors.iter().flat_map(states_of).filter(is_created));
    let rows = states.filter_map(|meta| Some((meta.version, meta.keyspaces.get(&id)?)));
    rows.max_by_key(|(version, _)| *version).map(|(_, row)| row)
}

/// A row without a name, made of a shard's record.
fn row_like(shard: &ShardDescriptor) -> KeyspaceEntry {
    let ShardDescriptor { keyspace, plugin, allowance, config, .. } = shard.clone();
    let allowance = Allowance { fresh_instances: false, ..allowance };
    KeyspaceEntry { keyspace, plugin, allowance, config, ..KeyspaceEntry::default() }
}

impl Plan<'_> {
    /// Writes the rows of the keyspaces, once the shards and the plugins are known.
    pub(super) fn enter_keyspaces(&mut self, surviving: &Keyspaces) {
        let default = self.before.keyspaces.get(&KeyspaceId::DEFAULT).cloned();
        let mut rows = Vec::from_iter(default);
        let mut names = BTreeSet::new();
        let mut unnamed = Vec::new();
        for id in surviving.keys().rev() {
            let Some(row) = self.row_of(*id) else { continue };
            if !row.name.is_empty() && names.insert(row.name.clone()) {
                rows.push(row);
            } else if self.after.shards_of(*id).next().is_some() {
                unnamed.push(row);
            }
        }
        for mut row in unnamed {
            let mut free = (row.keyspace.id.0..).map(|number| format!("recovered-{number}"));
            let name = free.find(|name| names.insert(name.clone())).expect("names are finite");
            let old = std::mem::replace(&mut row.name, name);
            if !old.is_empty() {
                let note = format!("it was called {old}, and a later keyspace has that name");
                self.notes.push((row.keyspace.id, note));
            }
            rows.push(row);
        }
        self.after.keyspaces = rows.into_iter().map(|row| (row.keyspace.id, row)).collect();
        self.after.keep_grants(self.before.grants());
        self.after.keep_users(self.before.users());
        if self.after.level >= FeatureLevel::PLATFORM {
            let last =
                created(self.survivors).into_keys().fold(self.before.last_keyspace, Ord::max);
            // Include the clock, so that a second recovery of these folders yields different ids.
            self.after.last_keyspace = KeyspaceId((last.0 + IDS_SKIPPED).max(self.now_ms()));
        }
    }

    /// None for a keyspace that was being deleted, and of which no data survives.
    fn row_of(&mut self, id: KeyspaceId) -> Option<KeyspaceEntry> {
        let of_shard = self.after.shards_of(id).next().map(row_like);
        let Some(known) = newest_row(self.survivors, id) else {
            let row = of_shard?;
            let note = "no survivor has its record, so its name and its quotas are lost";
            self.notes.push((id, note.to_owned()));
            return Some(row);
        };
        let known = KeyspaceEntry { state: KeyspaceState::Serving, ..known.clone() };
        match of_shard {
            None if has_deleted(&self.before, id) => None,
            // New shards need a module that survives.
            Some(row) if !self.after.plugins.contains_key(&known.plugin) => Some(KeyspaceEntry {
                name: known.name,
                quota: known.quota,
                events: known.events,
                replacement: known.replacement,
                ..row
            }),
            _ => Some(known),
        }
    }
}
