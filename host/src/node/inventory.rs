//! Decides which files and settings have to agree between nodes, and collects those that are in force.
//!
//! A setting is here if its difference changes what the cluster does with a request, depending on the node
//! that gets it or leads. Those that size a node to its machine are not.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use raft_kv_service::{BalancerConfig, Endpoints, Entries, Entry, Inventory, TenantLimits};
use raft_kv_users::{Role, Roles, User, UserFile};

use super::{NodeConfig, Quota};
use crate::ingress::{Auth, Listener, NodeTls, refused_files};

/// The sources of a node's [`Inventory`].
pub(super) struct Sources {
    auth: Auth,
    tls: Arc<NodeTls>,
    /// Without and with a cluster that requires authentication.
    settings: [Arc<Entries>; 2],
    users: Mutex<Option<HashedUsers>>,
}

/// The users' entries, which are kept until their file or the cluster's names change.
struct HashedUsers {
    file: Arc<UserFile>,
    ignored: BTreeSet<String>,
    entries: Arc<Entries>,
}

impl Sources {
    pub(super) fn new(config: &NodeConfig, tenants: TenantLimits, listener: &Listener) -> Self {
        let settings = [false, true].map(|requires_users| {
            let joins =
                Entry::of("require-join-token", config.join.requires_token || requires_users);
            let all = [limits(config, tenants), ports(config, listener), cluster(config)];
            Arc::new(all.into_iter().flatten().chain([joins]).collect())
        });
        let (auth, tls) = (config.auth.clone(), Arc::clone(&listener.tls));
        Sources { auth, tls, settings, users: Mutex::default() }
    }

    pub(super) fn inventory(&self, endpoints: &Endpoints) -> Inventory {
        let cas = [("tls-client-ca", self.tls.clients()), ("peers.ca", self.tls.peers())];
        let cas = cas.into_iter().filter_map(|(name, certificates)| {
            let trusted = certificates?.trusted()?;
            Some(Entry::new(name).with("CAs", trusted.cas).with("revocations", trusted.revoked))
        });
        Inventory {
            users: self.file_users().or_else(|| self.auth.checks_users().then(Arc::default)),
            web: self.auth.web_entries().unwrap_or_default(),
            endpoints: endpoints.entries(),
            cas: Arc::new(cas.collect()),
            refused: refused_files(),
            settings: Arc::clone(&self.settings[usize::from(self.auth.requires_users())]),
        }
    }

    fn file_users(&self) -> Option<Arc<Entries>> {
        let file = self.auth.file_users()?;
        let ignored = BTreeSet::from_iter(self.auth.ignored_file_users());
        let mut kept = self.users.lock();
        kept.take_if(|kept| !Arc::ptr_eq(&kept.file, &file) || kept.ignored != ignored);
        let hashed = kept.get_or_insert_with(|| {
            let in_force = file.users.iter().filter(|(name, _)| !ignored.contains(*name));
            let entries = Arc::new(in_force.map(|(name, user)| of_user(name, user)).collect());
            HashedUsers { file, ignored, entries }
        });
        Some(Arc::clone(&hashed.entries))
    }
}

fn of_user(name: &str, user: &User) -> Entry {
    let roles = Roles::of(user);
    let everywhere =
        [Role::Monitor, Role::Backup, Role::Admin].map(|it| roles.allow_everywhere(it));
    let grants = roles.grants().filter(|_| !user.admin);
    let grants = grants.map(|(keyspace, it)| (keyspace, it.read, it.write, it.backup, it.admin));
    Entry::new(format!("users.{name}"))
        .with("tokens", BTreeSet::from_iter(user.tokens.iter().copied().map(String::from)))
        .with("certificates", &user.certificates)
        .with("roles", (everywhere, Vec::from_iter(grants)))
        .with("home", &user.home)
}

/// The limits that decide whether a request is accepted.
fn limits(config: &NodeConfig, tenants: TenantLimits) -> Vec<Entry> {
    let (requests, callers) = (&config.limits.requests, &config.limits.callers);
    let mut entries = vec![
        Entry::of("limits.key-bytes", requests.key_bytes),
        Entry::of("limits.value-bytes", requests.value_bytes),
        Entry::of("limits.request-bytes", requests.request_bytes),
        Entry::of("limits.batch-operations", requests.batch_operations),
        Entry::of("limits.scan-pairs", requests.scan_pairs),
        Entry::of("tenant-limits.fuel", tenants.fuel),
        Entry::of("tenant-limits.memory-bytes", tenants.memory_bytes),
        of_quota("caller-limits".to_owned(), callers.default),
    ];
    let own = callers.users.iter().filter(|(_, quota)| **quota != callers.default);
    entries.extend(own.map(|(name, quota)| of_quota(format!("user-limits.{name}"), *quota)));
    entries
}

fn of_quota(name: String, quota: Quota) -> Entry {
    let Quota { requests_per_second, bytes_per_second, connections, streams } = quota;
    Entry::new(name)
        .with("requests-per-second", requests_per_second)
        .with("bytes-per-second", bytes_per_second)
        .with("connections", connections)
        .with("streams", streams)
}

/// The ways in which clients and other nodes connect.
fn ports(config: &NodeConfig, listener: &Listener) -> Vec<Entry> {
    let mut distances = BTreeMap::<_, BTreeSet<_>>::new();
    for port in listener.etcd_ports() {
        distances.entry(&*port.keyspace).or_default().insert(port.distance);
    }
    let etcd =
        distances.into_iter().map(|(name, all)| Entry::of(format!("etcd-ports.{name}"), all));
    let tls = &config.tls;
    let has_tls = tls.clients.is_some() || tls.peers.is_some();
    let mut entries = vec![Entry::of("peers.port-offset", tls.peer_port_offset)];
    entries.extend(tls.clients.is_some().then(|| Entry::new("tls-cert")));
    entries.extend(has_tls.then(|| Entry::of("tls-mode", tls.mode.to_string())));
    entries.extend(etcd);
    entries
}

/// The settings of elections, and of the controller, which runs on any node that leads meta.
fn cluster(config: &NodeConfig) -> Vec<Entry> {
    let BalancerConfig { replace_after, settle, split_bytes, split_operations, merge_bytes } =
        config.balancer;
    vec![
        Entry::new("raft.election-ticks")
            .with("timeout", config.raft.election_timeout().as_millis()),
        Entry::of("balancer.replace-after", replace_after),
        Entry::of("balancer.settle", settle),
        Entry::of("balancer.split-bytes", split_bytes),
        Entry::of("balancer.split-operations", split_operations),
        Entry::of("balancer.merge-bytes", merge_bytes),
    ]
}
