//! Ends users' roles with their keyspace, although roles go by name and a name can be used again.
//!
//! A deletion sets the roles aside. The next keyspace of that name gets them back if it continues the deleted
//! one, as a restore does, and otherwise they are discarded. Roles that are granted in between are meant for the
//! new keyspace, and stay.

use std::sync::Arc;

use prost::Message;
use raft_kv_formats::FeatureLevel;

use super::{ClusterUser, MAX_USERS, Users};
use crate::{
    KeyspaceId,
    meta::{CreateKeyspace, MetaState},
};

/// The past of a name under which a keyspace was deleted.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(in crate::meta) struct UsedName {
    /// The id of the keyspace that was deleted last.
    #[prost(uint64, tag = "1")]
    deleted: u64,
    /// Lower groups belonged to a keyspace that the later ones of this name do not continue.
    #[prost(uint64, tag = "2")]
    first_group: u64,
}

impl MetaState {
    /// Whether a keyspace that is created now would take the name of a deleted one without continuing it.
    /// `continues` is as in [`CreateKeyspaceRequest`](crate::meta::CreateKeyspaceRequest).
    pub fn would_reuse_name(&self, name: &str, continues: u64) -> bool {
        self.keyspace_named(name).is_err() && self.users().is_reused(name, continues)
    }

    /// Notes that a keyspace's deletion can no longer be rolled back.
    pub(in crate::meta) fn end_roles(&mut self, name: &str, id: KeyspaceId, now_ms: u64) {
        if self.level < FeatureLevel::DEFAULTS {
            return;
        }
        // The name may have had another tenant before this level.
        let first_group = self.shards_of(id).map(|shard| shard.group.0).min().unwrap_or(u64::MAX);
        let names = Arc::make_mut(&mut self.keyspaces.cluster_users.used_names);
        names.entry(name.to_owned()).or_insert(UsedName { deleted: 0, first_group }).deleted = id.0;
        let oldest =
            names.iter().min_by_key(|(_, used)| used.deleted).map(|(name, _)| name.clone());
        let forgotten = oldest.filter(|_| names.len() > MAX_USERS);
        forgotten.iter().for_each(|name| _ = names.remove(name));
        self.edit_users(now_ms, |user| {
            user.ended.retain(|name, _| Some(name) != forgotten.as_ref());
            user.ended.extend(user.keyspaces.remove_entry(name));
        });
    }

    /// Notes that a keyspace begins to serve.
    pub(in crate::meta) fn settle_roles(&mut self, create: &CreateKeyspace, now_ms: u64) {
        let (name, users) = (&create.terms.name, &mut self.keyspaces.cluster_users);
        if !users.used_names.contains_key(name) {
            return;
        }
        let is_reused = users.is_reused(name, create.terms.continues);
        if is_reused {
            let names = Arc::make_mut(&mut users.used_names);
            names.entry(name.clone()).or_default().first_group = create.first.0;
        }
        self.edit_users(now_ms, |user| {
            let keyspaces = user.ended.remove_entry(name).filter(|_| !is_reused);
            user.grant(&ClusterUser {
                keyspaces: keyspaces.into_iter().collect(),
                ..Default::default()
            });
        });
    }

    fn edit_users(&mut self, now_ms: u64, edit: impl Fn(&mut ClusterUser)) {
        if self.keyspaces.cluster_users.edit_all(edit) {
            self.note_access_change(now_ms);
            self.keyspaces.cluster_users.version = self.last_access_change().version;
        }
    }
}

impl Users {
    fn is_reused(&self, name: &str, continues: u64) -> bool {
        self.used_names.get(name).is_some_and(|used| continues < used.first_group.max(1))
    }

    /// Returns whether a user has changed.
    pub(super) fn edit_all(&mut self, edit: impl Fn(&mut ClusterUser)) -> bool {
        let changed = Vec::from_iter(self.iter().filter_map(|(name, user)| {
            let mut edited = user.clone();
            edit(&mut edited);
            (edited != *user).then(|| (name.to_owned(), edited))
        }));
        let has_changed = !changed.is_empty();
        for (name, user) in changed {
            self.row_mut(&name).user = Some(user);
        }
        has_changed
    }
}
