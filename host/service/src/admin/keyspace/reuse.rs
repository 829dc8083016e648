//! Refuses the name of a deleted keyspace while the node's files open it, since a deletion cannot edit those.
//! Also refuses a restore that would discard the deleted keyspace's roles.

use raft_kv_proto::{FeatureLevel, keyspace::RestoreMark};
use raft_kv_topology::meta::CreateKeyspaceRequest;

use super::KeyspaceFront;
use crate::ServiceError;

/// A refusal names at most this many entries.
const MOST_NAMED: usize = 10;

impl KeyspaceFront {
    pub(super) async fn check_reuse(
        &self,
        creation: &mut CreateKeyspaceRequest,
    ) -> Result<(), ServiceError> {
        let name = &creation.name;
        let files = self.meta.enforcement.entrance().file_entries_of(name);
        let is_restore = RestoreMark::closes(creation.quota.max_rate);
        if files.is_empty() && !is_restore && creation.continues == 0 {
            return Ok(());
        }
        self.meta_client.catch_up_with_meta().await?;
        let copy = self.meta.copy().clone();
        if copy.level < FeatureLevel::DEFAULTS {
            // A node of 0.3.0 would not store it.
            creation.continues = 0;
        }
        if !copy.would_reuse_name(name, creation.continues) {
            return Ok(());
        }
        let users = copy.users().iter().filter(|(_, user)| user.ended.contains_key(name));
        let users = Vec::from_iter(users.map(|(user, _)| user.to_owned()));
        let message = if !files.is_empty() {
            format!(
                "a keyspace {name} was deleted, and this node's files would open the new one to those \
                 who used it ({}): take {name} out of the files on all nodes until it is created, or \
                 keep their access with --keep-access (in the API, `keep_access`)",
                first_of(files)
            )
        } else if is_restore && !users.is_empty() {
            format!(
                "users had roles in the deleted keyspace {name} ({}), and this backup may be another \
                 tenant's: add --keep-access to bring their roles back, or end them for good with \
                 `keyspace create {name}` and `keyspace delete {name}`",
                first_of(users)
            )
        } else {
            return Ok(());
        };
        Err(ServiceError::Conflict { message })
    }
}

fn first_of(mut entries: Vec<String>) -> String {
    if entries.len() > MOST_NAMED {
        let more = entries.split_off(MOST_NAMED).len();
        entries.push(format!("and {more} more"));
    }
    entries.join(", ")
}
