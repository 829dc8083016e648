//! Roles and permission checks.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use raft_kv_formats::keyspace::DEFAULT_KEYSPACE;

use crate::{Grants, User};

/// A kind of access. `Admin` includes all others. `Write` includes `Read`, since the answer to a write
/// tells about the old value. `Backup` includes `Monitor`, since a backup starts from the cluster's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Read the keys with a prefix.
    Read,
    /// Read and write the keys with a prefix.
    Write,
    /// See the cluster's status and metrics.
    Monitor,
    /// Read whole shards and their plugins.
    Backup,
    /// Everything.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Role::Read => "read",
            Role::Write => "write",
            Role::Monitor => "monitor",
            Role::Backup => "backup",
            Role::Admin => "admin",
        })
    }
}

/// A user's roles, prepared for checks. The default allows nothing.
#[derive(Clone, Debug, Default)]
pub struct Roles {
    keyspaces: BTreeMap<String, InKeyspace>,
    /// The deleted keyspaces in which the user had roles.
    deleted: BTreeSet<String>,
    home: Option<Arc<str>>,
    monitor: bool,
    /// A role in one keyspace includes `monitor`, but for the configurations of the others.
    monitors_as_tenant: bool,
    backup: bool,
    admin: bool,
}

#[derive(Clone, Debug)]
struct InKeyspace {
    readable: Prefixes,
    writable: Prefixes,
    backup: bool,
    admin: bool,
}

impl Roles {
    /// The roles of a user of the file.
    pub fn of(user: &User) -> Self {
        let mut keyspaces = user.keyspaces.clone();
        let default = keyspaces.entry(DEFAULT_KEYSPACE.to_owned()).or_default();
        default.read.extend(user.read.iter().cloned());
        default.write.extend(user.write.iter().cloned());
        let prepare = |(name, Grants { read, write, backup, admin })| {
            let readable = Prefixes::new(read.iter().chain(&write));
            (name, InKeyspace { readable, writable: Prefixes::new(write.iter()), backup, admin })
        };
        Roles {
            // Backups and activations follow the cluster's shards and operations.
            monitors_as_tenant: keyspaces.values().any(|one| one.backup || one.admin),
            monitor: user.monitor,
            keyspaces: keyspaces.into_iter().map(prepare).collect(),
            deleted: BTreeSet::new(),
            home: user.home.as_deref().map(Arc::from),
            backup: user.backup,
            admin: user.admin,
        }
    }

    /// Notes the deleted keyspaces in which the user had roles.
    #[must_use]
    pub fn with_deleted(self, keyspaces: impl Iterator<Item = String>) -> Self {
        Roles { deleted: keyspaces.collect(), ..self }
    }

    /// Whether the user had roles in a keyspace that is deleted, and so may learn that it is gone.
    pub fn have_ended_in(&self, keyspace: &str) -> bool {
        self.deleted.contains(keyspace)
    }

    /// The keyspace of the user's requests that name none.
    pub fn home(&self) -> Option<&Arc<str>> {
        self.home.as_ref()
    }

    /// The roles in each keyspace that has any, without prefixes that others cover.
    pub fn grants(&self) -> impl Iterator<Item = (&str, Grants)> {
        let all = self.keyspaces.iter().map(|(name, roles)| {
            let InKeyspace { readable, writable, backup, admin } = roles;
            let (read, write) = (readable.texts().collect(), writable.texts().collect());
            (name.as_str(), Grants { read, write, backup: *backup, admin: *admin })
        });
        all.filter(|(_, grants)| *grants != Grants::default())
    }

    /// Whether they name a keyspace, for a role or as the home.
    pub fn name(&self, keyspace: &str) -> bool {
        self.keyspaces.contains_key(keyspace) || self.home.as_deref() == Some(keyspace)
    }

    /// Whether the user has a role on the whole cluster.
    pub fn allow_everywhere(&self, role: Role) -> bool {
        self.admin
            || match role {
                Role::Monitor => self.monitor || self.monitors_as_tenant || self.backup,
                Role::Backup => self.backup,
                Role::Read | Role::Write | Role::Admin => false,
            }
    }

    /// Whether the user has a role on a key of a keyspace, and so on every key that begins with it.
    /// Only `Read` and `Write` depend on the key.
    pub fn allow(&self, keyspace: &str, role: Role, key: &[u8]) -> bool {
        let allow = |roles: &InKeyspace| match role {
            _ if roles.admin => true,
            Role::Read => roles.readable.cover(key),
            Role::Write => roles.writable.cover(key),
            Role::Backup => roles.backup,
            Role::Monitor | Role::Admin => false,
        };
        self.allow_everywhere(role) || self.keyspaces.get(keyspace).is_some_and(allow)
    }

    /// Whether the user may see a keyspace's configuration.
    pub fn allow_configuration(&self, keyspace: &str) -> bool {
        self.monitor
            || self.allow(keyspace, Role::Backup, b"")
            || self.allow(keyspace, Role::Read, b"")
    }

    /// Whether a keyspace has a key that the user may read.
    pub fn allow_some_key(&self, keyspace: &str) -> bool {
        let roles = self.keyspaces.get(keyspace);
        self.admin || roles.is_some_and(|roles| roles.admin || !roles.readable.0.is_empty())
    }

    /// Whether a keyspace has a key that the user may write.
    pub fn allow_some_write(&self, keyspace: &str) -> bool {
        let roles = self.keyspaces.get(keyspace);
        self.admin || roles.is_some_and(|roles| roles.admin || !roles.writable.0.is_empty())
    }
}

/// Sorted prefixes, none of which begins with another. So only the last one up to a key can cover it.
#[derive(Clone, Debug, Default)]
struct Prefixes(Vec<Vec<u8>>);

impl Prefixes {
    fn new<'a>(prefixes: impl Iterator<Item = &'a String>) -> Self {
        let mut sorted: Vec<Vec<u8>> = prefixes.map(|prefix| prefix.as_bytes().to_vec()).collect();
        sorted.sort();
        sorted.dedup_by(|later, earlier| later.starts_with(earlier));
        Prefixes(sorted)
    }

    fn texts(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|prefix| String::from_utf8_lossy(prefix).into_owned())
    }

    fn cover(&self, key: &[u8]) -> bool {
        let up_to_key = self.0.partition_point(|prefix| prefix.as_slice() <= key);
        self.0[..up_to_key].last().is_some_and(|prefix| key.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_covered_exactly_if_it_begins_with_one_of_the_prefixes() {
        let words = ["", "a", "aa", "ab", "aba", "b", "ba", "c"].map(str::to_owned);
        for choice in 0..1_u32 << words.len() {
            let chosen = words.iter().enumerate().filter(|(place, _)| choice >> place & 1 == 1);
            let chosen = chosen.map(|(_, word)| word);
            let prefixes = Prefixes::new(chosen.clone());
            for key in words.iter().flat_map(|word| [word.clone(), format!("{word}z")]) {
                let expected = chosen.clone().any(|prefix| key.starts_with(prefix.as_str()));
                assert_eq!(prefixes.cover(key.as_bytes()), expected, "{key} in {prefixes:?}");
            }
        }
    }

    #[test]
    fn write_includes_read_backup_includes_monitor_and_admin_includes_all() {
        use Role::{Admin, Backup, Monitor, Read, Write};
        let all = [Read, Write, Monitor, Backup, Admin];
        let (prefixes, nothing) = (|| ["a/".to_owned()].into(), User::default);
        for (user, expected) in [
            (nothing(), &[][..]),
            (User { read: prefixes(), ..nothing() }, &[Read]),
            (User { write: prefixes(), ..nothing() }, &[Read, Write]),
            (User { monitor: true, ..nothing() }, &[Monitor]),
            (User { backup: true, ..nothing() }, &[Monitor, Backup]),
            (User { admin: true, ..nothing() }, &all),
        ] {
            let allowed =
                all.into_iter().filter(|role| Roles::of(&user).allow("default", *role, b"a/1"));
            assert_eq!(allowed.collect::<Vec<_>>(), expected);
        }
    }
}
