//! What a user may do.

use std::fmt;

use crate::User;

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
    readable: Prefixes,
    writable: Prefixes,
    monitor: bool,
    backup: bool,
    admin: bool,
}

impl Roles {
    /// The roles of a user of the file.
    pub fn of(user: &User) -> Self {
        Roles {
            readable: Prefixes::new(user.read.iter().chain(&user.write)),
            writable: Prefixes::new(user.write.iter()),
            monitor: user.monitor,
            backup: user.backup,
            admin: user.admin,
        }
    }

    /// Whether the user has a role on `key`, and so on every key that begins with it. Only `Read`
    /// and `Write` depend on the key.
    pub fn allow(&self, role: Role, key: &[u8]) -> bool {
        self.admin
            || match role {
                Role::Read => self.readable.cover(key),
                Role::Write => self.writable.cover(key),
                Role::Monitor => self.monitor || self.backup,
                Role::Backup => self.backup,
                Role::Admin => false,
            }
    }

    /// Whether there is a key that the user may read.
    pub fn allow_some_key(&self) -> bool {
        self.admin || !self.readable.0.is_empty()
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
            let allowed = all.into_iter().filter(|role| Roles::of(&user).allow(*role, b"a/1"));
            assert_eq!(allowed.collect::<Vec<_>>(), expected);
        }
    }
}
