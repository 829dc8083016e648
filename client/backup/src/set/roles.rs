//! Keeps a set's roles with the keyspaces that they were granted in. Roles go by name, and the name may be
//! another tenant's by now.

use std::{collections::BTreeSet, path::Path};

use raft_kv_client::{ClusterState, ClusterUser, KeyspaceRoles, RaftKVClient, UserList};
use raft_kv_proto::keyspace::DEFAULT_KEYSPACE;

use super::backups_in;
use crate::{
    error::{Error, Result},
    files::blocking,
    manifest::Manifest,
    options::Options,
    patience::persist,
    scope::{Scope, confirmed_names},
    walk::survey,
};

/// Prepares the users of [`read_users`](crate::read_users) for [`restore_users`](crate::restore_users). Under a
/// name whose keyspace is not known to be the set's, they keep the roles that they have now, with a warning.
/// `with_data` says that the set's keyspaces are restored too. [`Options::keep_access`] leaves the list as it is.
///
/// # Errors
/// [`Error::Refused`] if the data would go into an empty keyspace that has other users.
pub async fn confine_roles(
    client: &RaftKVClient,
    folder: &Path,
    list: &mut UserList,
    with_data: bool,
    options: &Options,
) -> Result<()> {
    if options.keeps_access {
        return Ok(());
    }
    let (admin, existing) = (client.admin(), confirmed_names(client, options).await?);
    let (cluster, users) = (persist(options, || admin.cluster()).await?, admin.users());
    let present = persist(options, || users.list()).await?;
    let backups = backups_in(folder, options).await?;
    let roles = list.users.iter().filter_map(|user| user.roles.as_ref());
    let mut names: BTreeSet<_> = roles.flat_map(|roles| roles.keyspaces.keys().cloned()).collect();
    names.remove(DEFAULT_KEYSPACE);
    for name in names {
        let manifest = match backups.iter().find(|(keyspace, _)| *keyspace == name).cloned() {
            Some((_, folder)) => Some(blocking(move || Manifest::load(&folder)).await?.1),
            None => None,
        };
        let is_the_sets = match (manifest, existing.contains(&name)) {
            // The roles were granted ahead of its creation.
            (None, exists) => !exists,
            // In its own cluster it was deleted, and the next keyspace of its name can be anyone's.
            (Some(manifest), false) => with_data || manifest.cluster_id != cluster.cluster_id,
            (Some(manifest), true) => {
                let is_same = holds(client, &cluster, &manifest, options).await?;
                if with_data && !is_same {
                    check_no_other_users(&name, list, &present)?;
                }
                with_data || is_same
            }
        };
        if !is_the_sets && keep_present_roles(&name, list, &present) {
            options.warn(&format!(
                "the roles in keyspace {name} are not restored, because the name may be another \
                 tenant's by now: if it is not, add --keep-access"
            ));
        }
    }
    Ok(())
}

/// Whether the keyspace of a backup's name is the one that it was taken of, or was restored from it.
async fn holds(
    client: &RaftKVClient,
    cluster: &ClusterState,
    manifest: &Manifest,
    options: &Options,
) -> Result<bool> {
    let name = &manifest.keyspace.name;
    // Groups rise, so a later keyspace has only higher ones.
    let newest = manifest.parts.iter().map(|part| part.group).max().unwrap_or(0);
    let mut shards = cluster.shards.iter().filter(|shard| shard.keyspace == *name);
    if cluster.cluster_id == manifest.cluster_id && shards.any(|shard| shard.group <= newest) {
        return Ok(true);
    }
    let scope = Scope::named(client, name, options).await.map_err(Error::in_keyspace(name))?;
    let shards = survey(&scope.admin, scope.slots, options).await;
    let backup = Some(manifest.id.0);
    let shards = shards.map_err(Error::in_keyspace(name))?;
    Ok(shards.iter().any(|shard| shard.restored_from == backup || shard.restoring == backup))
}

fn check_no_other_users(keyspace: &str, list: &UserList, present: &UserList) -> Result<()> {
    let own = BTreeSet::from_iter(users_of(keyspace, list));
    let Some(other) = users_of(keyspace, present).find(|user| !own.contains(user)) else {
        return Ok(());
    };
    Err(Error::Refused(format!(
        "keyspace {keyspace} may be another tenant's by now, since user {other} has roles in it that \
         the backup lacks: revoke those, or add --keep-access to let both use it"
    )))
}

/// Returns whether that changes the list.
fn keep_present_roles(keyspace: &str, list: &mut UserList, present: &UserList) -> bool {
    let mut has_changed = false;
    for user in &mut list.users {
        // A list is in the order of its names.
        let place = present.users.binary_search_by(|other| other.name.cmp(&user.name));
        let kept = place.ok().and_then(|place| roles_in(keyspace, &present.users[place]));
        has_changed |= roles_in(keyspace, user) != kept;
        let keyspaces = &mut user.roles.get_or_insert_default().keyspaces;
        keyspaces.remove(keyspace);
        keyspaces.extend(kept.map(|roles| (keyspace.to_owned(), roles.clone())));
    }
    has_changed
}

fn users_of<'a>(keyspace: &'a str, list: &'a UserList) -> impl Iterator<Item = &'a str> {
    let users = list.users.iter().filter(move |user| roles_in(keyspace, user).is_some());
    users.map(|user| user.name.as_str())
}

fn roles_in<'a>(keyspace: &str, user: &'a ClusterUser) -> Option<&'a KeyspaceRoles> {
    user.roles.as_ref()?.keyspaces.get(keyspace)
}
