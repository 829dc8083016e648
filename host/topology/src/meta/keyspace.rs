//! The keyspaces on record, and their quotas.
//!
//! Invariants:
//! - their names differ, and their ranges of slots are disjoint;
//! - every shard on record lies in the range of its keyspace, whose row is removed after its last shard;
//! - an id is given once.

mod lifecycle;

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use raft_kv_formats::keyspace::{DEFAULT_KEYSPACE, check_keyspace_name};

pub(super) use lifecycle::{check_not_held, note_begin, note_step};

use super::{
    MetaError, MetaState, Replacement,
    begin::{conflict, invalid, user_shard},
    command::unknown_command,
};
use crate::{
    Allowance, EventMode, Keyspace, KeyspaceId, PluginId, ShardDescriptor, SlotRange, normalized,
    without,
};

/// A keyspace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyspaceEntry {
    pub keyspace: Keyspace,
    pub name: String,
    /// A new shard gets this plugin, with `allowance` and `config`. `default` has those of its oldest
    /// shard, and zeros without a shard.
    pub plugin: PluginId,
    pub allowance: Allowance,
    pub config: Bytes,
    pub quota: Quota,
    pub events: EventMode,
    /// Whether its reported size is above its quota.
    pub is_full: bool,
    pub state: KeyspaceState,
    /// Its unfinished restore in place. From feature level 6 on.
    pub replacement: Option<Replacement>,
}

/// The limits of a keyspace; 0 for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Operations a second on each node.
    pub max_rate: u64,
    /// The estimated size of one copy of its data.
    pub max_bytes: u64,
}

/// Only a serving keyspace takes requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyspaceState {
    Creating,
    #[default]
    Serving,
    /// Its deletion can no longer be rolled back.
    Deleting,
}

impl KeyspaceState {
    /// Its name, for people and programs.
    pub fn name(self) -> &'static str {
        match self {
            KeyspaceState::Creating => "creating",
            KeyspaceState::Serving => "serving",
            KeyspaceState::Deleting => "deleting",
        }
    }
}

impl KeyspaceEntry {
    /// The entry with the plugin, the limits and the configuration of a shard.
    pub(super) fn like(self, shard: &ShardDescriptor) -> Self {
        let allowance = Allowance { fresh_instances: false, ..shard.allowance };
        KeyspaceEntry { plugin: shard.plugin, allowance, config: shard.config.clone(), ..self }
    }
}

/// See [`Change::SetQuota`](super::Change::SetQuota). An absent field is unchanged.
#[derive(Clone, PartialEq, Message)]
pub struct SetQuota {
    #[prost(uint64, tag = "1")]
    pub keyspace: u64,
    #[prost(uint64, optional, tag = "2")]
    pub max_rate: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub max_bytes: Option<u64>,
    /// The number of an [`EventMode`].
    #[prost(uint32, optional, tag = "4")]
    pub events: Option<u32>,
}

/// See [`Change::NoteSizes`](super::Change::NoteSizes).
#[derive(Clone, PartialEq, Message)]
pub struct NoteSizes {
    /// By the ids of the keyspaces.
    #[prost(btree_map = "uint64, uint64", tag = "1")]
    pub bytes: BTreeMap<u64, u64>,
}

impl Quota {
    /// Whether a keyspace of this size is full.
    pub fn is_exceeded_by(&self, bytes: u64) -> bool {
        self.max_bytes != 0 && bytes > self.max_bytes
    }
}

impl SetQuota {
    pub(super) fn apply(self, state: &mut MetaState) -> Result<bool, MetaError> {
        let id = KeyspaceId(self.keyspace);
        let before = state.keyspace(id).ok_or_else(|| not_found(id))?.quota;
        let quota = Quota {
            max_rate: self.max_rate.unwrap_or(before.max_rate),
            max_bytes: self.max_bytes.unwrap_or(before.max_bytes),
        };
        let row = state.row_of(id);
        let events = self.events.map_or(Some(row.events), EventMode::from_number);
        let events = events.ok_or_else(unknown_command)?;
        let has_changed = (quota, events) != (before, row.events);
        // The next reports show whether a higher quota is exceeded too.
        let is_full = row.is_full && (1..=before.max_bytes).contains(&quota.max_bytes);
        state.put_row(id, KeyspaceEntry { quota, events, is_full, ..row });
        Ok(has_changed)
    }
}

impl NoteSizes {
    pub(super) fn apply(self, state: &mut MetaState) -> Result<bool, MetaError> {
        let mut has_changed = false;
        for (id, bytes) in self.bytes {
            if let Some(row) = state.keyspaces.get_mut(&KeyspaceId(id)) {
                let is_full = row.quota.is_exceeded_by(bytes);
                has_changed |= std::mem::replace(&mut row.is_full, is_full) != is_full;
            }
        }
        Ok(has_changed)
    }
}

/// The row of `default` holds only its quota, its event mode and its replacement.
fn default_row() -> KeyspaceEntry {
    KeyspaceEntry { name: DEFAULT_KEYSPACE.to_owned(), ..KeyspaceEntry::default() }
}

fn not_found(id: KeyspaceId) -> MetaError {
    MetaError::NotFound { what: "keyspace", name: format!("with id {id}") }
}

impl MetaState {
    /// The stored row of a keyspace that exists.
    pub(super) fn row_of(&self, id: KeyspaceId) -> KeyspaceEntry {
        self.keyspaces.get(&id).cloned().unwrap_or_else(default_row)
    }

    pub(super) fn put_row(&mut self, id: KeyspaceId, row: KeyspaceEntry) {
        match row == default_row() {
            true => _ = self.keyspaces.remove(&id),
            false => self.keyspaces.insert(id, row),
        }
    }

    /// A keyspace in any state, by its id.
    pub fn keyspace(&self, id: KeyspaceId) -> Option<KeyspaceEntry> {
        let row = self.keyspaces.get(&id).cloned();
        if id != KeyspaceId::DEFAULT {
            return row;
        }
        let keyspace = Keyspace::default().or_slots(self.slots);
        let entry = KeyspaceEntry { keyspace, ..row.unwrap_or_else(default_row) };
        Some(match self.shards_of(id).next() {
            Some(oldest) => entry.like(oldest),
            None => entry,
        })
    }

    /// A keyspace in any state, by its name.
    pub fn keyspace_named(&self, name: &str) -> Result<KeyspaceEntry, MetaError> {
        check_keyspace_name(name).or_else(|message| invalid("keyspace", message))?;
        let found = match name {
            DEFAULT_KEYSPACE => self.keyspace(KeyspaceId::DEFAULT),
            _ => self.keyspaces.values().find(|row| row.name == name).cloned(),
        };
        found.ok_or_else(|| MetaError::NotFound { what: "keyspace", name: name.to_owned() })
    }

    /// All keyspaces in the order of their ids, so `default` first.
    pub fn all_keyspaces(&self) -> impl Iterator<Item = KeyspaceEntry> {
        let others = self.keyspaces.values().filter(|row| row.keyspace.id != KeyspaceId::DEFAULT);
        self.keyspace(KeyspaceId::DEFAULT).into_iter().chain(others.cloned())
    }

    /// How much of its events each keyspace keeps.
    pub fn event_modes(&self) -> BTreeMap<KeyspaceId, EventMode> {
        self.all_keyspaces().map(|entry| (entry.keyspace.id, entry.events)).collect()
    }

    pub(super) fn serving_keyspace(&self, id: KeyspaceId) -> Result<KeyspaceEntry, MetaError> {
        let entry = self.keyspace(id).ok_or_else(|| not_found(id))?;
        match entry.state {
            KeyspaceState::Serving => Ok(entry),
            KeyspaceState::Creating => {
                conflict(format!("keyspace {} is being created", entry.name))
            }
            KeyspaceState::Deleting => {
                conflict(format!("keyspace {} is being deleted", entry.name))
            }
        }
    }

    /// Whether a keyspace was deleted, or its creation was rolled back.
    pub fn has_keyspace_ended(&self, id: KeyspaceId) -> bool {
        id != KeyspaceId::DEFAULT && id <= self.last_keyspace && !self.keyspaces.contains_key(&id)
    }

    /// Whether a shard's group or its keyspace has ended. Meta may never have heard of the group.
    pub fn is_gone(&self, shard: &ShardDescriptor) -> bool {
        self.has_ended(shard.group) || self.has_keyspace_ended(shard.keyspace.id)
    }

    /// Whether a shard lies within a keyspace on record.
    pub(super) fn has_place_for(&self, shard: &ShardDescriptor) -> bool {
        let own = shard.keyspace;
        let known = self.keyspaces.get(&own.id).map(|row| row.keyspace).unwrap_or_default();
        own == known && own.or_slots(self.slots).covers(&shard.slots)
    }

    /// The shards of a keyspace. It walks over all shards, so it is not for loops.
    pub fn shards_of(&self, id: KeyspaceId) -> impl Iterator<Item = &ShardDescriptor> {
        self.user_shards().filter(move |shard| shard.keyspace.id == id)
    }

    /// A shard by its name.
    ///
    /// # Errors
    /// If there is none, or it belongs to another keyspace.
    pub fn shard_in(&self, id: KeyspaceId, name: &str) -> Result<&ShardDescriptor, MetaError> {
        let shard = user_shard(self, name)?;
        if shard.keyspace.id == id {
            return Ok(shard);
        }
        let name_of = |id| self.keyspace(id).map(|entry| entry.name).ok_or_else(|| not_found(id));
        let (own, asked) = (name_of(shard.keyspace.id)?, name_of(id)?);
        conflict(format!(
            "shard {name} belongs to keyspace {own}, and the request is for keyspace {asked}: \
             select {own}"
        ))
    }

    /// The absolute slots of a keyspace that no shard owns.
    pub fn unowned_in(&self, id: KeyspaceId) -> Vec<SlotRange> {
        let all = self.keyspace(id).map(|entry| entry.keyspace.range());
        let owned = self.shards_of(id).flat_map(|shard| shard.slots.iter().copied());
        without(all.as_slice(), &normalized(owned))
    }
}
