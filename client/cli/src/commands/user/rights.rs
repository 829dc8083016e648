//! The roles that a command names: their effect on a user, and their form in the API.

use std::{collections::BTreeSet, env};

use raft_kv_client::{ClusterUser, KeyspaceRoles, UserRights, UserRoles, variables};
use raft_kv_users::{DEFAULT_KEYSPACE, Grants, Role, User};

use super::usage;
use crate::{Failure, args::Rights};

/// Points out the prefixes that look like patterns or lists. They are granted, since keys can begin like that.
/// Also points out roles that look as if they were meant for one keyspace.
pub(super) fn hints(rights: &Rights) -> Vec<String> {
    let mut hints = Vec::new();
    let has_roles =
        rights.admin || rights.backup || !rights.read.is_empty() || !rights.write.is_empty();
    let meant = rights.home.clone().or_else(|| env::var(variables::KEYSPACE).ok());
    let meant = meant.filter(|name| !name.is_empty() && name != DEFAULT_KEYSPACE);
    if let Some(meant) = meant.filter(|_| has_roles && rights.keyspace.is_none()) {
        hints.push(format!(
            "--admin and --backup cover the whole cluster, and prefixes are those of default: if you \
             meant {meant:?} alone, revoke these roles and grant them with --keyspace"
        ));
    }
    for (role, prefixes) in [(Role::Read, &rights.read), (Role::Write, &rights.write)] {
        for prefix in prefixes.iter().filter(|prefix| prefix.ends_with(char::is_alphanumeric)) {
            let longer = format!("{prefix}-old");
            hints.push(format!(
                "{prefix:?} also covers keys such as {longer:?}: to exclude those, revoke it and \
                 grant a prefix that ends with a separator"
            ));
        }
        for prefix in prefixes.iter().filter(|prefix| prefix.contains(['*', ','])) {
            let meant = prefix.split(',').map(|part| part.split('*').next().unwrap_or(part).trim());
            let meant: Vec<String> = meant.map(|part| format!("--{role} {part:?}")).collect();
            hints.push(format!(
                "{prefix:?} is one literal prefix, not a pattern or a list: if you meant {}, revoke \
                 it and grant that",
                meant.join(" ")
            ));
        }
    }
    hints
}

pub(super) fn not_empty(rights: Rights) -> Result<Rights, Failure> {
    let lists = [&rights.read, &rights.write, &rights.certificate];
    let flags = [rights.monitor, rights.backup, rights.admin, rights.home.is_some()];
    if lists.iter().all(|list| list.is_empty()) && !flags.contains(&true) {
        return Err(usage(
            "give --read, --write, --monitor, --backup, --admin, --home or --certificate",
        ));
    }
    Ok(rights)
}

/// The roles of a user that a command changes.
struct Held<'a> {
    read: &'a mut BTreeSet<String>,
    write: &'a mut BTreeSet<String>,
    backup: &'a mut bool,
    admin: &'a mut bool,
}

fn held<'a>(user: &'a mut User, keyspace: Option<&str>) -> Held<'a> {
    let User { read, write, backup, admin, keyspaces, .. } = user;
    let Some(keyspace) = keyspace else { return Held { read, write, backup, admin } };
    let Grants { read, write, backup, admin } = keyspaces.entry(keyspace.to_owned()).or_default();
    Held { read, write, backup, admin }
}

pub(super) fn grant(user: &mut User, rights: Rights) {
    let Held { read, write, backup, admin } = held(user, rights.keyspace.as_deref());
    read.extend(rights.read);
    write.extend(rights.write);
    *backup |= rights.backup;
    *admin |= rights.admin;
    user.certificates.extend(rights.certificate);
    user.monitor |= rights.monitor;
    user.home = rights.home.or(user.home.take());
}

/// A user with nothing but a command's rights.
pub(super) fn named(rights: Rights) -> User {
    let mut user = User::default();
    grant(&mut user, rights);
    user
}

/// A command's rights for the API.
pub(super) fn requested(rights: Rights) -> UserRights {
    of_user(named(rights))
}

/// A user's rights for the API, where `default` is a keyspace like any other.
pub(super) fn of_user(mut user: User) -> UserRights {
    let default = user.keyspaces.entry(DEFAULT_KEYSPACE.to_owned()).or_default();
    default.read.append(&mut user.read);
    default.write.append(&mut user.write);
    let mut rights = UserRights::new();
    rights.certificates.extend(user.certificates);
    let roles = &mut rights.roles;
    (roles.monitor, roles.backup, roles.admin) = (user.monitor, user.backup, user.admin);
    roles.home = user.home.unwrap_or_default();
    for (name, grants) in user.keyspaces.into_iter().filter(|one| one.1 != Grants::default()) {
        let own = roles.keyspaces.entry(name).or_default();
        (own.read, own.write) = (Vec::from_iter(grants.read), Vec::from_iter(grants.write));
        (own.backup, own.admin) = (grants.backup, grants.admin);
    }
    rights
}

/// A user of the cluster as a file would have it, without its tokens.
pub(super) fn as_in_file(user: &ClusterUser) -> User {
    let certificates = user.certificates.iter().cloned().collect();
    User { certificates, ..with_roles(user.roles.clone().unwrap_or_default()) }
}

pub(super) fn with_roles(roles: UserRoles) -> User {
    let UserRoles { monitor, backup, admin, home, keyspaces, .. } = roles;
    let home = Some(home).filter(|home| !home.is_empty());
    let mut user = User { monitor, backup, admin, home, ..User::default() };
    for (name, KeyspaceRoles { read, write, backup, admin, .. }) in keyspaces {
        let (read, write) = (BTreeSet::from_iter(read), BTreeSet::from_iter(write));
        let mut grants = Grants { read, write, backup, admin };
        if name == DEFAULT_KEYSPACE {
            user.read.append(&mut grants.read);
            user.write.append(&mut grants.write);
        }
        user.keyspaces.extend((grants != Grants::default()).then_some((name, grants)));
    }
    user
}
