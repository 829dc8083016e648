//! Ends users' roles with their keyspace, although roles go by name and a name can be used again.
//!
//! A deletion sets the roles aside. The next keyspace of that name gets them back if a restore creates
//! it, and otherwise they are discarded. Roles that are granted in between are meant for the
//! new keyspace, and stay.

use std::sync::Arc;

use raft_kv_formats::{FeatureLevel, keyspace::RestoreMark};

use super::{ClusterUser, MAX_USERS, Users};
use crate::{
    KeyspaceId,
    meta::{CreateKeyspaceRequest, MetaState},
};

impl CreateKeyspaceRequest {
    fn is_for_restore(&self) -> bool {
        RestoreMark::closes(self.quota.max_rate)
    }
}

impl MetaState {
    /// Whether a creation would give the name of a deleted keyspace to one that is not restored.
    pub fn would_reuse_name(&self, creation: &CreateKeyspaceRequest) -> bool {
        self.users().used_names.contains_key(&creation.name)
            && self.keyspace_named(&creation.name).is_err()
            && !creation.is_for_restore()
    }

    /// Notes that a keyspace's deletion can no longer be rolled back.
    pub(in crate::meta) fn end_roles(&mut self, name: &str, id: KeyspaceId, now_ms: u64) {
        if self.level < FeatureLevel::DEFAULTS {
            return;
        }
        let names = Arc::make_mut(&mut self.keyspaces.cluster_users.used_names);
        names.insert(name.to_owned(), id.0);
        let oldest = names.iter().min_by_key(|(_, id)| **id).map(|(name, _)| name.clone());
        let forgotten = oldest.filter(|_| names.len() > MAX_USERS);
        forgotten.iter().for_each(|name| _ = names.remove(name));
        self.edit_users(now_ms, |user| {
            user.ended.retain(|name, _| Some(name) != forgotten.as_ref());
            user.ended.extend(user.keyspaces.remove_entry(name));
        });
    }

    /// Notes that a keyspace begins to serve.
    pub(in crate::meta) fn settle_roles(&mut self, creation: &CreateKeyspaceRequest, now_ms: u64) {
        let name = &creation.name;
        if !self.users().used_names.contains_key(name) {
            return;
        }
        self.keyspaces.cluster_users.drop_used_name(name);
        self.edit_users(now_ms, |user| {
            let keyspaces = user.ended.remove_entry(name).filter(|_| creation.is_for_restore());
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
