//! Bootstrap: a new cluster's members, plugin and initial shards, and how this node becomes a
//! member.

use std::{collections::BTreeMap, path::Path, time::SystemTime};

use raft_kv_engine::{
    DEFAULT_PLUGIN, PluginFileError, PluginStore, Threads, plugin_id, shipped_name, shipped_plugin,
};
use raft_kv_peer::{
    Born, Dialer, Found, Founding, Introduction, Member, MemberCall, Route, find_cluster,
};
use raft_kv_sandbox::{Executor, Limits, ModuleHash, ModuleInfo, Reuse, check_module};
use raft_kv_service::describe_plugin;
use raft_kv_storage::{PluginId, ShardDescriptor, Slot, SlotRange, first_replica, node_number};
use raft_kv_topology::meta::{
    FeatureLevel, FolderId, FolderNoted, META_GROUP, META_NAME, META_REPLICAS, MetaState,
    NodeEntry, OperationId, PluginEntry, REPLICAS,
};
use raft_lite::{Epoch, GroupId, Membership, NodeId, ReplicaId};

use super::{
    DEFAULT_SHARDS, DEFAULT_SLOTS, NodeConfig, NodeError, addresses,
    alone::Alone,
    identity::{DataFolder, Identity, MemberRecord},
    joining, returning,
    server::serve_birth,
    tls,
};
use crate::ingress::Listener;

/// The settings of a bootstrap that [`NodeConfig`] lacks.
pub(super) struct Bootstrap<'a> {
    pub(super) zone: Option<&'a str>,
    pub(super) plugin: Option<&'a PluginFile<'a>>,
    /// No cluster is created after this time.
    pub(super) until: Option<SystemTime>,
    /// The node's store of plugins, if the bootstrap has opened it.
    pub(super) plugins: Option<PluginStore>,
}

/// Ensures that the folder belongs to the configured cluster. With a new folder, the node
/// bootstraps a single-node cluster or first contacts the other members.
pub(super) async fn settle(
    config: &NodeConfig,
    bootstrap: &mut Bootstrap<'_>,
    folder: &mut DataFolder,
    listener: &Listener,
) -> Result<(), NodeError> {
    let shown = config.data_dir.display();
    if let Some(identity) = folder.identity() {
        refuse_change(config, identity)?;
        let first = plugin_id(&identity.plugin);
        // An upgrade replaces the shipped modules that `--plugin` may name.
        let differs = |ModuleHash(named)| {
            named != first
                && shipped_name(&named).is_none_or(|name| shipped_name(&first) != Some(name))
        };
        if let Some(named) = bootstrap.plugin.filter(|plugin| differs(plugin.hash())) {
            return Err(NodeError::Config(format!(
                "--plugin {}: the cluster in {shown} was born with another plugin; leave the \
                 option out to start that cluster, or give a new --data-dir for a new one",
                named.path.display()
            )));
        }
        if identity.noted.is_none() {
            let identity = identity.clone();
            return returning::come_back(config, &identity, folder, listener).await;
        }
        return Ok(());
    }
    if let Some(at) = &config.join.through {
        return joining::join(config, at, folder, listener).await;
    }
    match folder.call().cloned() {
        Some(call) => rejoin(config, call, folder, listener).await,
        None => found(config, bootstrap, folder, listener).await,
    }
}

/// Bootstraps a cluster with the configured members, unless the node turns out to have one.
async fn found(
    config: &NodeConfig,
    bootstrap: &mut Bootstrap<'_>,
    folder: &mut DataFolder,
    listener: &Listener,
) -> Result<(), NodeError> {
    let (zone, plugin, until) = (bootstrap.zone, bootstrap.plugin, bootstrap.until);
    if let Some(plugin) = plugin {
        plugin.check_memory()?;
        plugin.check_initialisers(config)?;
    }
    let slots = config.initial.slots.unwrap_or(DEFAULT_SLOTS);
    let hash = plugin.map_or_else(|| ModuleHash::of(DEFAULT_PLUGIN), PluginFile::hash);
    let founding = Founding {
        members: members(config),
        slots,
        shards: config.initial.shards.unwrap_or(DEFAULT_SHARDS.min(slots)),
        plugin: hash.to_string(),
    };
    let me = me(config, folder.number());
    let introduction =
        Introduction::unborn(me.clone(), founding).in_zone(zone).holding(config.upgrade.hold_level);
    let others = others(config, &me, &tls::dialer(config, listener));
    // Answer the other members while searching for them.
    let searching = async {
        if plugin.is_none() && others.is_empty() {
            bootstrap.plugins = compile_default_plugin(config).await;
        }
        find_cluster(&introduction, &others, until, |born| join(folder, &me, born)).await
    };
    let born =
        serve_birth(&introduction, listener, &config.allowed_hosts, &config.auth, searching).await;
    let born = born.map_err(|error| NodeError::Server(error.to_string()))?;
    let born = match born? {
        Found::Born(born) => born,
        Found::Called(call) => return rejoin(config, call, folder, listener).await,
    };
    if let Some(identity) = folder.identity().filter(|identity| identity.noted.is_none()).cloned() {
        tracing::info!("node {} belongs to cluster {}", me.node_id, born.cluster_id);
        return returning::come_back(config, &identity, folder, listener).await;
    }
    log_bootstrap(config, &born);
    Ok(())
}

/// Uses the time in which the node listens for calls. After a failure the start repeats this, and reports it.
async fn compile_default_plugin(config: &NodeConfig) -> Option<PluginStore> {
    let plugins = super::open_plugins(config).ok()?;
    let compile = move || {
        plugins.add(DEFAULT_PLUGIN, Path::new("the embedded plugin")).ok()?;
        Some(plugins)
    };
    tokio::task::spawn_blocking(compile).await.ok()?
}

/// Joins the cluster of a node that has called this one.
async fn rejoin(
    config: &NodeConfig,
    call: MemberCall,
    folder: &mut DataFolder,
    listener: &Listener,
) -> Result<(), NodeError> {
    let reason = format!("the data folder {} is new, but {call}", config.data_dir.display());
    tracing::warn!(
        "{reason}, so it rejoins; for a new cluster instead, stop that cluster's nodes and delete \
         this folder"
    );
    folder.note_call(call.clone())?;
    joining::join(config, &call.address, folder, listener).await.map_err(|error| match error {
        NodeError::Config(refusal) => NodeError::Config(format!("{reason}: {refusal}")),
        error => error,
    })?;
    // The command line may repeat the number of shards at bootstrap, which the answer lacks.
    let identity = folder.identity().cloned().expect("the node has joined");
    let shards = config.initial.shards.unwrap_or(identity.shards);
    Ok(folder.join(Identity { shards, ..identity })?)
}

fn log_bootstrap(config: &NodeConfig, born: &Born) {
    let (node, cluster, level) = (&config.node_id, &born.cluster_id, born.level);
    match born.founding.members.len() {
        1 => tracing::info!(
            "node {node} bootstrapped the new cluster {cluster} as its only node; to add it to a \
             running cluster instead, start it with --join and a new data folder"
        ),
        count => {
            tracing::info!("node {node} bootstrapped the new cluster {cluster} of {count} nodes")
        }
    }
    if config.upgrade.hold_level == Some(level) && level < FeatureLevel::NEWEST {
        tracing::warn!(
            "upgrade.hold-level keeps the new cluster at feature level {level}, without the features \
             of later levels: `raft-kv-client cluster raise-level` ends the level hold"
        );
    }
}

/// The configured initial members, or only this node if there are none.
fn members(config: &NodeConfig) -> Vec<Member> {
    let member = |(node_id, address): (&String, &String)| Member {
        node_id: node_id.clone(),
        address: address.clone(),
        folder: 0,
    };
    match &config.cluster {
        Some(cluster) => cluster.iter().map(member).collect(),
        None => vec![me(config, 0)],
    }
}

pub(super) fn me(config: &NodeConfig, folder: u64) -> Member {
    let own = config.cluster.as_ref().and_then(|cluster| cluster.get(&config.node_id));
    let address = own.cloned().unwrap_or_else(|| config.advertised());
    Member { node_id: config.node_id.clone(), address, folder }
}

/// All other members, and where this node reaches each.
fn others(config: &NodeConfig, me: &Member, dialer: &Dialer) -> Vec<(Member, Route)> {
    let members = members(config).into_iter().filter(|member| member.node_id != me.node_id);
    let reached = |member: Member| {
        let dial = dialer.route(Some(&member.node_id), &member.address);
        (member, dial)
    };
    members.map(reached).collect()
}

fn join(folder: &mut DataFolder, me: &Member, born: &Born) -> Result<(), NodeError> {
    let member = |Member { node_id, address, folder }: &Member| MemberRecord {
        node_id: node_id.clone(),
        address: address.clone(),
        folder: *folder,
    };
    let came_back = born.knew_another_folder(me);
    if came_back {
        tracing::warn!(
            "cluster {} was born with another data folder of node {}: this one begins without \
             replicas; remove those that were lost from their shards and add new ones",
            born.cluster_id,
            me.node_id
        );
    }
    let own = |record: MemberRecord| match record.node_id == me.node_id {
        true => MemberRecord { folder: me.folder, ..record },
        false => record,
    };
    folder.join(Identity {
        node_id: me.node_id.clone(),
        cluster_id: born.cluster_id.clone(),
        slots: born.founding.slots,
        shards: born.founding.shards,
        plugin: born.founding.plugin.clone(),
        members: born.founding.members.iter().map(member).map(own).collect(),
        first_level: born.level.to_wire(),
        came_back,
        joined: false,
        noted: (!came_back).then_some(FolderNoted::AT_BIRTH),
        has_begun: false,
        history: 0,
        moved: 0,
        doubted: None,
        moving_to: None,
        arriving: None,
        alone: (born.founding.members.len() == 1).then_some(Alone::Undisputed),
    })?;
    Ok(())
}

/// How this node introduces itself once it belongs to a cluster.
pub(super) fn introduction(folder: &DataFolder, identity: &Identity) -> Introduction {
    let member = |m: &MemberRecord| Member {
        node_id: m.node_id.clone(),
        address: m.address.clone(),
        // A node that joined later may know newer folder ids than those at bootstrap.
        folder: if identity.joined { 0 } else { m.folder },
    };
    let founding = Founding {
        members: identity.members.iter().map(member).collect(),
        slots: identity.slots,
        shards: identity.shards,
        plugin: identity.plugin.clone(),
    };
    let own = founding.members.iter().find(|member| member.node_id == identity.node_id);
    let me = Member {
        node_id: identity.node_id.clone(),
        address: own.map_or_else(String::new, |own| own.address.clone()),
        folder: folder.number(),
    };
    let level = FeatureLevel::from_wire(identity.first_level);
    Introduction::born(me, Born { cluster_id: identity.cluster_id.clone(), founding, level })
}

/// Settings fixed at bootstrap may be repeated, but not changed.
fn refuse_change(config: &NodeConfig, identity: &Identity) -> Result<(), NodeError> {
    let folder = config.data_dir.display();
    let fixed = [
        ("--slots", config.initial.slots, identity.slots),
        ("--shards", config.initial.shards, identity.shards),
    ];
    for (option, asked, born) in fixed {
        if let Some(asked) = asked.filter(|asked| *asked != born) {
            return Err(NodeError::Config(format!(
                "{option} {asked}: the cluster in {folder} was born with {born}; leave the option \
                 out"
            )));
        }
    }
    let Some(cluster) = &config.cluster else { return Ok(()) };
    let born: BTreeMap<String, String> =
        identity.members.iter().map(|m| (m.node_id.clone(), m.address.clone())).collect();
    // A node that joined knows the members of that time, which include the initial ones.
    let has_grown = identity.joined && cluster.keys().all(|node| born.contains_key(node));
    let is_present = || cluster.keys().eq(addresses::recorded(config, identity).keys());
    // Addresses may differ: nodes move.
    if cluster.keys().eq(born.keys()) || has_grown || is_present() {
        return Ok(());
    }
    let list = |members: &BTreeMap<String, String>| {
        let members = members.iter().map(|(node, address)| format!("{node}={address}"));
        members.collect::<Vec<String>>().join(",")
    };
    Err(NodeError::Config(format!(
        "--cluster {}: the cluster in {folder} was born with {}; leave the option out",
        list(cluster),
        list(&born)
    )))
}

/// A plugin that the command line names.
pub(super) struct PluginFile<'a> {
    path: &'a Path,
    bytes: Vec<u8>,
    info: ModuleInfo,
}

impl<'a> PluginFile<'a> {
    pub(super) fn read(path: &'a Path) -> Result<Self, NodeError> {
        let bytes = std::fs::read(path)
            .map_err(|error| NodeError::Config(format!("--plugin {}: {error}", path.display())))?;
        let refused = |source| PluginFileError::Module { path: path.to_owned(), source };
        let info = check_module(&bytes).map_err(refused)?;
        Ok(PluginFile { path, bytes, info })
    }

    /// The first shards have the default limits: with more memory every command would fail.
    fn check_memory(&self) -> Result<(), NodeError> {
        let (needed, limit) =
            (self.info.initial_memory_bytes, Limits::default().memory_bytes as u64);
        if needed <= limit {
            return Ok(());
        }
        Err(NodeError::Config(format!(
            "--plugin {}: the module starts with {needed} bytes of memory, and a new cluster allows \
             {limit}; leave the option out, then upload the module and activate it with \
             --memory-bytes {needed} or more",
            self.path.display()
        )))
    }

    /// No dry run precedes the first plugin, and a failing initialiser would fail every command.
    fn check_initialisers(&self, config: &NodeConfig) -> Result<(), NodeError> {
        if !self.info.startup.has_initialisers() {
            return Ok(());
        }
        // The store keeps the compiled module on disk, where the node then finds it.
        let executors = Threads { appliers: 0, servers: 0 }.executors();
        let folder = config.data_dir.join("plugins");
        let plugins = PluginStore::open(folder, executors, config.compiler.clone())?;
        let start = || -> Result<(), Box<dyn std::error::Error>> {
            let module = plugins.module(&plugins.add(&self.bytes, self.path)?)?;
            let mut executor = Executor::new(plugins.engine(), Reuse::Never)?;
            let started = executor.try_start(&module, &Limits::default())?;
            started.map_err(|failure| format!("no instance can start: {failure}").into())
        };
        start().map_err(|error| {
            plugins.remove(&self.hash().0);
            NodeError::Config(format!("--plugin {}: {error}", self.path.display()))
        })
    }

    fn hash(&self) -> ModuleHash {
        ModuleHash::of(&self.bytes)
    }
}

pub(super) fn store_plugin(
    plugins: &PluginStore,
    file: Option<&PluginFile<'_>>,
    identity: &Identity,
) -> Result<PluginId, NodeError> {
    let (module, path) = match (shipped_plugin(&plugin_id(&identity.plugin)), file) {
        (None, Some(file)) => (&file.bytes[..], file.path),
        (shipped, _) => (shipped.unwrap_or(DEFAULT_PLUGIN), Path::new("the embedded plugin")),
    };
    Ok(plugins.add(module, path)?)
}

/// Meta's entry for the initial plugin, which every member has.
pub(super) fn first_plugin(identity: &Identity, plugins: &PluginStore) -> Option<PluginEntry> {
    let module = plugins.loaded(&plugin_id(&identity.plugin))?;
    let bytes = plugins.bytes(&module.hash().0).ok()?.len();
    let folders = identity.members.iter().map(|m| (m.node_id.clone(), m.folder)).collect();
    Some(PluginEntry::held_by(describe_plugin(&module, bytes), folders))
}

/// The shards of a new cluster: even slot ranges, with replicas assigned to members round-robin.
/// The meta group comes first.
pub(super) fn first_records(identity: &Identity, plugin: PluginId) -> Vec<ShardDescriptor> {
    let Identity { slots, shards, members, .. } = identity;
    let boundary = |shard: u32| (u64::from(*slots) * u64::from(shard) / u64::from(*shards)) as u32;
    let record = |group: GroupId, name: String, members: Vec<&MemberRecord>| {
        let ids = members.iter().map(|member| member.node_id.clone());
        let nodes: BTreeMap<NodeId, String> = ids.map(|id| (node_number(&id), id)).collect();
        let numbers = members.iter().map(|member| node_number(&member.node_id));
        let membership = Membership::of_voters(ids_from(group).zip(numbers).collect());
        ShardDescriptor {
            group,
            name,
            epoch: Epoch(1),
            membership,
            nodes,
            ..ShardDescriptor::default()
        }
    };
    let of_meta = match members.len() {
        count @ 0..=2 => count,
        3 | 4 => 3,
        _ => META_REPLICAS,
    };
    let mut records =
        vec![record(META_GROUP, META_NAME.to_owned(), members.iter().take(of_meta).collect())];
    for shard in 0..*shards {
        let in_turn = members.iter().cycle().skip(shard as usize % members.len().max(1));
        let chosen = in_turn.take(REPLICAS.min(members.len())).collect();
        records.push(ShardDescriptor {
            slots: vec![SlotRange { start: Slot(boundary(shard)), end: Slot(boundary(shard + 1)) }],
            plugin,
            ..record(GroupId(u64::from(shard) + 1), format!("shard_{shard}"), chosen)
        });
    }
    records
}

/// The ids of a group's replicas, in turn.
fn ids_from(group: GroupId) -> impl Iterator<Item = ReplicaId> {
    (first_replica(group).0..).map(ReplicaId)
}

/// The initial meta state.
pub(super) fn first_state(
    identity: &Identity,
    records: &[ShardDescriptor],
    plugin: Option<PluginEntry>,
) -> MetaState {
    let node = |member: &MemberRecord| {
        let (address, folder) = (member.address.clone(), FolderId::from_wire(member.folder));
        (member.node_id.clone(), NodeEntry { address, folder, ..NodeEntry::default() })
    };
    MetaState {
        version: 1,
        level: FeatureLevel::from_wire(identity.first_level),
        slots: identity.slots,
        next_group: GroupId(u64::from(identity.shards) + 1),
        next_operation: OperationId(1),
        balancer: true,
        nodes: identity.members.iter().map(node).collect(),
        shards: records.iter().map(|shard| (shard.group, shard.clone())).collect(),
        plugins: plugin.into_iter().map(|plugin| (plugin.id(), plugin)).collect(),
        ..MetaState::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(node: u64, slots: u32, shards: u32) -> Identity {
        let member = |n: u64| MemberRecord {
            node_id: format!("node{n}"),
            address: format!("127.0.0.1:{n}"),
            folder: n,
        };
        Identity {
            node_id: format!("node{node}"),
            slots,
            shards,
            members: (1..=3).map(member).collect(),
            ..Identity::example(0)
        }
    }

    #[test]
    fn first_shards_own_every_slot_once() {
        for (slots, shards) in [(256, 4), (256, 7), (5, 5), (16_384, 10), (1, 1)] {
            let records = first_records(&identity(1, slots, shards), [0; 32]);
            assert_eq!(records.len(), shards as usize + 1);
            for slot in (0..slots).map(Slot) {
                let owners = records.iter().filter(|record| record.owns(slot)).count();
                assert_eq!(owners, 1, "slot {} of {slots} over {shards} shards", slot.0);
            }
            assert!(records.iter().all(|record| !record.owns(Slot(slots))));
        }
    }

    #[test]
    fn all_members_agree_on_the_first_shards() {
        let of_node = |node| first_records(&identity(node, 256, 4), [0; 32]);
        for ((one, two), three) in of_node(1).into_iter().zip(of_node(2)).zip(of_node(3)) {
            assert_eq!((&one.membership, &one.slots), (&two.membership, &two.slots));
            for (node, shard) in [("node1", one), ("node2", two), ("node3", three)] {
                let replica = shard.membership.replica_on(node_number(node)).unwrap();
                assert!(shard.membership.voters.contains_key(&replica));
            }
        }
    }

    #[test]
    fn with_many_members_each_shard_is_on_a_subset() {
        let mut large = identity(1, 256, 10);
        large.members = (1..=6)
            .map(|n| MemberRecord {
                node_id: format!("node{n}"),
                address: n.to_string(),
                folder: n,
            })
            .collect();
        let records = first_records(&large, [0; 32]);
        assert_eq!(records[0].nodes.len(), META_REPLICAS);
        assert!(records[1..].iter().all(|record| record.nodes.len() == REPLICAS));
        let state = first_state(&large, &records, None);
        assert!(state.unowned().is_empty());
        let loads: Vec<usize> = state.nodes.keys().map(|node| state.replicas_on(node)).collect();
        assert_eq!(loads.iter().sum::<usize>(), 30);
        assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 2, "{loads:?}");
    }
}
