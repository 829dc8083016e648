//! Routing: owns the routing table, which says where a key lives and which node may lead there.
//!
//! The table is made of the node's copy of the cluster's state and of the records of its
//! own replicas, which are often newer. It is replaced when a shard or a keyspace changes, or a shard's module is loaded;
//! requests keep the one they began with.

mod changes;
mod closed;
mod fronts;
mod keyspaces;
mod lagging;
mod leaders;
mod level;
mod lines;
mod paused;
mod time;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};

use parking_lot::{Mutex, RwLock};
use raft_kv_engine::Machine;
use raft_kv_peer::Network;
use raft_kv_sandbox::Protocol;
use raft_kv_storage::{PluginId, ShardDescriptor, Slot, SlotRange};
use raft_kv_topology::{
    KeyspaceId,
    meta::{KeyspaceEntry, META_GROUP, META_NAME, Table},
};
use raft_lite::{Epoch, GroupId, MultiRaft, NodeId, RequestError};

use super::{LocalNode, NodeInfo, ServiceError, meta_watch::MetaWatch, unsettled::Unsettled};
use crate::metrics::{Metrics, OperationKind, ShardMetrics};
use keyspaces::Keyspaces;
use lines::Lines;

pub use fronts::ClusterMember;
pub use keyspaces::KeyspaceRoute;
pub(super) use lines::EXPENSIVE_FUEL;

/// Slots and the shards that own them.
pub struct RoutingTable {
    /// Rises in place with a change of the cluster's state that leaves the routes as they are.
    version: AtomicU64,
    /// For each slot, its shard's index in `shards`.
    by_slot: Vec<Option<u32>>,
    /// In the order of their groups.
    shards: Vec<Arc<ShardRoute>>,
    /// Each shard's keyspace and its index in `shards`, sorted.
    by_keyspace: Vec<(KeyspaceId, usize)>,
    /// The number of shards with each name. A rebuilt shard keeps its name in another group.
    names: Table<Arc<str>, usize>,
    meta: Option<Arc<ShardRoute>>,
    keyspaces: Arc<Keyspaces>,
    /// The number of shards that do not run the key-value store.
    other_plugins: usize,
}

/// A shard's entry in the routing table.
#[derive(Clone, Debug)]
pub struct ShardRoute {
    pub group: GroupId,
    /// Its keyspace, which never changes.
    pub keyspace: KeyspaceId,
    pub name: Arc<str>,
    /// Its epoch, as far as this node knows.
    pub epoch: Epoch,
    pub slots: Arc<[SlotRange]>,
    /// The nodes with a replica.
    pub nodes: Arc<[NodeId]>,
    /// How far session time is ahead of the shard's time.
    pub session_ahead_ms: u64,
    /// The generation of its data.
    pub generation: u64,
    /// Whether it is closed to clients until a restore has filled it.
    pub is_restoring: bool,
    /// Whether its timers and messages wait since a restore.
    pub is_paused: bool,
    /// Its plugin's name; empty if it is not known here.
    pub plugin: Arc<str>,
    /// The API that serves its plugin, besides commands and queries.
    pub(super) protocol: Option<Protocol>,
    /// Whether its plugin speaks etcd's protocol, or has that name and is not loaded here.
    pub(super) may_be_etcd: bool,
    /// Whether its plugin sends messages, or is not known here.
    pub(super) may_send: bool,
    /// Its plugin's module.
    pub module: PluginId,
    /// Whether its plugin asks for routing keys, according to the module or to a rejection.
    takes_key: Arc<AtomicBool>,
    /// The same for callers.
    takes_caller: Arc<AtomicBool>,
    pub metrics: Arc<ShardMetrics>,
    /// The last leader hint; 0 for none. Useful when this node has no replica.
    pub hint: Arc<AtomicU64>,
    /// Average size of recent variable-length responses.
    pub answer_bytes: Arc<AtomicUsize>,
    pub(super) lines: Arc<Lines>,
    /// Held while commands are tried for lack of room, and proposed. All writes before its time are applied.
    pub(super) trial_turn: Arc<tokio::sync::Mutex<Option<std::time::Instant>>>,
    /// When this node last advanced the shard's time, in Unix milliseconds by the cluster's clock.
    pub moved_on_ms: Arc<AtomicU64>,
    /// The slots whose last forwarded linearizable query was refused because of a lock.
    pub(super) locked_elsewhere: Arc<Mutex<BTreeSet<u32>>>,
    /// A scan or list through this node has seen all indexes below this one applied.
    pub(super) read_below: Arc<AtomicU64>,
    /// An applied index, and a Unix time up to which no key of that state expires.
    pub(super) unexpiring: Arc<Mutex<Option<(u64, u64)>>>,
}

/// A shard and its leader, for clients that route for themselves.
#[derive(Clone, Debug)]
pub struct LeaderRoute {
    pub shard: String,
    /// Its slots, counted from the first of its keyspace.
    pub slots: Vec<SlotRange>,
    /// Id and address of the leader's node, if known.
    pub leader: Option<(String, String)>,
    /// How far session time is ahead of the shard's time.
    pub session_ahead_ms: u64,
}

/// A node's routing table, and what it knows of leaders. See the module.
pub struct Routing {
    raft: Arc<MultiRaft>,
    network: Arc<Network>,
    machine: Arc<Machine>,
    metrics: Arc<Metrics>,
    info: NodeInfo,
    meta: Arc<MetaWatch>,
    table: RwLock<Arc<RoutingTable>>,
    sources: Mutex<Sources>,
    /// The replicas here whose reads go to their leaders.
    avoided: RwLock<BTreeSet<GroupId>>,
}

/// The inputs that the routes were built from.
struct Sources {
    unsettled: Unsettled,
    records: Table<GroupId, ShardDescriptor>,
    keyspaces: Table<KeyspaceId, KeyspaceEntry>,
    /// The shards' plugins, and whether each was loaded.
    loaded: BTreeMap<PluginId, bool>,
    /// `default` is closed on this node until a restore has filled one of its shards.
    awaits_restore: bool,
}

impl Routing {
    /// Builds the first table.
    pub fn new(node: &LocalNode, meta: Arc<MetaWatch>) -> Self {
        let routing = Routing {
            raft: Arc::clone(&node.raft),
            network: Arc::clone(&node.network),
            machine: Arc::clone(&node.machine),
            metrics: Arc::clone(&node.metrics),
            info: node.info.clone(),
            table: RwLock::new(Arc::new(RoutingTable::empty(node.info.slots))),
            sources: Mutex::new(Sources {
                unsettled: Unsettled::new(&node.machine),
                records: Table::default(),
                keyspaces: Table::default(),
                loaded: BTreeMap::new(),
                awaits_restore: false,
            }),
            avoided: RwLock::default(),
            meta,
        };
        routing.update_table();
        routing
    }

    /// Keeps this node's clients out of `default`, unless or until a backup was restored into it.
    pub fn await_restore(&self) {
        self.sources.lock().awaits_restore = true;
        self.update_table();
    }

    /// Version of the routing table, a keyspace, and its shards with their leaders, as far as this
    /// node knows.
    pub fn leaders(
        &self,
        id: KeyspaceId,
    ) -> Result<(u64, Arc<KeyspaceRoute>, Vec<LeaderRoute>), ServiceError> {
        let table = self.table();
        let space = table.keyspace(id)?;
        let leader = |route: &Arc<ShardRoute>| {
            let leader = self.leader_of(route).and_then(|node| self.node_at(node));
            LeaderRoute {
                shard: route.name.to_string(),
                slots: space.keyspace.relative_ranges(&route.slots),
                leader,
                session_ahead_ms: route.session_ahead_ms,
            }
        };
        Ok((table.version(), Arc::clone(space), table.shards_of(id).map(leader).collect()))
    }

    /// The keyspace that serves under a name, as far as this node knows.
    pub fn keyspace_named(&self, name: &str) -> Option<KeyspaceId> {
        self.table.read().keyspaces.by_name.get(name).copied()
    }

    /// The cluster's feature level, as far as this node knows.
    pub fn feature_level(&self) -> u32 {
        self.meta.level().number()
    }

    /// Whether a keyspace may send to a destination, by this node's copy of meta.
    pub fn is_granted(&self, source: KeyspaceId, to: &raft_kv_topology::meta::Grantee) -> bool {
        self.meta.copy().grants().allow(source, to)
    }

    /// Where all nodes of the cluster are reached, as far as this node knows.
    pub fn node_addresses(&self) -> Vec<String> {
        self.meta.copy().nodes.values().map(|node| node.address.clone()).collect()
    }

    /// The cluster's id, and the number of slots of `default`.
    pub fn cluster(&self) -> (&str, u32) {
        (&self.info.cluster_id, self.info.slots)
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> &str {
        &self.info.cluster_id
    }

    /// This node's id.
    pub fn node_id(&self) -> &str {
        &self.info.node_id
    }

    /// The `host:port` that this node publishes.
    pub fn published_address(&self) -> &str {
        &self.info.address
    }

    /// The routing table as it is now.
    pub fn table(&self) -> Arc<RoutingTable> {
        Arc::clone(&self.table.read())
    }

    pub(super) fn route_of(&self, group: GroupId) -> Result<Arc<ShardRoute>, RequestError> {
        let gone = || RequestError::Refused(format!("there is no group {group}"));
        self.table().group(group).cloned().ok_or_else(gone)
    }

    /// Brings the routing table up to date. Only routes whose record or module changed are rebuilt.
    pub(super) fn update_table(&self) {
        let mut sources = self.sources.lock();
        let copy = self.meta.copy().clone();
        let replicas = sources.unsettled.replicas(&copy);
        let records = copy.shards_seen_with(replicas.iter().map(|shard| shard.record()));
        let before = self.table();
        let changed_keyspaces = copy.keyspaces.changed_since(&sources.keyspaces);
        let mut stale = BTreeSet::from_iter(records.changed_since(&sources.records));
        let awaits_restore =
            sources.awaits_restore && !records.values().any(closed::is_restored_default);
        let awaited = sources.awaits_restore.then_some(KeyspaceId::DEFAULT);
        for id in changed_keyspaces.iter().copied().chain(awaited) {
            let has_turned = |route: &&Arc<ShardRoute>| {
                let record = records.get(&route.group);
                record.is_none_or(|it| {
                    closed::is_closed(it, &copy, awaits_restore) != route.is_restoring
                })
            };
            stale.extend(before.shards_of(id).filter(has_turned).map(|route| route.group));
        }
        // Each module is looked up once, so that all its routes agree with `loaded`.
        let mut modules = BTreeMap::new();
        for (id, was_loaded) in &sources.loaded {
            let module = self.machine.plugin(id);
            if module.is_some() == *was_loaded {
                modules.insert(*id, module);
            } else {
                let routes = before.shards.iter().chain(&before.meta);
                stale.extend(routes.filter(|route| route.module == *id).map(|route| route.group));
            }
        }
        for record in stale.iter().filter_map(|group| records.get(group)) {
            modules.entry(record.plugin).or_insert_with(|| self.machine.plugin(&record.plugin));
        }
        let route = |record: &ShardDescriptor| {
            let is_restoring = closed::is_closed(record, &copy, awaits_restore);
            let known = before.group(record.group);
            let module = &modules[&record.plugin];
            let info = module.as_ref().map(|module| module.info());
            let plugin: Arc<str> = info.map_or("", |info| info.manifest.name.as_str()).into();
            let takes_key = info.is_some_and(|info| info.takes_key);
            let takes_caller = info.is_some_and(|info| info.takes_caller);
            let declared = module.as_ref().and_then(|module| module.declared().protocol);
            let listed = copy.plugins.get(&record.plugin).filter(|_| module.is_none());
            let named = listed.and_then(|entry| Protocol::named(&entry.description.name));
            let name = record.name.as_str();
            Arc::new(ShardRoute {
                group: record.group,
                keyspace: record.keyspace.id,
                epoch: record.epoch,
                slots: record.slots.as_slice().into(),
                nodes: record.nodes.keys().copied().collect(),
                session_ahead_ms: record.session_ahead_ms,
                generation: record.lineage.generation.0,
                is_restoring,
                is_paused: record.is_paused,
                metrics: self.metrics.shard(name, &plugin),
                hint: known.map(|route| Arc::clone(&route.hint)).unwrap_or_default(),
                answer_bytes: known
                    .map(|route| Arc::clone(&route.answer_bytes))
                    .unwrap_or_default(),
                trial_turn: known.map(|route| Arc::clone(&route.trial_turn)).unwrap_or_default(),
                lines: known.map(|route| Arc::clone(&route.lines)).unwrap_or_default(),
                moved_on_ms: known.map(|route| Arc::clone(&route.moved_on_ms)).unwrap_or_default(),
                locked_elsewhere: known
                    .map(|route| Arc::clone(&route.locked_elsewhere))
                    .unwrap_or_default(),
                read_below: Arc::default(),
                unexpiring: Arc::default(),
                takes_key: Arc::new(AtomicBool::new(takes_key)),
                takes_caller: Arc::new(AtomicBool::new(takes_caller)),
                name: name.into(),
                module: record.plugin,
                may_send: module.as_ref().is_none_or(|module| module.sends()),
                may_be_etcd: declared.or(named) == Some(Protocol::Etcd),
                protocol: declared,
                plugin,
            })
        };
        if stale.is_empty() && changed_keyspaces.is_empty() {
            before.version.store(copy.version, Ordering::Relaxed);
        } else {
            let routes = stale.iter().map(|group| (*group, records.get(group).map(route)));
            let keyspaces = match changed_keyspaces.is_empty() {
                true => Arc::clone(&before.keyspaces),
                false => Arc::new(before.keyspaces.after(&copy, &changed_keyspaces)),
            };
            let table = before.after(copy.version, keyspaces, routes.collect());
            self.metrics.forget_shards(&before.names_gone_in(&table, &stale));
            // Meta has no series.
            self.metrics.forget_shards(&[META_NAME]);
            *self.table.write() = Arc::new(table);
        }
        sources.loaded = modules.iter().map(|(id, module)| (*id, module.is_some())).collect();
        (sources.records, sources.keyspaces) = (records, copy.keyspaces.clone());
        sources.awaits_restore = awaits_restore;
    }
}

impl ShardRoute {
    /// Whether commands are proposed with their routing keys.
    pub(super) fn takes_key(&self) -> bool {
        self.takes_key.load(Ordering::Relaxed)
    }

    /// The shard rejected a command for lack of its key: this table is behind, or lacks the module.
    pub(super) fn note_takes_key(&self) {
        self.takes_key.store(true, Ordering::Relaxed);
    }

    /// Whether commands are proposed with their callers.
    pub(super) fn takes_caller(&self) -> bool {
        self.takes_caller.load(Ordering::Relaxed)
    }

    /// The shard rejected a command for lack of its caller.
    pub(super) fn note_takes_caller(&self) {
        self.takes_caller.store(true, Ordering::Relaxed);
    }

    /// Whether a request keeps its key after it is routed. Those of the key-value store do not pay for
    /// that while the plugin is known not to ask.
    pub(super) fn keeps_key(&self, operation: OperationKind) -> bool {
        matches!(operation, OperationKind::Apply | OperationKind::Query)
            || self.takes_key()
            || self.plugin.is_empty()
    }

    /// Whether the shard's plugin is known to understand the commands of etcd's API.
    pub fn is_etcd(&self) -> bool {
        self.protocol == Some(Protocol::Etcd)
    }

    /// Whether the shard's plugin understands the commands of the key-value store.
    pub fn check_is_kv(&self) -> Result<(), ServiceError> {
        if self.protocol == Some(Protocol::Kv) || self.plugin.is_empty() {
            return Ok(());
        }
        let (shard, plugin) = (self.name.to_string(), self.plugin.to_string());
        Err(ServiceError::OtherPlugin { shard, plugin })
    }
}

impl RoutingTable {
    /// A table that knows of no shards.
    pub fn empty(slots: u32) -> Self {
        RoutingTable {
            version: AtomicU64::new(0),
            by_slot: Vec::new(),
            shards: Vec::new(),
            by_keyspace: Vec::new(),
            names: Table::default(),
            meta: None,
            keyspaces: Arc::new(Keyspaces::new(slots)),
            other_plugins: 0,
        }
    }

    /// Grows with each change that the whole cluster knows of.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Relaxed)
    }

    /// A keyspace that a request has resolved, unless it was deleted since.
    #[inline]
    pub fn keyspace(&self, id: KeyspaceId) -> Result<&Arc<KeyspaceRoute>, ServiceError> {
        self.keyspaces.by_id.get(&id).ok_or_else(|| ServiceError::NoKeyspace {
            name: String::new(),
            message: format!("the request's keyspace (id {}) was deleted", id.0),
        })
    }

    /// All keyspaces that serve, in the order of their ids.
    pub fn keyspaces(&self) -> impl Iterator<Item = &Arc<KeyspaceRoute>> {
        self.keyspaces.by_id.values()
    }

    /// All shards, in the order of their groups.
    pub fn shards(&self) -> &[Arc<ShardRoute>] {
        &self.shards
    }

    /// The shards of one keyspace, in the order of their groups.
    pub(crate) fn shards_of(&self, id: KeyspaceId) -> impl Iterator<Item = &Arc<ShardRoute>> {
        let first = self.by_keyspace.partition_point(|(keyspace, _)| *keyspace < id);
        let own = self.by_keyspace[first..].iter().take_while(move |(keyspace, _)| *keyspace == id);
        own.map(|(_, index)| &self.shards[*index])
    }

    /// A shard by its group; the cluster's own group is found, too.
    pub fn group(&self, group: GroupId) -> Option<&Arc<ShardRoute>> {
        if group == META_GROUP {
            return self.meta.as_ref();
        }
        let place = self.shards.binary_search_by_key(&group, |route| route.group).ok()?;
        self.shards.get(place)
    }

    /// A shard by its name; the cluster's own group is found, too.
    pub fn named(&self, name: &str) -> Result<&Arc<ShardRoute>, ServiceError> {
        let found = match name {
            META_NAME => self.meta.as_ref(),
            name => self.shards.iter().find(|route| &*route.name == name),
        };
        found.ok_or_else(|| ServiceError::NotFound {
            what: "shard".to_owned(),
            name: name.to_owned(),
        })
    }

    /// The slot of a key and the shard that owns it.
    pub fn route(
        &self,
        id: KeyspaceId,
        key: &[u8],
    ) -> Result<(Slot, &Arc<ShardRoute>), ServiceError> {
        let slot = self.keyspace(id)?.keyspace.slot_of(key);
        Ok((slot, self.owner(id, slot)?))
    }

    /// The shard that runs a request in a slot. Rejects a key-value operation if the shard runs
    /// another plugin, which would misread it.
    pub(super) fn owner_for(
        &self,
        id: KeyspaceId,
        slot: Slot,
        operation: OperationKind,
    ) -> Result<&Arc<ShardRoute>, ServiceError> {
        let route = self.owner(id, slot)?;
        if self.other_plugins > 0
            && !matches!(operation, OperationKind::Apply | OperationKind::Query)
        {
            route.check_is_kv()?;
        }
        Ok(route)
    }

    /// The shard that owns a slot, if it is open to clients.
    pub fn owner(&self, id: KeyspaceId, slot: Slot) -> Result<&Arc<ShardRoute>, ServiceError> {
        let route = self.holder(id, slot)?;
        if route.is_restoring {
            let reason = "a backup is being restored into it, or is awaited".to_owned();
            return Err(ServiceError::ShardUnavailable { shard: route.name.to_string(), reason });
        }
        Ok(route)
    }

    /// The shard that owns a slot, even if it is being restored. Slots are reused, so this is the
    /// one lookup from a slot to a shard, and it compares the keyspace.
    #[inline]
    pub(super) fn holder(
        &self,
        id: KeyspaceId,
        slot: Slot,
    ) -> Result<&Arc<ShardRoute>, ServiceError> {
        let owner = self.by_slot.get(slot.0 as usize).copied().flatten();
        match owner.map(|place| &self.shards[place as usize]) {
            Some(route) if route.keyspace == id => Ok(route),
            _ => Err(ServiceError::ShardUnavailable {
                shard: String::new(),
                reason: format!(
                    "no shard owns slot {}",
                    self.keyspace(id)?.keyspace.relative(slot)
                ),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_topology::KV_PLUGIN;

    use super::*;

    const ID: KeyspaceId = KeyspaceId::DEFAULT;

    fn table_of(routes: impl IntoIterator<Item = ShardRoute>) -> RoutingTable {
        let changes = routes.into_iter().map(|route| (route.group, Some(Arc::new(route))));
        RoutingTable::empty(1).after(1, Arc::new(Keyspaces::new(1)), changes.collect())
    }

    /// A table whose only slot belongs to a shard with this plugin.
    pub(super) fn table(plugin: &str) -> RoutingTable {
        let route = ShardRoute {
            group: GroupId(1),
            keyspace: ID,
            name: "shard_0".into(),
            epoch: Epoch(1),
            slots: Arc::new([SlotRange { start: Slot(0), end: Slot(1) }]),
            nodes: Vec::new().into(),
            session_ahead_ms: 0,
            generation: 0,
            is_restoring: false,
            is_paused: false,
            plugin: plugin.into(),
            protocol: Protocol::named(plugin),
            module: PluginId::default(),
            may_be_etcd: false,
            may_send: false,
            takes_key: Arc::default(),
            takes_caller: Arc::default(),
            metrics: Metrics::default().shard("shard_0", plugin),
            hint: Arc::default(),
            answer_bytes: Arc::default(),
            lines: Arc::default(),
            trial_turn: Arc::default(),
            moved_on_ms: Arc::default(),
            locked_elsewhere: Arc::default(),
            read_below: Arc::default(),
            unexpiring: Arc::default(),
        };
        table_of([route])
    }

    #[test]
    fn the_shards_of_a_keyspace_are_found_among_those_of_others() {
        let model = ShardRoute::clone(&table(KV_PLUGIN).shards[0]);
        let shards = (1..).map(GroupId).zip([3, 0, 3, 1, 0].map(KeyspaceId));
        let table = table_of(shards.map(|(group, keyspace)| ShardRoute {
            group,
            keyspace,
            ..model.clone()
        }));
        let groups =
            |id| Vec::from_iter(table.shards_of(KeyspaceId(id)).map(|route| route.group.0));
        assert_eq!([0, 1, 2, 3, 4].map(groups), [vec![2, 5], vec![4], vec![], vec![1, 3], vec![]]);
    }

    #[test]
    fn a_retry_does_not_follow_its_slot_into_another_keyspace() {
        let table = table(KV_PLUGIN);
        let refused = table.owner_for(KeyspaceId(7), Slot(0), OperationKind::Put);
        assert!(matches!(refused, Err(ServiceError::NoKeyspace { .. })), "{refused:?}");
    }

    #[test]
    fn a_slot_that_went_to_another_plugin_takes_no_request_of_the_store() {
        let (before, after) = (table(KV_PLUGIN), table("other"));
        for operation in [OperationKind::Put, OperationKind::Get] {
            assert!(before.owner_for(ID, Slot(0), operation).is_ok());
            let refused = after.owner_for(ID, Slot(0), operation);
            assert!(matches!(refused, Err(ServiceError::OtherPlugin { .. })), "{refused:?}");
        }
        assert!(after.owner_for(ID, Slot(0), OperationKind::Apply).is_ok());
    }
}
