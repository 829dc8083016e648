//! Replaces a node's [`Rules`] when its file or the cluster's users change, also for open requests.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::{ArcSwap, Guard};
use parking_lot::Mutex;
use raft_kv_service::{Caller, UserDoubt, UsersInForce};
use raft_kv_users::{Roles, UserFile};
use tokio::sync::Notify;

use super::{
    AuthSetup, counters,
    rules::{Rules, Sources},
};

/// A warning names at most this many users.
const MOST_NAMES: usize = 10;

#[derive(Default)]
pub(super) struct Users {
    rules: ArcSwap<Rules>,
    /// Rises after each replacement.
    generation: AtomicU64,
    /// Notified once a replacement is complete.
    pub(super) replaced: Notify,
    setup: AuthSetup,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    sources: Sources,
    /// Every name that a user has had: a caller is never freed, so it is made once.
    by_name: HashMap<&'static str, Caller>,
    /// The users in force.
    current: HashSet<Caller>,
    /// The warnings that still apply. Each is logged when it arises.
    warnings: BTreeSet<String>,
}

impl Users {
    pub(super) fn new(setup: AuthSetup) -> Self {
        let users = Users { setup, ..Users::default() };
        let AuthSetup { node, is_required, .. } = &users.setup;
        users.change(|sources| {
            (sources.node, sources.is_required) = (node.as_str().into(), *is_required);
        });
        users
    }

    pub(super) fn rules(&self) -> Guard<Arc<Rules>> {
        self.rules.load()
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(super) fn set_file(&self, file: UserFile) {
        let rules = self.rules();
        let was = |name: &&String| rules.file.as_ref().and_then(|old| old.users.get(*name));
        let edited = rules.ignored.iter().filter(|name| file.users.get(*name) != was(name));
        let edited = Vec::from_iter(edited.take(MOST_NAMES).map(String::as_str));
        if !edited.is_empty() {
            tracing::warn!(
                "the cluster overrules these users, so this edit of --auth-file grants and revokes \
                 nothing: {}",
                edited.join(", ")
            );
        }
        self.change(|sources| sources.file = Some(Arc::new(file)));
    }

    pub(super) fn set_cluster(&self, cluster: UsersInForce) {
        self.change(|sources| {
            if cluster.doubt != Some(UserDoubt::NoCopy) {
                sources.is_required = cluster.users.settings().required;
            }
            sources.cluster = Some(cluster);
        });
    }

    /// Whether the node checks users. If it does, it goes on to do so until it stops.
    pub(super) fn insist(&self) -> bool {
        let sources = &mut self.state.lock().sources;
        sources.insists |= sources.file.is_some() || sources.is_required;
        sources.insists
    }

    pub(super) fn keep_closed(&self) {
        self.change(|sources| (sources.insists, sources.is_exposed) = (true, true));
    }

    pub(super) fn of_keyspace(&self, keyspace: &str) -> Vec<String> {
        let state = self.state.lock();
        let has_roles = |user: &&Caller| user.roles().grants().any(|(name, _)| name == keyspace);
        let users = state.current.iter().filter(has_roles);
        let mut names: Vec<String> = users.map(|user| user.name().to_owned()).collect();
        names.sort();
        names
    }

    #[expect(clippy::mutable_key_type, reason = "a caller is hashed by its name alone")]
    fn change(&self, edit: impl FnOnce(&mut Sources)) {
        let mut state = self.state.lock();
        let State { sources, by_name, current, warnings } = &mut *state;
        edit(sources);
        let (rules, roles) = Rules::new(sources, |name| {
            let caller = by_name.get(name).copied().unwrap_or_else(|| Caller::new(name));
            by_name.insert(caller.name(), caller);
            caller
        });
        let rules = Arc::new(rules);
        let before = std::mem::replace(current, roles.keys().copied().collect());
        let (kept, added): (Vec<_>, Vec<_>) =
            roles.into_iter().partition(|(caller, _)| before.contains(caller));
        // A new user has its roles before its first request.
        added.into_iter().for_each(|(caller, roles)| caller.set_roles(roles));
        // Revoked credentials go first, so that they never meet roles that the same edit grants.
        self.rules.store(Arc::clone(&rules));
        self.generation.fetch_add(1, Ordering::Release);
        kept.into_iter().for_each(|(caller, roles)| caller.set_roles(roles));
        before.difference(current).for_each(|gone| gone.set_roles(Roles::default()));
        self.generation.fetch_add(1, Ordering::Release);
        self.replaced.notify_waiters();
        counters::describe(&rules);
        if rules.is_member && rules.doubt != Some(UserDoubt::NoCopy) {
            let now = self.warnings(&rules, current);
            now.difference(warnings).for_each(|warning| tracing::warn!("{warning}"));
            *warnings = now;
        }
    }

    #[expect(clippy::mutable_key_type, reason = "a caller is hashed by its name alone")]
    fn warnings(&self, rules: &Rules, current: &HashSet<Caller>) -> BTreeSet<String> {
        let mut warnings = BTreeSet::new();
        let names: HashSet<&str> = current.iter().map(|user| user.name()).collect();
        for name in &self.setup.limited {
            if !rules.checks_users {
                let warning = "[user-limits] has no effect without a file of users (--auth-file), \
                               unless the cluster requires authentication";
                warnings.insert(warning.to_owned());
            } else if !names.contains(name.as_str()) {
                warnings
                    .insert(format!("[user-limits.{name}] has no effect: there is no such user"));
            }
        }
        if !rules.ignored.is_empty() {
            let (named, others) = rules.ignored.split_at(rules.ignored.len().min(MOST_NAMES));
            let more = if others.is_empty() { "" } else { " and others" };
            warnings.insert(format!(
                "the cluster has or has removed these users, so their entries in --auth-file are \
                 ignored and can be deleted: {}{more}",
                named.join(", ")
            ));
        }
        if rules.is_required && !self.setup.authenticates_peers {
            let warning = "the cluster requires authentication, but other nodes are not \
                           authenticated, so any caller can pose as one and get past all roles: set \
                           ca, cert and key under [peers]";
            warnings.insert(warning.to_owned());
        }
        if rules.relies_on_requirement && !rules.is_required {
            let warning = "the cluster requires no authentication, but this node listens beyond \
                           loopback, so it serves only users and will not start again: run \
                           `raft-kv-client auth on`, or set --auth-file, --tls-client-ca or --insecure";
            warnings.insert(warning.to_owned());
        }
        if let Some(doubt) = rules.doubt {
            warnings.insert(format!("this node {}: it refuses them until it does", doubt.reason()));
        }
        warnings
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Users").finish_non_exhaustive()
    }
}
