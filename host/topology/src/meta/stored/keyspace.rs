//! The row of a keyspace as it is stored and sent.

use prost::Message;

use crate::{
    Allowance, EventMode, Keyspace,
    meta::{KeyspaceEntry, KeyspaceState, Quota, Replacement},
};

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredKeyspace {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint32, tag = "2")]
    first_slot: u32,
    #[prost(uint32, tag = "3")]
    slots: u32,
    #[prost(string, tag = "4")]
    name: String,
    #[prost(bytes = "vec", tag = "5")]
    plugin: Vec<u8>,
    #[prost(uint64, tag = "6")]
    fuel: u64,
    #[prost(uint64, tag = "7")]
    memory_bytes: u64,
    #[prost(bytes = "vec", tag = "8")]
    config: Vec<u8>,
    #[prost(uint64, tag = "9")]
    max_rate: u64,
    #[prost(uint64, tag = "10")]
    max_bytes: u64,
    #[prost(bool, tag = "11")]
    is_full: bool,
    #[prost(uint32, tag = "12")]
    state: u32,
    #[prost(uint32, tag = "13")]
    events: u32,
    #[prost(message, optional, tag = "19")]
    replacement: Option<Replacement>,
}

impl StoredKeyspace {
    pub(super) fn of(entry: &KeyspaceEntry) -> Self {
        StoredKeyspace {
            id: entry.keyspace.id.0,
            first_slot: entry.keyspace.first.0,
            slots: entry.keyspace.slots,
            name: entry.name.clone(),
            plugin: entry.plugin.to_vec(),
            fuel: entry.allowance.fuel,
            memory_bytes: entry.allowance.memory_bytes,
            config: entry.config.to_vec(),
            max_rate: entry.quota.max_rate,
            max_bytes: entry.quota.max_bytes,
            is_full: entry.is_full,
            events: entry.events as u32,
            replacement: entry.replacement.clone(),
            state: match entry.state {
                KeyspaceState::Serving => 0,
                KeyspaceState::Creating => 1,
                KeyspaceState::Deleting => 2,
            },
        }
    }

    pub(super) fn read(self) -> Result<KeyspaceEntry, String> {
        let Self { id, fuel, memory_bytes, max_rate, max_bytes, .. } = self;
        let invalid = || format!("keyspace {id} has an invalid plugin, event mode or state");
        Ok(KeyspaceEntry {
            keyspace: Keyspace::from_stored(id, self.first_slot, self.slots)?,
            name: self.name,
            plugin: self.plugin.try_into().map_err(|_| invalid())?,
            allowance: Allowance { fuel, memory_bytes, fresh_instances: false },
            config: self.config.into(),
            quota: Quota { max_rate, max_bytes },
            is_full: self.is_full,
            replacement: self.replacement,
            events: EventMode::from_number(self.events).ok_or_else(invalid)?,
            state: match self.state {
                0 => KeyspaceState::Serving,
                1 => KeyspaceState::Creating,
                2 => KeyspaceState::Deleting,
                _ => return Err(invalid()),
            },
        })
    }
}
