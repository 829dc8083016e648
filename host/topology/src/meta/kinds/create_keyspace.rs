//! Creating a keyspace. Its name, its slots, and the names and groups of its shards are reserved when
//! the operation begins.

use std::fmt;

use bytes::Bytes;
use raft_kv_formats::keyspace::check_keyspace_name;
use raft_lite::GroupId;

use super::{Activation, Create, CreateStep, Request, create::check_nodes, number};
use crate::{
    Allowance, EventMode, Keyspace, KeyspaceId, MAX_KEYSPACE_SLOTS, MAX_SLOTS, Slot, SlotRange,
    count, flattened,
    meta::{
        KeyspaceEntry, KeyspaceState, MetaError, MetaState, Quota, StoredOperation, StoredRequest,
        begin::{check_new_name, conflict, invalid},
        operation::Kind,
        request::RequestKind,
    },
    normalized, without,
};

/// The most keyspaces beside `default`. Each has a Raft group, and a row in every copy of meta.
pub const MAX_KEYSPACES: usize = 4096;
/// The most shards that a keyspace is created with. Splits can add more.
pub const MAX_FIRST_SHARDS: u32 = 1024;

/// Creates a keyspace whose shards all have their replicas on `nodes`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateKeyspaceRequest {
    pub name: String,
    pub plugin: String,
    pub version: String,
    pub slots: u32,
    pub shards: u32,
    pub nodes: Vec<String>,
    /// Only its limits count.
    pub allowance: Allowance,
    pub config: Bytes,
    pub quota: Quota,
    pub events: EventMode,
    /// A group of the deleted keyspace of this name whose roles it takes over; 0 for none, and the maximum for
    /// whichever was deleted last. From level 6 on.
    pub continues: u64,
}

/// Creates one shard with all slots of a new keyspace, and splits the others off it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateKeyspace {
    pub terms: CreateKeyspaceRequest,
    pub keyspace: Keyspace,
    /// The group of the first shard.
    pub first: GroupId,
    /// The groups of the others, in the order of their slots.
    pub split_off: Vec<GroupId>,
}

/// The fuel that a node writes into a creation that names none. TypeScript's parsers of Markdown and YAML need up
/// to 50 million units for each kB, and this is to cover 32 kB. A stored fuel of 0 means the sandbox's default.
pub const NEW_KEYSPACE_FUEL: u64 = 2_000_000_000;

/// The stored number of its step.
const CREATE_SHARDS: i32 = 20;

impl CreateKeyspaceRequest {
    /// Checks everything that does not depend on the cluster's state.
    ///
    /// # Errors
    /// If the name is malformed, or a number or the configuration is out of bounds.
    pub fn check_form(&self) -> Result<(), MetaError> {
        let Self { slots, shards, .. } = *self;
        check_keyspace_name(&self.name).or_else(|message| invalid("keyspace", message))?;
        if !(1..=MAX_KEYSPACE_SLOTS).contains(&slots) {
            return invalid(
                "slots",
                format!("slots is {slots}, and must be 1 to {MAX_KEYSPACE_SLOTS}"),
            );
        }
        let most = slots.min(MAX_FIRST_SHARDS);
        if !(1..=most).contains(&shards) {
            let message = format!("shards is {shards}, and must be 1 to {most} with {slots} slots");
            return invalid("shards", message);
        }
        let Allowance { fuel, memory_bytes, .. } = self.allowance;
        let config = Some(self.config.clone());
        Activation { fuel, memory_bytes, config, ..Activation::default() }.check_limits()
    }

    /// The names of its shards.
    pub fn shard_names(&self) -> impl Iterator<Item = String> {
        (0..self.shards).map(|number| format!("{}.{number}", self.name))
    }

    fn running(self, keyspace: Keyspace, first: GroupId) -> CreateKeyspace {
        let group = |number: u32| GroupId(first.0.saturating_add(number.into()));
        let split_off = (1..self.shards).map(group).collect();
        CreateKeyspace { terms: self, keyspace, first, split_off }
    }
}

impl fmt::Display for CreateKeyspaceRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "create keyspace {} with plugin {} {}", self.name, self.plugin, self.version)
    }
}

impl RequestKind for CreateKeyspaceRequest {
    type Running = CreateKeyspace;

    fn name(&self) -> &'static str {
        "create_keyspace"
    }

    fn check(self, state: &MetaState) -> Result<CreateKeyspace, MetaError> {
        self.check_form()?;
        if let Ok(other) = state.keyspace_named(&self.name) {
            state.serving_keyspace(other.keyspace.id)?;
            return conflict(format!("there is a keyspace {} already", self.name));
        }
        state.plugin_named(&self.plugin, &self.version)?;
        check_nodes(state, &self.nodes)?;
        self.shard_names().try_for_each(|name| check_new_name(state, "keyspace", &name))?;
        let others = state.keyspaces.keys().filter(|id| **id != KeyspaceId::DEFAULT).count();
        let Some(id) = state.last_keyspace.0.checked_add(1).filter(|_| others < MAX_KEYSPACES)
        else {
            return conflict(format!(
                "a cluster has at most {MAX_KEYSPACES} keyspaces beside default: delete one first"
            ));
        };
        let first = best_fit(state, self.slots)?;
        let keyspace = Keyspace { id: KeyspaceId(id), first, slots: self.slots };
        Ok(self.running(keyspace, state.next_group))
    }

    fn store(self) -> StoredRequest {
        StoredRequest {
            keyspace_name: self.name,
            plugin: self.plugin,
            version: self.version,
            slots: self.slots,
            shards: self.shards,
            nodes: self.nodes,
            fuel: self.allowance.fuel,
            memory_bytes: self.allowance.memory_bytes,
            config: Some(self.config.into()),
            max_rate: self.quota.max_rate,
            max_bytes: self.quota.max_bytes,
            events: self.events as u32,
            continues: self.continues,
            ..StoredRequest::of(number::CREATE_KEYSPACE)
        }
    }

    fn read(stored: StoredRequest) -> Self {
        let StoredRequest { fuel, memory_bytes, max_rate, max_bytes, .. } = stored;
        Self {
            name: stored.keyspace_name,
            plugin: stored.plugin,
            version: stored.version,
            slots: stored.slots,
            shards: stored.shards,
            nodes: stored.nodes,
            allowance: Allowance { fuel, memory_bytes, fresh_instances: false },
            config: stored.config.unwrap_or_default().into(),
            quota: Quota { max_rate, max_bytes },
            events: EventMode::from_number(stored.events).unwrap_or_default(),
            continues: stored.continues,
        }
    }

    fn read_running(self, stored: &StoredOperation) -> Option<CreateKeyspace> {
        self.check_form().ok()?;
        let (id, first) = (stored.request.keyspace, *stored.slots.first()?);
        let keyspace = Keyspace::from_stored(id, first, self.slots).ok()?;
        Some(self.running(keyspace, GroupId(stored.child)))
    }
}

/// The start of the shortest free range that is long enough.
fn best_fit(state: &MetaState, slots: u32) -> Result<Slot, MetaError> {
    let taken = normalized(state.keyspaces.values().map(|row| row.keyspace.range()));
    let free = without(&[SlotRange { start: Slot(state.slots), end: Slot(MAX_SLOTS) }], &taken);
    let lengths = || free.iter().map(|range| (count(&[*range]), range.start));
    if let Some((_, start)) = lengths().filter(|(length, _)| *length >= slots).min() {
        return Ok(start);
    }
    let (all, (longest, _)) = (count(&free), lengths().max().unwrap_or_default());
    conflict(format!(
        "the keyspace needs {slots} free slots in a row, and the longest free range has {longest} \
         ({all} of {MAX_SLOTS} slots are free): ask for fewer slots, or delete a keyspace"
    ))
}

impl Kind for CreateKeyspace {
    fn request(&self) -> Request {
        Request::CreateKeyspace(self.terms.clone())
    }

    fn step(&self) -> (i32, &'static str) {
        (CREATE_SHARDS, "create shards")
    }

    fn keyspace(&self) -> Option<KeyspaceId> {
        Some(self.keyspace.id)
    }

    fn child(&self) -> Option<GroupId> {
        Some(self.first)
    }

    fn sources(&self) -> &[GroupId] {
        &self.split_off
    }

    fn makes_shard(&self, name: &str) -> bool {
        name.split_once('.').is_some_and(|(keyspace, _)| keyspace == self.terms.name)
    }

    fn store(&self, stored: &mut StoredOperation) {
        stored.request.keyspace = self.keyspace.id.0;
        stored.slots = flattened(&[self.keyspace.range()]);
    }
}

impl CreateKeyspace {
    /// The creation of its first shard.
    pub fn first_shard(&self) -> Create {
        Create {
            keyspace: self.keyspace.id,
            shard: self.terms.shard_names().next().unwrap_or_default(),
            nodes: self.terms.nodes.clone(),
            parent: None,
            child: self.first,
            slots: vec![self.keyspace.range()],
            step: CreateStep::Make,
        }
    }

    /// The group, the name and the slots of each shard that is split off the first.
    pub fn other_shards(&self) -> impl Iterator<Item = (GroupId, String, SlotRange)> {
        let Keyspace { first, slots, .. } = self.keyspace;
        let start = move |number: u32| Slot(first.0 + number * slots / self.terms.shards);
        let named = self.split_off.iter().zip(self.terms.shard_names().skip(1));
        named.zip(1..).map(move |((group, name), number)| {
            (*group, name, SlotRange { start: start(number), end: start(number + 1) })
        })
    }

    /// The keyspace's row while it is created.
    pub(in crate::meta) fn row(&self, state: &MetaState) -> KeyspaceEntry {
        let terms = &self.terms;
        let plugin = state.plugin_named(&terms.plugin, &terms.version).map(|(id, _)| id);
        KeyspaceEntry {
            keyspace: self.keyspace,
            name: terms.name.clone(),
            plugin: plugin.expect("the request's check has found the plugin"),
            allowance: terms.allowance,
            config: terms.config.clone(),
            quota: terms.quota,
            events: terms.events,
            is_full: false,
            state: KeyspaceState::Creating,
            replacement: None,
        }
    }
}
